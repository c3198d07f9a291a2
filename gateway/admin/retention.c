/* Admin commands for retention: status, the default TTL, audit holds and account erasure.
 * An audit hold suspends the deletion of an account's records. */
#include "base/assert.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_admin.h"
#include "gateway/admin/admin_impl.h"

#include <inttypes.h>
#include <string.h>

#define TTL_MAX_ADMIN_S 2592000 /* 30 days */

/* Fails the request if retention is disabled, because the change would have no effect, or if
 * the feature level is too low, because older nodes could not apply the command. */
static bool require_retention(struct admin_req *r)
{
	struct node_retention_info ri;
	struct node_feature_info fi;

	node_retention_info(r->env->node, 0, &ri);
	node_feature_info(r->env->node, &fi);
	if (!ri.enabled)
		admin_fail(r, "not-enabled",
			   "retention is disabled: set retain.enabled on all nodes first");
	else if (fi.level < cmd_feature_level(CMD_RETAIN))
		admin_fail(r, "feature-level",
			   "the cluster is at feature level %u, but retention needs "
			   "level %u (see quipuctl feature status)",
			   fi.level, cmd_feature_level(CMD_RETAIN));
	return ri.enabled && fi.level >= cmd_feature_level(CMD_RETAIN);
}

void admin_retention(struct admin_req *r)
{
	json_t *o = json_object(), *list = json_array();
	struct node_retention_info ri = { 0 };
	uint32_t i;

	for (i = 0; i < node_shard_count(r->env->node); i++) {
		json_t *s = json_object();

		node_retention_info(r->env->node, i, &ri);
		admin_set_uint(s, "shard", i);
		json_object_set_new(s, "leader", json_boolean(ri.leader));
		admin_set_uint(s, "oldest", ri.trimmed);
		admin_set_uint(s, "records", ri.records);
		admin_set_uint(s, "segments", ri.segments);
		admin_set_uint(s, "bytes", ri.bytes);
		admin_set_uint(s, "content", ri.content);
		admin_set_uint(s, "live", ri.live);
		admin_set_uint(s, "held", ri.held);
		admin_set_uint(s, "pending_delete", ri.pending_delete);
		admin_set_uint(s, "waiting", ri.pending_compaction);
		admin_set_uint(s, "freed", ri.freed);
		admin_set_uint(s, "ttl_s", ri.ttl_ms / 1000);
		json_array_append_new(list, s);
	}
	json_object_set_new(o, "enabled", json_boolean(ri.enabled));
	json_object_set_new(o, "shards", list);
	admin_ok(r, o);
}

static void propose_retention(struct admin_req *r, unsigned op, bool hold, uint64_t ttl_s,
			      uint64_t id, router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	c->id = id;
	memset(&c->cmd, 0, sizeof c->cmd);
	c->cmd.type = CMD_RETAIN;
	c->cmd.account = op == RETAIN_POLICY ? 0 : r->account;
	c->cmd.retain.op = op;
	c->cmd.hold = hold;
	c->cmd.retain.ttl_ms = ttl_s * 1000;
	AZ(router_propose(r->env->router, c));
}

/* After a retried erasure, ST_EXISTS means that an earlier attempt succeeded. */
static void on_account_updated(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	bool retried_erase = c->cmd.retain.op == RETAIN_ERASE && c->attempts > 0;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && !(res->status == ST_EXISTS && retried_erase))
		admin_fail_status(r, res->status);
	else
		admin_ok(r, NULL);
}

void admin_account_erase(struct admin_req *r)
{
	if (require_retention(r) && admin_require_account(r))
		propose_retention(r, RETAIN_ERASE, false, 0, r->account, on_account_updated);
}

void admin_account_hold(struct admin_req *r)
{
	const json_t *on = json_object_get(r->in, "on");

	if (!require_retention(r) || !admin_require_account(r))
		return;
	if (!json_is_boolean(on))
		admin_fail(r, "bad-request", "\"on\" must be true or false");
	else
		propose_retention(r, RETAIN_HOLD, json_is_true(on), 0, r->account,
				  on_account_updated);
}

/* ---- Setting the TTL, one shard at a time; r->device holds the current shard ------------- */

static void set_next_shard_ttl(struct admin_req *r);

static void on_ttl_set(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status) {
		admin_fail_status(r, res->status);
		return;
	}
	r->device++;
	set_next_shard_ttl(r);
}

static void set_next_shard_ttl(struct admin_req *r)
{
	uint64_t id = 1, ttl = (uint64_t)json_integer_value(json_object_get(r->in, "seconds"));

	if (r->device >= node_shard_count(r->env->node)) {
		admin_ok(r, NULL);
		return;
	}
	/* Calls are routed by account ID, so find an ID that maps to the shard. */
	while (node_shard_of(r->env->node, id) != r->device)
		id++;
	propose_retention(r, RETAIN_POLICY, false, ttl, id, on_ttl_set);
}

void admin_retention_ttl(struct admin_req *r)
{
	const json_t *v = json_object_get(r->in, "seconds");
	json_int_t s = json_integer_value(v);

	if (!require_retention(r))
		return;
	if (!json_is_integer(v) || s < 1 || s > TTL_MAX_ADMIN_S) {
		admin_fail(r, "bad-request", "\"seconds\" must be a number from 1 to %d",
			   TTL_MAX_ADMIN_S);
		return;
	}
	r->device = 0;
	set_next_shard_ttl(r);
}
