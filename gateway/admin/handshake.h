/* Accepts TCP connections on admin.listen and performs their TLS handshakes.
 *
 * These clients are not authenticated yet, so they have limits of their own, and cannot occupy the
 * connections of administrators:
 *
 * - At most ADMIN_HANDSHAKES_MAX are pending. A further one displaces the oldest handshake of the
 *   address that has the most, so a flood from one address displaces only itself.
 * - Each has a deadline and a limit on its size.
 * - They take turns, with a pause after each step, and use at most a fifth of the loop's time. */
#ifndef QUIPU_GATEWAY_ADMIN_HANDSHAKE_H
#define QUIPU_GATEWAY_ADMIN_HANDSHAKE_H

#include "base/crypto/tls.h"

#include <netinet/in.h>
#include <uv.h>

#define ADMIN_HANDSHAKES_MAX 32
#define ADMIN_HANDSHAKE_MS 5000
#define ADMIN_HANDSHAKE_BYTES_MAX (32u << 10)

struct admin_acceptor;

/* Receives a connection whose client has a certificate from the CA, and takes ownership of `fd`,
 * `tls` and the contents of `plain`, the data that arrived with the end of the handshake. */
typedef void admin_accept_cb(void *arg, int fd, struct tls *tls, struct buf *plain,
			     const struct in6_addr *client);

/* Starts listening. Borrows `address`. Fails if it cannot be bound. */
int admin_acceptor_open(struct admin_acceptor **out, uv_loop_t *loop, const char *address,
			admin_accept_cb *cb, void *arg, struct err *e);

/* Sets the context for new handshakes, which must stay valid until it is replaced. Call it before
 * the loop next runs. */
void admin_acceptor_set_tls(struct admin_acceptor *a, struct tls_ctx *ctx);

/* Enforces the deadlines. Call it once per second. */
void admin_acceptor_tick(struct admin_acceptor *a);

/* Logs that a client was refused or disconnected, at most once per second. */
void admin_acceptor_log_rejection(struct admin_acceptor *a, const struct in6_addr *client,
				  const char *reason);

/* Closes the sockets. The memory is freed when the loop next runs. Accepts NULL. */
void admin_acceptor_close(struct admin_acceptor *a);

#endif
