/* The gateway's internal access to HTTP response headers. Handlers use http.h, and transports use
 * transport.h. */
#ifndef QUIPU_GATEWAY_HTTP_RESPONSE_H
#define QUIPU_GATEWAY_HTTP_RESPONSE_H

#include "gateway/http/transport.h"

/* Chooses the request's ID with `rand`. */
struct http_response *http_response_new(struct rand *rand);
void http_response_free(struct http_response *response);

/* Like http_reply(), but leaves the request suspended. */
void http_set_status(struct http_req *r, unsigned status, const char *type);

#endif
