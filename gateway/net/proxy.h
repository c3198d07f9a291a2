/* Decides which peers are trusted proxies, and reads the PROXY protocol header that
 * precedes TLS and HTTP on their connections. See docs/decisions/0034-client-addresses.md.
 *
 * Call these functions only from the gateway's event loop. */
#ifndef QUIPU_GATEWAY_NET_PROXY_H
#define QUIPU_GATEWAY_NET_PROXY_H

#include "base/ipaddr.h"
#include "base/list.h"

struct gateway;

struct proxy {
	struct cidr_list trusted; /* empty if the gateway is not behind a proxy */
	struct list pending;	  /* connections with an incomplete header, oldest first */
	uint64_t next_log_ms;
};

/* Initialises g->proxy. Returns 0, or ERR_CONFIG if the settings are invalid. */
int proxy_open(struct gateway *g, struct err *e);

/* True if `a` stands for many clients: it is a trusted proxy, or the unknown address. */
bool proxy_hides_client(const struct proxy *proxy, const struct in6_addr *a);
/* True if per-address limits apply to `a`. Only loopback is exempt, and only on a gateway
 * that is not behind a proxy. */
bool proxy_limits_apply(const struct proxy *proxy, const struct in6_addr *a);

/* Takes ownership of the non-blocking socket `fd`, consumes its PROXY header and passes
 * the socket to listen_admit(). Closes the socket if the header is invalid. */
void proxy_read_header(struct gateway *g, int fd);
/* Closes connections whose header is overdue at the monotonic time now_ms. UINT64_MAX
 * closes all of them. */
void proxy_expire(struct gateway *g, uint64_t now_ms);

#endif
