/* The local replica of one shard: its Raft group, store, state machine and pending requests.
 * This header is internal to consensus/; other layers use shard_client.h.
 *
 *   propose -> open batch -> Raft entry -> apply -> results to callers
 *                                                -> records to subscribers
 *
 * Batching needs no timer. Up to batch_inflight entries are in flight, and the commands that
 * arrive meanwhile form the next batch. */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_H
#define QUIPU_CONSENSUS_SHARD_SHARD_H

#include "base/list.h"
#include "base/map.h"
#include "base/timer_wheel.h"
#include "consensus/fsm/fsm.h"
#include "consensus/leader/stream.h"
#include "consensus/node.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/shard/shard_trace.h"

#define SHARD_INFLIGHT_MAX 32 /* batches submitted but not yet applied */
/* Bytes that a shard may read (store_read_cost()) per poll for queries, and as many again for
 * subscriptions. Further reads wait, so that readers cannot starve Raft. */
#define SHARD_ROUND_READ_MAX (256u << 10)
/* Delivery to a peer's subscribers pauses while its send queue exceeds this many bytes. */
#define SUB_NET_BACKLOG_MAX (4u << 20)

/* The recipient of a command's or query's result: a local call, or a call ID on a peer. */
struct waiter {
	struct shard_call *call; /* NULL if the caller is remote or has cancelled */
	uint64_t peer, id;	 /* the remote caller's node and request ID */
	uint32_t connection;	 /* the peer's connection number when the request arrived */
};

/* The commands that form one Raft entry. */
struct batch {
	struct buf bytes;	/* nonce + command, repeated */
	struct waiter *waiters; /* one per command */
	unsigned n, cap;	/* length and capacity of `waiters` */
	/* Upper bounds on the output of the commands; see struct command_cost. */
	unsigned records;
	uint32_t extra_bytes;
	struct entry *entry;   /* NULL until submitted */
	uint64_t submitted_us; /* monotonic time of the submission */
	struct buf traces;     /* of the sampled commands; see shard_trace.c */
};

/* A query or a new subscription that waits for Raft to confirm a linearizable read. */
struct read_wait {
	struct raft_group_read read;
	struct list link;      /* shard->reads */
	struct list confirmed; /* shard->queries or shard->cold_queries */
	struct cold_read cold; /* for a query */
	struct shard *shard;
	struct waiter waiter;  /* for a query */
	struct stream *stream; /* for a subscription */
	size_t query_len;
	uint8_t query[];
};

/* Why a replica is faulty. */
enum shard_fault {
	FAULT_NONE,
	FAULT_STATE,	/* its rows or segments are corrupt, but its journal is intact */
	FAULT_LOG,	/* its journal is corrupt, so votes or entries may be lost */
	FAULT_DIVERGED, /* the replicas have diverged, and no majority agrees */
};

struct shard {
	struct node *node;
	uint32_t id;
	struct raft_group *group;
	struct shard_loop *loop; /* never changes */
	struct list loop_link;	 /* see shard_loop_enqueue() */
	struct store *store;	 /* use shard_store(), except to test for NULL */
	struct fsm fsm;		 /* use shard_fsm() */
	bool store_was_full;	 /* store_full() when the loop was last idle */
	uint64_t log_end;	 /* the next offset at that time */
	enum raft_group_role role;
	uint64_t leader, term; /* leader is a node ID, or 0 if unknown */
	bool faulty;
	bool absent;	     /* this node has no replica; group and store are NULL */
	uint64_t replica_id; /* distinguishes successive replicas on this node */
	enum shard_fault fault;
	char fault_reason[160];
	uint64_t fault_ms; /* monotonic time at which the fault was found */

	struct batch open_batch;
	struct batch inflight[SHARD_INFLIGHT_MAX]; /* ring buffer */
	unsigned inflight_head, n_inflight;

	struct shard_traces *traces; /* NULL until a command is sampled */
	struct shard_streams streams;
	struct list reads;	  /* all open read_waits */
	struct list queries;	  /* those that Raft has confirmed, waiting to be executed */
	struct list cold_queries; /* confirmed, but waiting for the disk */

	struct list poll_link; /* in node_loop.ready or node_loop.blocked */
	bool scheduled;	       /* it is in node_loop.ready, or being polled */
	struct wheel_timer raft_timer;
	uint64_t activated_tick;     /* node_loop.ticks at the last node_activate_shard() */
	uint64_t journal_release_ms; /* when to update journal_hold() next */

