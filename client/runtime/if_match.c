/* Builds the headers of the client's conditional REST writes. See if_match.h. */
#include "client/runtime/if_match.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CONTENT_TYPE "Content-Type: application/json\r\n"

/* The gateway's ETag is a decimal version. A proxy that compresses the response may mark it as
 * weak, or append the name of the encoding. */
static bool parse_version(const struct runtime_response *r, char version[21])
{
	size_t n = 0;
	const char *value = client_response_header(r->http, "ETag", &n);
	char etag[32];

	snprintf(etag, sizeof etag, "%.*s", (int)n, value ? value : "");
	return sscanf(etag + (strncmp(etag, "W/", 2) ? 0 : 2), "\"%20[0123456789]", version) == 1;
}

bool if_match_headers(char headers[IF_MATCH_SIZE], const struct runtime_response *r)
{
	char version[21];

	if (r->ok && parse_version(r, version)) {
		snprintf(headers, IF_MATCH_SIZE, CONTENT_TYPE "If-Match: \"%s\"\r\n", version);
		return true;
	}
	snprintf(headers, IF_MATCH_SIZE, CONTENT_TYPE "%s",
		 r->status == 404 ? "If-None-Match: *\r\n" : "");
	return r->status == 404;
}

uint64_t if_match_version(const struct runtime_response *r)
{
	char version[21];

	return r->ok && parse_version(r, version) ? strtoull(version, NULL, 10) : 0;
}
