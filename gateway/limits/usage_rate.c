/* Stores the gateway's usage per account or auditor as token buckets in a set-associative table. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "gateway/limits/usage_rate.h"

#include <stdatomic.h>
#include <stdlib.h>

#define NS_PER_MS 1000000ull
#define NS_PER_S 1000000000ull

struct usage_bucket {
	_Atomic uint64_t key;
	_Atomic uint64_t full_ns; /* monotonic time at which the bucket is full again */
};

void usage_rate_init(struct usage_rate *rate, uint64_t units_per_s, uint64_t burst_units,
		     uint64_t keys, uint64_t seed)
{
	*rate = (struct usage_rate){ .units_per_s = units_per_s, .seed = seed };
	if (!units_per_s)
		return;
	rate->burst_ns = burst_units * NS_PER_S / units_per_s;
	rate->sets = max_u64(2 * keys / USAGE_RATE_WAYS, USAGE_RATE_SETS_MIN);
	rate->buckets = xcalloc(rate->sets, USAGE_RATE_WAYS * sizeof *rate->buckets);
}

void usage_rate_share(struct usage_rate *rate, const struct usage_rate *owner)
{
	*rate = *owner;
	rate->borrowed = true;
}

void usage_rate_release(struct usage_rate *rate)
{
	if (!rate->borrowed)
		free(rate->buckets);
	*rate = (struct usage_rate){ 0 };
}

/* Returns the bucket of `key`, or the bucket to evict for it. */
static struct usage_bucket *find_bucket(const struct usage_rate *rate, uint64_t key)
{
	const uint64_t seeded[2] = { rate->seed, key };
	struct usage_bucket *set = rate->buckets +
				   xxh3(seeded, sizeof seeded) % rate->sets * USAGE_RATE_WAYS;
	struct usage_bucket *fullest = set;
	unsigned i;

	for (i = 0; i < USAGE_RATE_WAYS; i++) {
		if (set[i].key == key)
			return &set[i];
		if (set[i].full_ns < fullest->full_ns)
			fullest = &set[i];
	}
	return fullest;
}

uint64_t usage_rate_wait_ms(const struct usage_rate *rate, uint64_t key, uint64_t now_ms)
{
	uint64_t empty_ns = now_ms * NS_PER_MS + rate->burst_ns, full_ns;
	const struct usage_bucket *b;

	if (!rate->units_per_s)
		return 0;
	b = find_bucket(rate, key);
	full_ns = b->full_ns;
	if (b->key != key || full_ns < empty_ns)
		return 0;
	return (full_ns - empty_ns) / NS_PER_MS + 1;
}

void usage_rate_charge(struct usage_rate *rate, uint64_t key, uint32_t units, uint64_t now_ms)
{
	struct usage_bucket *b;
	uint64_t before_ns, after_ns;

	if (!rate->units_per_s)
		return;
	b = find_bucket(rate, key);
	/* If two loops claim a bucket at once, one charge is lost or goes to the other key. */
	if (b->key != key) {
		b->full_ns = 0;
		b->key = key;
	}
	before_ns = b->full_ns;
	do {
		after_ns = before_ns;
		token_bucket_charge(&after_ns, now_ms * NS_PER_MS,
				    units * NS_PER_S / rate->units_per_s);
	} while (!atomic_compare_exchange_weak(&b->full_ns, &before_ns, after_ns));
}
