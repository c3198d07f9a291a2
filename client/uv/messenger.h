/* Runs the messenger (client/messenger/messenger.h) on a libuv loop, performing its HTTP
 * requests, timers and deferred work. It can run without an engine, to publish keys only. */
#ifndef QUIPU_CLIENT_UV_MESSENGER_H
#define QUIPU_CLIENT_UV_MESSENGER_H

#include "client/messenger/messenger.h"
#include "client/uv/rest.h"
#include "client/uv/engine.h"

struct crypt_os;

struct crypt_os_config {
	uv_loop_t *loop;
	struct crypt *crypt;
	struct client_os *os;	     /* may be NULL */
	const char *const *gateways; /* borrowed */
	unsigned n_gateways;
	const char *ca, *token; /* copied */
	/* Optional. Reports a failed request with a message for the user. */
	void (*trouble)(void *arg, const char *reason);
	void *arg;
};

/* Starts polling the messenger, which is borrowed until the close callback. Returns 0 or
 * ERR_TLS. */
int crypt_os_open(struct crypt_os **out, const struct crypt_os_config *cfg, struct err *e);
void crypt_os_token(struct crypt_os *driver, const char *token);

/* Frees the driver. Call it before client_uv_close(). `closed` runs in a later loop iteration. */
void crypt_os_close(struct crypt_os *driver, void (*closed)(void *arg), void *arg);

#endif
