/* Draws random numbers from the distributions of generated workloads. */
#ifndef QUIPU_TESTS_HARNESS_COMMON_DISTRIBUTIONS_H
#define QUIPU_TESTS_HARNESS_COMMON_DISTRIBUTIONS_H

#include "base/rand.h"

/* Returns a uniform random number in the open interval (0, 1). */
double random_unit(struct rand *r);

/* `sigma` is the standard deviation of the natural logarithm (Box-Muller transform). */
double random_log_normal(struct rand *r, double median, double sigma);

/* Draws an index below n > 0. `sums` holds the cumulative weights. */
uint32_t pick_weighted(const double *sums, uint32_t n, struct rand *r);

#endif
