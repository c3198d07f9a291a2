/* The auth service's constant-time comparisons of secrets, and the token bucket by which a shard
 * limits SMS codes, PIN attempts and contact discovery lookups. */
#ifndef QUIPU_SERVICES_AUTH_VERIFICATION_H
#define QUIPU_SERVICES_AUTH_VERIFICATION_H

#include "services/service.h"

/* Compares in constant time. */
static inline bool auth_equal(const uint8_t *a, const uint8_t *b, size_t n)
{
	uint8_t d = 0;

	while (n--)
		d |= (uint8_t)(a[n] ^ b[n]);
	return !d;
}

static inline bool auth_is_zero(const uint8_t *a, size_t n)
{
	uint8_t d = 0;

	while (n--)
		d |= a[n];
	return !d;
}

/* Takes n tokens from a bucket that holds `burst` and gains one every interval_ms (GCRA).
 * *full_ms is the time at which the bucket is full. Returns 0, or the wait in milliseconds. */
uint64_t auth_bucket_take(uint64_t *full_ms, uint64_t now_ms, uint64_t burst, uint64_t interval_ms,
			  uint64_t n);

static inline uint64_t auth_bucket_take_one(uint64_t *full_ms, uint64_t now_ms, uint64_t burst,
					    uint64_t interval_ms)
{
	return auth_bucket_take(full_ms, now_ms, burst, interval_ms, 1);
}

#endif
