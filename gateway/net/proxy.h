/* Reads the PROXY protocol header that precedes TLS and HTTP on connections from a trusted
 * proxy. See docs/decisions/0034. */
#ifndef QUIPU_GATEWAY_NET_PROXY_H
#define QUIPU_GATEWAY_NET_PROXY_H

#include "gateway/net/io.h"

struct proxy_reader;

/* Borrows `io`. `next` receives each socket with the source address from its header. */
struct proxy_reader *proxy_reader_new(struct io_context *io, io_accept_cb *next, void *arg);
/* Closes the connections that are still pending. */
void proxy_reader_free(struct proxy_reader *reader);

/* Takes ownership of the non-blocking socket `fd` and consumes its PROXY header. Closes the
 * socket if the header is invalid. */
void proxy_read_header(struct proxy_reader *reader, int fd);
/* Closes connections whose header is overdue at the monotonic time now_ms. */
void proxy_expire(struct proxy_reader *reader, uint64_t now_ms);

#endif
