/* A sweep compares the directory of a shard in the bucket with the shard's state. It deletes the
 * files of obsolete uploads, and reads a sample of the objects.
 *
 * A file whose number the shard has never assigned is from another history, such as a copy of the
 * cluster. What is obsolete here may be needed there, so the sweep then deletes nothing. */
#ifndef QUIPU_CONSENSUS_TIER_SWEEP_H
#define QUIPU_CONSENSUS_TIER_SWEEP_H

#include "log/store/tier.h"

#define SWEEP_SAMPLES 8

struct sweep {
	/* Set by the caller, which zeroes the other fields. */
	uint32_t shard;
	bool is_current;       /* No other replica can have assigned a later number. */
	uint64_t first_sample; /* The position in the list of objects, modulo its length. */

	char directory[TIER_NAME_SIZE];
	struct tier_state state;
	struct sweep_entry *objects;
	uint32_t n, cap, n_listed, n_samples;
	struct tier_object samples[SWEEP_SAMPLES];
	struct buf obsolete;  /* See store_list_obsolete(). */
	struct buf to_delete; /* NUL-terminated names */
	uint64_t foreign;     /* The number of a file from another history, or 0. */
	bool has_damaged_sample;
	bool listed; /* sweep_report_missing() has a result. */
};

/* Copies what the sweep needs from the state. Fails like row_walk(). */
int sweep_prepare(struct sweep *s, struct store *store, struct err *e);

/* Blocks, and may run on any thread. Returns 0 if no obsolete file remains, ERR_EXISTS for a file
 * from another history, ERR_AGAIN if the replica may be lagging, or the bucket's error. */
int sweep_run(struct sweep *s, struct bucket *b, struct err *e);
/* The first step of sweep_run(), which deletes nothing. Returns 0 or the bucket's error. */
int sweep_list(struct sweep *s, struct bucket *b, struct err *e);

/* Logs and counts the objects that were missing or damaged, and that the state still lists. */
uint64_t sweep_report_missing(const struct sweep *s, struct store *store);

void sweep_release(struct sweep *s);

#endif
