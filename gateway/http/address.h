/* The gateway's limit on HTTP connections for clients whose address a proxy reports. */
#ifndef QUIPU_GATEWAY_HTTP_ADDRESS_H
#define QUIPU_GATEWAY_HTTP_ADDRESS_H

#include "gateway/http/transport.h"

/* Applies the per-address connection limit (gateway.connect_burst) to a client behind a proxy,
 * whose address is unknown until its request arrives. Returns false after responding with 429. */
bool http_admit_proxied(struct http_req *r, const char *path);

#endif
