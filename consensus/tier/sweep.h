/* A sweep compares the directory of a shard in the bucket with the shard's state.
 *
 * Uploads are numbered in ascending order, and only the latest one can be committed. A file is
 * therefore obsolete for good if its number has been assigned, and is neither listed in the state
 * nor that of the open upload. */
#ifndef QUIPU_CONSENSUS_TIER_SWEEP_H
#define QUIPU_CONSENSUS_TIER_SWEEP_H

#include "log/store/tier.h"

struct sweep {
	char directory[TIER_NAME_SIZE];
	uint64_t end;	    /* Files with this number or a higher one are kept. */
	uint64_t n_garbage; /* See struct tier_state. */
	struct sweep_entry *objects;
	uint32_t n, cap, n_found;
	struct buf obsolete; /* NUL-terminated names */
};

/* Fills in a zeroed sweep. Fails like row_walk(). */
int sweep_prepare(struct sweep *s, struct store *store, uint32_t shard, struct err *e);

/* Deletes the obsolete files. Blocks, and may run on any thread. Returns the bucket's error. */
int sweep_run(struct sweep *s, struct bucket *b, struct err *e);

/* Logs and counts the objects that were not in the bucket, and that the state still lists. */
uint64_t sweep_report_missing(const struct sweep *s, struct store *store);

void sweep_release(struct sweep *s);

#endif
