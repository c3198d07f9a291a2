/* The local replica of one shard: its Raft group, store and state machine. This header is
 * internal to consensus/; other layers use shard_set.h and consensus/client/shard_client.h.
 *
 * struct shard has only what several subsystems read. Each keeps the rest of its state itself. */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_H
#define QUIPU_CONSENSUS_SHARD_SHARD_H

#include "base/list.h"
#include "base/map.h"
#include "base/timer_wheel.h"
#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"
#include "consensus/shard/batch.h"

/* Bytes that a shard may read (store_read_cost()) per poll for queries, and as many again for
 * subscriptions. Further reads wait, so that readers cannot starve Raft. */
#define SHARD_ROUND_READ_MAX (256u << 10)

/* Why a replica is faulty. */
enum shard_fault {
	FAULT_NONE,
	FAULT_STATE,	/* its rows or segments are corrupt, but its journal is intact */
	FAULT_LOG,	/* its journal is corrupt, so votes or entries may be lost */
	FAULT_DIVERGED, /* the replicas have diverged, and no majority agrees */
	FAULT_RAFT,	/* its Raft group has stopped, until the node restarts */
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
	uint64_t fault_ms;	  /* monotonic time at which the fault was found */
	unsigned initial_voters;  /* their number, or 0 if this node was not one of them */
	uint64_t leader_since_ms; /* monotonic time at which this node became leader */
	uint64_t durable_index;	  /* of the last checkpoint */
	uint64_t pause_index;	  /* a job of the shard's loop ends after this entry; 0 for none */

	unsigned pending_reads; /* queries and new subscriptions that need the Raft group */
	unsigned subscribers;
	struct buf event_keys;	     /* see fsm_raise(); written while entries are applied */
	struct batches *batches;     /* NULL until a command is proposed; see batch.h */
	struct shard_traces *traces; /* NULL until a command is sampled */
};

/* Returns a shard, whether or not it has a local replica. `id` must be valid. */
struct shard *node_shard(const struct node *n, uint32_t id);

/* Like node_shard(), but returns NULL for an invalid `id`. */
struct shard *node_find_shard(const struct node *n, uint32_t id);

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

/* Reports the status of a store read. Corruption stops the replica if other voters exist. */
void shard_read_failed(struct shard *s, int status, const struct err *cause);

/* Arranges for shard_poll() to run, and for the Raft timer to be updated, before the event loop
 * blocks. Operations on the Raft group do this automatically. */
void shard_schedule(struct shard *s);

/* Runs the leadership() handlers of all subsystems. Without leadership, pending requests fail. */
void shard_notify_leadership(struct shard *s, bool leading);

/* Records a fault that was found while the replica was being opened. */
void shard_mark_faulty(struct shard *s, enum shard_fault fault, const struct err *cause);

/* Return true if there are proposed commands that are not submitted yet, or not applied yet. */
bool shard_has_open_batch(const struct shard *s);
bool shard_has_proposals(const struct shard *s);
/* Returns true if the open batch has commands that are not deferred any longer. */
bool shard_has_due_batch(const struct shard *s);

/* Returns true if `peer` is degraded, or has poor links to the voters of `s` and this node has not.
 * The local replica must be healthy. */
bool shard_transfer_is_harmful(const struct shard *s, uint64_t peer);

/* Returns true if `peer` can take over `s`, which this node leads: it is a voter that has responded
 * in this term and caught up, is not draining, has been connected for at least up_ms, and the
 * transfer is not harmful. */
bool node_peer_can_lead(struct node *n, struct shard *s, uint64_t peer, uint64_t now_ms,
			uint64_t up_ms);

#endif
