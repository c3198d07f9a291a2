/* The status of a node and of its shards, for operators. Call these functions from the node's event
 * loop, with a valid shard number. */
#ifndef QUIPU_CONSENSUS_NODE_INFO_H
#define QUIPU_CONSENSUS_NODE_INFO_H

#include "consensus/raft/raft_group.h"
#include "consensus/runtime/disk_pressure.h"
#include "log/store/store.h"

struct node;

/* Status of one shard, as this node sees it. */
struct node_shard_info {
	uint32_t shard;
	struct raft_group_info raft;
	struct store_stats store;
	uint64_t records;	/* records ever appended */
	uint64_t clock;		/* highest Lamport timestamp assigned */
	uint64_t digest;	/* sum of the row checksums at the last checkpoint */
	uint8_t root[32];	/* Merkle root of the records */
	uint64_t durable_index; /* Raft index of the last checkpoint */
	uint32_t subs;		/* subscriptions that the replica serves */
	bool present; /* has a local replica; if false, only raft.leader and raft.term are set */
	bool faulty;
	/* The replica's journal is corrupt, so it must be replaced instead of repaired. */
	bool state_lost;
	bool diverged;	  /* stopped because no majority of the replicas agrees */
	char repair[12];  /* phase of the repair; see repair_state() */
	char reason[160]; /* why the replica is faulty */
};
void node_shard_info(struct node *n, uint32_t shard, struct node_shard_info *out);
struct node_info {
	/* This node's ID, and the IDs of all expected or connected nodes in ascending order. */
	uint64_t id, nodes[NODE_ID_LIMIT];
	bool node_up[NODE_ID_LIMIT];
	enum disk_pressure node_pressure[NODE_ID_LIMIT]; /* as last reported */
	unsigned n_nodes;
	uint32_t shards;		  /* in the cluster */
	uint32_t present, led, faulty;	  /* local replicas: all, leaders, and faulty ones */
	uint64_t calls, subs;		  /* pending requests and subscriptions of local clients */
	uint64_t dirty_bytes;		  /* changes that no checkpoint has written yet */
	struct cache_sizes cache_bytes;	  /* in use */
	enum disk_pressure disk_pressure; /* of the local disk */
	uint64_t disk_free, disk_total;	  /* bytes, at the last poll */
	struct journal_stats journal;
};
void node_info(struct node *n, struct node_info *out);

#endif
