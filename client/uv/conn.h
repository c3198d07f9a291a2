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

struct os_conn;
struct tls_ctx;

struct os_conn_events {
	void (*up)(struct os_conn *c);
	void (*heard)(struct os_conn *c, const void *p, size_t n);
	void (*wrote)(struct os_conn *c);  /* optional; a write has completed */
	void (*closed)(struct os_conn *c); /* the owner may now free or reuse the struct */
};

struct os_conn {
	const struct os_conn_events *on;
	struct gateway_url url;
	char why[200]; /* error message; empty after an orderly close */
	/* If the owner sets this after opening, reading continues after a write error. A server
	 * may send an error response and close before it has read the request body. */
	bool hears_on;

	/* The remaining fields are private. */
	uv_loop_t *loop;
	struct tls_ctx *ctx;
	uv_tcp_t tcp;
	uv_timer_t limit;
	uv_getaddrinfo_t lookup;
	uv_connect_t connect;
	uv_write_t write;
	uv_shutdown_t shutdown;
	struct addrinfo *found, *next; /* resolved addresses, and the next to try */
	struct tls *tls;
	struct buf out;	  /* bytes queued for the socket */
	struct buf sent;  /* bytes that libuv is writing */
	struct buf clear; /* decrypted TLS input */
	char *read;
	size_t answers;	  /* TLS protocol replies queued since `out` was last empty */
	unsigned handles; /* open libuv handles and pending lookups */
	bool looking, tcp_open, up, writing, mute, ending, dead;
};

/* Starts connecting. A malformed URL fails like an unreachable host. `ctx` is borrowed. */
void os_conn_open(struct os_conn *c, uv_loop_t *loop, struct tls_ctx *ctx, const char *gateway,
		  const struct os_conn_events *on);

/* Fails the connection unless it closes within `ms`. Replaces any earlier timeout. */
void os_conn_limit(struct os_conn *c, uint64_t ms);

/* Returns true if the connection is established and accepts writes. */
bool os_conn_is_up(const struct os_conn *c);
void os_conn_write(struct os_conn *c, const void *p, size_t n);
size_t os_conn_unsent(const struct os_conn *c);

/* Closes gracefully: queued bytes are sent and further input is discarded. */
void os_conn_end(struct os_conn *c);

/* Closes immediately. */
void os_conn_close(struct os_conn *c);

/* Closes immediately, and sets `error` to "HOST:PORT: operation: reason". `operation` may be
 * empty. */
void os_conn_fail(struct os_conn *c, const char *operation, const char *reason);

#endif
