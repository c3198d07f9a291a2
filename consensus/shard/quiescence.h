/* Quiescence: an idle Raft group sends no heartbeats and has no timers. One heartbeat per pair of
 * nodes replaces those of all their quiescent groups (docs/decisions/0051).
 *
 * A leader quiesces after an election timeout without new entries, and sends QUIESCE to its
 * followers. From then on the leader and each follower rely on each other, and one of three events
 * wakes a replica whose counterpart is no longer quiescent:
 *
 * - The counterpart sends WAKE. It does so whenever it wakes or fails, or cannot accept QUIESCE.
 * - The connection is lost, and with it possibly a WAKE.
 * - The counterpart's node sends no heartbeat for half of the election timeout.
 *
 * Peer messages, little-endian, after the type byte:
 *   QUIESCE         shard u32, term u64, commit index u64
 *   WAKE            shard u32
 *   NODE_HEARTBEAT  wake_all u8, which is 1 if a WAKE did not fit into the send queue, or if the
 *                   sender receives nothing from the recipient and may have missed a QUIESCE
 *
 * Call every function from the node's event loop. */
#ifndef QUIPU_CONSENSUS_SHARD_QUIESCENCE_H
#define QUIPU_CONSENSUS_SHARD_QUIESCENCE_H

#include <stdint.h>

struct node;
struct shard;

/* Quiesces the Raft group of a healthy replica if the replica leads it and it is idle. */
void quiescence_try(struct shard *s);

/* Implements raft_group_ops.wake_peer. `arg` is the shard. */
uint64_t quiescence_wake_peer(void *arg, uint64_t peer);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct quiescence *quiescence_create(struct node *n);

#endif
