/* Status and maintenance operations of a node, for the admin API.
 *
 * Call these functions from the node's event loop. The caller owns each request struct and
 * keeps it valid until its callback has run, which happens once, from node_poll(). The status
 * and backup functions require a valid shard number. */
#ifndef QUIPU_CONSENSUS_NODE_INFO_H
#define QUIPU_CONSENSUS_NODE_INFO_H

#include "consensus/node.h"
#include "consensus/replica/consistency.h"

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

/* Retention status of a replica (shard/retention.h). */
struct node_retention_info {
	bool enabled, leader;
	uint64_t trimmed;		   /* offset of the first retained record */
	uint64_t records, segments, bytes; /* currently retained */
	/* Bytes of record content that the latest segment scans found: all, still needed, and kept
	 * regardless of their TTL. All are 0 on followers. */
	uint64_t content, live, held;
	uint64_t pending_delete;     /* files that await deletion */
	uint64_t pending_compaction; /* segments that await compaction */
	uint64_t freed;		     /* bytes freed since the replica was opened */
	uint64_t ttl_ms, minimum_ms, consumer_hold_ms; /* the policy (shard/fsm.h) */
};
void node_retention_info(struct node *n, uint32_t shard, struct node_retention_info *out);

/* Starts a leadership transfer from this node to node `to`. Returns 0, ERR_NOT_FOUND if there
 * is no healthy local replica, or the Raft group's error. */
int node_transfer(struct node *n, uint32_t shard, uint64_t to);

/* Treats the local replica as corrupt and rebuilds it from a peer. Returns:
 *   0              the repair has started or was already running
 *   ERR_BUSY       the replica is giving up leadership or is otherwise busy; retry soon
 *   ERR_NOT_FOUND  there is no local replica
 *   ERR_INVALID    no peer is reachable, or the journal is corrupt */
int node_repair(struct node *n, uint32_t shard, struct err *e);

/* Declares a diverged local replica authoritative and restarts it (replica/consistency.h).
 * Returns 0, ERR_NOT_FOUND if there is no local replica, or ERR_INVALID if it has not diverged. */
int node_trust_replica(struct node *n, uint32_t shard, struct err *e);

/* Schedules a scrub of the local replica (replica/scrub.h). Returns 0, ERR_NOT_FOUND if there
 * is no local replica, or ERR_INVALID if it is already faulty. */
int node_scrub(struct node *n, uint32_t shard, struct err *e);
struct node_scrub_info {
	bool requested; /* a requested pass has not finished yet */
	bool running;
	uint64_t bytes;			 /* read by the running pass, or else by the last one */
	uint64_t ms;			 /* duration of the running pass */
	uint64_t records, total_records; /* records verified and in total; 0 while unavailable */
	uint64_t ended_s;		 /* Unix time at which the last pass ended, or 0 */
	bool corrupt;			 /* the last pass found corruption */
};
void node_scrub_info(struct node *n, uint32_t shard, struct node_scrub_info *out);

/* Schedules a scrub of the journal and the node's metadata files. */
void node_scrub_files(struct node *n);

/* Returns the status of that scrub. *reason describes the latest corruption found and belongs
 * to the node. *repairing is true while a corrupt journal file is still in use. */
void node_scrub_files_info(struct node *n, struct node_scrub_info *out, const char **reason,
			   bool *repairing);

/* A request for an immediate consistency check of a shard, which any node can submit. Status:
 *   0              `r` has the result; replicas that differ are being stopped
 *   ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_BUSY
 *                  the check did not complete; retry soon
 *   ERR_TIMEOUT    the leader did not respond
 *   ERR_NOT_FOUND  the shard does not exist */
struct node_verify {
	void (*cb)(struct node_verify *v, int status, const struct consistency_result *r);
	void *arg;
	void *priv;
};
void node_verify(struct node *n, uint32_t shard, struct node_verify *v);
void node_verify_cancel(struct node *n, struct node_verify *v);

/* ---- Membership and placement ------------------------------------------------------------ */

/* A request that any node can submit and that is forwarded to the shard's leader. Status:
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

/* Ask the controller to move a replica or to balance the leaders. Status 0 means only that the
 * request was accepted; it is lost if the controller changes. ERR_BUSY means that another move
 * of the shard is pending, and ERR_INVALID that the cluster still has its bootstrap membership.
 * Check a move with reconcile_validate_move() first. */
void node_move(struct node *n, uint32_t shard, uint16_t from, uint16_t to,
	       struct node_change_call *c);
void node_balance(struct node *n, struct node_change_call *c);

struct node_feature_info {
	uint32_t level;			  /* active level (cluster/feature.h) */
	uint32_t max;			  /* highest level that this node supports */
	uint32_t possible;		  /* highest level that all nodes support */
	uint32_t epoch;			  /* cluster epoch */
	bool automatic;			  /* the level is raised automatically */
	struct node_set lacking;	  /* disconnected or older nodes */
	uint32_t peer_max[NODE_ID_LIMIT]; /* 0 if the peer has announced no level */
};
void node_feature_info(struct node *n, struct node_feature_info *out);

/* ---- Backup and recovery ----------------------------------------------------------------- */

struct snap_manifest;
struct node_backup_info {
	uint32_t generation; /* of the shard directory that holds the files */
	/* The pointers are valid until control returns to the event loop. */
	const struct snap_manifest *manifest;
	const uint8_t *bytes; /* the encoded manifest */
	size_t len;
};
/* Exports a snapshot of the local replica that includes log index `index`, so that the caller
 * can copy its files. They stay in place until node_backup_end(), until 30 seconds after the last
 * call of this function or of node_backup_pinned(), or until a replica needs a newer snapshot.
 *
 * Returns 0, ERR_AGAIN while the snapshot is being prepared, ERR_NOT_FOUND if there is no healthy
 * local replica, ERR_NOSPACE, ERR_UNAVAILABLE during shutdown, or the error of an export that
 * failed within the last second. */
int node_backup(struct node *n, uint32_t shard, uint64_t index, struct node_backup_info *out,
		struct err *e);
void node_backup_end(struct node *n, uint32_t shard);

/* Describes the shard's snapshot if it has the manifest ID `id` and is pinned by node_backup(). */
bool node_backup_pinned(struct node *n, uint32_t shard, uint64_t id, struct node_backup_info *out);

/* Charges a read of `bytes` to the rate limit that all backups of this node share. Returns false,
 * and charges nothing, if the caller must wait. */
bool node_backup_admit(struct node *n, uint32_t bytes);

/* Returns the marker of the last unsafe recovery. Its phase is 0 if there was none. */
const struct recovery_marker *node_recovery_marker(const struct node *n);

/* Durably acknowledges the unsafe recovery, which clears its warning. Returns 0, ERR_NOT_FOUND
 * if there is nothing to acknowledge, or a disk error. */
int node_acknowledge_recovery(struct node *n, struct err *e);

#endif
