/* The queue of slot moves, which the metadata shard (shard 0) stores.
 *
 * A move starts when all earlier moves that share a shard with it have finished. It then runs to
 * completion without the process that requested it. */
#ifndef QUIPU_CONSENSUS_FSM_MOVE_QUEUE_H
#define QUIPU_CONSENSUS_FSM_MOVE_QUEUE_H

#include "base/cluster/slot.h"
#include "base/codec/schema.h"

#define MOVES_MAX 64 /* length of the queue, including finished moves */

/* The numbers are stored on disk. */
enum move_phase {
	MOVE_QUEUED,
	MOVE_COPYING,
	MOVE_PURGING, /* the slot table names the target, and the source deletes its rows */
	MOVE_DONE,
	MOVE_CANCELLED,
};

#define TABLE "consensus/fsm/move_queue.tbl"
#include "base/codec/schema_declare.inc"

const char *move_phase_name(enum move_phase phase);

/* These two append a command for shard 0 to `out`. If the command is refused, nothing changes, and
 * the result's data is the reason as text.
 *
 * move_encode_add() queues a move, whose ID is in the struct move_result. `token` is a random
 * number by which a retry is recognized. With dry_run, the move is only validated.
 *
 * move_encode_cancel() requests that the source keep the slots. The move still completes if the
 * source releases them before it learns of the request. */
void move_encode_add(struct buf *out, uint64_t token, uint32_t source, uint32_t target,
		     const struct slot_set *slots, bool dry_run);
void move_encode_cancel(struct buf *out, uint64_t id);

#endif
