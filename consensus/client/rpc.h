/* Forwarding of commands and queries between nodes. shard_client.c sends the requests, and rpc.c
 * serves them on the leader's node.
 *
 * Peer messages, little-endian, after the type byte:
 *   PROPOSE  request ID u64, shard u32, term u64, enum deferral u8, command
 *   QUERY    request ID u64, shard u32, query
 *   REPLICA_QUERY  like QUERY, but for the recipient's replica, whether it leads or follows
 *   RESULT   request ID u64, status i32, result if the status is 0
 *
 * The client chooses the IDs. When a connection is lost, its commands fail with
 * ERR_UNKNOWN_OUTCOME and its queries with ERR_UNAVAILABLE.
 *
 * A command carries the latest term that its sender knew, and a leader of a later term refuses it.
 * Otherwise an attempt that the network has held back could be applied after its retry at another
 * leader, and undo the commands that followed. */
#ifndef QUIPU_CONSENSUS_CLIENT_RPC_H
#define QUIPU_CONSENSUS_CLIENT_RPC_H

#include "base/cursor.h"
#include "consensus/client/shard_client.h"

/* Bytes between the request ID and the command or query. */
#define RPC_PROPOSE_FIELDS 13
#define RPC_QUERY_FIELDS 4

/* ---- Server ---- */

/* Registers the handlers for requests from peers. */
void rpc_server_register(struct node *n);

/* Returns true if `peer` is a node, or a worker whose roles allow the command or query. */
bool rpc_is_permitted(const struct node *n, uint64_t peer, bool is_query,
		      const struct cursor *request);

/* ---- Client functions for use inside consensus/ ---- */

/* Encodes a system command and proposes it as shard_client_propose() does. */
void node_propose_system(struct node *n, uint32_t shard, const struct system_cmd *cmd,
			 struct shard_call *c);

/* Returns the node that owns the client. */
struct node *shard_client_node(const struct shard_client *client);

/* Returns the number of pending commands and queries. */
uint64_t shard_client_in_flight(const struct shard_client *client);

/* Returns true if callbacks are scheduled. */
bool shard_client_has_callbacks(const struct shard_client *client);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct shard_client *shard_client_create(struct node *n);

/* Returns the request ID of a forwarded call, or 0 for any other call. Used by tests. */
uint64_t rpc_request_id(struct shard_call *c);

#endif
