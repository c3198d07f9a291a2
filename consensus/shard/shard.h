/* One shard on one node: its raft group, its store, its state machine, the
 * commands that wait and the devices that follow.  Internal to consensus/; others
 * use node.h.
 *
 *   propose -> forming batch -> entry -> group -> apply -> results to callers
 *                                                      -> records to followers
 *
 * Forming needs no timer: up to batch_inflight entries fly, what arrives
 * meanwhile is the next batch. */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_H
#define QUIPU_CONSENSUS_SHARD_SHARD_H

#include "base/list.h"
#include "base/map.h"
#include "consensus/shard/fsm.h"
#include "consensus/node.h"
#include "consensus/shard/subscription_impl.h"

#define SHARD_INFLIGHT_MAX 32 /* entries of own batches un-applied */
/* Read cost (store_read_cost) that a shard spends per round on queries, and again on
 * subscriptions. The rest waits, so that readers cannot starve Raft. */
#define SHARD_ROUND_READ_MAX (256u << 10)
/* A peer's queue above this makes its followers wait. */
#define SUB_NET_BACKLOG_MAX (4u << 20)

/* Who waits for the result of a command or query: a caller in this process, or
 * a call id of a peer. */
struct waiter {
	struct node_call *call; /* NULL: remote */
	uint64_t peer, id;
	uint32_t link; /* node_peer(node, peer)->connection when it asked */
};

struct batch {
	struct buf bytes; /* nonce + command, repeated */
	struct waiter *waiters;
	unsigned n, cap;
	unsigned records; /* that they make, and bytes of these beyond their own */
	uint32_t raw;
	struct entry *entry; /* once submitted */
	uint64_t formed_us;  /* and when */
};

struct read_wait {
	struct group_read read;
	struct list link;      /* shard->reads */
	struct list confirmed; /* shard->queries */
	struct shard *shard;
	struct waiter waiter;  /* a query, or */
	struct stream *stream; /* the start of a subscription */
	size_t query_len;
	uint8_t query[];
};

/* Why a replica is faulty. */
enum shard_fault {
	FAULT_NONE,
	FAULT_STATE,  /* its rows or segments are corrupt, but its journal is intact */
	FAULT_LOG,    /* its journal is corrupt, so votes or entries may be lost */
	FAULT_UNSURE, /* the replicas have diverged, and no majority agrees */
};

struct shard {
	struct node *node;
	uint32_t id;
	struct group *group;
	struct store *store;
	struct machine machine;
	enum group_role role;
	uint64_t leader, term;
	bool faulty;
	bool absent;		/* no replica of it is here: no group, no store */
	uint64_t life;		/* of the replica (consensus/raft/raft_group.h) */
	enum shard_fault fault; /* in which way */
	char why[160];
	uint64_t fault_ms; /* monotonic time at which the fault was found */

	struct batch forming;
	struct batch inflight[SHARD_INFLIGHT_MAX]; /* ring */
	unsigned fly_head, fly_n;

	struct shard_streams streams;
	struct list reads;   /* all open read_waits */
	struct list queries; /* those that Raft has confirmed, waiting to be executed */

	uint64_t deadline_ms; /* the group's, cached */
	uint64_t durable_index, durable_term;
	uint64_t bytes_since_ckpt, ckpt_ms;
	uint64_t ckpt_retry_ms;	 /* the last one found a full disk: not before */
	uint64_t doomed_wait_ms; /* before one only for files that it is to remove */
	uint64_t stop_index;	 /* applied when the node began to stop */
	uint64_t wanted_index;	 /* a backup waits for a checkpoint of it */
	uint64_t freed_bytes;	 /* store_stats.freed_bytes at the last checkpoint */
	struct journal_req mark;
	bool marking;
	uint64_t led_ms; /* since when this node leads it */
};

/* There is a replica here, and it is not damaged: it has a group and a store. */
static inline bool shard_works(const struct shard *s)
{
	return !s->faulty && !s->absent;
}
/* Are there other voters, by the last applied configuration? */
bool shard_has_peers(const struct shard *s);
/* Damage stops this replica, not the node; nothing is cut. */
void shard_leave(struct shard *s, enum shard_fault fault, const struct err *why);
/* Close group and store; nothing of theirs may be under way. */
void shard_shut(struct shard *s);
/* Close group and store, open them on what the journal says is in force now. */
void shard_reopen(struct shard *s);
/* Leave no group and no store behind: the shard is absent. */
void shard_end(struct shard *s);
void shard_begin(struct shard *s);
int shard_open(struct shard *s, struct err *e);
void shard_close(struct shard *s);

/* The command goes into the forming batch; the waiter gets the result.  Returns 0
 * or ERR_ with the waiter not taken; ERR_FORMAT: not a command that apply takes. */
int shard_propose(struct shard *s, const void *cmd, size_t len, const struct waiter *w);
int shard_query(struct shard *s, const void *query, size_t len, const struct waiter *w);
/* A read of the store said `status`: damage ends a replica that others can cure. */
void shard_read_failed(struct shard *s, int status, const struct err *why);

/* One round of work: form and submit, apply, serve followers.  True when
 * something was done. */
bool shard_turn(struct shard *s);
/* Detaches `c` from the command or query for which it waits in this shard, if any. */
void shard_cancel_call(struct shard *s, struct node_call *c);
void shard_refresh_deadline(struct shard *s);
/* Checkpoint if it is due; called while no other one runs on the disk. */
bool shard_checkpoint_due(const struct shard *s, uint64_t now_ms);
int shard_checkpoint_start(struct shard *s);
/* Tell the journal what is durable in rows and segments, if it does not know: it
 * learns of it last, and a crash may come between the two. */
void shard_mark(struct shard *s);

#endif
