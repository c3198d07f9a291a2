/* The interface for the handlers of admin commands.
 *
 * A handler takes a struct admin_req and must complete it exactly once, immediately or from a
 * callback. A helper that returns false or NULL has already completed the request with an
 * error. A completed request may have been freed and must not be used again. */
#ifndef QUIPU_GATEWAY_ADMIN_REQUEST_H
#define QUIPU_GATEWAY_ADMIN_REQUEST_H

#include "base/server/conf.h"
#include "consensus/node.h"
#include "gateway/admin/admin.h"
#include "gateway/routing/router.h"
#include "media/store/store.h"

#include <jansson.h>

enum admin_role {
	ADMIN_ROLE_LOCAL,  /* a client of the Unix socket, which may run every command */
	ADMIN_ROLE_ADMIN,  /* an admin certificate, which may too */
	ADMIN_ROLE_VIEWER, /* a viewer certificate */
	ADMIN_ROLES
};

/* The user at the other end of a connection, according to the kernel or its certificate. */
struct admin_actor {
	enum admin_role role;
	uint32_t uid;	/* only for ADMIN_ROLE_LOCAL */
	char name[128]; /* the certificate's name, the user name, or else the UID in decimal */
};

/* The state that commands keep for the lifetime of a connection. */
struct admin_session {
	bool backup_started; /* the command "backup" has been recorded */
	struct {
		char name[MEDIA_NAME_SIZE];
		uint64_t size;
	} export; /* the held copy that the recorded command "media-export" has selected */
};

struct admin_req {
	struct admin_session *session;
	const struct admin_env *env;
	const struct admin_actor *actor;
	const struct admin_command *command; /* NULL if the request is malformed */
	struct operator_action *action;	     /* NULL unless the request is being recorded */
	json_t *in;			     /* the request object */
	struct router_call *call;	     /* the shard request in flight, if any */
	uint64_t account;		     /* the account that the command acts on, or 0 */
	void *state;			     /* private to an asynchronous handler */
	/* If set, releases `state` when the request is freed. */
	void (*cleanup)(struct admin_req *r);
};

/* Returns r->state. If that is NULL, first allocates `size` zeroed bytes for it, and sets
 * r->cleanup to free them. */
void *admin_state(struct admin_req *r, size_t size);

/* Completes the request successfully. Takes ownership of `fields`, which may be NULL. */
void admin_ok(struct admin_req *r, json_t *fields);

/* Completes the request with a response line and its newline. Takes the contents of `line`. */
void admin_respond_encoded(struct admin_req *r, struct buf *line);

/* Returns the number of requests on the connection, including `r`, whose response is unsent. */
unsigned admin_backlog(const struct admin_req *r);

/* Completes the request with an error name and a human-readable explanation. */
void admin_fail(struct admin_req *r, const char *error, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Like admin_fail(), but also returns the delay after which the client may retry. */
void admin_fail_retryable(struct admin_req *r, const char *error, unsigned retry_ms,
			  const char *detail);

/* Set a field of a response object. Text that is not valid UTF-8 is replaced with a note. */
void admin_set_uint(json_t *o, const char *name, uint64_t n);
void admin_set_bool(json_t *o, const char *name, bool value);
void admin_set_string(json_t *o, const char *name, const char *text); /* NULL omits the field */
void admin_set_text(json_t *o, const char *name, const void *p, size_t n);

/* Returns a new string with the ID as 16 hex digits. */
json_t *admin_id_json(uint64_t id);

/* Reads the request field `name`, which must be an integer from `min` to `max`. */
bool admin_require_uint(struct admin_req *r, const char *name, uint64_t min, uint64_t max,
			uint64_t *n);

/* Reads the request field "shard", which must be the number of an existing shard. */
bool admin_require_shard(struct admin_req *r, uint32_t *shard);

/* Checks that the connection has sent the command "backup", which is recorded for auditors. */
bool admin_require_backup(struct admin_req *r);

/* Parses a nonzero ID of 16 lowercase hex digits. Returns false for any other value. */
bool admin_parse_id(const json_t *v, uint64_t *id);

/* Reads the request field `name` with admin_parse_id(). */
bool admin_require_id(struct admin_req *r, const char *name, uint64_t *id);

/* Reads the request field "account" into r->account. */
bool admin_require_account(struct admin_req *r);

/* Runs an operation (services/operation.h) in `shard`, which may be ROUTER_BY_KEY. Its callback
 * receives `r`. Returns the call, or NULL after failing the request. */
struct router_call *admin_call(struct admin_req *r, uint32_t shard, struct op_call op);

/* Fails the request and returns true, unless the status of a response is ST_OK. */
bool admin_failed(struct admin_req *r, int status);

/* Allocates a call to the shard of r->account. The caller fills it in and submits it. */
struct router_call *admin_new_call(struct admin_req *r, router_cb *cb);

/* Releases r->call from its callback. Returns true if the shard responded; the caller must
 * still check res->status. */
bool admin_finish_call(struct admin_req *r, int err, const struct fsm_result *res);

/* Like admin_finish_call(), but also fails if the shard returned an error status. */
bool admin_call_succeeded(struct admin_req *r, int err, const struct fsm_result *res);

/* Returns `decoded`, the outcome of decoding a shard's result. Fails the request if it is false. */
bool admin_decoded(struct admin_req *r, bool decoded);

/* Completes the request with the error that corresponds to an ST_* status. */
void admin_fail_status(struct admin_req *r, int status);

#endif
