/* Capped exponential backoff, and jitter that keeps callers that failed together from retrying
 * together. The functions work in any unit of time. */
#ifndef QUIPU_BASE_BACKOFF_H
#define QUIPU_BASE_BACKOFF_H

#include "base/rand.h"

#include <stdint.h>

/* Returns min(initial * 2^retry, max), without overflow. `retry` is 0 for the first retry. */
static inline uint64_t backoff_delay(uint64_t initial, uint64_t max, unsigned retry)
{
	return retry < 64 && initial <= max >> retry ? initial << retry : max;
}

/* Returns a random delay between 50 % and 100 % of `delay`. */
static inline uint64_t backoff_jitter_down(uint64_t delay, struct rand *rand)
{
	return delay / 2 + rand_below(rand, delay / 2 + 1);
}

/* Returns a random delay between 100 % and 150 % of `delay`. Use it when `delay` is a lower
 * bound, such as the value of a Retry-After header. */
static inline uint64_t backoff_jitter_up(uint64_t delay, struct rand *rand)
{
	return delay + rand_below(rand, delay / 2 + 1);
}

#endif
