/* Accounts for the requests, bodies and transfers that each HTTP client has open. */
#ifndef QUIPU_GATEWAY_HTTP_BUDGET_H
#define QUIPU_GATEWAY_HTTP_BUDGET_H

#include "gateway/http/transport.h"

#define HTTP_SMALL_BLOCK (16u << 10) /* block size of a streamed response that is not a transfer */

struct http_budget *http_budget_new(void);
void http_budget_free(struct http_budget *budget);

/* Create r->reservation, and free it with all that the request has reserved. */
void http_reservation_new(struct http_req *r);
void http_reservation_free(struct http_req *r);

/* Counts the request against the limits of the device in r->claims. Returns false after responding
 * with an error. */
bool http_admit_device(struct http_req *r);
/* True once the request counts against a device. */
bool http_has_device(const struct http_req *r);
/* Returns the bytes that http_reserve_body() has granted. */
uint64_t http_reserved_body(const struct http_req *r);

/* Reserves at least `size` bytes for the buffer through which the request streams. */
void http_reserve_block(struct http_req *r, size_t size);
size_t http_block_size(const struct http_req *r);

/* Called before a rejection that closes the connection. If the client has had many recent
 * rejections, releases the request's resources and returns the time to hold the response back, at
 * most once per request. Otherwise returns 0. This slows down clients that reconnect at once. */
uint64_t http_rejection_delay_ms(struct http_req *r);

#endif
