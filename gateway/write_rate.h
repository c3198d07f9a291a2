/* The per-account byte rate of one gateway (settings quota.write_rate and quota.write_burst).
 *
 * Each key has a token bucket, stored as the time at which the bucket is full again (GCRA,
 * ITU-T I.371). Admission and charging are separate steps: a request is admitted while its
 * bucket is not empty, and every command that it causes is then charged, even into debt. A
 * request that needs several commands is therefore never refused halfway.
 *
 * Times are monotonic. Call only from the gateway's event loop. */
#ifndef QUIPU_GATEWAY_WRITE_RATE_H
#define QUIPU_GATEWAY_WRITE_RATE_H

#include <stdint.h>

#define WRITE_RATE_BUCKET "writes" /* the limit's name in responses and metrics */
#define WRITE_RATE_OVERHEAD 512    /* bytes added to the size of each command */
#define WRITE_RATE_SETS 8192
#define WRITE_RATE_WAYS 4          /* a full set evicts the key that has used least */

struct write_rate {
	uint64_t bytes_per_s; /* 0: no limit. A zeroed struct is valid. */
	uint64_t burst_ns, seed;
	struct write_bucket *buckets;
};

/* burst_bytes is at most 1 GiB. `seed` keys the hash table and must be unpredictable. */
void write_rate_init(struct write_rate *rate, uint64_t bytes_per_s, uint64_t burst_bytes,
		     uint64_t seed);
void write_rate_release(struct write_rate *rate);
/* Returns 0 if `key` may write now, or else the milliseconds until it may. */
uint64_t write_rate_wait_ms(const struct write_rate *rate, uint64_t key, uint64_t now_ms);
/* Takes `bytes` from the bucket of `key`. */
void write_rate_charge(struct write_rate *rate, uint64_t key, uint32_t bytes, uint64_t now_ms);

#endif
