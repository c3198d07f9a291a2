/* The open connections and requests of an HTTP server, and their timers. Times are monotonic. */
#ifndef QUIPU_GATEWAY_HTTP_REQUEST_H
#define QUIPU_GATEWAY_HTTP_REQUEST_H

#include "gateway/http/transport.h"

struct http_conns *http_conns_new(uint64_t now_ms);
/* Responds to the suspended requests with 503 and resumes them. No handler starts afterwards. */
void http_conns_abort(struct http *h);
/* The transports must have released all connections. */
void http_conns_free(struct http_conns *conns);

/* Returns the time at which the next request timer expires, or UINT64_MAX. */
uint64_t http_conns_deadline_ms(const struct http *h);
void http_conns_tick(struct http *h, uint64_t now_ms);

/* Lets the transport step a suspended request again. */
void http_resume(struct http_req *r);
/* Returns the request's latency so far, without the waits for its body and its timer. */
uint64_t http_latency_us(const struct http_req *r);

#endif
