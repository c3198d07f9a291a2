/* Runs the messenger (client/messenger/messenger.h) on a libuv loop, performing its HTTP
 * requests, timers and deferred work. It can run without an engine, to publish keys only. */
#ifndef QUIPU_CLIENT_UV_MESSENGER_H
#define QUIPU_CLIENT_UV_MESSENGER_H

#include "client/messenger/messenger.h"
#include "client/uv/rest.h"
#include "client/uv/engine.h"

struct messenger_uv;

struct messenger_uv_config {
	uv_loop_t *loop;
	struct messenger *messenger;
	struct client_uv *engine;    /* may be NULL */
	const char *const *gateways; /* borrowed */
	unsigned n_gateways;
	const char *ca, *token; /* copied */
	/* Optional. Reports a failed request with a message for the user. */
	void (*on_error)(void *arg, const char *reason);
	void *arg;
};

/* Starts polling the messenger, which is borrowed until the close callback. Returns 0 or
 * ERR_TLS. */
int messenger_uv_open(struct messenger_uv **out, const struct messenger_uv_config *cfg,
		      struct err *e);
void messenger_uv_set_token(struct messenger_uv *driver, const char *token);

/* Frees the driver. Call it before client_uv_close(). `closed` runs in a later loop iteration. */
void messenger_uv_close(struct messenger_uv *driver, void (*closed)(void *arg), void *arg);

#endif
