/* Decoders for the two ways in which a proxy reports a client's address: the
 * X-Forwarded-For header and version 2 of the PROXY protocol. Both are pure functions, and
 * both yield the unspecified address "::" for a client that cannot be identified. */
#ifndef QUIPU_GATEWAY_NET_PROXY_DECODE_H
#define QUIPU_GATEWAY_NET_PROXY_DECODE_H

#include "base/ipaddr.h"

#define PROXY_V2_MIN 16	  /* bytes: signature, command, family and length */
#define PROXY_V2_MAX 4096 /* bytes of a whole header, including its TLVs */

/* The result of reading X-Forwarded-For. Start with `client` set to the proxy's address
 * and the other member zero. */
struct forwarded_chain {
	struct in6_addr client;
	unsigned entries; /* number of addresses read so far */
};

/* Adds one header line of `len` bytes. Call it for every line, in the order received.
 *
 * Each proxy appends the address of its peer, so the client is the rightmost entry that
 * is not in `trusted`, or the leftmost entry if all are trusted. Everything to the left
 * of that entry may be forged. A malformed or empty entry is never skipped: it counts as
 * an untrusted "::". */
void forwarded_chain_add(struct forwarded_chain *chain, const struct cidr_list *trusted,
			 const char *line, size_t len);

/* Decodes the first `len` bytes of a connection as a PROXY v2 header
 * (https://www.haproxy.org/download/2.8/doc/proxy-protocol.txt, section 2.2).
 *
 * Returns 0 and sets *source if the header is complete. The source is "::" for the LOCAL
 * command and for transports other than TCP. TLVs are skipped.
 * Returns a positive number if at least that many more bytes belong to the header.
 * Returns ERR_FORMAT if the header is malformed or longer than PROXY_V2_MAX. */
int proxy_v2_decode(const uint8_t *p, size_t len, struct in6_addr *source, struct err *e);

#endif
