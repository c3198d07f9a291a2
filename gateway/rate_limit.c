/* Stores the token buckets of all named rate limits in one set-associative table. */
#include "gateway/rate_limit.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/token_bucket.h"

#include <stdlib.h>
#include <string.h>

#define NAME_SHIFT 48 /* the top 16 bits of a key identify its limit */

void limits_init(struct limits *l, uint64_t seed)
{
	l->keys = xcalloc(LIMITS_KEYS, sizeof *l->keys);
	l->seed = seed;
}

void limits_release(struct limits *l)
{
	free(l->keys);
	l->keys = NULL;
}

static uint64_t hash_key(const struct limits *l, const struct limit *limit, const void *key,
			 size_t n)
{
	const struct hash_part parts[] = { { &l->seed, 8 }, { key, n } };
	uint64_t name = xxh3(limit->name, strlen(limit->name));

	return name << NAME_SHIFT | (xxh3_parts(parts, 2) ^ name) << 16 >> 16 | 1;
}

/* A full bucket is evicted first. Other buckets rank by the number of slots in the set that
 * their limit occupies. */
static unsigned eviction_rank(const struct limit_key *set, const struct limit_key *k,
			      uint64_t now_ms)
{
	unsigned i, n = 0;

	if (k->full_ms <= now_ms)
		return LIMITS_WAYS + 1;
	for (i = 0; i < LIMITS_WAYS; i++)
		n += set[i].key >> NAME_SHIFT == k->key >> NAME_SHIFT;
	return n;
}

/* Returns the bucket of `key`, or the bucket to evict for it. */
static struct limit_key *find_bucket(struct limits *l, uint64_t key, uint64_t now_ms)
{
	struct limit_key *set = l->keys + key / 2 % (LIMITS_KEYS / LIMITS_WAYS) * LIMITS_WAYS;
	struct limit_key *k = set;
	unsigned i, best_rank = 0;

	for (i = 0; i < LIMITS_WAYS; i++)
		if (set[i].key == key)
			return &set[i];
	for (i = 0; i < LIMITS_WAYS; i++) {
		unsigned n = eviction_rank(set, &set[i], now_ms);

		if (n < best_rank || (n == best_rank && set[i].full_ms >= k->full_ms))
			continue;
		best_rank = n;
		k = &set[i];
	}
	return k;
}

static void report_status(const struct limit *limit, uint64_t full_ms, uint64_t now_ms,
			  struct limit_left *status)
{
	if (!status)
		return;
	status->full_ms = full_ms > now_ms ? full_ms - now_ms : 0;
	status->permits =
		(uint32_t)((limit->burst * limit->each_ms - status->full_ms) / limit->each_ms);
}

uint64_t limits_take(struct limits *l, const struct limit *limit, const void *key, size_t n,
		     uint64_t now_ms, struct limit_left *status)
{
	uint64_t id, wait;
	struct limit_key *k;

	if (!limit->burst) /* the limit is disabled */
		return 0;
	id = hash_key(l, limit, key, n);
	k = find_bucket(l, id, now_ms);
	if (k->key != id)
		*k = (struct limit_key){ .key = id };
	wait = token_bucket_take(&k->full_ms, now_ms, limit->burst, limit->each_ms);
	report_status(limit, k->full_ms, now_ms, status);
	return wait;
}

bool limits_exhausted(struct limits *l, const struct limit *limit, const void *key, size_t n,
		      uint64_t now_ms)
{
	uint64_t id = hash_key(l, limit, key, n);
	const struct limit_key *k = find_bucket(l, id, now_ms);

	return k->key == id && token_bucket_wait(k->full_ms, now_ms, limit->burst, limit->each_ms);
}
