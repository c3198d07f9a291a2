/* Spreads leadership evenly while the cluster has its bootstrap membership. Once the membership has
 * changed, the controller places the leaders instead. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_LEADER_BALANCER_H
#define QUIPU_CONSENSUS_PLACEMENT_LEADER_BALANCER_H

#include <stdint.h>

struct node;
struct placement_cluster;
struct placement_step;
struct shard;

/* Passes to `cb` each transfer that the balancers of all nodes have yet to make in `cluster`. */
void leader_balancer_dry_run(const struct placement_cluster *cluster,
			     void (*cb)(void *arg, const struct placement_step *s), void *arg);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct leader_balancer *leader_balancer_create(struct node *n);

#endif
