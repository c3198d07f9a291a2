/* The view of replica placement that the commands for plans, moves and resharding share. */
#ifndef QUIPU_GATEWAY_ADMIN_CLUSTER_PLACEMENT_H
#define QUIPU_GATEWAY_ADMIN_CLUSTER_PLACEMENT_H

#include "consensus/placement/reconcile.h"
#include "gateway/admin/request.h"

/* Reads the node table from the metadata shard and then calls `then`, or fails the request.
 * Afterwards node_table_get() includes every change that was acknowledged before the request.
 * Commands that change placement need this, and so do their dry runs. Listings use the cached
 * table, because they must work without a quorum. r->state must be NULL. */
void admin_read_node_table(struct admin_req *r, void (*then)(struct admin_req *r));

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

/* Like admin_ok(), but adds the IDs of the active nodes that are "down" to `plan`. */
void admin_respond_with_plan(struct admin_req *r, json_t *plan);

#endif
