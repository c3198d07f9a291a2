/* Admin commands for retention: status, the policy, holds and the erasure of accounts. */
#include "consensus/cluster/time_sync.h"
#include "consensus/retention/retention.h"
#include "gateway/admin/commands.h"
#include "services/account/account.h"

#include <stdio.h>
#include <string.h>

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
		admin_set_uint(s, "remote_bytes", ri.remote_bytes);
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

/* After a retry, ST_EXISTS means that an earlier attempt succeeded. */
static void on_account_erased(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	bool retried = c->attempts > 0;
	struct account_erase_response erased = { 0 };

	if (!admin_finish_call(r, err, res))
		return;
	operation_response(&account_erase_op, err, res, &erased);
	if (res->status && !(res->status == ST_EXISTS && retried))
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:s*}", "unknown", erased.was_unknown ? "account" : NULL));
}

void admin_account_erase(struct admin_req *r)
{
	bool lost = json_is_true(json_object_get(r->in, "lost"));

	if (require_retention(r) && admin_require_account(r) &&
	    admin_call(r, ROUTER_BY_KEY,
		       account_erase(&(struct account_erase_request){ r->account, lost }, NULL)))
		r->call->cb = on_account_erased;
}

/* ---- Changing the policy ----------------------------------------------------------------- */

struct policy_wait {
	uint64_t version; /* one that includes the change; 0 before the first response */
};

static void on_policy_status(struct router_call *c, int err, const struct fsm_result *res)
{
	struct policy_wait *wait = ROUTER_STATE(c, policy_wait);
	struct admin_req *r = c->arg;
	struct policy_result policy;
	bool known = !err && policy_result_get(&policy, res->data, res->len), done;

	if (known && !wait->version)
		wait->version = policy.version;
	done = known && policy.distributed >= wait->version;
	if (known && !done && router_retry(r->env->router, c))
		return;
	admin_finish_call(r, 0, res);
	if (done)
		admin_ok(r, NULL);
	else
		admin_fail(
			r, "unavailable",
			"the change is stored, but not every shard has applied it yet; each will "
			"do so when it has a leader");
}

/* Completes the request once every shard has the current policy. */
static void await_distribution(struct admin_req *r)
{
	struct router_call *c = admin_new_call(r, on_policy_status);

	if (!c)
		return;
	c->shard = 0;
	*ROUTER_STATE(c, policy_wait) = (struct policy_wait){ 0 };
	router_query(r->env->router, c, SYSTEM_QUERY_POLICY);
}

static void on_policy_set(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;

	if (admin_call_succeeded(r, err, res))
		await_distribution(r);
}

static void set_policy(struct admin_req *r, unsigned op, uint64_t seconds)
{
	struct system_cmd cmd = { SYSTEM_CMD_RETAIN, .retain = { op, .ttl_ms = seconds * 1000 } };
	struct router_call *c = admin_new_call(r, on_policy_set);

	if (c)
		router_propose_system(c, 0, &cmd);
}

void admin_retention_ttl(struct admin_req *r)
{
	uint64_t seconds;

	if (require_retention(r) && admin_require_uint(r, "seconds", 1, TTL_MAX_S, &seconds))
		set_policy(r, RETAIN_TTL, seconds);
}

/* Unlike the TTL, these may be set while retention is disabled, so that enabling it is safe. */
static void set_audit_policy(struct admin_req *r, unsigned op)
{
	uint64_t seconds;

	if (admin_require_uint(r, "seconds", 0, RETAIN_KEEP_MAX_S, &seconds))
		set_policy(r, op, seconds);
}

void admin_retention_minimum(struct admin_req *r)
{
	set_audit_policy(r, RETAIN_MINIMUM);
}

void admin_retention_consumer_hold(struct admin_req *r)
{
	set_audit_policy(r, RETAIN_CONSUMER_HOLD);
}

/* ---- Holds ------------------------------------------------------------------------------- */

