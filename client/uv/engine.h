/* Runs the client engine (client/delivery/engine.h) on a libuv loop, providing its connection and
 * its timer. The owner decides when output is written, so that it can process input first. */
#ifndef QUIPU_CLIENT_UV_ENGINE_H
#define QUIPU_CLIENT_UV_ENGINE_H

#include "client/delivery/engine.h"

#include <uv.h>

#define CLIENT_UV_WRITE_MAX (1u << 20) /* unsent bytes at which output pauses */

struct client_uv;

/* Creates a driver, which does nothing until client_uv_pump(). `ca` is a PEM file for wss://, or
 * NULL for the system's trust store. It and the engine are borrowed until client_uv_close().
 *
 * `changed` is called from the loop after the engine has received input or a tick, or when there
 * is room for more output. It should lead to client_uv_pump(), and may close the driver. */
struct client_uv *client_uv_open(uv_loop_t *loop, struct delivery_engine *c, const char *ca,
				 void (*changed)(void *arg), void *arg);

/* Writes the engine's pending output, connects or disconnects as needed, and resets the timer.
 * Must not be called from an event of the engine. */
void client_uv_pump(struct client_uv *driver);

/* Closes the connection immediately, without calling the engine. The driver is freed in a
 * later loop iteration. For a graceful close, call delivery_close() first. */
void client_uv_close(struct client_uv *driver);

/* Returns the error message of the last failed connection, or "". */
const char *client_uv_error(const struct client_uv *driver);

#endif
