/* Internal interface between the admin transport (admin.c) and the command handlers.
 *
 * A handler takes a struct admin_req and must complete it exactly once, immediately or from a
 * callback. A helper that returns false or NULL has already completed the request with an
 * error. A completed request may have been freed and must not be used again. */
#ifndef QUIPU_GATEWAY_ADMIN_ADMIN_IMPL_H
#define QUIPU_GATEWAY_ADMIN_ADMIN_IMPL_H

#include "base/server/conf.h"
#include "consensus/cluster/reconcile.h"
#include "consensus/node.h"
#include "gateway/admin/admin.h"
#include "gateway/auth/token.h"
#include "gateway/gateway.h"
#include "gateway/routing/router.h"

#include <jansson.h>

struct admin_conn;
struct admin_req;

/* Determines how operator_log.c records a command. */
enum admin_command_kind {
	/* Runs only after its record has been committed. This is the default. */
	ADMIN_CHANGE,
	/* Must work while shard 0 has no quorum or no disk space, and therefore also runs if its
	 * record cannot be committed promptly. */
	ADMIN_REPAIR,
	/* Is not recorded, because it changes no data and grants no access. */
	ADMIN_READ,
};

struct admin_command {
	const char *name;
	void (*run)(struct admin_req *r);
	enum admin_command_kind kind;
	/* Optional: a request field, such as "dry_run", that makes it an ADMIN_READ if true. */
	const char *read_flag;
	/* Viewers may run it. Set this only for an ADMIN_READ that starts no background work,
	 * and whose response has no secret and no data about an individual user. */
	bool viewer;
	/* Optional: a request field that allows the command to viewers if it is true. */
	const char *viewer_flag;
	/* Optional: adds fields to the request before it is recorded. */
	void (*prepare)(struct admin_req *r);
};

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
};

/* A request whose response has not been written yet. */
struct admin_req {
	struct list link; /* admin_conn->reqs */
	struct admin_conn *conn;
	struct admin_session *session;
	const struct admin_env *env;
	const struct admin_actor *actor;
	const struct admin_command *command; /* NULL if the request is malformed */
	struct operator_action *action;	     /* NULL unless the request is being recorded */
	json_t *in;			     /* the request object */
	char *out; /* the encoded response, or NULL until the request is complete */
	size_t out_len;
	struct router_call *call; /* the shard request in flight, if any */
	uint64_t account;	  /* the account that the command acts on, or 0 */
	uint32_t device;	  /* its device, or 0 */
	bool generated_id;	  /* account-add chose `account` at random */
	void *state;		  /* private to an asynchronous handler */
	/* If set, releases `state` when the request is freed. */
	void (*cleanup)(struct admin_req *r);
};

/* Completes the request successfully. Takes ownership of `fields`, which may be NULL. */
void admin_ok(struct admin_req *r, json_t *fields);

/* Like admin_ok(), with a whole response line and its newline. Takes the contents of `line`. */
void admin_ok_encoded(struct admin_req *r, struct buf *line);

/* Returns the number of requests on the connection, including `r`, whose response is unsent. */
unsigned admin_backlog(const struct admin_req *r);

