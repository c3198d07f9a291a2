/* State shared by retention.c, scan.c and compaction.c. */
#ifndef QUIPU_CONSENSUS_RETENTION_RETENTION_IMPL_H
#define QUIPU_CONSENSUS_RETENTION_RETENTION_IMPL_H

#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"

struct retention_scan;
struct compaction_task;
struct erasure_pass;
struct remote_scan;
struct scan_schedule;

/* The leader's scan state for one shard. */
struct retention_shard {
	struct scan_schedule *schedules; /* sorted by base offset */
	uint32_t n_schedules;
	uint64_t next_ms;	     /* earliest time of the next scan */
	uint64_t open_base, open_ms; /* the open segment, and when it was first seen */
	/* The base offset of a segment, and the number of records in it that document a trim. */
	uint64_t trim_records_base, n_trim_records;
	/* The term, the version of the policy and the latest finished slot move for which the
	 * schedules are valid. */
	uint64_t term, policy_version, move;
	struct erasure_pass *pass; /* NULL if there is none */
	uint64_t pass_ms;	   /* earliest time of its next step */
	uint64_t pass_number;	   /* changes whenever a pass ends */
	uint64_t cool_ms;	   /* earliest time of the next RETAIN_COLD */
	uint64_t pass_key;	   /* see erasure_pass_begin() */
	/* Content bytes found by the latest scans: total, live, and under an audit hold. */
	uint64_t content, live, held;
};

struct retention {
	struct retention_config cfg;
	struct retention_scan *scan; /* NULL if no scan is running */
	struct remote_scan *remote;  /* the same */
	struct compaction_task *compaction;
	uint32_t next_shard, next_compaction_shard; /* round-robin positions */
	uint64_t due_ms;
	uint64_t tokens, tokens_ms; /* I/O budget in bytes, and its last refill */
	uint64_t compaction_retry_ms;
	struct retention_shard shards[];
};

static inline struct retention *retention_of(const struct node *n)
{
	return node_modules(n)->retention;
}

static inline struct retention_shard *retention_shard_of(const struct shard *s)
{
	return &retention_of(s->node)->shards[s->id];
}

/* Ends the shard's erasure pass, if there is one. */
void retention_drop_pass(struct retention_shard *rs);

#define RETAIN_SLICE (512u << 10) /* bytes per job of the helper thread */
/* Takes `bytes` from the I/O budget. Returns false if not enough is available. */
bool retention_take_budget(struct retention *rn, uint64_t bytes);

/* Starts a compaction, or submits its next slice. */
void compaction_task_tick(struct node *n, uint64_t now_ms);

/* Returns true if a compaction is waiting to submit a slice. */
bool compaction_task_is_ready(const struct node *n);

/* Frees the current compaction. */
void compaction_task_close(struct node *n);

#endif
