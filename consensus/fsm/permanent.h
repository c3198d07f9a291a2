/* Keeps the records that document the actions of operators, holds and erasures for ever.
 *
 * A trim deletes whole segments, so each record for which record_is_permanent() is true is also
 * stored as a row, and its Merkle leaf is never pruned. It can therefore still be proven.
 *
 * The field `seq` numbers a shard's permanent records from 1. In a RECORD_TRIM, it is the number of
 * the latest one. A trimmed log always contains a RECORD_TRIM, so a reader notices any omission.
 *
 * Call this function from the thread that owns the shard. */
#ifndef QUIPU_CONSENSUS_FSM_PERMANENT_H
#define QUIPU_CONSENSUS_FSM_PERMANENT_H

#include "consensus/fsm/fsm.h"

/* Passes the permanent records from offset `from` on to `cb`, as record_encode() writes them, until
 * it returns false. `cb` must not access rows. Returns 0 or a store error. */
int permanent_read(struct fsm *m, uint64_t from,
		   bool (*cb)(void *arg, uint64_t offset, struct bytes record), void *arg,
		   struct err *e);

#endif
