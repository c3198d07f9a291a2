/* Stores the token buckets of all the gateway's named rate limits in one set-associative table. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "gateway/limits/rate_limit.h"

#include <stdlib.h>
#include <string.h>

#define NAME_SHIFT 48 /* the top 16 bits of a key identify its limit */

void rate_limiter_init(struct rate_limiter *l, uint64_t keys, uint64_t seed)
{
	l->sets = max_u64(2 * keys, RATE_LIMITER_BUCKETS_MIN) / RATE_LIMITER_WAYS;
	l->buckets = xcalloc(l->sets * RATE_LIMITER_WAYS, sizeof *l->buckets);
	l->seed = seed;
}

void rate_limiter_release(struct rate_limiter *l)
{
	free(l->buckets);
	l->buckets = NULL;
}

static uint64_t hash_key(const struct rate_limiter *l, const struct rate_limit *limit,
			 const void *key, size_t n)
{
	const struct hash_part parts[] = { { &l->seed, 8 }, { key, n } };
	uint64_t name = xxh3(limit->name, strlen(limit->name));

	return name << NAME_SHIFT | (xxh3_parts(parts, 2) ^ name) << 16 >> 16 | 1;
}

/* The highest rank is evicted. A refilled bucket ranks highest, because dropping it loses nothing.
 * Any other bucket ranks by the number of buckets that its limit has in the set. */
static unsigned eviction_rank(const struct rate_bucket *set, const struct rate_bucket *bucket,
			      uint64_t now_ms)
{
	unsigned i, n = 0;

	if (bucket->full_ms <= now_ms)
		return RATE_LIMITER_WAYS + 1;
	for (i = 0; i < RATE_LIMITER_WAYS; i++)
		n += set[i].key >> NAME_SHIFT == bucket->key >> NAME_SHIFT;
	return n;
}

/* Returns the bucket of `key`, or the bucket to evict for it. */
static struct rate_bucket *find_bucket(struct rate_limiter *l, uint64_t key, uint64_t now_ms)
{
	struct rate_bucket *set = l->buckets + key / 2 % l->sets * RATE_LIMITER_WAYS;
	struct rate_bucket *bucket = set;
	unsigned i, best_rank = 0;

	for (i = 0; i < RATE_LIMITER_WAYS; i++)
		if (set[i].key == key)
			return &set[i];
	for (i = 0; i < RATE_LIMITER_WAYS; i++) {
		unsigned n = eviction_rank(set, &set[i], now_ms);

		if (n < best_rank || (n == best_rank && set[i].full_ms >= bucket->full_ms))
			continue;
		best_rank = n;
		bucket = &set[i];
	}
	return bucket;
}

static void report_status(const struct rate_limit *limit, uint64_t full_ms, uint64_t now_ms,
			  struct rate_status *status)
{
	if (!status)
		return;
	status->full_ms = full_ms > now_ms ? full_ms - now_ms : 0;
	status->tokens =
		(uint32_t)((limit->burst * limit->refill_ms - status->full_ms) / limit->refill_ms);
}

uint64_t rate_limit_take(struct rate_limiter *l, const struct rate_limit *limit, const void *key,
			 size_t n, uint64_t now_ms, struct rate_status *status)
{
	uint64_t id, wait;
	struct rate_bucket *bucket;

	if (!limit->burst) /* the limit is disabled */
		return 0;
	id = hash_key(l, limit, key, n);
	bucket = find_bucket(l, id, now_ms);
	if (bucket->key != id)
		*bucket = (struct rate_bucket){ .key = id };
	wait = token_bucket_take(&bucket->full_ms, now_ms, limit->burst, limit->refill_ms);
	report_status(limit, bucket->full_ms, now_ms, status);
	return wait;
}

bool rate_limit_exhausted(struct rate_limiter *l, const struct rate_limit *limit, const void *key,
			  size_t n, uint64_t now_ms)
{
	uint64_t id = hash_key(l, limit, key, n);
	const struct rate_bucket *bucket = find_bucket(l, id, now_ms);

	return bucket->key == id &&
	       token_bucket_wait(bucket->full_ms, now_ms, limit->burst, limit->refill_ms);
}
