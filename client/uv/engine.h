/* Runs the client engine (client/engine/engine.h) on a libuv loop, providing its connection and timer.
 *
 * After calling an engine function such as client_send() or client_close(), call
 * client_uv_poll(). Engine events are delivered from uv_run() and from client_uv_poll(). The
 * program must ignore SIGPIPE. */
#ifndef QUIPU_CLIENT_UV_ENGINE_H
#define QUIPU_CLIENT_UV_ENGINE_H

#include "client/engine/engine.h"

#include <uv.h>

#define CLIENT_UV_WRITE_MAX (1u << 20) /* unsent bytes at which output pauses */

struct client_uv;

/* Starts connecting in the next loop iteration. The engine is borrowed until the close
 * callback. `ca` is a PEM file for wss://, or NULL for the system's trust store. Returns 0 or
 * ERR_TLS. */
int client_uv_open(struct client_uv **out, uv_loop_t *loop, struct client *c, const char *ca,
		   struct err *e);

/* Writes the engine's pending output, connects or disconnects as needed, and resets the timer. */
void client_uv_poll(struct client_uv *driver);

/* Closes the socket immediately and frees the driver. The engine may be freed once `closed`
 * runs, in a later loop iteration. For a graceful close, call client_close() first. */
void client_uv_close(struct client_uv *driver, void (*closed)(void *arg), void *arg);

/* Returns the error message of the last failed connection, or "". */
const char *client_uv_error(const struct client_uv *driver);

#endif
