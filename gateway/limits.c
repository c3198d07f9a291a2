#include "gateway/limits.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/token_bucket.h"

#include <stdlib.h>
#include <string.h>

#define NAME_AT 48 /* bits of a key from there on say of which limit it is */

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

static uint64_t key_of(const struct limits *l, const struct limit *b, const void *key, size_t n)
{
	const struct hash_part parts[] = { { &l->seed, 8 }, { key, n } };
	uint64_t name = xxh3(b->name, strlen(b->name));

	return name << NAME_AT | (xxh3_parts(parts, 2) ^ name) << 16 >> 16 | 1;
}

/* How many of a set are of the same limit; more than all: it is free. */
static unsigned share(const struct limit_key *set, const struct limit_key *k, uint64_t now_ms)
{
	unsigned i, n = 0;

	if (k->full_ms <= now_ms)
		return LIMITS_WAYS + 1;
	for (i = 0; i < LIMITS_WAYS; i++)
		n += set[i].key >> NAME_AT == k->key >> NAME_AT;
	return n;
}

/* Its place, or that of the one in its set which has to go. */
static struct limit_key *place(struct limits *l, uint64_t key, uint64_t now_ms)
{
	struct limit_key *set = l->keys + key / 2 % (LIMITS_KEYS / LIMITS_WAYS) * LIMITS_WAYS;
	struct limit_key *k = set;
	unsigned i, most = 0;

	for (i = 0; i < LIMITS_WAYS; i++)
		if (set[i].key == key)
			return &set[i];
	for (i = 0; i < LIMITS_WAYS; i++) {
		unsigned n = share(set, &set[i], now_ms);

		if (n < most || (n == most && set[i].full_ms >= k->full_ms))
			continue;
		most = n;
		k = &set[i];
	}
	return k;
}

static void say_left(const struct limit *b, uint64_t full_ms, uint64_t now_ms,
		     struct limit_left *left)
{
	if (!left)
		return;
	left->full_ms = full_ms > now_ms ? full_ms - now_ms : 0;
	left->permits = (uint32_t)((b->burst * b->each_ms - left->full_ms) / b->each_ms);
}

uint64_t limits_take(struct limits *l, const struct limit *b, const void *key, size_t n,
		     uint64_t now_ms, struct limit_left *left)
{
	uint64_t id, wait;
	struct limit_key *k;

	if (!b->burst) /* no limit, and nothing to say of one */
		return 0;
	id = key_of(l, b, key, n);
	k = place(l, id, now_ms);
	if (k->key != id)
		*k = (struct limit_key){ .key = id };
	wait = token_bucket_take(&k->full_ms, now_ms, b->burst, b->each_ms);
	say_left(b, k->full_ms, now_ms, left);
	return wait;
}

bool limits_exhausted(struct limits *l, const struct limit *b, const void *key, size_t n,
		      uint64_t now_ms)
{
	uint64_t id = key_of(l, b, key, n);
	const struct limit_key *k = place(l, id, now_ms);

	return k->key == id && token_bucket_wait(k->full_ms, now_ms, b->burst, b->each_ms);
}
