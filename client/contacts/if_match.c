/* Builds the headers of the client's conditional REST writes. See if_match.h. */
#include "client/contacts/if_match.h"

#include <stdio.h>

#define ETAG_MAX 24
#define CONTENT_TYPE "Content-Type: application/json\r\n"

void if_match_headers(char headers[IF_MATCH_SIZE], const struct runtime_response *r)
{
	size_t n = 0, i;
	const char *etag = r->ok ? client_response_header(r->http, "ETag", &n) : NULL;
	bool valid = etag && n && n <= ETAG_MAX;

	for (i = 0; valid && i < n; i++)
		valid = etag[i] > ' ' && etag[i] < 0x7f;
	if (valid)
		snprintf(headers, IF_MATCH_SIZE, CONTENT_TYPE "If-Match: %.*s\r\n", (int)n, etag);
	else
		snprintf(headers, IF_MATCH_SIZE, CONTENT_TYPE);
}
