/* A simulated cluster that runs one Raft group. Each node runs the real raft_group and journal
 * code on a simulated disk, network and clock. The state machine is reduced to a checkpoint,
 * (index, term), that survives crashes.
 *
 * Every run checks these invariants. A violation prints the seed and aborts.
 *
 *   - A term has at most one leader.
 *   - All nodes apply the same entry at each index, and only once between restarts.
 *   - An applied entry is durable on a majority of the voters of a current configuration.
 *   - A read index is never below an index that was acknowledged before the read began. */
#ifndef QUIPU_TESTS_LIB_RAFT_CLUSTER_H
#define QUIPU_TESTS_LIB_RAFT_CLUSTER_H

#include "consensus/raft/raft_group.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/net_sim.h"

#define CLUSTER_NODES_MAX 7
#define CLUSTER_SHARD 3

struct raft_cluster_config {
	unsigned nodes;
	unsigned bootstrap_nodes; /* nodes 1 to this number bootstrap the group; 0: all nodes */
	uint64_t seed;
	unsigned election_ms, heartbeat_ms; /* 0: the group's defaults */
	size_t cache_bytes;
	uint64_t ring_bytes;	/* journal size; 0: large enough never to fill */
	uint64_t checkpoint_ms; /* mean interval between checkpoints; 0: no checkpoints */
	struct net_sim_config net;
	struct disk_sim_config disk;
	bool verbose;
};

struct raft_cluster;

struct raft_node {
	struct raft_cluster *cluster;
	unsigned id;
	struct disk_sim *disk_sim;
	bool alive;
	uint64_t boot_count; /* incremented at each start, to invalidate older events */
	uint64_t replica_id; /* 0 for a bootstrap replica */
	bool has_replica;
	struct journal_req install;
	bool installing;
	uint32_t generation;
	struct rand rand;
	struct disk *disk;
	struct journal *journal;
	struct net *net;
	struct raft_group *group;

	enum raft_group_role role;
	uint64_t term, leader;
	uint64_t applied, applied_term;
	uint64_t timer_us; /* when the pending timer fires; UINT64_MAX: none */
	/* The state machine's checkpoint, which survives crashes. */
	uint64_t ckpt_index, ckpt_term;
	/* The journal record that reports a checkpoint and so releases older entries. */
	struct journal_req ckpt_req;
	bool recording_ckpt;
	uint64_t req_index, req_term; /* of the record being written */
	uint64_t recorded_index;      /* index in the last durable record */
	/* The terms of entries 1 to last_at_crash, which were durable at the last crash. */
	uint64_t *terms_at_crash, last_at_crash;
};

struct raft_cluster_stats {
	uint64_t leaders, applied, submitted, rejected, reads_ok, reads_failed;
	uint64_t crashes, installs;
};

#define CLUSTER_CONFS_MAX 1024
#define CLUSTER_OLD_DISKS_MAX 256

struct raft_cluster {
	struct raft_cluster_config cfg;
	struct sim sim;
	struct net_sim *net;
	struct raft_node nodes[CLUSTER_NODES_MAX + 1]; /* indexed by node ID, from 1 */
	struct applied_entry {
		uint64_t term, hash;
	} *history;    /* applied entries, by log index */
	uint64_t last; /* highest index applied on any node */
	uint64_t cap_history;
	uint64_t acked_index; /* highest index acknowledged to a client */
	struct applied_conf {
		uint64_t index;
		uint8_t bytes[512];
		uint32_t len;
	} confs[CLUSTER_CONFS_MAX]; /* every configuration applied on any node */
	unsigned n_confs;
	struct raft_group_conf conf;			   /* the latest applied configuration */
	struct disk_sim *old_disks[CLUSTER_OLD_DISKS_MAX]; /* replaced by raft_cluster_join() */
	unsigned n_old_disks;
	unsigned *leader_of; /* by term */
	uint64_t cap_terms;
	uint64_t next_id;
	struct raft_cluster_stats stats;
};

extern const struct net_sim_config raft_cluster_fast_net;

void raft_cluster_init(struct raft_cluster *cluster,
		       const struct raft_cluster_config *cfg); /* starts no node */
void raft_cluster_release(struct raft_cluster *cluster);
void raft_cluster_start(struct raft_cluster *cluster, unsigned node);
void raft_cluster_start_all(struct raft_cluster *cluster);
/* If power_loss is true, unsynced writes may be lost and peers detect the crash late. Otherwise
 * only the process is killed. */
void raft_cluster_crash(struct raft_cluster *cluster, unsigned node, bool power_loss);

/* Replaces the node's disk with an empty one and starts a joining replica with a new ID. */
void raft_cluster_join(struct raft_cluster *cluster, unsigned node);
/* Returns true if the node's replica is in the latest configuration applied on any node. */
bool raft_cluster_is_member(const struct raft_cluster *cluster, unsigned node);

void raft_cluster_run_ms(struct raft_cluster *cluster, uint64_t ms);
/* Returns true as soon as cond() holds, or false after max_ms. */
bool raft_cluster_run_until(struct raft_cluster *cluster,
			    bool (*cond)(struct raft_cluster *cluster), uint64_t max_ms);

/* Returns the running leader with the highest term, or 0 if there is none. */
unsigned raft_cluster_leader(const struct raft_cluster *cluster);
bool raft_cluster_has_leader(struct raft_cluster *cluster);
/* Returns true if there is a leader and all running members have applied its entire log. */
bool raft_cluster_settled(struct raft_cluster *cluster);
/* Submits n commands with `bytes` of payload each. Returns the result of raft_group_submit(). */
int raft_cluster_submit(struct raft_cluster *cluster, unsigned node, unsigned n, unsigned bytes);
void raft_cluster_read(struct raft_cluster *cluster, unsigned node);
/* Checks that the log of every running member equals the applied history. The cluster must be
 * settled, and the last entry must be from the leader's term, because an idle leader does not
 * truncate uncommitted entries of older terms on its followers. */
void raft_cluster_check_logs(struct raft_cluster *cluster);

/* Group callbacks that check the invariants. Their argument is a struct raft_node. */
extern const struct raft_group_ops raft_cluster_ops;
/* Returns true if the node is not expected to catch up, because it is not a member or the
 * leader's journal no longer has the entries that it needs. */
bool raft_cluster_left_behind(const struct raft_cluster *cluster, const struct raft_node *n);

void raft_cluster_fail(const struct raft_cluster *cluster, const char *fmt, ...)
	__attribute__((format(printf, 2, 3), noreturn));

#endif
