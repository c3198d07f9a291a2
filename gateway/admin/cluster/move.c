/* The admin commands shard-move and leaders-balance. A request is validated here against a
 * fresh view of the cluster. A move is then stored in the node table, and a request to balance is
 * forwarded to the placement controller (consensus/placement/reconcile.h). */
#include "base/alloc.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/membership_change.h"
#include "consensus/placement/replica_report.h"
#include "gateway/admin/cluster/placement.h"
#include "gateway/admin/commands.h"

#include <stdlib.h>

#define STEPS_SHOWN 500

/* ---- Requests to the controller ---------------------------------------------------------- */

struct controller_call {
	struct node_change_call call;
	struct admin_req *r; /* NULL if the admin request was canceled */
};

static void detach_call(struct admin_req *r)
{
	struct controller_call *pending = r->state;

	pending->r = NULL; /* the call cannot be canceled, so its callback frees it */
	r->state = NULL;
	r->cleanup = NULL;
}

static const char *error_name(int status)
{
	switch (status) {
	case ERR_EXISTS:
		return "exists";
	case ERR_NOT_FOUND:
		return "not-found";
	case ERR_BUSY:
		return "busy";
	case ERR_INVALID:
		return "rejected";
	default:
		return "unavailable";
	}
}

static void on_controller_response(struct node_change_call *c, int status, const char *reason)
{
	struct controller_call *pending = c->arg;
	struct admin_req *r = pending->r;

	free(pending);
	if (!r)
		return;
	r->state = NULL;
	r->cleanup = NULL;
	if (status)
		admin_fail(r, error_name(status), "%s", reason);
	else
		admin_ok(r, json_pack("{s:b}", "submitted", 1));
}

static struct node_change_call *new_controller_call(struct admin_req *r)
{
	struct controller_call *pending = xcalloc(1, sizeof *pending);

	pending->r = r;
	pending->call = (struct node_change_call){ .cb = on_controller_response, .arg = pending };
	r->state = pending;
	r->cleanup = detach_call;
	return &pending->call;
}

/* ---- Validation and dry runs ------------------------------------------------------------- */

static enum reconcile_mode placement_mode(const struct admin_req *r)
{
	return admin_placement_config(r->env)->automatic ? RECONCILE_ALL : RECONCILE_REQUIRED;
}

static bool get_flag(const struct admin_req *r, const char *name)
{
	return json_is_true(json_object_get(r->in, name));
}

/* Fails the request unless the controller manages placement. Until the initial membership
 * changes, replicas and leaders are assigned statically by shard number. */
static bool require_managed_placement(struct admin_req *r)
{
	const struct node_table *t = node_table_get(r->env->node);

	if (!t->epoch)
		admin_fail(r, "unavailable",
			   "the cluster's node table has not been created yet; retry");
	else if (!controller_manages_placement(r->env->node))
		admin_fail(r, "rejected",
			   "cannot change placement: it is fixed while " RECONCILE_FIXED_WHILE);
	else
		return true;
	return false;
}

static void respond_with_plan(struct admin_req *r, struct admin_steps *plan, uint64_t unknown)
{
	admin_respond_with_plan(r, json_pack("{s:I,s:I,s:I,s:o,s:[]}", "total",
					     (json_int_t)plan->total, "stuck", (json_int_t)0,
					     "unknown", (json_int_t)unknown, "steps", plan->list,
					     "blocked"));
}

/* ---- Moving a replica -------------------------------------------------------------------- */

static bool is_voter(const struct shard_report *report, uint64_t id)
{
	for (unsigned i = 0; i < report->n; i++)
		if (report->member[i].id == id)
			return report->member[i].voter;
	return false;
}

static uint64_t get_uint(const struct admin_req *r, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(r->in, name));
}

static void respond_submitted(struct admin_req *r)
{
	admin_ok(r, json_pack("{s:b,s:I}", "submitted", 1, "epoch",
			      (json_int_t)node_table_get(r->env->node)->epoch));
}

