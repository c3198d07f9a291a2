/* One replica of a Raft group: the caller submits entries and receives committed ones. This
 * module adapts libraft to the journal and the transport. The algorithm is described in Ongaro,
 * "Consensus: Bridging Theory and Practice" (2014), cited here as the dissertation.
 *
 * Callbacks run only from raft_group_run() or its parts, which the owner calls whenever
 * raft_group_wants_run() is true. Call every function from the owner's event loop. */
#ifndef QUIPU_CONSENSUS_RAFT_RAFT_GROUP_H
#define QUIPU_CONSENSUS_RAFT_RAFT_GROUP_H

#include "base/clock.h"
#include "base/cluster/node_set.h"
#include "base/rand.h"
#include "consensus/transport/net.h"
#include "log/entry.h"
#include "log/journal/journal.h"

#define RAFT_GROUP_ELECTION_MS 1000 /* default */
#define RAFT_GROUP_HEARTBEAT_MS 100 /* default */
#define RAFT_GROUP_VOTERS_MAX 9
#define RAFT_GROUP_MEMBERS_MAX 18   /* voters and non-voting standbys */
#define RAFT_GROUP_INFLIGHT_MAX 256 /* unacknowledged entries per follower */

enum raft_group_role { RAFT_GROUP_FOLLOWER, RAFT_GROUP_CANDIDATE, RAFT_GROUP_LEADER };

/* The first payload byte of an entry. A barrier is a no-op, and a change holds a configuration. */
enum raft_group_entry_type {
	RAFT_GROUP_COMMAND = 1,
	RAFT_GROUP_BARRIER = 2,
	RAFT_GROUP_CHANGE = 3
};

struct raft_group;

/* A member of the group. `id` is its node. replica_id distinguishes it from earlier and later
 * replicas of the shard on that node: it is 0 for the group's initial (bootstrap) replicas, and
 * random for a replica that joined (docs/decisions/0010). */
struct raft_group_member {
	uint64_t id, replica_id;
	bool voter; /* false for a standby (a learner), which only receives the log */
};
struct raft_group_conf {
	uint64_t index; /* log index; 0 if a joining replica has no configuration yet */
	unsigned n;
	struct raft_group_member members[RAFT_GROUP_MEMBERS_MAX]; /* in the order of joining */
};

struct raft_group_config {
	uint32_t shard;
	uint64_t self; /* this node's ID */
	/* 0 for one of the group's initial replicas. Any other replica starts empty and asks to be
	 * added. */
	uint64_t replica_id;
	unsigned election_ms;  /* default 1000, the same on every node */
	unsigned heartbeat_ms; /* default 100 */
	size_t cache_bytes;    /* recent entries kept in memory; default 2 MiB */
};

/* The shard's durable state at startup. */
struct raft_group_boot {
	uint64_t applied_index, applied_term; /* both 0 for a new group */
	/* The initial voters. They become entry 1, and must be the same on every node. */
	uint64_t voters[RAFT_GROUP_VOTERS_MAX];
	unsigned n_voters;
	/* The last applied configuration, without its type byte, and its log index. If conf_len
	 * is 0, the initial configuration applies. */
	const void *conf;
	uint32_t conf_len;
	uint64_t conf_index;
	/* An entry that is known to be committed, or zeros. It is ignored unless the log has it. */
	uint64_t commit_index, commit_term;
};

struct raft_group_ops {
	/* Delivers each committed entry once, in order, from boot.applied_index + 1. This
	 * includes barriers and configurations. `e` is borrowed; take a reference to keep it. */
	void (*apply)(void *arg, struct entry *e);
	/* Reports a change of role, term or leader (0 if unknown). Entries of earlier terms may
	 * still commit after an election. After a loss of leadership, the outcome of
	 * uncommitted entries is unknown. */
	void (*state)(void *arg, enum raft_group_role role, uint64_t term, uint64_t leader);
	/* Optional. Reports the new configuration immediately after apply() of a change. */
	void (*conf)(void *arg, const struct raft_group_conf *c);
	/* Optional. Reports an event that may change raft_group_wants_run() or
	 * raft_group_deadline_ms(). Unlike the other callbacks, it can run from any function and
	 * from the journal, and it must not call into the group. */
	void (*event)(void *arg);
	/* Required for quiescence, with the same restrictions as event(). Wakes the replica on
	 * `peer`, and returns the monotonic time at which that node was last known to be alive. */
	uint64_t (*wake_peer)(void *arg, uint64_t peer);
	/* Optional. Reports that a leader's entries are about to replace those from `index` on. It
	 * runs from raft_group_receive(), and must not change the group. */
	void (*truncate)(void *arg, uint64_t index);
};

