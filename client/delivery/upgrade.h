/* The client side of the WebSocket opening handshake (RFC 6455, 4.1), and gateway URL parsing.
 * The caller performs all I/O. */
#ifndef QUIPU_CLIENT_DELIVERY_UPGRADE_H
#define QUIPU_CLIENT_DELIVERY_UPGRADE_H

#include "base/buf.h"
#include "base/err.h"
#include "base/rand.h"

#include <stdint.h>

#define UPGRADE_HEADER_MAX (64u << 10) /* including any interim responses */
#define UPGRADE_PATH "/v1/stream"

struct gateway_url {
	char host[256];	     /* without IPv6 brackets */
	char authority[272]; /* as written in the URL */
	char prefix[256];    /* the path without trailing slashes; may be empty */
	uint16_t port;
	bool tls;
};

struct delivery_upgrade {
	char key[25];	   /* base64 of 16 random bytes */
	struct buf header; /* response header received so far */
	size_t start;	   /* offset in `header` that follows the interim responses */
	unsigned status;   /* HTTP status, or 0 before it is parsed */
	uint64_t retry_s;  /* Retry-After in seconds, or 0 */
};

void upgrade_init(struct delivery_upgrade *u);
void upgrade_release(struct delivery_upgrade *u);

/* Appends the upgrade request. */
void upgrade_request(struct delivery_upgrade *u, const struct gateway_url *url,
		     const char *protocol, struct rand *rand, struct buf *out);

/* Consumes response bytes. Returns 0 if more are needed, or 1 when the upgrade is complete,
 * with *used set to the number of these bytes that belonged to the response. Returns
 * ERR_PROTOCOL for an invalid response, or ERR_UNAVAILABLE if u->status is not 101. */
int upgrade_feed(struct delivery_upgrade *u, const void *p, size_t n, size_t *used,
		 const char *protocol, struct err *e);

/* Parses "ws://host:port/prefix" or "wss://host:port/prefix"; http and https are accepted as
 * synonyms. The port defaults to 80 or 443. The optional prefix precedes the path of every
 * request, and a reverse proxy must strip it. Returns 0 or ERR_CONFIG. */
int gateway_url_parse(struct gateway_url *u, const char *text, struct err *e);
/* Returns 0 if gateway_url_parse() accepts all `n` URLs, or else its first error. */
int gateway_urls_check(const char *const *urls, unsigned n, struct err *e);

/* Time for connecting to a gateway while another one has not been tried. As in RFC 8305, an address
 * that drops packets then causes only a short delay, but the attempts do not overlap. */
#define GATEWAY_SKIP_MS 2000

#endif
