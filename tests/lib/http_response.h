/* Builds a struct client_response from text, as a host's HTTP client does. */
#ifndef QUIPU_TESTS_LIB_HTTP_RESPONSE_H
#define QUIPU_TESTS_LIB_HTTP_RESPONSE_H

#include "client/http/http.h"

#include <string.h>

/* Adds lines until the header is complete, and the rest as the body. Returns the first error. */
static inline int http_response_feed(struct client_response *response, const char *p, size_t n)
{
	while (n && !response->header_len) {
		const char *newline = memchr(p, '\n', n);
		size_t len = newline ? (size_t)(newline - p) + 1 : n;
		int rv = client_response_add_header(response, p, len, NULL);

		if (rv)
			return rv;
		p += len;
		n -= len;
	}
	return n ? client_response_add_body(response, p, n, NULL) : 0;
}

#endif
