/* Admission control for client connections: a token bucket per client address limits the rate at
 * which that client may open new ones. */
#include "gateway/limits/admission.h"

#include <string.h>

void admit_init(struct admit *a, uint32_t burst, uint64_t addresses, uint64_t seed)
{
	*a = (struct admit){ .burst = burst };
	rate_limiter_init(&a->buckets, addresses, seed);
}

void admit_release(struct admit *a)
{
	rate_limiter_release(&a->buckets);
}

/* An IPv6 client is identified by the upper 64 bits of its address, because one subscriber usually
 * controls a whole /64. Those bits are zero in IPv4-mapped addresses, "::1" and "::", so the lower
 * 64 bits are used instead. The two kinds of key cannot collide: the second kind starts with a zero
 * byte, and no IPv6 network is allocated from ::/8. */
void admit_key(const struct in6_addr *client, uint8_t out[8])
{
	static const uint8_t zeros[8];

	memcpy(out, client->s6_addr + (memcmp(client->s6_addr, zeros, 8) ? 0 : 8), 8);
}

bool admit_connect(struct admit *a, const struct in6_addr *client, uint64_t now_ms)
{
	/* Time is counted in units of 1/burst ms, which makes the refill interval an integer. */
	const struct rate_limit limit = { "connections", a->burst, ADMIT_REFILL_S * 1000 };
	uint8_t key[8];

	admit_key(client, key);
	return !rate_limit_take(&a->buckets, &limit, key, sizeof key, now_ms * a->burst, NULL);
}

/* Returns true if `address` stands for many clients: a trusted proxy, or "::" (unknown client). */
bool admit_is_shared_address(const struct admit *a, const struct in6_addr *address)
{
	return IN6_IS_ADDR_UNSPECIFIED(address) || cidr_list_contains(&a->trusted, address);
}

bool admit_limits_apply(const struct admit *a, const struct in6_addr *address)
{
	return a->trusted.n || !ipaddr_is_loopback(address);
}
