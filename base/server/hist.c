/* A log-linear histogram. Relaxed atomic accesses let other threads read it without a lock. */
#include "base/server/hist.h"

#include <string.h>

#define GET(p) __atomic_load_n((p), __ATOMIC_RELAXED)
#define SET(p, v) __atomic_store_n((p), (v), __ATOMIC_RELAXED)

/* Each value below HIST_STEPS has its own bucket. A larger value is indexed by the position of
 * its highest set bit and the HIST_STEP_BITS bits that follow. */
static unsigned bucket_index(uint64_t v)
{
	unsigned b;

	if (v < HIST_STEPS)
		return (unsigned)v;
	b = 63 - (unsigned)__builtin_clzll(v);
	return (b - HIST_STEP_BITS + 1) * HIST_STEPS +
	       (unsigned)((v >> (b - HIST_STEP_BITS)) & (HIST_STEPS - 1));
}

/* Returns the largest value that falls into bucket i. */
static uint64_t bucket_upper_bound(unsigned i)
{
	unsigned shift = i / HIST_STEPS;
	uint64_t step = i % HIST_STEPS;

	if (shift == 0)
		return step;
	shift--;
	return ((HIST_STEPS + step) << shift) + ((1ull << shift) - 1);
}

void hist_clear(struct hist *h)
{
	memset(h, 0, sizeof *h);
}

void hist_add(struct hist *h, uint64_t v)
{
	uint64_t *bucket = &h->buckets[bucket_index(v)];

	if (h->count == 0 || v < h->min)
		SET(&h->min, v);
	if (v > h->max)
		SET(&h->max, v);
	SET(bucket, *bucket + 1);
	SET(&h->sum, h->sum + v);
	SET(&h->count, h->count + 1);
}

void hist_merge(struct hist *h, const struct hist *from)
{
	unsigned i;

	if (GET(&from->count) == 0)
		return;
	if (h->count == 0 || GET(&from->min) < h->min)
		h->min = GET(&from->min);
	if (GET(&from->max) > h->max)
		h->max = GET(&from->max);
	h->count += GET(&from->count);
	h->sum += GET(&from->sum);
	for (i = 0; i < HIST_BUCKETS; i++)
		h->buckets[i] += GET(&from->buckets[i]);
}

uint64_t hist_percentile(const struct hist *h, double p)
{
	uint64_t count = GET(&h->count), max = GET(&h->max), seen = 0, rank;
	unsigned i;

	if (count == 0)
		return 0;
	rank = (uint64_t)(p * (double)count);
	if ((double)rank < p * (double)count || rank == 0)
		rank++;
	for (i = 0; i < HIST_BUCKETS; i++) {
		seen += GET(&h->buckets[i]);
		if (seen >= rank) {
			uint64_t top = bucket_upper_bound(i);

			return top < max ? top : max;
		}
	}
	return max;
}

uint64_t hist_below_pow2(const struct hist *h, unsigned bits)
{
	unsigned i, end = bits >= 64 ? HIST_BUCKETS : bucket_index(1ull << bits);
	uint64_t n = 0;

	for (i = 0; i < end; i++)
		n += GET(&h->buckets[i]);
	return n;
}