/* Loads the shard's term, vote and entries from the journal. A sole voter becomes leader
 * immediately.
 *
 * Returns 0, ERR_FAULTY if the journal is corrupt or has lost entries or votes, or ERR_CORRUPT
 * if the applied state is malformed or older than the journal's first entry. */
int raft_group_open(struct raft_group **out, const struct raft_group_config *cfg,
		    const struct raft_group_boot *boot, struct journal *journal, struct net *net,
		    struct clock *clock, struct rand *rand, const struct raft_group_ops *ops,
		    void *arg, struct err *e);

/* Frees the group. None of its journal requests may be in flight. */
void raft_group_close(struct raft_group *g);

/* Handles a message from node `from`. `p` starts after the RAFT_MSG_HEADER bytes. Returns 0,
 * ERR_PROTOCOL if the message is malformed, or ERR_CORRUPT if it contradicts committed entries. */
int raft_group_receive(struct raft_group *g, uint64_t from, const uint8_t *p, size_t n,
		       struct err *e);

/* Report that the connection to `peer` was established or lost. Both reset its send state. */
void raft_group_peer_up(struct raft_group *g, uint64_t peer);
void raft_group_peer_down(struct raft_group *g, uint64_t peer);

/* Returns the monotonic time at which raft_group_timeout() must be called next. */
uint64_t raft_group_deadline_ms(const struct raft_group *g);
void raft_group_timeout(struct raft_group *g);

/* Returns true if callbacks are pending. raft_group_run() delivers them. */
bool raft_group_wants_run(const struct raft_group *g);
void raft_group_run(struct raft_group *g);

/* An owner that applies entries on another thread uses the following functions instead of
 * raft_group_run(), except while raft_group_state_changed() is true. */

/* Returns true if the state() callback is pending. */
bool raft_group_state_changed(const struct raft_group *g);
/* Returns the highest index that is both committed and durable on this node. */
uint64_t raft_group_applicable_index(const struct raft_group *g);
/* Returns the number of entries that may be applied. */
uint64_t raft_group_apply_backlog(const struct raft_group *g);
/* Returns a new reference to the entry that comes `position` entries after the next one to apply,
 * or NULL if it may not be applied yet. */
struct entry *raft_group_unapplied_entry(struct raft_group *g, unsigned position);
/* Marks the next entry as applied, and runs its callbacks. */
void raft_group_advance(struct raft_group *g, struct entry *e);
/* Advances reads and membership changes, and runs their callbacks. Returns false if none was
 * ready. */
bool raft_group_run_requests(struct raft_group *g);

/* Appends entries to the log. The caller sets their type bytes, and the group assigns terms and
 * indexes. On success, takes over the caller's references. Returns 0, ERR_NOT_LEADER,
 * ERR_INVALID, or ERR_BUSY if n exceeds raft_group_capacity(). */
int raft_group_submit(struct raft_group *g, struct entry **entries, unsigned n);

/* Returns how many entries may be submitted now. The result is 0 on a follower, during a
 * leadership transfer, and while the journal is nearly full. */
unsigned raft_group_capacity(const struct raft_group *g);

/* A linearizable read (ReadIndex; dissertation, section 6.4). The callback receives status 0
 * once a quorum has confirmed the leadership and `index` has been applied, or else
 * ERR_NOT_LEADER or ERR_UNAVAILABLE. The caller keeps the struct valid until then.
 *
 * The read also waits until `wanted_index` has been applied, but for only about a heartbeat
 * interval, so that reads continue while entries cannot commit. */
struct raft_group_read {
	void (*cb)(struct raft_group_read *r, int status, uint64_t index);
	void *arg;
	uint64_t wanted_index;	      /* 0 for none */
	struct raft_group_read *next; /* private, as is priv */
	uint64_t priv[3];
};
void raft_group_read_index(struct raft_group *g, struct raft_group_read *r);

/* Returns true if this replica is leader and has applied all entries of earlier terms. */
bool raft_group_leader_ready(const struct raft_group *g);

