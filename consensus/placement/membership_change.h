/* Forwards membership changes and leadership transfers to the leader of a shard, and placement
 * requests to the controller. The entry points are in consensus/node_info.h.
 *
 * Peer messages, little-endian, after the type byte:
 *   CHANGE_REQUEST   request ID u64, shard u32, operation u8, node u64, allow_single_voter u8
 *   CHANGE_RESPONSE  request ID u64, status i32, error text up to the end of the message
 * The operation is a Raft membership operation, 16 (transfer leadership), 17 (move a replica) or
 * 18 (balance leaders). For a move, the node field holds the source (u16) and the target (u16). */
#ifndef QUIPU_CONSENSUS_PLACEMENT_MEMBERSHIP_CHANGE_H
#define QUIPU_CONSENSUS_PLACEMENT_MEMBERSHIP_CHANGE_H

struct node;
struct shard;

/* Fails the running changes of a stopped Raft group with ERR_UNKNOWN_OUTCOME. */
void change_router_abort(struct shard *s);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct change_router *change_router_create(struct node *n);

#endif
