/* Status and maintenance operations of a node, for the admin API. */
#ifndef QUIPU_CONSENSUS_NODE_ADMIN_H
#define QUIPU_CONSENSUS_NODE_ADMIN_H

#include "consensus/node.h"
#include "consensus/replica/consistency.h"

struct node_shard_info {
	uint32_t shard;
	struct group_info raft;
	struct store_stats store;
	uint64_t records, clock, digest;
	uint8_t root[32];
	uint64_t durable_index;
	uint32_t subs;
	bool present; /* a replica is here; else only raft.leader and
				  raft.term, as far as known */
	bool faulty;
	/* Of a faulty one: its journal is damaged, so it has to be replaced; else
	 * it is being repaired: how far that is. */
	bool amnesiac;
	bool split; /* it stopped because no majority holds the same */
	char repair[12];
	char why[160];
};
void node_shard_info(struct node *n, uint32_t shard, struct node_shard_info *out);
struct node_info {
	/* Who belongs to the cluster and is not given up, this node and who is connected,
	 * ascending. */
	uint64_t id, members[NET_NODE_MAX];
	bool member_up[NET_NODE_MAX];
	enum level member_level[NET_NODE_MAX]; /* as last heard */
	unsigned n_members;
	uint32_t shards, present, led, faulty;
	uint64_t calls, subs, dirty_bytes;
	enum level level;		/* this node's disk */
	uint64_t disk_free, disk_total; /* bytes, at the last look */
	struct journal_stats journal;
};
void node_info(struct node *n, struct node_info *out);
/* What this replica keeps; content, live and held are bytes of the leader's last
 * look (0 elsewhere). */
struct node_retain_info {
	bool enabled, leader;
	uint64_t trimmed; /* first record that is kept */
	uint64_t records, segments, bytes;
	uint64_t content, live, held;
	uint64_t doomed, waiting; /* files to be removed, segments to be rewritten */
	uint64_t freed;		  /* bytes, since the start */
	uint64_t ttl_ms;
};
void node_retain_info(struct node *n, uint32_t shard, struct node_retain_info *out);
int node_transfer(struct node *n, uint32_t shard, uint64_t to);
/* Take this node's replica of the shard for damaged and have it made anew from another
 * one.  0: it has begun, or had already.  ERR_BUSY: it leads (it is being handed over)
 * or takes a snapshot: again soon.  ERR_NOT_FOUND; ERR_INVALID: no other node, or its
 * journal is damaged. */
int node_repair(struct node *n, uint32_t shard, struct err *e);
/* Of a replica that stopped because no majority holds the same (consensus/replica/consistency.h): what it holds
 * is right, it goes on.  ERR_NOT_FOUND; ERR_INVALID: it did not stop so. */
int node_believe(struct node *n, uint32_t shard, struct err *e);
/* Read this node's replica of the shard in whole, soon (consensus/replica/scrub.h).  ERR_NOT_FOUND;
 * ERR_INVALID: it is damaged already. */
int node_scrub(struct node *n, uint32_t shard, struct err *e);
struct node_scrub_info {
	bool waits, runs;     /* asked for and not over; being read */
	uint64_t bytes, ms;   /* of the pass that runs, else bytes of the last one */
	uint64_t records, of; /* checked, and how many there are; 0: not known just now */
	uint64_t ended_s;     /* Unix time of the last one's end; 0: none */
	bool found;	      /* it found damage */
};
void node_scrub_info(struct node *n, uint32_t shard, struct node_scrub_info *out);
/* The same for the files that are no shard's.  `why`: what was found last, in this pass
 * or the last one; `renews`: of the journal, and the file is still needed. */
void node_scrub_own(struct node *n);
void node_scrub_own_info(struct node *n, struct node_scrub_info *out, const char **why,
			 bool *renews);
/* Compare the shard's replicas now, from any node.  cb runs once, from node_turn():
 *   0                a result; a replica that differs is being stopped
 *   ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_BUSY   nothing was done: again soon
 *   ERR_TIMEOUT      no answer of the leader (an older program has none)
 *   ERR_NOT_FOUND    no such shard
 * The struct is the caller's and stays put until cb, or until it is given back. */
