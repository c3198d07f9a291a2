#include "gateway/write_rate.h"
#include "base/alloc.h"
#include "base/hash.h"

#include <stdlib.h>

#define NS_PER_MS 1000000ull
#define NS_PER_S 1000000000ull

struct write_bucket {
	uint64_t key, full_ns;
};

void write_rate_init(struct write_rate *rate, uint64_t bytes_per_s, uint64_t burst_bytes,
		     uint64_t seed)
{
	*rate = (struct write_rate){ .bytes_per_s = bytes_per_s, .seed = seed };
	if (!bytes_per_s)
		return;
	rate->burst_ns = burst_bytes * NS_PER_S / bytes_per_s;
	rate->buckets = xcalloc(WRITE_RATE_SETS, WRITE_RATE_WAYS * sizeof *rate->buckets);
}

void write_rate_release(struct write_rate *rate)
{
	free(rate->buckets);
	*rate = (struct write_rate){ 0 };
}

/* Returns the bucket of `key`, or the bucket to evict for it. */
static struct write_bucket *find_bucket(const struct write_rate *rate, uint64_t key)
{
	const uint64_t seeded[2] = { rate->seed, key };
	struct write_bucket *set = rate->buckets +
				   xxh3(seeded, sizeof seeded) % WRITE_RATE_SETS * WRITE_RATE_WAYS;
	struct write_bucket *least = set;
	unsigned i;

	for (i = 0; i < WRITE_RATE_WAYS; i++) {
		if (set[i].key == key)
			return &set[i];
		if (set[i].full_ns < least->full_ns)
			least = &set[i];
	}
	return least;
}

uint64_t write_rate_wait_ms(const struct write_rate *rate, uint64_t key, uint64_t now_ms)
{
	uint64_t empty_ns = now_ms * NS_PER_MS + rate->burst_ns;
	const struct write_bucket *b;

	if (!rate->bytes_per_s)
		return 0;
	b = find_bucket(rate, key);
	if (b->key != key || b->full_ns < empty_ns)
		return 0;
	return (b->full_ns - empty_ns) / NS_PER_MS + 1;
}

void write_rate_charge(struct write_rate *rate, uint64_t key, uint32_t bytes, uint64_t now_ms)
{
	struct write_bucket *b;

	if (!rate->bytes_per_s)
		return;
	b = find_bucket(rate, key);
	if (b->key != key || b->full_ns < now_ms * NS_PER_MS)
		*b = (struct write_bucket){ key, now_ms * NS_PER_MS };
	b->full_ns += bytes * NS_PER_S / rate->bytes_per_s;
}
