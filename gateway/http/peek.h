/* Validates the first request header of a connection before libmicrohttpd sees it. The library
 * reports parse errors in HTML, whereas all other errors of the API are problem+json.
 *
 * Only the first read is inspected. A fragmented header, like the later requests of the
 * connection, is rejected by the library with the same status code. */
#ifndef QUIPU_GATEWAY_HTTP_PEEK_H
#define QUIPU_GATEWAY_HTTP_PEEK_H

#include "base/buf.h"
#include "gateway/net/io.h"

struct peek_queue;

/* Borrows `io`. `next` receives each socket that passes, with its input still unread. */
struct peek_queue *peek_queue_new(struct io_context *io, io_accept_cb *next, void *arg);
/* Closes all sockets that are still queued. */
void peek_queue_free(struct peek_queue *queue);

/* Takes ownership of a plaintext socket and waits for its first bytes. */
void peek_accept(struct peek_queue *queue, int fd, const struct sockaddr_in6 *client);
/* Closes sockets whose deadline has passed at the monotonic time now_ms. */
void peek_tick(struct peek_queue *queue, uint64_t now_ms);

/* If the n bytes at `p` contain an invalid header, appends a complete error response to `out`
 * and returns true. `tls` adds Strict-Transport-Security to the response. */
bool peek_reject(struct io_context *io, bool tls, const void *p, size_t n, struct buf *out);

#endif
