/* The shards of a node, addressed by their numbers, for subsystems inside and outside
 * consensus/. Call every function from the node's event loop. */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_SET_H
#define QUIPU_CONSENSUS_SHARD_SHARD_SET_H

#include "consensus/fsm/fsm.h"

struct node;

/* Returns the number of shards in the cluster. */
uint32_t node_shard_count(const struct node *n);

/* Returns the number of shards with which the cluster was created. Unlike node_shard_count(),
 * which can grow at any time, it never changes. */
uint32_t node_initial_shard_count(const struct node *n);

/* Raises the shard count to `count`, at most SHARDS_MAX, unless it is that high already. The
 * metadata shard must have committed these shards. They start without a local replica. */
void node_extend_shards(struct node *n, uint32_t count);

/* Sets the initial shard count of a worker, which is 1 until then. */
void node_set_initial_shard_count(struct node *n, uint32_t count);

/* Iterates over the active shards in ascending order, until the node halts. Handlers use this
 * instead of visiting every shard, so that idle shards cost nothing. A shard is active:
 *   - while its Raft group has a timer, its replica is faulty or it has files to delete;
 *   - for at least two ticks after a request, a Raft event or node_activate_shard();
 *   - every 5 to 15 seconds, so that work which depends only on time is found. */
#define FOREACH_ACTIVE_SHARD(shard, n) \
	for (uint32_t shard = 0; (shard = node_next_active_shard(n, shard)) != UINT32_MAX; shard++)

/* Returns the first active shard whose number is at least `from`, or UINT32_MAX. */
uint32_t node_next_active_shard(const struct node *n, uint32_t from);

/* Makes `shard` active. A subsystem calls this when work arrives for the shard, and in every tick
 * until that work is finished. */
void node_activate_shard(struct node *n, uint32_t shard);

/* Returns the applied state of the local replica of `shard`, whether it leads or follows, or NULL
 * if there is no healthy one. Do not modify the state or keep the pointer. May block while
 * node_shard_is_busy() is true. */
struct fsm *node_local_fsm(const struct node *n, uint32_t shard);

/* Returns true while a shard loop (shard/shard_loop.h) owns the state of `shard`. The poll()
 * handlers run again when that ends, so they should skip the shard. */
bool node_shard_is_busy(const struct node *n, uint32_t shard);

/* Returns true if this node has a replica of `shard` that is not faulty. */
bool node_has_replica(const struct node *n, uint32_t shard);

/* Returns the offset after the last record of that replica, or 0 without one. Never blocks. */
uint64_t node_log_end(const struct node *n, uint32_t shard);

/* Returns true if the local replica of `shard` is its leader. */
bool node_leads(const struct node *n, uint32_t shard);

/* Returns the voters in the configuration that the local replica applied last. The set is empty
 * if there is no healthy replica. */
struct node_set node_shard_voters(const struct node *n, uint32_t shard);

#endif
