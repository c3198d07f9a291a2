/* Terminates TLS in front of a plaintext server (the backend), which receives one end of a
 * socket pair for each client. */
#ifndef QUIPU_GATEWAY_NET_TLS_PROXY_H
#define QUIPU_GATEWAY_NET_TLS_PROXY_H

#include "base/buf.h"
#include "base/crypto/tls.h"
#include "gateway/net/io.h"

struct tls_proxy;
struct tls_conn;

/* Borrows `io`. `accept` receives `arg` and the backend's end of each socket pair, and the backend
 * counts the connection from then on. */
struct tls_proxy *tls_proxy_new(struct io_context *io, io_accept_cb *accept, void *arg);
/* Closes all connections. */
void tls_proxy_free(struct tls_proxy *proxy);

/* Takes ownership of the socket `fd` and starts a handshake. `ctx` may be freed afterwards. */
void tls_proxy_accept(struct tls_proxy *proxy, int fd, const struct sockaddr_in6 *client,
		      struct tls_ctx *ctx);

/* Takes the connection behind `backend_fd` out of the proxy, for a protocol upgrade. Returns the
 * client's socket and sets *tls; the caller owns both. Plaintext that the backend has not read is
 * appended to `in`. Returns -1 if the connection has failed. */
int tls_proxy_detach(struct tls_proxy *proxy, int backend_fd, struct tls_conn **tls,
		     struct buf *in);

/* Reports that the backend is closing `backend_fd`. The proxy counts the connection again and has
 * a limited time to send the rest of the response. Unknown descriptors are ignored. */
void tls_proxy_backend_closed(struct tls_proxy *proxy, int backend_fd);

/* Closes connections whose deadline has passed at the monotonic time now_ms. */
void tls_proxy_tick(struct tls_proxy *proxy, uint64_t now_ms);

#endif
