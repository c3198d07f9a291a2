/* Tracks the records that a key leaves behind when its slot moves. Internal to consensus/. */
#ifndef QUIPU_CONSENSUS_FSM_FORMER_OWNER_H
#define QUIPU_CONSENSUS_FSM_FORMER_OWNER_H

#include "consensus/fsm/move_cmd.h"
#include "log/store/row_format.h"

/* Returns the rule for the inbox index or the list of former owners, and otherwise NULL. */
const struct table_rule *former_owner_rule(unsigned table);

/* Lists the source of the current move as a former owner of `key`. */
void former_owner_add_source(struct fsm *m, uint64_t key);

/* Returns the offset before which this shard's records of `key` were left behind, or 0. */
uint64_t former_owner_end(struct fsm *m, uint64_t key);

/* One pass over the queue of erasures. Zeros are the start. */
struct erasure_queue_scan {
	uint64_t key; /* with `shard`, the next row */
	uint32_t shard;
	bool found, ended; /* the pass has seen a row; it has reached the end of the queue */
	bool any_failed;
	uint8_t failed[SHARDS_MAX / 8]; /* bitmap of the shards that the pass skips */
};

/* Advances the pass by a bounded number of rows. Sets `c` to a MOVE_OP_ERASE that has to be sent
 * to shard c->target, or c->op to 0 if it found none. Returns 0 or a store error. */
int former_owner_next_erasure(struct fsm *m, struct erasure_queue_scan *scan, struct move_cmd *c,
			      struct err *e);

#endif
