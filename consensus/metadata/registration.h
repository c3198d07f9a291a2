/* Synchronizes a node with the node table in the metadata shard: registers this node's disk ID,
 * address and rack, and refreshes the cached table. A worker relies on announcements instead, so
 * that hundreds of them do not poll that shard. */
#ifndef QUIPU_CONSENSUS_METADATA_REGISTRATION_H
#define QUIPU_CONSENSUS_METADATA_REGISTRATION_H

struct node;

/* Creates the subsystem and registers its handlers. node_close() frees it. */
void registration_start(struct node *n);

#endif
