/* Parses X-Forwarded-For headers and PROXY protocol version 2 headers. */
#include "gateway/net/proxy_decode.h"

#include <string.h>

enum { V2_LOCAL = 0x20, V2_PROXY = 0x21 }; /* version and command */
enum { V2_TCP4 = 0x11, V2_TCP6 = 0x21 };   /* address family and transport */

static void add_entry(struct forwarded_chain *chain, const struct cidr_list *trusted, const char *p,
		      const char *end)
{
	struct in6_addr a;
	bool valid;

	while (p < end && (*p == ' ' || *p == '\t'))
		p++;
	while (p < end && (end[-1] == ' ' || end[-1] == '\t'))
		end--;
	valid = ipaddr_parse(&a, p, (size_t)(end - p));
	/* The client is the rightmost address that is not a trusted proxy. */
	if (!chain->entries || !valid || !cidr_list_contains(trusted, &a))
		chain->client = valid ? a : in6addr_any;
	chain->entries++;
}

void forwarded_chain_add(struct forwarded_chain *chain, const struct cidr_list *trusted,
			 const char *line, size_t len)
{
	const char *end = line + len, *comma;

	while ((comma = memchr(line, ',', (size_t)(end - line))) != NULL) {
		add_entry(chain, trusted, line, comma);
		line = comma + 1;
	}
	add_entry(chain, trusted, line, end);
}

static int decode_source(uint8_t protocol, const uint8_t *block, size_t len,
			 struct in6_addr *source, struct err *e)
{
	static const size_t block_min[] = { 0, 12, 36, 216 }; /* UNSPEC, INET, INET6, UNIX */
	unsigned family = protocol >> 4, transport = protocol & 15;

	if (family > 3 || transport > 2)
		return err_set(e, ERR_FORMAT, "unknown family or transport 0x%02x", protocol);
	if (len < block_min[family])
		return err_set(e, ERR_FORMAT, "the address block is %zu bytes, expected %zu", len,
			       block_min[family]);
	if (protocol == V2_TCP4)
		*source = ipaddr_from_v4(block);
	else if (protocol == V2_TCP6)
		memcpy(source, block, sizeof *source);
	return 0;
}

int proxy_v2_decode(const uint8_t *p, size_t len, struct in6_addr *source, struct err *e)
{
	static const uint8_t signature[] = { 13, 10, 13, 10, 0, 13, 10, 'Q', 'U', 'I', 'T', 10 };
	size_t total;

	if (len && memcmp(p, signature, len < sizeof signature ? len : sizeof signature) != 0)
		return err_set(e, ERR_FORMAT, "the PROXY v2 signature is missing");
	if (len < PROXY_V2_MIN)
		return (int)(PROXY_V2_MIN - len);
	if (p[12] != V2_LOCAL && p[12] != V2_PROXY)
		return err_set(e, ERR_FORMAT, "unknown version or command 0x%02x", p[12]);
	total = PROXY_V2_MIN + ((size_t)p[14] << 8 | p[15]);
	if (total > PROXY_V2_MAX)
		return err_set(e, ERR_FORMAT, "the header is %zu bytes, the limit is %d", total,
			       PROXY_V2_MAX);
	if (len < total)
		return (int)(total - len);
	*source = in6addr_any;
	if (p[12] == V2_LOCAL)
		return 0;
	return decode_source(p[13], p + PROXY_V2_MIN, total - PROXY_V2_MIN, source, e);
}
