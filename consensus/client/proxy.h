/* Passes requests and subscriptions on to a shard's leader, for a node or worker whose own link to
 * that leader is down or poor (docs/decisions/0080-partial-partitions.md).
 *
 * The body of PROXY_REQUEST is the leader's node ID (u16, little-endian), followed by a complete
 * PROPOSE or QUERY (rpc.h), or one of the messages to the leader in consensus/leader/stream.h. The
 * proxy replaces only the ID in it, and restores that ID in the responses, which have no envelope.
 * If the proxy loses its link to the leader, it responds as the client itself would after such a
 * loss. */
#ifndef QUIPU_CONSENSUS_CLIENT_PROXY_H
#define QUIPU_CONSENSUS_CLIENT_PROXY_H

#include "consensus/shard/leader_cache.h"

#include <stddef.h>

/* Starts a message to the leader of `route`, like node_message_begin(). Send it to route.peer. */
struct buf *proxy_message_begin(struct node *n, struct route route, uint8_t type);

/* If the message from `peer` is a response to a request that this node has passed on, returns it to
 * the client and returns true. */
bool proxy_handle_response(struct node *n, uint64_t peer, const uint8_t *p, size_t len);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct proxy *proxy_create(struct node *n);

#endif
