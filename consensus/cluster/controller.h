/* The loop of reconcile.h on a node: when it leads the meta shard, it looks (replica_report.h)
 * and asks the shards' leaders for steps (node_change()). */
#ifndef QUIPU_CONSENSUS_CLUSTER_CONTROLLER_H
#define QUIPU_CONSENSUS_CLUSTER_CONTROLLER_H

#include "consensus/cluster/reconcile.h"

struct node;

/* Does this loop say where leaderships are, and not the shards' numbers? */
bool node_is_kept(const struct node *n);
/* Nodes that should neither lead nor get a replica now: too full a disk, about to
 * stop, up for a moment only; bits by id. */
uint64_t node_unfit(const struct node *n);
/* The plan that this node is carrying out, or the last; empty on others. */
const struct place_plan *node_plan(const struct node *n);

/* Orders of operators, on the node that leads the meta shard (node.h, node_move());
 * others: ERR_NOT_LEADER.  ERR_INVALID: where nothing is kept, nothing moves. */
int steward_move(struct node *n, uint32_t shard, uint8_t from, uint8_t to, struct err *e);
int steward_balance(struct node *n, struct err *e);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct controller *controller_create(struct node *n);

#endif
