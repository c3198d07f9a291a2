/* The controller places replicas and leaders on nodes. It runs on the leader of the metadata shard
 * (shard 0). This file performs the I/O for its reconciliation loop (reconcile.c): it collects each
 * node's report of its replicas, and sends the planned membership changes to the shard leaders. */
#include "base/alloc.h"
#include "consensus/client/rpc.h"
#include "consensus/health/node_health.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/membership_change.h"
#include "consensus/placement/replica_report.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

#define MIN_UPTIME_MS 3000 /* a peer becomes eligible after being connected this long */
#define STEPS_MAX (3 * PLACEMENT_STEPS_MAX) /* includes timed-out steps of earlier plans */

struct pending_step {
	struct node_change_call call;
	struct placement_step step;
	struct controller *controller;
	uint32_t round;
	bool used;
};

struct controller {
	struct node *n;
	struct reconcile reconciler;
	struct replica_poll_request poll;
	uint32_t poll_round;
	bool polling;
	struct pending_step steps[STEPS_MAX];
	struct shard_call deletion; /* of a move request */
	bool deleting;
};

static struct controller *state_of(const struct node *n)
{
	return node_modules(n)->controller;
}

bool controller_manages_placement(const struct node *n)
{
	const struct node_table *t = node_table_get(n);

	return t->epoch && reconcile_is_managed(t, node_config(n)->placement.replicas);
}

struct node_set controller_ineligible_nodes(const struct node *n)
{
	struct node_set ineligible = { 0 };

	for (uint64_t id = 1; id < NODE_ID_LIMIT; id++)
		if (health_cause_of(n, id) != HEALTH_OK ||
		    (id == node_id(n) ?
			     node_is_draining(n) || disk_monitor_level(n) >= PRESSURE_REFUSE :
			     node_peer(n, id)->draining ||
				     disk_monitor_peer_level(n, id) >= PRESSURE_REFUSE))
			node_set_add(&ineligible, id);
	return ineligible;
}

/* The controller postpones steps for these nodes, so that a node in a crash loop receives none.
 * Dry runs must not exclude them: an empty plan means that placement is complete. Nodes that lead a
 * shard are exempt, because the planner would take their leaderships away. So are replacement
 * nodes, because it would give their replicas to other nodes. */
static struct node_set recently_connected_nodes(const struct node *n, uint64_t now_ms)
{
	struct node_set recent = { 0 };
	uint64_t term;

	FOREACH_NODE(id, node_connected_nodes(n)) {
		uint64_t connected_ms = node_peer(n, id)->connected_ms;

		if (now_ms - connected_ms < MIN_UPTIME_MS)
			node_set_add(&recent, id);
	}
	for (uint32_t i = 0; !node_set_is_empty(recent) && i < node_shard_count(n); i++)
		node_set_remove(&recent, leader_cache_lookup(n, i, &term));
	return node_set_difference(recent, reconcile_successors(node_table_get(n)));
}

static void on_poll_done(struct replica_poll_request *l)
{
	struct controller *controller = l->arg;
	uint32_t i;

	controller->polling = false;
	for (i = 0; i < node_shard_count(controller->n); i++)
		reconcile_on_report(&controller->reconciler, controller->poll_round, i,
				    replica_report_get(controller->n, i));
}

/* One poll reports on all shards, so only the request for shard 0 starts one. */
static void request_report(void *arg, uint32_t shard)
{
	struct controller *controller = arg;

	if (shard != 0)
		return;
	controller->poll_round = controller->reconciler.round;
	if (controller->polling)
		return;
	controller->polling = true;
	controller->poll = (struct replica_poll_request){ .cb = on_poll_done, .arg = controller };
	replica_poll_start(controller->n, &controller->poll);
}

static void on_step_done(struct node_change_call *c, int status, const char *reason)
{
	struct pending_step *pending = c->arg;

	pending->used = false;
	reconcile_on_step_done(&pending->controller->reconciler, pending->round, &pending->step,
			       status, reason);
}

