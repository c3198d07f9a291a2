/* A token bucket stored in one integer: the time at which the bucket is full again (GCRA,
 * ITU-T I.371). Zero is a full bucket.
 *
 * A bucket holds `burst` tokens, at least 1, and gains one every `interval`. The caller chooses
 * the unit of time. `now` must be monotonic. */
#ifndef QUIPU_BASE_TOKEN_BUCKET_H
#define QUIPU_BASE_TOKEN_BUCKET_H

#include <stdint.h>

/* Returns the time until a token is available, or 0 if one is available now. */
static inline uint64_t token_bucket_wait(uint64_t full_at, uint64_t now, uint32_t burst,
					 uint64_t interval)
{
	uint64_t limit = now + (burst - 1) * interval;

	return full_at > limit ? full_at - limit : 0;
}

/* Removes as many tokens as accumulate in `refill_time`, even if the bucket goes into debt. */
static inline void token_bucket_charge(uint64_t *full_at, uint64_t now, uint64_t refill_time)
{
	*full_at = (*full_at > now ? *full_at : now) + refill_time;
}

/* Takes one token and returns 0, or returns the time until a token is available. */
static inline uint64_t token_bucket_take(uint64_t *full_at, uint64_t now, uint32_t burst,
					 uint64_t interval)
{
	uint64_t wait = token_bucket_wait(*full_at, now, burst, interval);

	if (!wait)
		token_bucket_charge(full_at, now, interval);
	return wait;
}

#endif
