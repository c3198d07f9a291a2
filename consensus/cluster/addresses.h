/* Finds nodes that have moved, without a quorum and without DNS (docs/decisions/0082).
 *
 * On each new connection, a node announces the numeric address at which it listens. A node or
 * worker that is not connected to some member asks its peers in turn, and they return what that
 * member has announced on a connection that is still open. The result is only dialed, and the
 * certificate then proves who is listening there.
 *
 * Peer messages, little-endian, after the type byte:
 *   ADDRESS_REQUEST  node IDs, u16 each
 *   ADDRESSES        for each node: ID u16, length u8, host:port */
#ifndef QUIPU_CONSENSUS_CLUSTER_ADDRESSES_H
#define QUIPU_CONSENSUS_CLUSTER_ADDRESSES_H

struct node;

/* Creates the subsystem and registers its handlers. node_close() frees it. */
void addresses_start(struct node *n);

#endif
