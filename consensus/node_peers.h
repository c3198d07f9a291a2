/* Connects the node to its transport. Only the node's own files and tests use this header. */
#ifndef QUIPU_CONSENSUS_NODE_PEERS_H
#define QUIPU_CONSENSUS_NODE_PEERS_H

#include <stddef.h>
#include <stdint.h>

struct node;

/* Installs the node's callbacks in the transport. */
void node_attach_network(struct node *n);

/* Dispatches a peer message to its handler. `arg` is the node. */
void node_dispatch_message(void *arg, uint64_t peer, const uint8_t *p, size_t len);

/* Notifies `peer`, or all peers if it is 0, that this node no longer accepts leadership. */
void node_announce_draining(struct node *n, uint64_t peer);

#endif