struct node_verify {
	void (*cb)(struct node_verify *v, int status, const struct compare_result *r);
	void *arg;
	void *priv;
};
void node_verify(struct node *n, uint32_t shard, struct node_verify *v);
void node_verify_cancel(struct node *n, struct node_verify *v);

/* ---- who is in a shard's group -------------------------------------------------- */

/* One step, from any node: it goes to the shard's leader (consensus/raft/raft_group.h, group_change()).
 * cb runs once, from node_turn() or node_tick():
 *   0                    done; of a hand-over: begun
 *   ERR_BUSY             later.  ADD of a node without an empty replica of the shard
 *                        has it make one, and is to be asked again
 *   ERR_UNKNOWN_OUTCOME  look at what is in force, and go on from there
 *   others               as for group_change(), or ERR_UNAVAILABLE: no way to the
 *                        leader
 * All steps may be repeated: what is so already is ERR_EXISTS or ERR_NOT_FOUND.  A
 * replica that was removed retires by itself: its files go, the shard is absent.
 * `why` is a text, empty with 0.  The struct is the caller's and stays put until cb. */
struct node_change_call {
	void (*cb)(struct node_change_call *c, int status, const char *why);
	void *arg;
};
void node_change(struct node *n, uint32_t shard, enum group_change_op op, uint64_t id, bool to_one,
		 struct node_change_call *c);
/* Hand leadership over to a voter. */
void node_transfer_to(struct node *n, uint32_t shard, uint64_t to, struct node_change_call *c);
/* Orders of an operator, from any node: they go to the meta shard's leader, which
 * forgets them when it leads it no more (consensus/cluster/reconcile.h).  0: it has taken the order, and
 * the rest shows in the shards' members.  ERR_BUSY: another move of the shard is under
 * way; ERR_INVALID: nothing is moved in a cluster of its founders alone; others as
 * above.  Whether a move is a good idea is the caller's to ask (reconcile_may_move()). */
void node_move(struct node *n, uint32_t shard, uint8_t from, uint8_t to,
	       struct node_change_call *c);
void node_balance(struct node *n, struct node_change_call *c);

struct node_feature_info {
	uint32_t level;	   /* in force, as this node knows it (consensus/cluster/feature.h) */
	uint32_t max;	   /* of this node's program */
	uint32_t possible; /* of all members: what `raise` can reach */
	uint32_t epoch;	   /* of the history: what clients are told */
	bool automatic;
	uint64_t lacking;		 /* bits of members that hold `possible` down: not up, or
				  older than this node */
	uint32_t peer_max[NET_NODE_MAX]; /* 0: not heard */
};
void node_feature_info(struct node *n, struct node_feature_info *out);
/* ---- backup: the files of a shard, to be copied from the data folder --------- */

struct snap_manifest;
struct node_backup_info {
	uint32_t incarnation;		      /* of the folder with the files */
	const struct snap_manifest *manifest; /* borrowed until the next turn */
	const uint8_t *bytes;		      /* the same, encoded */
	size_t len;
};
/* A snapshot of this node's replica as of `index` or later (QUERY_MARK says which
 * index has what was acknowledged before it): 0, and its files stay as they are until
 * node_backup_end() or 30 s without another call of this; ERR_AGAIN: ask again soon;
 * ERR_NOT_FOUND: no sound replica here; ERR_NOSPACE, ERR_UNAVAILABLE. */
int node_backup(struct node *n, uint32_t shard, uint64_t index, struct node_backup_info *out,
		struct err *e);
void node_backup_end(struct node *n, uint32_t shard);

/* Whether this folder goes on without a majority that was lost for good; an operator
 * takes note of it: 0, ERR_NOT_FOUND (there is nothing, or it was noted), or the disk's. */
const struct recovered *node_recovered(const struct node *n);
int node_recovered_noted(struct node *n, struct err *e);

#endif