/* Reads the request's hold, whose reason then points into the request. */
static bool require_hold(struct admin_req *r, struct hold *hold)
{
	static const char name_characters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
					      "0123456789-_./";
	const json_t *on = json_object_get(r->in, "on"), *name = json_object_get(r->in, "name");
	const json_t *reason = json_object_get(r->in, "reason");
	size_t name_len = json_string_length(name);

	if (!admin_require_account(r))
		return false;
	if (!json_is_boolean(on)) {
		admin_fail(r, "bad-request", "\"on\" must be true or false");
	} else if (name && (!name_len || name_len > HOLD_NAME_MAX ||
			    strspn(json_string_value(name), name_characters) != name_len)) {
		admin_fail(
			r, "bad-request",
			"the name of a hold has 1 to %d letters, digits and characters from -_./",
			HOLD_NAME_MAX);
	} else if (reason &&
		   (!json_is_string(reason) || json_string_length(reason) > HOLD_REASON_MAX)) {
		admin_fail(r, "bad-request", "\"reason\" must be a string of at most %d bytes",
			   HOLD_REASON_MAX);
	} else {
		*hold = (struct hold){ .account = r->account,
				       .reason = bytes_of(json_string_value(reason),
							  json_string_length(reason)),
				       .released = json_is_false(on),
				       .time_ms = clock_wall_ms(node_clock(r->env->node)) };
		snprintf(hold->name, sizeof hold->name, "%s",
			 name ? json_string_value(name) : "default");
		return true;
	}
	return false;
}

static void on_hold_changed(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	const struct hold *hold = r->state;
	bool may_have_applied = c->outcome_unknown;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status == ST_OK || (res->status == ST_NOT_FOUND && may_have_applied))
		await_distribution(r);
	else if (res->status == ST_NOT_FOUND)
		admin_fail(r, "not-found",
			   "cannot release the hold \"%s\": the account has no hold "
			   "of that name",
			   hold->name);
	else if (res->status == ST_EXISTS)
		admin_fail(r, "exists",
			   "cannot place the hold \"%s\": the account already has it, "
			   "with another reason",
			   hold->name);
	else if (res->status == ST_TOO_LARGE)
		admin_fail(r, "rejected",
			   "cannot place the hold \"%s\": the limits are %d holds on "
			   "one account, and %d held accounts",
			   hold->name, ACCOUNT_HOLDS_MAX, HELD_KEYS_MAX);
	else
		admin_fail_status(r, res->status);
}

static void change_hold(struct admin_req *r)
{
	struct buf hold = BUF_INIT;

	hold_put(&hold, r->state);
	if (admin_call(r, 0,
		       account_hold(&(struct account_hold_request){ buf_bytes(&hold) }, NULL)))
		r->call->cb = on_hold_changed;
	buf_release(&hold);
}

/* An erased account can be held too, because its messages stay in other inboxes. */
static void on_account_found(void *arg, const struct account_get_response *account)
{
	struct admin_req *r = arg;

	if (account->erased || !admin_failed(r, account->status))
		change_hold(r);
}

void admin_account_hold(struct admin_req *r)
{
	struct hold *hold = admin_state(r, sizeof *hold);

	if (!require_hold(r, hold))
		return;
	if (hold->released)
		change_hold(r);
	else
		admin_call(r, ROUTER_BY_KEY,
			   account_get(&(struct account_get_request){ .account = r->account },
				       on_account_found));
}

static void on_holds(void *arg, const struct account_list_holds_response *page)
{
	struct admin_req *r = arg;
	struct hold hold;
	json_t *list;

	if (admin_failed(r, page->status))
		return;
	list = json_array();
	for (struct bytes rest = page->holds; hold_next(&rest, &hold);) {
		json_t *o = json_pack("{s:o,s:s}", "account", admin_id_json(hold.account), "name",
				      hold.name);

		admin_set_text(o, "reason", hold.reason.data, hold.reason.len);
		admin_set_uint(o, "placed_ms", hold.time_ms);
		json_array_append_new(list, o);
	}
	admin_ok(r, json_pack("{s:o,s:o*}", "holds", list, "next",
			      page->next ? admin_id_json(page->next) : NULL));
}

void admin_account_holds(struct admin_req *r)
{
	struct account_list_holds_request request = { 0 };

	if (!json_object_get(r->in, "first") || admin_require_id(r, "first", &request.first))
		admin_call(r, 0, account_list_holds(&request, on_holds));
}
