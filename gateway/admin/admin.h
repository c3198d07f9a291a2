/* The admin server, through which quipuctl controls a node.
 *
 * It listens on the Unix stream socket DATA/admin.sock. The socket's mode, 0600, is the only
 * access control. A request is one line of JSON with a "command" field. Requests may be
 * pipelined, and each receives one line in response, in request order:
 *
 *   {"ok":true, ...}
 *   {"ok":false, "error":"NAME", "detail":"explanation"}
 *
 * Commands that change something are recorded in the log with all of their fields, so a request
 * must never contain a secret.
 *
 * docs/reference/admin-api.md lists the commands, their fields and the error names. */
#ifndef QUIPU_GATEWAY_ADMIN_ADMIN_H
#define QUIPU_GATEWAY_ADMIN_ADMIN_H

#include "base/err.h"

#include <stdbool.h>

#define ADMIN_LINE_MAX 4096		 /* bytes per request */
#define ADMIN_BACKUP_READ_MAX (1u << 20) /* bytes of a file per backup-read request */
#define ADMIN_CONNS_MAX 16
/* The server stops reading from a connection that has this many unsent responses. */
#define ADMIN_PIPELINE_MAX 64

struct admin;

/* The subsystems that commands act on. The admin server borrows this struct and its contents. */
struct admin_env {
	void *loop; /* uv_loop_t */
	const struct conf *conf;
	struct clock *clock;
	struct rand *rand;
	struct node *node;
	struct net *net; /* the peer transport; NULL on a node without peers */
	struct gateway *gateway;
	struct router *router;
	struct media_service *media; /* NULL if media is disabled */
	struct push *push;
	struct push_dispatcher *push_dispatcher;

	/* Control of the process. Each callback receives `arg`. */
	int (*reload)(void *arg, struct err *e);
	/* Replaces the key that cosigns checkpoints. Returns 0, ERR_BUSY or a file error. */
	int (*rotate_audit_key)(void *arg, struct err *e);
	void (*stop)(void *arg);
	bool (*is_stopping)(void *arg);
	void (*update_gauges)(void *arg);
	void *arg;
};

/* Listens on `path`, replacing a stale socket file. Returns 0, ERR_EXISTS if another process is
 * listening there, or a system error. Commands run on env->loop. */
int admin_open(struct admin **out, const struct admin_env *env, const char *path, struct err *e);

/* Records in the log that the gateway is about to switch to `keys`, if they differ from its
 * current token keys. Does not wait for the record. */
struct token_keys;
void admin_record_token_keys(const struct admin_env *env, const struct token_keys *keys);

/* Cancels pending requests, closes all connections and removes the socket file. The memory is
 * freed when the loop next runs. `a` may be NULL. */
void admin_close(struct admin *a);

#endif