/* Starts transferring leadership to voter `to` (dissertation, section 3.10). Submits are
 * rejected until the transfer completes or an election timeout passes. Returns 0,
 * ERR_NOT_LEADER, ERR_BUSY or ERR_NOT_FOUND. */
int raft_group_transfer(struct raft_group *g, uint64_t to);

/* The same, but does not wait for a membership change, which this replica may be unable to apply.
 * The change then ends with ERR_UNKNOWN_OUTCOME. */
int raft_group_transfer_urgently(struct raft_group *g, uint64_t to);

/* ---- Quiescence (consensus/shard/quiescence.h) ------------------------------------------- */

/* Stops the timer of a leader that has been idle for an election timeout, if its connected
 * followers are up to date. If this returns true, the caller must notify them. */
bool raft_group_quiesce_leader(struct raft_group *g);

/* Stops the election timer if this replica follows `leader` in `term` and has applied exactly the
 * entries up to `index`. Returns false otherwise. */
bool raft_group_quiesce_follower(struct raft_group *g, uint64_t leader, uint64_t term,
				 uint64_t index);

/* Returns the nodes on which a quiescent replica relies, or NULL if it is not quiescent. */
const struct node_set *raft_group_quiescent_peers(const struct raft_group *g);

/* Restarts the timers of a quiescent replica. Submits, changes, transfers, Raft messages and
 * connection events do so automatically. A read does only if its confirmation is late. */
void raft_group_wake(struct raft_group *g);

/* ---- Membership changes (dissertation, chapter 4) ---------------------------------------- */

/* A single-server change. To replace a replica, add the new one, promote it once it has caught
 * up, and then remove the old one. */
enum raft_group_change_op {
	RAFT_GROUP_ADD,	    /* add, as a standby, an empty replica that has asked to join */
	RAFT_GROUP_PROMOTE, /* make an up-to-date standby a voter */
	RAFT_GROUP_DEMOTE,  /* make a voter a standby */
	RAFT_GROUP_REMOVE,  /* remove a voter or a standby */
};
/* A change request. The caller keeps it valid until cb runs, once, with one of:
 *   0                    applied here and, for a promotion, stored by the new voter
 *   ERR_NOT_LEADER, ERR_BUSY, ERR_INVALID
 *                        not submitted, because a precondition no longer held
 *   ERR_TIMEOUT          promoted, but superseded by a demotion or removal before the new
 *                        voter confirmed it
 *   ERR_UNKNOWN_OUTCOME  leadership was lost; check the current configuration
 *   ERR_UNAVAILABLE      the group stopped */
struct raft_group_change {
	enum raft_group_change_op op;
	uint64_t id;		 /* the node whose replica is affected */
	bool allow_single_voter; /* permit a demotion or removal that leaves one voter */
	void (*cb)(struct raft_group_change *c, int status);
	void *arg;
};
/* Starts a membership change on the leader. Returns 0 if the callback will run, or:
 *   ERR_NOT_LEADER
 *   ERR_BUSY       another change or a transfer is in progress, the journal is full, the
 *                  standby is behind, or the new configuration has no responsive quorum
 *   ERR_NOT_FOUND  the node is not a member or, for an addition, has not asked to join
 *   ERR_EXISTS     the change is already in effect
 *   ERR_INVALID    the node is the leader, its ID is invalid, or the group would have too
 *                  many members or too few voters */
int raft_group_change(struct raft_group *g, struct raft_group_change *c, struct err *e);

/* Returns the last applied configuration. */
const struct raft_group_conf *raft_group_conf(const struct raft_group *g);

/* Returns true if this replica's removal is known to be committed, so that it can be deleted. */
bool raft_group_is_removed(const struct raft_group *g);

/* Call periodically. An empty replica asks its peers to add it, and a replica without a leader
 * asks whether it has been removed. */
void raft_group_announce(struct raft_group *g);

/* Appends the encoded initial configuration with the given voters to `out`. */
void raft_group_conf_initial(const uint64_t *ids, unsigned n, struct buf *out);

/* Appends the encoded configuration to `out`. */
void raft_group_conf_encode(const struct raft_group_conf *c, struct buf *out);

/* Decodes and validates a configuration without its type byte. Returns 0 or ERR_FORMAT. */
int raft_group_conf_decode(struct raft_group_conf *out, uint64_t index, const void *p, size_t n);

/* Reports that the applied state is durable up to `index`, so that the log can be compacted. */
void raft_group_checkpointed(struct raft_group *g, uint64_t index, uint64_t term);

