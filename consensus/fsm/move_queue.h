/* The queue of slot moves, which the metadata shard (shard 0) stores.
 *
 * A move starts when all earlier moves that share a shard with it have finished. It then runs to
 * completion without the process that requested it. */
#ifndef QUIPU_CONSENSUS_FSM_MOVE_QUEUE_H
#define QUIPU_CONSENSUS_FSM_MOVE_QUEUE_H

#include "base/buf.h"
#include "base/cluster/slot.h"
#include "base/cursor.h"

#define MOVES_MAX 64 /* length of the queue, including finished moves */

/* The numbers are stored on disk. */
enum move_phase {
	MOVE_QUEUED,
	MOVE_COPYING,
	MOVE_PURGING, /* the slot table names the target, and the source deletes its rows */
	MOVE_DONE,
	MOVE_CANCELLED,
};

struct slot_move {
	uint64_t id; /* consecutive from 1 */
	uint64_t token;
	uint32_t source, target;
	enum move_phase phase;
	bool cancel_requested;
	uint64_t created_ms; /* Unix time */
	/* The source reports these about once per second. */
	uint64_t rows, records, bytes; /* copied so far; a row counts each time that it is sent */
	uint32_t percent;	       /* an estimate */
	uint32_t pause_ms;	       /* from the last freeze until the target served the slots */
	struct slot_set slots;
};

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

/* Reads one move from the result of SYSTEM_QUERY_MOVES. Returns false if it is malformed. */
bool slot_move_decode(struct slot_move *move, struct cursor *in);

#endif
