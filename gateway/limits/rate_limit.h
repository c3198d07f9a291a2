/* Named rate limits, with one token bucket per key, such as an address or an account. The
 * buckets are local to this gateway. Limits that must hold across the cluster are stored in the
 * shards.
 *
 * The buckets live in a set-associative table of fixed size. When a set has no room, the limit
 * with the most buckets in that set loses the bucket that is closest to being refilled. An evicted
 * key starts again with a full bucket, so eviction errs in the client's favor. A limit with very
 * many keys cannot displace the others. */
#ifndef QUIPU_GATEWAY_LIMITS_RATE_LIMIT_H
#define QUIPU_GATEWAY_LIMITS_RATE_LIMIT_H

#include <stddef.h>
#include <stdint.h>

#define RATE_LIMITER_BUCKETS_MIN 32768
#define RATE_LIMITER_WAYS 8 /* buckets per set */

struct rate_limit {
	const char *name;   /* appears in 429 responses and metrics */
	uint32_t burst;	    /* bucket size; 0 disables the limit */
	uint64_t refill_ms; /* time to regain one token */
};

struct rate_limiter {
	struct rate_bucket {
		uint64_t key;	  /* hash of the limit and key; 0 if unused */
		uint64_t full_ms; /* time at which the bucket is full again */
	} *buckets;
	uint64_t sets, seed;
};

/* The state of a bucket, for the RateLimit response header. */
struct rate_status {
	uint32_t tokens;  /* remaining */
	uint64_t full_ms; /* time remaining until the bucket is full */
};

/* Sizes the table for about `keys` keys whose buckets are not full, at 32 bytes each. 0 selects the
 * minimum. `seed` keys the hash table and must be unpredictable. */
void rate_limiter_init(struct rate_limiter *l, uint64_t keys, uint64_t seed);
void rate_limiter_release(struct rate_limiter *l);

/* Takes one token for the n-byte `key`. Returns 0, or the milliseconds until a token is
 * available. now_ms is monotonic. Fills `status`, unless it is NULL or the limit is disabled. */
uint64_t rate_limit_take(struct rate_limiter *l, const struct rate_limit *limit, const void *key,
			 size_t n, uint64_t now_ms, struct rate_status *status);

/* Returns true if the bucket of `key` is empty, without taking a token. The limit must be
 * enabled. */
bool rate_limit_exhausted(struct rate_limiter *l, const struct rate_limit *limit, const void *key,
			  size_t n, uint64_t now_ms);

#endif
