/* The placement controller. While this node leads the metadata shard, it runs the
 * reconciliation loop (reconcile.h): it polls the nodes for replica reports and sends the
 * planned steps to the shard leaders. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_CONTROLLER_H
#define QUIPU_CONSENSUS_PLACEMENT_CONTROLLER_H

#include "base/cluster/node_set.h"
#include "base/err.h"
#include "consensus/placement/placement.h"

struct node;

/* Returns true if the controller places replicas and leaders, which it does once the cluster
 * differs from its bootstrap membership. */
bool controller_manages_placement(const struct node *n);

/* Returns the nodes that should currently neither lead nor receive replicas.
 * Such a node is degraded, is short of disk space, or is shutting down. */
struct node_set controller_ineligible_nodes(const struct node *n);

/* Submits an operator's request to balance the leaders. Returns 0, ERR_NOT_LEADER if this node is
 * not the controller, or ERR_INVALID if the controller does not manage placement. */
int controller_balance(struct node *n, struct err *e);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct controller *controller_create(struct node *n);

#endif
