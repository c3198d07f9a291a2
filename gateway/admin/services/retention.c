/* Admin commands for retention: status, policies, audit holds and account erasure.
 * An audit hold suspends the deletion of an account's records. */
#include "base/assert.h"
#include "consensus/retention/retention.h"
#include "gateway/admin/commands.h"
#include "services/account/account.h"

/* Fails the request if retention is disabled, because the change would have no effect. */
static bool require_retention(struct admin_req *r)
{
	struct node_retention_info ri;

	node_retention_info(r->env->node, 0, &ri);
	if (!ri.enabled)
		admin_fail(r, "not-enabled",
			   "retention is disabled: set retain.enabled on all nodes first");
	return ri.enabled;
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
		admin_set_bool(s, "leader", ri.leader);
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
		admin_set_uint(s, "minimum_s", ri.minimum_ms / 1000);
		admin_set_uint(s, "consumer_hold_s", ri.consumer_hold_ms / 1000);
		json_array_append_new(list, s);
	}
	admin_set_bool(o, "enabled", ri.enabled);
	json_object_set_new(o, "shards", list);
	admin_ok(r, o);
}

/* After a retried erasure, ST_EXISTS means that an earlier attempt succeeded. */
static void on_account_updated(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	bool is_erasure = c->op.op == &account_erase_op,
	     retried_erase = is_erasure && c->attempts > 0;
	struct account_erase_response erased = { 0 };

	if (!admin_finish_call(r, err, res))
		return;
	if (is_erasure)
		operation_response(&account_erase_op, err, res, &erased);
	if (res->status && !(res->status == ST_EXISTS && retried_erase))
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:s*}", "unknown", erased.was_unknown ? "account" : NULL));
}

static void update_account(struct admin_req *r, struct op_call op)
{
	if (admin_call(r, ROUTER_BY_KEY, op))
		r->call->cb = on_account_updated;
}

void admin_account_erase(struct admin_req *r)
{
	bool lost = json_is_true(json_object_get(r->in, "lost"));

	if (require_retention(r) && admin_require_account(r))
		update_account(r, account_erase(&(struct account_erase_request){ r->account, lost },
						NULL));
}

void admin_account_hold(struct admin_req *r)
{
	const json_t *on = json_object_get(r->in, "on");

	if (!require_retention(r) || !admin_require_account(r))
		return;
	if (!json_is_boolean(on))
		admin_fail(r, "bad-request", "\"on\" must be true or false");
	else
		update_account(
			r, account_hold(&(struct account_hold_request){ r->account,
									.held = json_is_true(on) },
					NULL));
}

/* ---- Setting a policy, one shard at a time ---------------------------------------------- */

static void set_policy_from(struct admin_req *r, unsigned op, uint32_t shard);

struct policy_call {
	unsigned op; /* of struct cmd_retain */
};

static void on_policy_set(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	unsigned op = ROUTER_STATE(c, policy_call)->op;
	uint32_t shard = c->shard;

	if (admin_call_succeeded(r, err, res))
		set_policy_from(r, op, shard + 1);
}

static void set_policy_from(struct admin_req *r, unsigned op, uint32_t shard)
{
	uint64_t seconds = (uint64_t)json_integer_value(json_object_get(r->in, "seconds"));
	struct system_cmd cmd = { SYSTEM_CMD_RETAIN, .retain = { op, .ttl_ms = seconds * 1000 } };
	struct router_call *c;

	if (shard >= node_shard_count(r->env->node)) {
		admin_ok(r, NULL);
	} else if ((c = admin_new_call(r, on_policy_set))) {
		ROUTER_STATE(c, policy_call)->op = op;
		router_propose_system(c, shard, &cmd);
	}
}

void admin_retention_ttl(struct admin_req *r)
{
	uint64_t seconds;

	if (require_retention(r) && admin_require_uint(r, "seconds", 1, TTL_MAX_S, &seconds))
		set_policy_from(r, RETAIN_POLICY, 0);
}

/* Unlike the TTL, these may be set while retention is disabled, so that enabling it is safe. */
static void set_audit_policy(struct admin_req *r, unsigned op)
{
	uint64_t seconds;

	if (admin_require_uint(r, "seconds", 0, RETAIN_KEEP_MAX_S, &seconds))
		set_policy_from(r, op, 0);
}

void admin_retention_minimum(struct admin_req *r)
{
	set_audit_policy(r, RETAIN_MINIMUM);
}

void admin_retention_consumer_hold(struct admin_req *r)
{
	set_audit_policy(r, RETAIN_CONSUMER_HOLD);
}
