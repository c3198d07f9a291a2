/* One pass of a shard's leader over all segments, for a batch of erasures
 * (consensus/fsm/erasure.h).
 *
 * The segment scan (scan.h) visits the segments in order, and reports each payload that it
 * cannot have deleted. A pass has no durable state: the next leader starts another one. */
#ifndef QUIPU_CONSENSUS_RETENTION_ERASURE_PASS_H
#define QUIPU_CONSENSUS_RETENTION_ERASURE_PASS_H

#include "consensus/fsm/erasure.h"

#define ERASURE_PASS_KEYS_MAX 4096

struct erasure_pass {
	uint64_t next, end; /* the records in [next, end) have yet to be scanned */
	bool any_blocked;
	unsigned n, n_reported;
	struct erasure erasures[ERASURE_PASS_KEYS_MAX]; /* in ascending order of key */
	bool blocked[ERASURE_PASS_KEYS_MAX];
};

/* Returns a pass for the erasures that are due, or NULL if there is none. The caller frees it with
 * free(). *first_key is 0 at first, and keeps blocked erasures from displacing the others. */
struct erasure_pass *erasure_pass_begin(struct fsm *m, uint64_t *first_key);

/* Reports that a record of `key` keeps its payload, because of a hold on held_key, or for another
 * reason if that is 0. The erasure is then deferred, or left to a later pass. */
void erasure_pass_keep(struct erasure_pass *p, uint64_t key, uint64_t held_key);

/* Reports a segment that cannot be read. The pass has the others compacted, but commits nothing. */
void erasure_pass_block_all(struct erasure_pass *p);

/* Returns the next outcome to propose after the scans, or NULL at the end. */
const struct erasure *erasure_pass_next_outcome(struct erasure_pass *p);

#endif