	uint64_t durable_index, durable_term; /* of the last checkpoint */
	uint64_t bytes_since_ckpt;	      /* size of the entries applied since then */
	uint64_t replay_from;	    /* journal_position() when the first of them was applied */
	uint64_t ckpt_ms;	    /* monotonic time of the last checkpoint */
	uint64_t ckpt_retry_ms;	    /* earliest retry after a checkpoint found the disk full */
	uint64_t delete_backoff_ms; /* extra delay before retrying failed file deletions */
	uint64_t stop_index;	    /* applied index when shutdown began */
	uint64_t backup_index;	    /* a backup needs a checkpoint at this index or later */
	uint64_t freed_bytes;	    /* store_stats.freed_bytes at the last checkpoint */
	/* The journal write that records the latest checkpoint. */
	struct journal_req ckpt_record;
	bool recording_ckpt;
	uint64_t leader_since_ms; /* monotonic time at which this node became leader */
};

/* Returns true if this node has a replica that is not faulty. Its group and store are then
 * open. */
static inline bool shard_is_healthy(const struct shard *s)
{
	return !s->faulty && !s->absent;
}

/* Return the shard's state, after waiting until its loop (shard_loop.h) no longer uses it. The
 * pointers are valid until the caller returns to the event loop. The state may include entries
 * whose results and events have not been reported yet. */
struct fsm *shard_fsm(struct shard *s);
struct store *shard_store(const struct shard *s);

/* Returns true if the last applied configuration has a voter on another node. */
bool shard_has_peers(const struct shard *s);

/* Marks a running replica faulty, stops its Raft group and fails its pending requests. The node
 * keeps running, and no data is deleted. */
void shard_fail(struct shard *s, enum shard_fault fault, const struct err *cause);

/* Closes the Raft group and the store. The replica must not be leader or have I/O in progress. */
void shard_close_replica(struct shard *s);

/* Clears any fault and reopens the replica from its current directory. Each snapshot install or
 * repair creates a directory with a new generation number, and the journal stores which
 * generation is current (log/journal/journal.h). */
void shard_reopen(struct shard *s);

/* Closes a replica that was removed from its Raft group, and marks the shard absent. */
void shard_retire_replica(struct shard *s);

/* Opens a new, empty replica of an absent shard and asks to join its Raft group. */
void shard_create_replica(struct shard *s);

/* Opens the shard at startup. Corruption marks the replica faulty and is not an error. */
int shard_open(struct shard *s, struct err *e);

/* Frees the shard's resources without running callbacks. */
void shard_close(struct shard *s);

/* Copies a command into the open batch. Returns 0, and `w` later receives the result. Otherwise
 * returns ERR_FORMAT, ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_BUSY or ERR_NOSPACE, and does not
 * notify `w`. `trace` is the parent of the command's spans, and may be unsampled. */
int shard_propose(struct shard *s, const void *cmd, size_t len, const struct waiter *w,
		  const struct trace_context *trace);

/* Starts a linearizable query. Returns as shard_propose() does. */
int shard_query(struct shard *s, const void *query, size_t len, const struct waiter *w);

/* Reports the status of a store read. Corruption stops the replica if other voters exist. */
void shard_read_failed(struct shard *s, int status, const struct err *cause);

/* Runs one round of submitting, applying, queries and delivery. Returns true if it did any
 * work. */
bool shard_poll(struct shard *s);
/* Completes the job of the shard's loop, and runs the pending callbacks of the Raft group, which
 * must be open. Must not be called from such a callback. */
void shard_run_callbacks(struct shard *s);
/* Detaches `c` from the command or query for which it waits in this shard, if any. */
void shard_cancel_call(struct shard *s, struct shard_call *c);

/* Arranges for shard_poll() to run, and for the Raft timer to be updated, before the event loop
 * blocks. Operations on the Raft group do this automatically. */
void shard_schedule(struct shard *s);

/* Returns true if the shard needs a checkpoint. now_ms is monotonic. */
bool shard_checkpoint_due(const struct shard *s, uint64_t now_ms);

/* Starts a checkpoint. No other checkpoint may be running on this event loop. */
int shard_checkpoint_start(struct shard *s);

/* Records the latest checkpoint in the journal, unless it is already there. This is a
 * checkpoint's last step, so it is also needed after a crash. */
void shard_record_checkpoint(struct shard *s);

#endif
