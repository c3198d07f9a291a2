/* libuv under client/messenger/messenger.h: its calls to the key directory, its time, and what it owes.
 * Beside client/uv/engine.h, or alone where only keys are published. */
#ifndef QUIPU_CLIENT_UV_MESSENGER_H
#define QUIPU_CLIENT_UV_MESSENGER_H

#include "client/messenger/messenger.h"
#include "client/uv/rest.h"
#include "client/uv/engine.h"

struct crypt_os;

struct crypt_os_config {
	uv_loop_t *loop;
	struct crypt *crypt;
	struct client_os *os;	     /* NULL: no engine */
	const char *const *gateways; /* borrowed */
	unsigned n_gateways;
	const char *ca, *token; /* copied */
	/* A call that was refused or had no answer, for people; may be NULL. */
	void (*trouble)(void *arg, const char *why);
	void *arg;
};
int crypt_os_open(struct crypt_os **out, const struct crypt_os_config *cfg, struct err *e);
void crypt_os_token(struct crypt_os *o, const char *token);
/* Before client_os_close(); `closed` runs in a later turn of the loop. */
void crypt_os_close(struct crypt_os *o, void (*closed)(void *arg), void *arg);

#endif
