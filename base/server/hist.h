/* A log-linear histogram of 64-bit values, similar to HdrHistogram. Each power of two is
 * divided into 32 buckets, so a percentile is overestimated by at most 1/32.
 *
 * It occupies 15 KiB and never allocates. Only one thread may write. Other threads may read
 * concurrently, but do not get a consistent snapshot across buckets. */
#ifndef QUIPU_BASE_SERVER_HIST_H
#define QUIPU_BASE_SERVER_HIST_H

#include <stdint.h>

#define HIST_STEP_BITS 5
#define HIST_STEPS (1u << HIST_STEP_BITS) /* Buckets per power of two. */
#define HIST_BUCKETS ((64 - HIST_STEP_BITS + 1) * HIST_STEPS)

struct hist {
	uint64_t count, sum, min, max; /* min is valid only if count > 0. */
	uint64_t buckets[HIST_BUCKETS];
};

void hist_clear(struct hist *h); /* Equivalent to zero-initializing `h`. */
void hist_add(struct hist *h, uint64_t v);

/* Adds all samples of `from` to `h`. */
void hist_merge(struct hist *h, const struct hist *from);

/* Returns the p-quantile (0 <= p <= 1), rounded up to the end of its bucket and capped at the
 * largest sample. Returns 0 if the histogram is empty. */
uint64_t hist_percentile(const struct hist *h, double p);

/* Returns the number of samples below 2^bits. */
uint64_t hist_below_pow2(const struct hist *h, unsigned bits);

#endif