/* ---- Snapshots (consensus/replica/install.h) --------------------------------------------- */

/* Returns and clears the set of peers that need entries which the leader no longer has. A
 * peer that stays behind is reported again. */
struct node_set raft_group_take_lagging(struct raft_group *g);

/* Returns true if the leader can still replicate to a follower whose log ends at `index`. */
bool raft_group_can_resume_at(const struct raft_group *g, uint64_t index);

/* Records that `peer` was offered a snapshot at `index`, so that later entries are retained. */
void raft_group_snapshot_offered(struct raft_group *g, uint64_t peer, uint64_t index);

/* Returns true if this replica should install a snapshot at (index, term). It must not if its
 * log has that entry, because it may have acknowledged later entries. */
bool raft_group_wants_snapshot(const struct raft_group *g, uint64_t index, uint64_t term);

/* Sends leader `peer` the highest index that is committed and durable here. This makes the
 * leader resume replication after a snapshot install. */
void raft_group_report_match(struct raft_group *g, uint64_t peer);

/* Arranges for raft_group_report_match() to run on the next AppendEntries. */
void raft_group_report_match_later(struct raft_group *g);

/* While frozen, the group ignores messages and timers, and starts no journal writes. */
void raft_group_freeze(struct raft_group *g, bool on);

/* Freezes the group and disregards its pending writes, because a snapshot replaces its log. */
void raft_group_discard(struct raft_group *g);

/* Returns true if none of the group's journal requests is in flight. */
bool raft_group_is_idle(const struct raft_group *g);

/* Stops the group permanently. Pending reads fail in the next raft_group_run(), and a pending
 * change is dropped without a callback. May be called from a callback. */
void raft_group_stop(struct raft_group *g);

struct raft_group_info {
	enum raft_group_role role;
	uint64_t term, leader, last_index, commit_index, applied_index;
	/* The match index and the node ID of each voter in `conf`. */
	uint64_t match[RAFT_GROUP_VOTERS_MAX], voters[RAFT_GROUP_VOTERS_MAX];
	unsigned n_voters;
	struct raft_group_conf conf;		       /* the latest, which may be uncommitted */
	uint64_t member_match[RAFT_GROUP_MEMBERS_MAX]; /* match indexes of conf.members */
	bool conf_committed;
	struct node_set joiners; /* nodes whose empty replicas ask to be added */
	bool changing;		 /* a membership change is in progress */
	bool removed;		 /* see raft_group_is_removed() */
	bool transferring;	 /* a leadership transfer is in progress */
	bool quiescent;		 /* see raft_group_quiescent_peers() */
	/* The node that has not stored its applied promotion yet, or 0. Until it has, the only
	 * possible change is its demotion or removal. */
	uint64_t unconfirmed_voter;
	/* Counters since the group was opened. */
	uint64_t dropped_stale;	     /* AppendEntries of an earlier term */
	uint64_t dropped_rejections; /* rejections below the follower's match index */
};
void raft_group_info(const struct raft_group *g, struct raft_group_info *out);

/* Returns the index of the last applied entry, and stores its term. */
uint64_t raft_group_applied(const struct raft_group *g, uint64_t *term);

/* Returns a new reference to the entry at `index`, or NULL if the log lacks it or it is unreadable.
 * May read the journal. */
struct entry *raft_group_entry(struct raft_group *g, uint64_t index);

/* Returns the reason, a static string, for which the group has stopped by itself, or NULL. */
const char *raft_group_failure(const struct raft_group *g);

/* Returns true if that reason is a leader whose log contradicts entries that are committed here. */
bool raft_group_has_conflict(const struct raft_group *g);

/* Returns true if the local log shows that the entry at `index` does not have this term. */
bool raft_group_excludes(const struct raft_group *g, uint64_t index, uint64_t term);

/* Returns the highest index that is durable in the local journal. */
uint64_t raft_group_durable_index(const struct raft_group *g);

/* Returns the lowest log index that any member still needs, or 0 if unknown. See
 * journal_hold(). */
uint64_t raft_group_needed_index(const struct raft_group *g);

/* On the leader, sends that index to the followers. Call it periodically. */
void raft_group_send_needed_index(struct raft_group *g);

/* Size of the header of a Raft message between nodes: MSG_RAFT (u8) and the shard ID (u32). */
#define RAFT_MSG_HEADER 5

#endif
