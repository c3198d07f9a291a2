/* Parses and classifies numeric IP addresses, and matches them against CIDR ranges. */
#include "base/decimal.h"
#include "base/ipaddr.h"

#include <arpa/inet.h>
#include <string.h>

#define V4_OFFSET 12 /* Offset of the IPv4 address within its mapped form. */
#define V4_PREFIX_BITS (8 * V4_OFFSET)

struct in6_addr ipaddr_from_v4(const void *bytes)
{
	struct in6_addr a = { .s6_addr = { [10] = 0xff, [11] = 0xff } };

	memcpy(a.s6_addr + V4_OFFSET, bytes, 4);
	return a;
}

struct in6_addr ipaddr_from_sockaddr(const struct sockaddr *sa)
{
	const char *bytes = (const char *)sa;
	struct in6_addr a = in6addr_any;

	if (sa->sa_family == AF_INET)
		return ipaddr_from_v4(bytes + offsetof(struct sockaddr_in, sin_addr));
	if (sa->sa_family == AF_INET6)
		memcpy(&a, bytes + offsetof(struct sockaddr_in6, sin6_addr), sizeof a);
	return a;
}

/* Returns the family in which the address is written, or AF_UNSPEC if it is malformed. */
static int parse_address(struct in6_addr *out, const char *p, const char *end)
{
	char text[INET6_ADDRSTRLEN];
	size_t len = (size_t)(end - p);
	struct in_addr v4;

	if (len >= sizeof text || memchr(p, 0, len))
		return AF_UNSPEC;
	memcpy(text, p, len);
	text[len] = 0;
	if (inet_pton(AF_INET, text, &v4) == 1) {
		*out = ipaddr_from_v4(&v4);
		return AF_INET;
	}
	return inet_pton(AF_INET6, text, out) == 1 ? AF_INET6 : AF_UNSPEC;
}

bool ipaddr_parse(struct in6_addr *out, const char *text, size_t len)
{
	const char *end = text + len, *colon = memrchr(text, ':', len);
	uint64_t port;

	if (parse_address(out, text, end) != AF_UNSPEC)
		return true;
	if (colon && decimal_parse(colon + 1, end - colon - 1, UINT16_MAX, &port))
		end = colon;
	if (end - text >= 2 && text[0] == '[' && end[-1] == ']')
		return parse_address(out, text + 1, end - 1) == AF_INET6;
	return parse_address(out, text, end) == AF_INET;
}

bool ipaddr_is_loopback(const struct in6_addr *a)
{
	return IN6_IS_ADDR_V4MAPPED(a) ? a->s6_addr[V4_OFFSET] == 127 : IN6_IS_ADDR_LOOPBACK(a);
}

bool ipaddr_is_private(const struct in6_addr *a)
{
	const uint8_t *v4 = a->s6_addr + V4_OFFSET;

	if (ipaddr_is_loopback(a))
		return true;
	if (!IN6_IS_ADDR_V4MAPPED(a))
		return IN6_IS_ADDR_LINKLOCAL(a) || (a->s6_addr[0] & 0xfe) == 0xfc;
	return v4[0] == 10 || (v4[0] == 172 && (v4[1] & 0xf0) == 16) ||
	       (v4[0] == 192 && v4[1] == 168) || (v4[0] == 169 && v4[1] == 254) ||
	       (v4[0] == 100 && (v4[1] & 0xc0) == 64);
}

static bool parse_range(struct cidr *range, const char *text, size_t len)
{
	const char *end = text + len, *slash = memchr(text, '/', len);
	int family = parse_address(&range->network, text, slash ? slash : end);
	uint64_t implied = family == AF_INET ? V4_PREFIX_BITS : 0, bits = 128 - implied;

	if (family == AF_UNSPEC ||
	    (slash && !decimal_parse(slash + 1, end - slash - 1, bits, &bits)))
		return false;
	range->bits = (unsigned)(implied + bits);
	return true;
}

int cidr_list_parse(struct cidr_list *list, const char *text, struct err *e)
{
	list->n = 0;
	for (text += strspn(text, ", "); *text; text += strspn(text, ", ")) {
		size_t len = strcspn(text, ", ");

		if (list->n == CIDR_LIST_MAX)
			return err_set(e, ERR_CONFIG, "more than %d address ranges", CIDR_LIST_MAX);
		if (!parse_range(&list->range[list->n], text, len))
			return err_set(e, ERR_CONFIG,
				       "\"%.*s\" is not an IP address or a CIDR "
				       "range such as 10.0.0.0/8",
				       (int)len, text);
		list->n++;
		text += len;
	}
	return 0;
}

static bool range_contains(const struct cidr *range, const struct in6_addr *a)
{
	unsigned full_bytes = range->bits / 8, extra_bits = range->bits % 8;

	if (IN6_IS_ADDR_V4MAPPED(a) && range->bits < V4_PREFIX_BITS)
		return false;
	return memcmp(range->network.s6_addr, a->s6_addr, full_bytes) == 0 &&
	       (!extra_bits ||
		(range->network.s6_addr[full_bytes] ^ a->s6_addr[full_bytes]) >> (8 - extra_bits) ==
			0);
}

bool cidr_list_contains(const struct cidr_list *list, const struct in6_addr *a)
{
	unsigned i;

	for (i = 0; i < list->n; i++)
		if (range_contains(&list->range[i], a))
			return true;
	return false;
}
