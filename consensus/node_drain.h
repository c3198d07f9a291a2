/* The periodic steps of node_drain() and node_stop(), which node_tick() runs. Times are
 * monotonic. */
#ifndef QUIPU_CONSENSUS_NODE_DRAIN_H
#define QUIPU_CONSENSUS_NODE_DRAIN_H

#include <stdint.h>

struct node;

/* Continues the leadership transfers of a drain or stop. */
void node_drain_tick(struct node *n, uint64_t now_ms);

/* Runs the callback of node_stop() if the stop is complete. If this returns true, the callback may
 * have freed the node. */
bool node_finish_stop(struct node *n, uint64_t now_ms);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct shutdown *shutdown_create(struct node *n);

#endif
