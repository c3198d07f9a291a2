/* State shared by the segment scan (retention.c) and compaction (compaction.c). */
#ifndef QUIPU_CONSENSUS_SHARD_RETENTION_IMPL_H
#define QUIPU_CONSENSUS_SHARD_RETENTION_IMPL_H

#include "consensus/node_core.h"

struct retain_look;
struct retain_rewrite;
struct retain_memo;

/* The leader's scan state for one shard. */
struct retain_shard {
	struct retain_memo *memos; /* sorted by base offset */
	uint32_t n_memos;
	uint64_t next_ms;	     /* earliest time of the next scan */
	uint64_t open_base, open_ms; /* the open segment, and when it was first seen */
	uint64_t own_base, own;	     /* a segment, and the number of trim records in it */
	uint64_t erased;	     /* fsm.erased at the last roll */
	uint64_t term;		     /* the term in which this state was collected */
	/* Content bytes found by the latest scans: total, live, and under an audit hold. */
	uint64_t content, live, held;
};

struct retention {
	struct retain_config cfg;
	struct retain_look *look; /* NULL if no scan is running */
	struct retain_rewrite *rewrite;
	uint32_t next_shard; /* round-robin position */
	uint64_t due_ms;
	uint64_t tokens, tokens_ms; /* I/O budget in bytes, and its last refill */
	uint64_t rewrite_retry_ms;
	uint64_t looks, trims, rewrites, rewrites_failed;
	struct retain_shard shards[];
};

static inline struct retention *retention_of(const struct node *n)
{
	return node_modules(n)->retention;
}

#define RETAIN_SLICE (512u << 10) /* bytes per job of the worker thread */
/* Takes `bytes` from the I/O budget. Returns false if not enough is available. */
bool retain_budget_take(struct retention *rn, uint64_t bytes);

/* Starts a compaction, or submits its next slice. */
void retain_rewrite_tick(struct node *n, uint64_t now_ms);

/* Returns true if a compaction is waiting to submit a slice. */
bool retain_rewrite_wants(const struct node *n);
/* Abandons any compaction of the shard. */
void retain_rewrite_gone(struct shard *s);

/* Frees the current compaction. */
void retain_rewrite_close(struct node *n);

#endif
