/* Polls all nodes for the state of their replicas, and merges the reports into a cluster view
 * for the placement planner. A peer that timed out is still polled, but not awaited until it
 * responds again, so one hung node does not delay every poll.
 *
 * Peer messages, little-endian, after the type byte:
 *   REPORT_REQUEST   round u32
 *   REPORT_RESPONSE  round u32, disk ID (16 bytes), bitmap of local replicas (512 bytes),
 *                    number of led shards u16
 *     per led shard  shard u16, term u64, flags u8 (1: change or transfer in progress),
 *                    number of replicas u8
 *     per replica    node ID varint, flags u8 (1: voter, 2: connected and caught up,
 *                    4: has not confirmed its promotion), match index u64
 * Unknown flags are ignored. */
#ifndef QUIPU_CONSENSUS_PLACEMENT_REPLICA_REPORT_H
#define QUIPU_CONSENSUS_PLACEMENT_REPLICA_REPORT_H

#include "base/list.h"
#include "consensus/placement/reconcile.h"

#define REPLICA_POLL_TIMEOUT_MS 3000

struct node;

/* A request for a fresh cluster view. The caller owns it, and keeps it valid until `cb` runs
 * from node_tick() or the request is cancelled. */
struct replica_poll_request {
	void (*cb)(struct replica_poll_request *request);
	void *arg;
	struct list link;
};
void replica_poll_start(struct node *n, struct replica_poll_request *request);
void replica_poll_cancel(struct node *n, struct replica_poll_request *request);

/* Returns the report on `shard` from the latest poll. */
const struct shard_report *replica_report_get(const struct node *n, uint32_t shard);

/* Returns true if node `id` responded to the latest poll and has no replica of `shard`. */
bool replica_report_missing(const struct node *n, uint16_t id, uint32_t shard);

/* Returns this node and its connected peers. */
struct node_set node_reachable_set(const struct node *n);

/* The cluster view and its decoder are exposed for fuzzing. */
struct cluster_view_node {
	bool responded;
	uint8_t replicas[SHARDS_MAX / 8]; /* the node's replicas, one bit per shard */
};

struct cluster_view {
	struct cluster_view_node peer[NODE_ID_LIMIT];
	struct shard_report shard[SHARDS_MAX];
	uint64_t term[SHARDS_MAX]; /* Raft term of the leader that sent each report */
};

/* Merges the report of node `from`, whose node table entry is `row`. The cursor starts after
 * the round number. Returns false if the report is malformed; shards decoded before the error
 * remain merged. */
bool cluster_view_merge(struct cluster_view *view, uint32_t n_shards, const struct node_row *row,
			uint64_t from, struct cursor *c);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct replica_poller *replica_poller_create(struct node *n);

#endif
