/* What all nodes say of their replicas, gathered for the planner: one question to each
 * peer, one answer from each.  Whoever let one look wait to its end, and has said nothing
 * since, is asked and not waited for: one hung node does not make every look slow.
 *
 * Messages between nodes, after the type byte, little endian:
 *   ASK   round u32
 *   ARE   round u32, disk id 16, replicas 32 (bit by shard), shards that the sender
 *         leads u16, then for each: shard u16, term u64, flags u8 (1: a change or
 *         hand-over is under way), members u8, and per member: id u8, flags u8 (1
 *         voter, 2 near the end of the log and connected), match u64 */
#ifndef QUIPU_CONSENSUS_CLUSTER_REPLICA_REPORT_H
#define QUIPU_CONSENSUS_CLUSTER_REPLICA_REPORT_H

#include "base/list.h"
#include "consensus/cluster/reconcile.h"

#define PLACING_WAIT_MS 3000 /* for answers; who is silent is left out */

struct node;

/* The struct is the caller's and stays put until cb, which runs once, from
 * node_tick(), or until node_look_cancel(). */
struct node_look {
	void (*cb)(struct node_look *l);
	void *arg;
	struct list link;
};
void node_look(struct node *n, struct node_look *l);
void node_look_cancel(struct node *n, struct node_look *l);
/* As of the last look. */
const struct shard_picture *node_picture(const struct node *n, uint32_t shard);
/* Did the node answer the last look, and say that it has no replica of the shard? */
bool node_lacks(const struct node *n, uint8_t id, uint32_t shard);
/* Nodes that this one can reach, itself included; bits by id. */
uint64_t node_reach(const struct node *n);

/* For node.c and rpc.c. */
struct placing_peer {
	bool answered;
	uint8_t holds[SHARDS_MAX / 8];
};

struct placing {
	struct placing_peer peer[NET_NODE_MAX];
	struct shard_picture shard[SHARDS_MAX];
	uint64_t term[SHARDS_MAX];
};

/* What `from`, whose row is `m`, says (ARE, from behind the round on).  false:
 * malformed; what was good before that is taken. */
bool placing_take(struct placing *pl, uint32_t n_shards, const struct member *m, uint64_t from,
		  struct cursor *c);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct replica_poller *replica_poller_create(struct node *n);

#endif