static void on_move_stored(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status == FSM_CHANGED)
		admin_fail(r, "busy", "another move of the shard has just been requested");
	else if (res->status && res->status != FSM_EXISTS)
		admin_fail_status(r, res->status);
	else
		admin_read_node_table(r, respond_submitted);
}

/* A complete move stays in the table for a while, and the next one may replace it. */
static void store_move(struct admin_req *r, struct replica_move m)
{
	struct node *n = r->env->node;
	const struct replica_move *old = &node_table_get(n)->moves[m.shard];
	struct router_call *c;

	if (old->version && (old->from != m.from || old->to != m.to) &&
	    !is_voter(replica_report_get(n, m.shard), old->to)) {
		admin_fail(r, "busy", "shard %u is already moving from node %u to node %u", m.shard,
			   old->from, old->to);
		return;
	}
	m.version = old->version;
	c = admin_new_call(r, on_move_stored);
	if (c)
		router_propose_system(
			c, 0, &(struct system_cmd){ SYSTEM_CMD_REPLICA_MOVE, .replica_move = m });
}

static void start_move(struct admin_req *r)
{
	struct node *n = r->env->node;
	const struct replica_move m = { .shard = (uint16_t)get_uint(r, "shard"),
					.from = (uint16_t)get_uint(r, "from"),
					.to = (uint16_t)get_uint(r, "to") };
	struct admin_steps plan = { .max = STEPS_SHOWN };
	struct placement_cluster cluster;
	struct err e = { 0 };
	uint64_t unknown;
	unsigned steps;
	int rv;

	plan.list = json_array();
	unknown = admin_planner_input(r, node_table_get(n), node_reachable_set(n), &cluster);
	rv = reconcile_validate_move(&cluster, placement_mode(r), m.shard, m.from, m.to,
				     admin_collect_step, &plan, &steps, &e);
	free(cluster.shard);
	if (!rv && get_flag(r, "dry_run") && controller_manages_placement(n)) {
		respond_with_plan(r, &plan, unknown);
		return;
	}
	json_decref(plan.list);
	if (rv)
		admin_fail(r, error_name(rv), "%s", e.msg);
	else if (require_managed_placement(r))
		store_move(r, m);
}

static void poll_for_move(struct admin_req *r)
{
	admin_poll_replicas(r, start_move);
}

void admin_shard_move(struct admin_req *r)
{
	uint64_t shard, from, to;

	if (!admin_require_uint(r, "shard", 0, node_shard_count(r->env->node) - 1, &shard) ||
	    !admin_require_uint(r, "from", 1, NODE_ID_MAX, &from) ||
	    !admin_require_uint(r, "to", 1, NODE_ID_MAX, &to))
		return;
	if (from == to)
		admin_fail(r, "bad-request", "\"from\" and \"to\" are the same node");
	else
		admin_read_node_table(r, poll_for_move);
}

/* ---- Balancing leadership ---------------------------------------------------------------- */

static void start_balance(struct admin_req *r)
{
	struct node *n = r->env->node;
	struct admin_steps plan = { .max = STEPS_SHOWN, .transfers_only = true };
	struct placement_plan last;
	struct placement_cluster cluster;
	uint64_t unknown;

	if (!require_managed_placement(r))
		return;
	if (!get_flag(r, "dry_run")) {
		node_balance(n, new_controller_call(r));
		return;
	}
	plan.list = json_array();
	unknown = admin_planner_input(r, node_table_get(n), node_reachable_set(n), &cluster);
	reconcile_dry_run(&cluster,
			  placement_mode(r) == RECONCILE_ALL ? RECONCILE_ALL : RECONCILE_LEADERS,
			  admin_collect_step, &plan, &last);
	free(cluster.shard);
	respond_with_plan(r, &plan, unknown);
}

static void poll_for_balance(struct admin_req *r)
{
	admin_poll_replicas(r, start_balance);
}

void admin_leaders_balance(struct admin_req *r)
{
	admin_read_node_table(r, poll_for_balance);
}
