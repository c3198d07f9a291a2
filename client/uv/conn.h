/* A TCP or TLS client connection on a libuv loop, used for both WebSocket and REST. It resolves
 * the host name and tries each address in turn.
 *
 * Callbacks run from the loop, never from within these functions, and may call any of them.
 * `closed` is always the last callback. */
#ifndef QUIPU_CLIENT_UV_CONN_H
#define QUIPU_CLIENT_UV_CONN_H

#include "base/buf.h"
#include "client/engine/upgrade.h"

#include <uv.h>

struct client_conn;
struct tls_ctx;

struct client_conn_events {
	void (*connected)(struct client_conn *c);
	void (*received)(struct client_conn *c, const void *p, size_t n);
	void (*written)(struct client_conn *c); /* optional; a write has completed */
	void (*closed)(struct client_conn *c);	/* the owner may now free or reuse the struct */
};

struct client_conn {
	const struct client_conn_events *on;
	struct gateway_url url;
	char error[200]; /* error message; empty after an orderly close */
	/* If the owner sets this after opening, reading continues after a write error. A server
	 * may send an error response and close before it has read the request body. */
	bool ignore_write_errors;

	/* The remaining fields are private. */
	uv_loop_t *loop;
	struct tls_ctx *ctx;
	uv_tcp_t tcp;
	uv_timer_t timeout;
	uv_getaddrinfo_t lookup;
	uv_connect_t connect;
	uv_write_t write;
	uv_shutdown_t shutdown;
	struct addrinfo *addresses, *next; /* resolved addresses, and the next to try */
	struct tls *tls;
	struct buf out;	      /* bytes queued for the socket */
	struct buf in_flight; /* bytes that libuv is writing */
	struct buf plaintext; /* decrypted TLS input */
	char *read_buf;
	size_t tls_reply_bytes; /* TLS protocol replies queued since `out` was last empty */
	unsigned handles;	/* open libuv handles and pending lookups */
	bool resolving, tcp_open, up, writing, write_failed, shutting_down, closing;
};

/* Starts connecting. A malformed URL fails like an unreachable host. `ctx` is borrowed. */
void client_conn_open(struct client_conn *c, uv_loop_t *loop, struct tls_ctx *ctx,
		      const char *gateway, const struct client_conn_events *on);

/* Fails the connection unless it closes within `ms`. Replaces any earlier timeout. */
void client_conn_set_timeout(struct client_conn *c, uint64_t ms);

/* Returns true if the connection is established and accepts writes. */
bool client_conn_is_up(const struct client_conn *c);
void client_conn_write(struct client_conn *c, const void *p, size_t n);
size_t client_conn_unsent(const struct client_conn *c);

/* Closes gracefully: queued bytes are sent and further input is discarded. */
void client_conn_shutdown(struct client_conn *c);

/* Closes immediately. */
void client_conn_close(struct client_conn *c);

/* Closes immediately, and sets `error` to "HOST:PORT: operation: reason". `operation` may be
 * empty. */
void client_conn_fail(struct client_conn *c, const char *operation, const char *reason);

#endif
