/* Tracks the erasure of a key's payloads in one shard, until their deletion is committed.
 *
 * An erasure is a row, so it survives restarts and elections. The leader scans all segments for the
 * payloads (consensus/retention/erasure_pass.h), and reports the outcome with RETAIN_ERASURE. That
 * appends RECORD_ERASE_COMMITTED, or RECORD_ERASE_DEFERRED if a hold keeps some of them. A deferred
 * erasure is due again when that hold ends. See docs/decisions/0110-holds-and-erasure.md.
 *
 * Call these functions from the thread that owns the shard. They invalidate row pointers. */
#ifndef QUIPU_CONSENSUS_FSM_ERASURE_H
#define QUIPU_CONSENSUS_FSM_ERASURE_H

#include "consensus/fsm/fsm.h"

struct erasure {
	uint64_t key;
	uint64_t offset;   /* the payloads are in records before this offset */
	uint64_t held_key; /* the key whose hold has deferred the erasure, or 0 */
};

/* Starts the erasure of the key's records so far. Call it from a command after which
 * fsm_retention_ops.classify() returns VERDICT_ERASED for them. Appends no record. */
void erasure_start(struct fsm *m, uint64_t key);

/* Writes up to `max` erasures that are not deferred by a current hold to `out`, and sets *n. Starts
 * at the key `from`. Returns 0 or a store error. */
int erasure_list_due(struct fsm *m, uint64_t from, struct erasure *out, unsigned max, unsigned *n,
		     struct err *e);

/* Returns the offset that follows the latest RECORD_ERASE_COMMITTED, or 0 if there is none. */
uint64_t erasure_committed_end(struct fsm *m);

#endif
