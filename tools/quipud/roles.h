/* The roles are the subsystems that quipud runs on top of an open node: the gateway, the Kafka
 * port, the media service, push notifications and the admin socket. */
#ifndef QUIPU_TOOLS_QUIPUD_ROLES_H
#define QUIPU_TOOLS_QUIPUD_ROLES_H

#include "base/server/conf.h"

#include <uv.h>

struct roles;

/* The pointers are borrowed until roles_close(). */
struct roles_env {
	uv_loop_t *loop;
	const struct conf *conf;
	struct node *node;
	struct net *net;	 /* NULL on a node without peers */
	void (*stop)(void *arg); /* called when an operator requests a shutdown */
	void *arg;
};

/* Opens all subsystems and starts accepting clients. On error, none is left open. */
int roles_open(struct roles **out, const struct roles_env *env, struct err *e);
/* Call before closing the node. Accepts NULL. */
void roles_close(struct roles *r);

/* Returns the gateway, which the caller resumes and drains. */
struct gateway *roles_gateway(struct roles *r);

/* Returns true once the leaders of all shards have been known, or those of some for ten seconds. */
bool roles_have_started(struct roles *r);

/* Writes the output of this loop iteration to the clients. */
void roles_flush(struct roles *r);

/* Returns the monotonic time at which roles_tick() is due. */
uint64_t roles_deadline_us(const struct roles *r);
void roles_tick(struct roles *r);

/* Reloads certificates, token keys, and push and media credentials, and logs the outcome. On
 * error, the old certificates and token keys remain in use. */
int roles_reload(struct roles *r, struct err *e);

/* Makes /readyz fail from now on. Clients are still served. */
void roles_set_stopping(struct roles *r);
/* Returns false while a shutdown should wait for work in flight: requests of other processes, or
 * the export of the last spans, which this call starts. */
bool roles_idle(const struct roles *r);

#endif
