/* Limits the rate at which each account uses a resource whose cost is known only afterwards:
 * for example, bytes written or microseconds of processing.
 *
 * Each key has a token bucket, stored as the time at which the bucket is full again (GCRA,
 * ITU-T I.371). Admission and charging are separate steps: a request is admitted while its
 * bucket is not empty, and all work that it causes is then charged, even into debt. A
 * request that needs several commands is therefore never refused halfway.
 *
 * Times are monotonic. The event loops of a process share one table, so that a limit does not
 * depend on where an account's connections run. Buckets are updated atomically, without a lock. */
#ifndef QUIPU_GATEWAY_LIMITS_USAGE_RATE_H
#define QUIPU_GATEWAY_LIMITS_USAGE_RATE_H

#include <stdint.h>

/* The buckets live in a set-associative table of fixed size. */
#define USAGE_RATE_SETS_MIN 8192
#define USAGE_RATE_WAYS 4 /* buckets per set; a new key evicts the one with most tokens */

struct usage_rate {
	uint64_t units_per_s; /* 0: no limit. A zeroed struct is valid. */
	uint64_t burst_ns;    /* time to refill an empty bucket */
	uint64_t sets, seed;
	struct usage_bucket *buckets;
	bool borrowed;
};

/* burst_units is at most 2^30. The table is sized for about `keys` active keys, at 32 bytes each;
 * 0 selects the minimum. `seed` keys the hash table and must be unpredictable. */
void usage_rate_init(struct usage_rate *rate, uint64_t units_per_s, uint64_t burst_units,
		     uint64_t keys, uint64_t seed);
/* Makes `rate` another handle for the table of `owner`, which must be released last. */
void usage_rate_share(struct usage_rate *rate, const struct usage_rate *owner);
void usage_rate_release(struct usage_rate *rate);
/* Returns 0 if `key` may proceed now, or else the milliseconds until it may. */
uint64_t usage_rate_wait_ms(const struct usage_rate *rate, uint64_t key, uint64_t now_ms);
/* Takes `units` from the bucket of `key`. */
void usage_rate_charge(struct usage_rate *rate, uint64_t key, uint32_t units, uint64_t now_ms);

#endif
