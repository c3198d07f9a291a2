/* The admin commands shard-move and leaders-balance. A request is validated here against a
 * fresh view of the cluster. It is then forwarded to the placement controller, which runs on
 * the metadata shard's leader (consensus/placement/reconcile.h). */
#include "base/alloc.h"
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
	else if (!reconcile_membership_changed(t))
		admin_fail(r, "rejected",
			   "cannot change placement: it is fixed while the cluster "
			   "consists of its bootstrap nodes and all of them are active");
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

/* True if node `id` has a replica of the shard. With `voter`, only a voting replica counts. */
static bool has_replica(const struct shard_report *report, uint64_t id, bool voter)
{
	unsigned i;

	for (i = 0; i < report->n; i++)
		if (report->member[i].id == id)
			return !voter || report->member[i].voter;
	return false;
}

struct move {
	uint32_t shard;
	uint16_t from, to; /* node IDs */
	bool dry_run;
	bool resume; /* the client is repeating an earlier request */
};

static uint64_t get_uint(const struct admin_req *r, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(r->in, name));
}

/* Handles a repeated request for a move that is partly or fully done. A waiting client repeats
 * its request because the controller forgets it when the metadata shard's leader changes. */
static void resume_move(struct admin_req *r, const struct move *m,
			const struct shard_report *report)
{
	if (has_replica(report, m->to, true) && !has_replica(report, m->from, false))
		admin_ok(r, json_pack("{s:b}", "complete", 1));
	else if (require_managed_placement(r))
		node_move(r->env->node, m->shard, m->from, m->to, new_controller_call(r));
}

static void start_move(struct admin_req *r)
{
	struct node *n = r->env->node;
	const struct move m = { (uint32_t)get_uint(r, "shard"), (uint16_t)get_uint(r, "from"),
				(uint16_t)get_uint(r, "to"), get_flag(r, "dry_run"),
				get_flag(r, "resume") };
	const struct shard_report *report = replica_report_get(n, m.shard);
	struct admin_steps plan = { .max = STEPS_SHOWN };
	struct placement_cluster cluster;
	struct err e = { 0 };
	uint64_t unknown;
	unsigned steps;
	int rv;

	if (m.resume && has_replica(report, m.to, false)) {
		resume_move(r, &m, report);
		return;
	}
	plan.list = json_array();
	unknown = admin_planner_input(r, node_table_get(n), node_reachable_set(n), &cluster);
	rv = reconcile_validate_move(&cluster, placement_mode(r), m.shard, m.from, m.to,
				     admin_collect_step, &plan, &steps, &e);
	free(cluster.shard);
	if (!rv && m.dry_run && reconcile_membership_changed(node_table_get(n))) {
		respond_with_plan(r, &plan, unknown);
		return;
	}
	json_decref(plan.list);
	if (rv)
		admin_fail(r, error_name(rv), "%s", e.msg);
	else if (require_managed_placement(r))
		node_move(n, m.shard, m.from, m.to, new_controller_call(r));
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
	else if (get_flag(r, "dry_run") && get_flag(r, "resume"))
		admin_fail(r, "bad-request", "a dry run cannot resume a move");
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
