/* Numeric IP addresses and CIDR ranges.
 *
 * An IPv4 address is stored in its IPv4-mapped form (RFC 4291 2.5.5.2), so that both
 * spellings of one address are equal. No function allocates memory or resolves names. */
#ifndef QUIPU_BASE_IPADDR_H
#define QUIPU_BASE_IPADDR_H

#include "base/err.h"

#include <netinet/in.h>
#include <stdint.h>

#define CIDR_LIST_MAX 64

struct cidr_list {
	struct cidr {
		struct in6_addr network;
		unsigned bits; /* 0 to 128; an IPv4 /8 is stored as 104 */
	} range[CIDR_LIST_MAX];
	unsigned n;
};

/* Returns the mapped form of an IPv4 address, given as 4 bytes in network order. */
struct in6_addr ipaddr_from_v4(const void *bytes);
/* Returns the address in `sa`, or "::" if `sa` is neither AF_INET nor AF_INET6. */
struct in6_addr ipaddr_from_sockaddr(const struct sockaddr *sa);
/* Parses exactly `len` bytes: ADDRESS, IPV4:PORT, [IPV6] or [IPV6]:PORT. The port is
 * validated and discarded. Returns false for any other text; *out is then undefined. */
bool ipaddr_parse(struct in6_addr *out, const char *text, size_t len);

bool ipaddr_is_loopback(const struct in6_addr *a);
/* True for loopback, link-local and private-use addresses (RFC 1918, 4193 and 6598). */
bool ipaddr_is_private(const struct in6_addr *a);

/* Parses ADDRESS or ADDRESS/BITS entries, separated by commas or spaces. Returns 0, or
 * ERR_CONFIG for a malformed entry or more than CIDR_LIST_MAX entries. */
int cidr_list_parse(struct cidr_list *list, const char *text, struct err *e);
/* True if a range contains `a`. IPv6 ranges such as ::/0 do not contain IPv4 addresses. */
bool cidr_list_contains(const struct cidr_list *list, const struct in6_addr *a);

#endif