static void execute_step(void *arg, const struct placement_step *s, bool allow_single_voter)
{
	static const enum raft_group_change_op change[] = {
		[PLACEMENT_ADD] = RAFT_GROUP_ADD,
		[PLACEMENT_PROMOTE] = RAFT_GROUP_PROMOTE,
		[PLACEMENT_REMOVE] = RAFT_GROUP_REMOVE,
	};
	struct controller *controller = arg;
	struct pending_step *pending;
	unsigned i;

	for (i = 0; i < STEPS_MAX && controller->steps[i].used; i++)
		;
	if (i == STEPS_MAX) {
		reconcile_on_step_done(&controller->reconciler, controller->reconciler.round, s,
				       ERR_BUSY, "too many placement steps are in progress");
		return;
	}
	pending = &controller->steps[i];
	*pending = (struct pending_step){ .controller = controller,
					  .round = controller->reconciler.round,
					  .used = true,
					  .step = *s };
	pending->call = (struct node_change_call){ .cb = on_step_done, .arg = pending };
	if (s->op == PLACEMENT_TRANSFER)
		node_transfer_to(controller->n, s->shard, s->node, &pending->call);
	else
		node_change(controller->n, s->shard, change[s->op], s->node, allow_single_voter,
			    &pending->call);
}

static bool replica_missing(void *arg, uint16_t id, uint32_t shard)
{
	struct controller *controller = arg;

	return replica_report_missing(controller->n, id, shard);
}

static void on_move_deleted(struct shard_call *c, int status, const struct fsm_result *r)
{
	(void)status; /* The next round retries if necessary. */
	(void)r;
	container_of(c, struct controller, deletion)->deleting = false;
}

/* One deletion at a time is enough, because each changes the node table and so starts a round. */
static void delete_move(void *arg, const struct replica_move *move)
{
	struct controller *controller = arg;
	const struct system_cmd cmd = {
		SYSTEM_CMD_REPLICA_MOVE,
		.replica_move = { .shard = move->shard, .version = move->version },
	};

	if (controller->deleting)
		return;
	controller->deleting = true;
	controller->deletion = (struct shard_call){ .cb = on_move_deleted };
	node_propose_system(controller->n, 0, &cmd, &controller->deletion);
}

static const struct reconcile_ops ops = { request_report, execute_step, replica_missing,
					  delete_move };

static bool is_controller(const struct node *n)
{
	const struct shard *s = node_shard(n, 0);

	return s->group && !s->faulty && s->role == RAFT_GROUP_LEADER && !node_is_draining(n);
}

int controller_balance(struct node *n, struct err *e)
{
	if (!is_controller(n))
		return err_set(e, ERR_NOT_LEADER, "the node is no longer the controller");
	if (!controller_manages_placement(n))
		return err_set(e, ERR_INVALID, "placement is fixed while " RECONCILE_FIXED_WHILE);
	reconcile_balance(&state_of(n)->reconciler, node_now_ms(n));
	return 0;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	bool active = is_controller(n);
	struct node_set ineligible = { 0 };

	if (active)
		ineligible = node_set_union(controller_ineligible_nodes(n),
					    recently_connected_nodes(n, node_now_ms(n)));
	reconcile_tick(&state_of(n)->reconciler, now_ms, active, node_table_get(n),
		       node_reachable_set(n), ineligible);
}

static void on_shard_added(void *arg, uint32_t shard)
{
	(void)shard;
	reconcile_add_shard(&state_of(arg)->reconciler);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.shard_added = on_shard_added,
	.close = on_close,
};

struct controller *controller_create(struct node *n)
{
	struct controller *state = xcalloc(1, sizeof *state);

	state->n = n;
	reconcile_init(&state->reconciler, node_shard_count(n), &node_config(n)->placement, &ops,
		       state);
	node_register(n, &handlers, n);
	return state;
}
