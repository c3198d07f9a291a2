/* Draws random numbers from the distributions of generated workloads. */
#include "tests/harness/common/distributions.h"

#include <math.h>

double random_unit(struct rand *r)
{
	return ((double)(rand_u64(r) >> 11) + 0.5) / 9007199254740992.0;
}

double random_log_normal(struct rand *r, double median, double sigma)
{
	double z = sqrt(-2 * log(random_unit(r))) * cos(6.283185307179586 * random_unit(r));

	return median * exp(sigma * z);
}

uint32_t pick_weighted(const double *sums, uint32_t n, struct rand *r)
{
	double v = random_unit(r) * sums[n - 1];
	uint32_t lo = 0, hi = n - 1;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (sums[mid] < v)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}