/* Completes the request with an error name and a human-readable explanation. */
void admin_fail(struct admin_req *r, const char *error, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Like admin_fail(), but also returns the delay after which the client may retry. */
void admin_fail_retryable(struct admin_req *r, const char *error, unsigned retry_ms,
			  const char *detail);

/* Returns the loaded deny list (access.h), or NULL without admin.listen. */
const struct buf *admin_denied_names(const struct admin_req *r);

/* operator_log.c */

/* Records the request as r->command->kind requires, and then runs its handler. */
void operator_log_run(struct admin_req *r);
/* Records that a recorded request has failed with the given error name. */
void operator_log_failure(struct admin_req *r, const char *error);
void operator_log_release(struct admin_req *r);

/* node.c */
void admin_reload(struct admin_req *r);
void admin_certs(struct admin_req *r);
void admin_workers(struct admin_req *r);
void admin_members(struct admin_req *r);
void admin_histograms(struct admin_req *r);

/* auditor.c */
void admin_auditor_grant(struct admin_req *r);
void admin_auditor_revoke(struct admin_req *r);
void admin_auditor_list(struct admin_req *r);
/* Proposes `cmd` to shard 0 through a new call that has its callback. Returns 0 or ERR_FULL. */
struct auditor_cmd;
int admin_propose_auditor(struct router_call *c, const struct auditor_cmd *cmd);

/* audit.c */
void admin_audit_status(struct admin_req *r);
void admin_audit_trust(struct admin_req *r);
void admin_audit_keys(struct admin_req *r);
void admin_audit_rotate_key(struct admin_req *r);

/* backup.c */
void admin_backup(struct admin_req *r);
void admin_backup_index(struct admin_req *r);
void admin_backup_shard(struct admin_req *r);
void admin_backup_read(struct admin_req *r);
void admin_backup_end(struct admin_req *r);

/* clock.c */
json_t *admin_clock_status(struct node *node); /* returns a new reference */
void admin_clock(struct admin_req *r);
void admin_clock_accept(struct admin_req *r);

/* consumers.c */
void admin_consumers(struct admin_req *r);
void admin_consumer_seek(struct admin_req *r);
void admin_consumer_pause(struct admin_req *r);
void admin_consumer_resume(struct admin_req *r);
void admin_consumer_delete(struct admin_req *r);

/* feature.c */
void admin_feature(struct admin_req *r);
void admin_feature_raise(struct admin_req *r);

/* reshard.c */
void admin_slots(struct admin_req *r);
void admin_shard_add(struct admin_req *r);
void admin_slots_move(struct admin_req *r);
void admin_slots_cancel(struct admin_req *r);

/* retention.c */
void admin_retention(struct admin_req *r);
void admin_retention_ttl(struct admin_req *r);
void admin_retention_minimum(struct admin_req *r);
void admin_retention_consumer_hold(struct admin_req *r);
void admin_account_erase(struct admin_req *r);
void admin_account_hold(struct admin_req *r);

/* media.c */
void admin_media(struct admin_req *r);
void admin_media_gc(struct admin_req *r);
void admin_media_verify(struct admin_req *r);

/* provision.c */
void admin_accounts_provision(struct admin_req *r);

/* contact.c */
void admin_account_protect(struct admin_req *r);

/* origin.c */
struct media_service;
json_t *admin_origin_json(const struct media_service *media);
void admin_media_stuck(struct admin_req *r);
void admin_media_retry(struct admin_req *r);

/* push.c */
void admin_push_status(struct admin_req *r);
void admin_push_abandoned(struct admin_req *r);
void admin_push_retry(struct admin_req *r);
void admin_push_test(struct admin_req *r);

/* scrub.c */
void admin_scrub(struct admin_req *r);
void admin_repair(struct admin_req *r);
void admin_verify(struct admin_req *r);

/* placement.c */
void admin_node_list(struct admin_req *r);
void admin_node_set(struct admin_req *r);
void admin_placement(struct admin_req *r);
void admin_plan(struct admin_req *r);

/* Polls all nodes for their replica state and then calls `then`, unless the request has been
 * canceled in the meantime. */
void admin_poll_replicas(struct admin_req *r, void (*then)(struct admin_req *r));

/* Returns the [placement] settings, in static storage. */
const struct reconcile_config *admin_placement_config(const struct admin_env *env);

/* Collects the steps of a placement plan. admin_collect_step() is the planner's callback: it
 * counts every step and appends the first `max` to `list`. */
struct admin_steps {
	json_t *list;
	uint64_t max, total;
	bool transfers_only; /* ignore all steps except leadership transfers */
};
void admin_collect_step(void *arg, const struct placement_step *s);

/* Builds the planner's input from the last poll. `up` holds the reachable nodes.
 * Returns the number of shards whose state is unknown. The caller frees cluster->shard. */
uint64_t admin_planner_input(struct admin_req *r, const struct node_table *t, struct node_set up,
			     struct placement_cluster *cluster);

/* move.c */
void admin_shard_move(struct admin_req *r);
void admin_leaders_balance(struct admin_req *r);

/* Sets an integer field of a response object. */
void admin_set_uint(json_t *o, const char *name, uint64_t n);

/* Reads the request field `name`, which must be an integer from `min` to `max`. */
bool admin_require_uint(struct admin_req *r, const char *name, uint64_t min, uint64_t max,
			uint64_t *n);

/* Parses a nonzero ID of 16 lowercase hex digits. Returns false for any other value. */
bool admin_parse_id(const json_t *v, uint64_t *id);

/* Reads the request field "account" into r->account. */
bool admin_require_account(struct admin_req *r);

/* Allocates a call to the shard of r->account. The caller fills it in and submits it. */
struct router_call *admin_new_call(struct admin_req *r, router_cb *cb);

/* Releases r->call from its callback. Returns true if the shard responded; the caller must
 * still check res->status. */
bool admin_finish_call(struct admin_req *r, int err, const struct result *res);

/* Completes the request with the error that corresponds to an ST_* status. */
void admin_fail_status(struct admin_req *r, int status);

/* Runs the handler that the request's "command" field names. */
void admin_dispatch(struct admin_req *r);

#endif
