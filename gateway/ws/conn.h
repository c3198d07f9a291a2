/* The WebSocket server: owns the upgraded connections and runs a session on each.
 *
 * An idle connection holds no buffer. Input passes through the event loop's shared read buffer,
 * and output through a pooled buffer that is returned once the socket has accepted all of it. */
#ifndef QUIPU_GATEWAY_WS_CONN_H
#define QUIPU_GATEWAY_WS_CONN_H

#include "gateway/net/io.h"
#include "gateway/session/session.h"

#define CONN_QUEUE_MAX (256u << 10) /* unsent bytes above which delivery pauses */
#define CONN_QUEUE_LOW (64u << 10)  /* unsent bytes at which delivery resumes */
#define CONN_LINGER_MS 5000	    /* how long to wait for the client's close frame */
#define CONN_TIMER_MS 128	    /* resolution of connection timers */

struct tls_conn;
struct ws_server;

/* Borrows both arguments until ws_server_free(), which closes all connections. */
struct ws_server *ws_server_new(struct io_context *io, struct session_env *env);
void ws_server_free(struct ws_server *server);

/* Takes ownership of `fd` and `tls`, which is NULL for plaintext. The n plaintext bytes at `p`
 * followed the upgrade request and are copied. `client` is the scheduler's key for the client
 * address, which is charged until the session has an account. */
void ws_server_accept(struct ws_server *server, int fd, struct tls_conn *tls, uint64_t client,
		      enum wire_format format, const uint8_t *p, size_t n);

/* Writes the output of this loop iteration, with one system call per connection. */
void ws_server_flush(struct ws_server *server);
/* Returns the monotonic time at which ws_server_tick() is due, or UINT64_MAX. */
uint64_t ws_server_deadline_ms(const struct ws_server *server);
void ws_server_tick(struct ws_server *server, uint64_t now_ms);

/* Sends `goodbye` to the oldest connections that have not received it, so that all have after
 * steps_left calls, including this one. */
void ws_server_drain(struct ws_server *server, unsigned steps_left);

/* Returns the number of open connections. */
unsigned ws_server_connections(const struct ws_server *server);
/* Returns the number of output buffers in the pool. */
unsigned ws_server_spare_buffers(const struct ws_server *server);

#endif
