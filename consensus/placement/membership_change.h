/* Forwards membership changes and leadership transfers to the leader of a shard, and balancing
 * requests to the controller. Call it from the node's event loop.
 *
 * Peer messages, little-endian, after the type byte:
 *   CHANGE_REQUEST   request ID u64, shard u32, operation u8, node u64, allow_single_voter u8
 *   CHANGE_RESPONSE  request ID u64, status i32, error text up to the end of the message
 * The operation is a Raft membership operation, 16 (transfer leadership) or 18 (balance
 * leaders). */
#ifndef QUIPU_CONSENSUS_PLACEMENT_MEMBERSHIP_CHANGE_H
#define QUIPU_CONSENSUS_PLACEMENT_MEMBERSHIP_CHANGE_H

#include "consensus/raft/raft_group.h"

struct node;
struct shard;

/* A request that any node can submit and that is forwarded to the shard's leader.
 * The caller keeps it valid until its callback has run, once, from node_poll(). Status:
 *   0                    the change is complete, or the leadership transfer has started
 *   ERR_BUSY             retry later, for example once the new replica has been created
 *   ERR_UNKNOWN_OUTCOME  check the current configuration before continuing
 *   ERR_UNAVAILABLE      the leader is unreachable
 * Other errors come from raft_group_change(). Repeating a completed change is safe and gives
 * ERR_EXISTS or ERR_NOT_FOUND. `reason` is empty on success and valid during the callback. */
struct node_change_call {
	void (*cb)(struct node_change_call *c, int status, const char *reason);
	void *arg;
};

/* Changes the membership of node `id` in a shard. A removed replica deletes its own files. */
void node_change(struct node *n, uint32_t shard, enum raft_group_change_op op, uint64_t id,
		 bool allow_single_voter, struct node_change_call *c);

/* Transfers the leadership of a shard to the voter `to`. */
void node_transfer_to(struct node *n, uint32_t shard, uint64_t to, struct node_change_call *c);

/* Asks the controller to balance the leaders. Status 0 means only that the request was accepted; it
 * is lost if the controller changes. ERR_INVALID means that the cluster still has its bootstrap
 * membership. */
void node_balance(struct node *n, struct node_change_call *c);

/* Starts a leadership transfer from this node to node `to`. Returns 0, ERR_NOT_FOUND if there
 * is no healthy local replica, or the Raft group's error. */
int node_transfer(struct node *n, uint32_t shard, uint64_t to);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct change_router *change_router_create(struct node *n);

#endif
