/* Transfers the leadership of a shard away from this node if the node is degraded or its links are
 * poor, and another voter has neither problem (consensus/health/node_health.h). It needs no
 * controller, whose node may be the degraded one. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_FAILOVER_H
#define QUIPU_CONSENSUS_PLACEMENT_FAILOVER_H

struct node;

/* Registers the subsystem, which node_close() frees. */
void failover_start(struct node *n);

#endif
