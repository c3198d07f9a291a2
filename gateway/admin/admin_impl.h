/* Insides of the admin socket: admin.c carries lines, commands.c answers. */
#ifndef QUIPU_GATEWAY_ADMIN_ADMIN_IMPL_H
#define QUIPU_GATEWAY_ADMIN_ADMIN_IMPL_H

#include "consensus/cluster/reconcile.h"
#include "base/conf.h"
#include "consensus/node.h"
#include "gateway/admin/admin.h"
#include "gateway/auth/token.h"
#include "gateway/gateway.h"
#include "gateway/router.h"

#include <jansson.h>

struct admin_conn;

/* One request, until its answer has been written; answers leave in the order of
 * the requests. */
struct admin_req {
	struct list link; /* admin_conn->reqs */
	struct admin_conn *conn;
	const struct admin_env *env;
	json_t *in; /* the request, an object */
	char *out;  /* the answer's line, allocated; NULL: not yet */
	size_t out_len;
	struct route_call *call; /* what it waits for */
	uint64_t account;
	uint32_t device;
	bool chosen;			   /* we drew the account's id */
	void *aside;			   /* of a verb that waits for the node: gone with the */
	void (*drop)(struct admin_req *r); /* request by this */
};

/* Takes over `members` (NULL: none) and adds "ok". */
void admin_ok(struct admin_req *r, json_t *members);
void admin_fail(struct admin_req *r, const char *error, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));
void admin_fail_later(struct admin_req *r, const char *error, unsigned retry_ms,
		      const char *detail);
/* node.c: verbs about this process. */
void admin_reload(struct admin_req *r);
void admin_certs(struct admin_req *r);
void admin_histograms(struct admin_req *r);

/* backup.c */
void admin_backup(struct admin_req *r);
void admin_backup_mark(struct admin_req *r);
void admin_backup_shard(struct admin_req *r);
void admin_backup_end(struct admin_req *r);

/* clock.c */
json_t *admin_clock_status(struct node *node); /* returns a new reference */
void admin_clock(struct admin_req *r);
void admin_clock_accept(struct admin_req *r);

/* feature.c */
void admin_feature(struct admin_req *r);
void admin_feature_raise(struct admin_req *r);

/* retention.c */
void admin_retention(struct admin_req *r);
void admin_retention_ttl(struct admin_req *r);
void admin_account_erase(struct admin_req *r);
void admin_account_hold(struct admin_req *r);

/* media.c */
void admin_media(struct admin_req *r);
void admin_media_gc(struct admin_req *r);
void admin_media_verify(struct admin_req *r);

/* contact.c */
void admin_account_protect(struct admin_req *r);

/* origin.c */
struct depot;
json_t *admin_origin_json(const struct depot *d);
void admin_media_stuck(struct admin_req *r);
void admin_media_retry(struct admin_req *r);

/* push.c */
void admin_push_status(struct admin_req *r);
void admin_push_dead(struct admin_req *r);
void admin_push_retry(struct admin_req *r);
void admin_push_test(struct admin_req *r);

/* scrub.c */
void admin_scrub(struct admin_req *r);
void admin_repair(struct admin_req *r);
void admin_verify(struct admin_req *r);

/* placement.c: who is in the cluster, and where replicas are. */
void admin_node_list(struct admin_req *r);
void admin_node_set(struct admin_req *r);
void admin_places(struct admin_req *r);
void admin_plan(struct admin_req *r);
/* For move.c: `then` after a look at all nodes, unless the request goes first. */
void admin_see(struct admin_req *r, void (*then)(struct admin_req *r));
const struct reconcile_config *admin_placement(const struct admin_env *env);
/* The steps of a plan, as JSON, at most `max`: admin_step is for reconcile_foresee(). */
struct admin_steps {
	json_t *list;
	uint64_t max, seen;
	bool transfers_only;
};
void admin_step(void *arg, const struct place_step *s);
/* The picture of the last look, its shards to be freed; how many are not known. */
uint64_t admin_world(struct admin_req *r, const struct members *t, uint64_t up,
		     struct place_world *w);

/* move.c: what operators ask for by name. */
void admin_shard_move(struct admin_req *r);
void admin_leaders_balance(struct admin_req *r);

/* A number of the request; false: answered. */
bool admin_want_num(struct admin_req *r, const char *name, uint64_t min, uint64_t max, uint64_t *n);
/* commands.c, for verbs elsewhere.  "account" into r->account; false: answered. */
bool admin_want_account(struct admin_req *r);
/* A call for that account's shard; NULL: answered. */
struct route_call *admin_call(struct admin_req *r, route_cb *cb);
/* Gives the call back; false: answered. */
bool admin_came_through(struct admin_req *r, int err, const struct result *res);
void admin_refused(struct admin_req *r, int status);

/* Runs the verb: answers now, or later from a callback. */
void admin_verb(struct admin_req *r);

#endif
