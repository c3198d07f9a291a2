/* The gateway's HTTP route tables, and the checks of a request that precede its body. */
#ifndef QUIPU_GATEWAY_HTTP_DISPATCH_H
#define QUIPU_GATEWAY_HTTP_DISPATCH_H

#include "gateway/http/transport.h"

struct http_routes *http_routes_new(void);
/* Also releases the context of each table. */
void http_routes_free(struct http_routes *routes);

/* Validates the header, sets r->route and verifies the token. Responds if any step fails. */
void http_process_header(struct http_req *r);

#endif
