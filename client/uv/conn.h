/* The byte stream under the native client's WebSocket. libcurl establishes it, including any proxy
 * tunnel and TLS, and the engine then speaks HTTP/1.1 and WebSocket over it.
 *
 * Callbacks run from the loop, never from within these functions, and may call any of them.
 * `closed` is always the last callback. */
#ifndef QUIPU_CLIENT_UV_CONN_H
#define QUIPU_CLIENT_UV_CONN_H

#include "base/buf.h"

#include <uv.h>

struct client_conn;

struct client_conn_events {
	void (*connected)(void *arg);
	void (*received)(void *arg, const void *p, size_t n);
	/* Follows the above two callbacks once no more input is available, and also reports that
	 * delayed output has been sent. */
	void (*idle)(void *arg);
	/* The connection has been freed. `error` is empty after an orderly close. */
	void (*closed)(void *arg, const char *error);
};

/* Starts connecting, without a timeout. `gateway` must be a valid URL. `ca` is a PEM file, or NULL
 * for the system's trust store. */
struct client_conn *client_conn_open(uv_loop_t *loop, const char *gateway, const char *ca,
				     const struct client_conn_events *on, void *arg);

/* Returns true if the connection is established and accepts writes. */
bool client_conn_is_up(const struct client_conn *c);
void client_conn_write(struct client_conn *c, const void *p, size_t n);
size_t client_conn_unsent(const struct client_conn *c);

/* Closes gracefully: queued bytes are sent and further input is discarded. */
void client_conn_shutdown(struct client_conn *c);

/* Closes immediately. */
void client_conn_close(struct client_conn *c);

#endif
