/* The server's side of HTTP_STATE(), http_buffer() and http_add_cleanup() (http.h). */
#ifndef QUIPU_GATEWAY_HTTP_STATE_H
#define QUIPU_GATEWAY_HTTP_STATE_H

#include "gateway/http/http.h"

/* Returns the memory that the handlers' state and buffers occupy. */
size_t http_state_bytes(const struct http_req *r);
/* Runs the cleanup functions, then wipes and frees the state and buffers. May be called again. */
void http_state_release(struct http_req *r);

#endif
