/* Adds shards to a running cluster (docs/decisions/0048).
 *
 * The metadata shard stores the shard count and the initial voters of each added shard. Nodes
 * announce the count to their peers and workers. A node that learns of a new shard queries the
 * metadata shard, and creates a replica if it is an initial voter. An added shard owns no slots
 * until a move gives it some, and shards are never removed.
 *
 * The SHARD_COUNT peer message contains the count (u32, little-endian). It is sent only in a
 * cluster that has added shards. Call all functions from the node's event loop. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_SHARD_TABLE_H
#define QUIPU_CONSENSUS_PLACEMENT_SHARD_TABLE_H

#include "consensus/fsm/cmd.h"

struct node;

/* Builds the command for the metadata shard that adds `shard`, with voters on active nodes and in
 * different racks where possible. Propose it only if `shard` equals node_shard_count(). The
 * result is FSM_OK, or FSM_EXISTS if the shard has already been added.
 *
 * Returns 0, ERR_FULL at SHARDS_MAX, or ERR_UNAVAILABLE if too few nodes can take a replica. */
int shard_table_plan(const struct node *n, uint32_t shard, struct system_cmd *out, struct err *e);

/* Returns the number of replicas per active node if the cluster had `shards` shards, rounded up. */
uint32_t shard_table_replicas_per_node(const struct node *n, uint32_t shards);

/* Returns true until this node has checked whether it is an initial voter of `shard`. */
bool shard_table_is_unchecked(const struct node *n, uint32_t shard);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct shard_table *shard_table_create(struct node *n);

#endif
