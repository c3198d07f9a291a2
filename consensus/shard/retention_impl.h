/* State shared by the segment scan (retention.c) and compaction (compaction.c). */
#ifndef QUIPU_CONSENSUS_SHARD_RETENTION_IMPL_H
#define QUIPU_CONSENSUS_SHARD_RETENTION_IMPL_H

#include "consensus/node_core.h"

struct retain_look;
struct retain_rewrite;
struct retain_memo;

/* In struct shard: what this leader knows of its segments. */
struct retain_shard {
	struct retain_memo *memos; /* by base, ascending */
	uint32_t n_memos;
	uint64_t next_ms;	     /* not before */
	uint64_t open_base, open_ms; /* the open segment, since when */
	uint64_t own_base, own;	     /* a segment, and how many trims it tells of */
	uint64_t erased;	     /* machine.erased when it was looked at last */
	uint64_t term;		     /* of the leader that knows this */
	/* Of the last look, for operators: bytes of content. */
	uint64_t content, live, held;
};

struct retention {
	struct retain_config cfg;
	struct retain_look *look; /* NULL: none */
	struct retain_rewrite *rewrite;
	uint32_t next_shard; /* whose turn it is */
	uint64_t due_ms;
	uint64_t tokens, tokens_ms; /* bytes */
	uint64_t rewrite_retry_ms;
	uint64_t looks, trims, rewrites, rewrites_failed;
	struct retain_shard shards[];
};

static inline struct retention *retention_of(const struct node *n)
{
	return node_modules(n)->retention;
}

#define RETAIN_SLICE (512u << 10) /* bytes of one piece of the helper thread's work */
bool retain_budget_take(struct retention *rn, uint64_t bytes);
void retain_rewrite_tick(struct node *n, uint64_t now_ms);
bool retain_rewrite_wants(const struct node *n); /* to be ticked */
void retain_rewrite_gone(struct shard *s);
void retain_rewrite_close(struct node *n);

#endif
