/* Connection policy by client address: the list of trusted proxies, and the rate limit on new
 * connections (gateway.connect_burst). See docs/decisions/0034. */
#ifndef QUIPU_GATEWAY_LIMITS_ADMISSION_H
#define QUIPU_GATEWAY_LIMITS_ADMISSION_H

#include "base/ipaddr.h"
#include "gateway/limits/rate_limit.h"

#include <netinet/in.h>

#define ADMIT_REFILL_S 200 /* time to refill an empty bucket */

struct admit {
	struct cidr_list trusted; /* set by the owner; empty if there is no proxy */
	struct rate_limiter buckets;
	uint32_t burst; /* connections per address; 0 disables the limit */
};

/* `addresses` and `seed` are passed to rate_limiter_init(). */
void admit_init(struct admit *a, uint32_t burst, uint64_t addresses, uint64_t seed);
void admit_release(struct admit *a);

/* Takes one token from the bucket of `client`, for a new connection. now_ms is monotonic.
 * Returns false if the bucket is empty. */
bool admit_connect(struct admit *a, const struct in6_addr *client, uint64_t now_ms);

/* True if `address` does not identify one client: it is a trusted proxy, or the unspecified
 * address "::", which stands for all clients that a proxy failed to identify. */
bool admit_is_shared_address(const struct admit *a, const struct in6_addr *address);

/* True if per-address limits apply to `address`. Only loopback is exempt, and only on a gateway
 * that is not behind a proxy. */
bool admit_limits_apply(const struct admit *a, const struct in6_addr *address);

/* Writes the key under which per-address limits count `client`: a full IPv4 address, or
 * the /64 of an IPv6 address, because one subscriber controls all of it. */
void admit_key(const struct in6_addr *client, uint8_t out[8]);

#endif
