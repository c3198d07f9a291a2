/* The admin server, through which quipuctl controls a node.
 *
 * It listens on the Unix stream socket DATA/admin.sock, whose mode, 0600, is its only access
 * control. If admin.listen is set, it also serves the same protocol over mutual TLS, where the
 * client's certificate determines its role (access.h).
 *
 * A request is one line of JSON with a "command" field. Requests may be pipelined, and each
 * receives one line in response, in request order:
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

#define ADMIN_LINE_MAX 4096		 /* bytes per request */
#define ADMIN_BACKUP_READ_MAX (1u << 20) /* bytes of a file per backup-read request */
/* The limit applies separately to the Unix socket, to administrators and to viewers. */
#define ADMIN_CONNS_MAX 16
#define ADMIN_IDLE_MS 600000 /* after which a TLS connection without progress is closed */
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
	bool (*is_ready)(void *arg); /* as in /readyz, but ignoring gateway.max_connections */
	void (*update_gauges)(void *arg);
	void *arg;
};

/* Listens on `path`, replacing a stale socket file, and on admin.listen. Returns 0, ERR_EXISTS if
 * another process is listening on `path`, an error of admin_access_load(), or a system error.
 * Commands run on env->loop. */
int admin_open(struct admin **out, const struct admin_env *env, const char *path, struct err *e);

/* Loads the certificates for admin.listen, or sets *out to NULL if that is not
 * set. Borrows `c`. Returns 0, ERR_TLS, ERR_CONFIG or a file error. */
struct admin_access;
int admin_access_load(struct admin_access **out, const struct conf *c, struct err *e);
void admin_access_free(struct admin_access *access); /* accepts NULL */

/* Takes ownership of `access`, which may be NULL, and applies it to new and open connections. A
 * client that it rejects cannot start another request, and is disconnected within a second. */
void admin_set_access(struct admin *a, struct admin_access *access);

/* Records in the log that the gateway is about to switch to `keys`, if they differ from its
 * current token keys. Does not wait for the record. */
struct token_keys;
void admin_record_token_keys(const struct admin_env *env, const struct token_keys *keys);

/* Cancels pending requests, closes all connections and removes the socket file. The memory is
 * freed when the loop next runs. `a` may be NULL. */
void admin_close(struct admin *a);

/* Writes the fingerprints of the keys that all processes must share, as a JSON object with a NUL.
 * `size` must be at least 160. A worker sends the text to the nodes, for `quipuctl doctor`. */
void admin_key_fingerprints(char *out, size_t size, const struct conf *c, struct gateway *gateway);

#endif
