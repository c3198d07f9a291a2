/* One pass of `quipu-audit verify` over one shard. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_SHARD_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_SHARD_H

#include "base/cluster/node_set.h"
#include "tools/lib/progress.h"
#include "tools/quipu-audit/reader/history.h"
#include "tools/quipu-audit/reader/references.h"
#include "tools/quipu-audit/verify/result.h"

/* What one pass over a shard leaves for the next. All zeros before the first. */
struct shard_position {
	uint64_t next, lamport; /* The records before `next` need not be read again. */
	uint64_t trimmed;	/* Those records authorize deleting the records before this one. */
	uint64_t counted;	/* The result already counts the offsets before this one. */
	uint64_t restore;	/* The offset of the latest record that starts an epoch, or 0. */
	uint64_t permanent, permanent_end; /* The number of permanent records before that offset. */
};

struct verifier {
	struct tool *tool;
	struct source *reference; /* For --compare, or NULL. */
	struct history history;
	struct audit_result result;
	struct progress progress;
	struct shard_position *positions; /* One per shard. */
	struct references *references;	  /* NULL with --shard. */
	struct erasures *erasures;
	struct node_set unavailable; /* Nodes whose replicas --replicas no longer waits for. */
};

/* Verifies the shard at least up to the end in the source's bounds, and updates its result. If all
 * records that it read pass, it also advances the shard's position and history, in memory. With
 * --replicas, it then reads the shard again from each of its signers. */
void verify_shard(struct verifier *v, uint32_t shard);

#endif
