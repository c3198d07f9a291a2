/* Blocking REST calls for command-line tools that have no device. */
#ifndef QUIPU_TOOLS_LIB_REST_SYNC_H
#define QUIPU_TOOLS_LIB_REST_SYNC_H

#include "client/http/http.h"

#include <jansson.h>

/* The server to call. All strings are borrowed. */
struct rest_sync {
	const char *const *gateways; /* ws:// or wss:// URLs */
	unsigned n_gateways;
	const char *ca; /* path of a private CA certificate, or NULL */
};

/* Sends a request to one of the gateways and waits for the response. *status is the HTTP
 * status, or 0 if there was no response.
 *
 * Returns 0 for a 2xx status; the caller owns *response, which is NULL unless the body is JSON.
 * Returns ERR_UNAVAILABLE if no gateway responded, or ERR_INVALID for any other status, with a
 * message that starts with the problem type (RFC 9457). */
int rest_sync_call(const struct rest_sync *server, const struct client_request *r, unsigned *status,
		   json_t **response, struct err *e);

#endif
