/* The random number generator interface. rand_real uses getrandom(2) and is suitable for keys.
 * The seeded generator (xoshiro256**) makes tests and simulations reproducible, and is not
 * cryptographically secure. */
#ifndef QUIPU_BASE_RAND_H
#define QUIPU_BASE_RAND_H

#include <stddef.h>
#include <stdint.h>

struct rand {
	void (*fill)(struct rand *r, void *p, size_t n);
	uint64_t s[4]; /* State of the seeded generator. */
};

extern struct rand rand_real;

/* Initializes `r` as a deterministic generator. */
void rand_seeded(struct rand *r, uint64_t seed);

void rand_fill(struct rand *r, void *p, size_t n);
uint64_t rand_u64(struct rand *r);

/* Returns a uniformly distributed value in [0, n). n must be positive. */
uint64_t rand_below(struct rand *r, uint64_t n);

/* Returns true with probability p / 1000. */
int rand_permille(struct rand *r, unsigned p);

#endif
