/* The commands that the leader of a shard has accepted but not yet applied.
 * consensus/leader/proposal.c maintains them, and shard_trace.c attaches spans. */
#ifndef QUIPU_CONSENSUS_SHARD_BATCH_H
#define QUIPU_CONSENSUS_SHARD_BATCH_H

#include "base/buf.h"
#include "consensus/shard/waiter.h"
#include "log/entry.h"

#define SHARD_INFLIGHT_MAX 32 /* batches submitted but not yet applied */

/* The commands that form one Raft entry. */
struct batch {
	struct buf bytes;	/* nonce + command, repeated */
	struct waiter *waiters; /* one per command */
	unsigned n, cap;	/* length and capacity of `waiters` */
	/* Upper bounds on the output of the commands; see struct command_cost. */
	unsigned records;
	uint32_t extra_bytes;
	struct entry *entry; /* NULL until submitted */
	/* Monotonic times of the first command that was not deferred (0 if there is none), the
	 * submission, and the end of the replication. */
	uint64_t opened_us, submitted_us, replicated_us;
	bool awaited_by_reads; /* it has a DEFER_UNTIL_READ command */
	bool is_due;	       /* it must be submitted */
	struct buf traces;     /* of the sampled commands; see shard_trace.c */
};

struct batches {
	struct batch open;			   /* collects new commands */
	struct batch inflight[SHARD_INFLIGHT_MAX]; /* ring buffer */
	unsigned head, n_inflight;
	uint64_t awaited_index; /* of the last submitted batch that reads await, or 0 */
	unsigned n_replicated;	/* the oldest ones in flight, which only have to be applied */
};

/* Returns the batch that was submitted i places after the oldest unapplied one. */
static inline struct batch *batch_inflight(struct batches *all, unsigned i)
{
	return &all->inflight[(all->head + i) % SHARD_INFLIGHT_MAX];
}

#endif
