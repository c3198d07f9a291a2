/* The metadata shard's state machine for slot moves: it validates and queues them, records their
 * progress, and changes the slot table. The queue is a ring of MOVES_MAX rows. */
#include "base/minmax.h"
#include "consensus/fsm/move_cmd.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/fsm/transfer.h"

#include <inttypes.h>
#include <string.h>

#define TABLE "consensus/fsm/move_queue.tbl"
#include "base/codec/schema_define.inc"

/* Sets the result's data to the reason for a refusal, and yields `status`. */
#define REFUSE(m, status, ...) (buf_printf((m)->result_data, __VA_ARGS__), status)

/* Byte offsets in the row of the slot table. */
enum { TABLE_EPOCH = 0, TABLE_OWNERS = 8 };

const char *move_phase_name(enum move_phase phase)
{
	static const char *const names[] = { "queued", "copying", "purging", "done", "cancelled" };

	return names[phase];
}

void move_encode_add(struct buf *out, uint64_t token, uint32_t source, uint32_t target,
		     const struct slot_set *slots, bool dry_run)
{
	struct move_cmd c = { .op = dry_run ? MOVE_OP_CHECK : MOVE_OP_ADD,
			      .token = token,
			      .source = source,
			      .target = target,
			      .data = { slots->bits, sizeof slots->bits } };

	move_cmd_encode(out, &c);
}

void move_encode_cancel(struct buf *out, uint64_t id)
{
	move_cmd_encode(out, &(struct move_cmd){ .op = MOVE_OP_CANCEL, .id = id });
}

/* ---- Rows -------------------------------------------------------------------------------- */

static uint8_t *slot_table_row(struct fsm *m)
{
	return row_get(m->store, SYSTEM_TABLE_META, "slots", 5, NULL);
}

static uint64_t newest_id(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_MOVE_QUEUE, "last", 4, NULL);

	return row ? get_u64(row) : 0;
}

static uint64_t oldest_id(struct fsm *m)
{
	return max_u64(newest_id(m), MOVES_MAX) - MOVES_MAX + 1;
}

static bool load_move(struct fsm *m, uint64_t id, struct slot_move *move)
{
	uint8_t key = id % MOVES_MAX;
	uint32_t len = 0;
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_MOVE_QUEUE, &key, 1, &len);

	return row && slot_move_get(move, row, len) && move->id == id;
}

static void save_move(struct fsm *m, const struct slot_move *move)
{
	uint8_t key = move->id % MOVES_MAX;
	struct buf value = BUF_INIT;

	slot_move_put(&value, move);
	row_set(m->store, SYSTEM_TABLE_MOVE_QUEUE, &key, 1, value.data, value.len);
	buf_release(&value);
	m->events |= FSM_EVENT_SLOTS;
}

/* ---- Reading the queue ------------------------------------------------------------------- */

bool move_queue_next(struct fsm *m, uint64_t after, struct slot_move *move)
{
	uint32_t busy[2 * MOVES_MAX];
	unsigned n_busy = 0;

	for (uint64_t id = oldest_id(m); load_move(m, id, move); id++) {
		bool may_start = id > after && move->phase == MOVE_QUEUED;

		if (move->phase >= MOVE_DONE)
			continue;
		for (unsigned i = 0; i < n_busy; i++)
			may_start &= busy[i] != move->source && busy[i] != move->target;
		if (may_start)
			return true;
		busy[n_busy++] = move->source;
		busy[n_busy++] = move->target;
	}
	return false;
}

bool move_queue_next_started(struct fsm *m, uint64_t after, struct slot_move *move)
{
	for (uint64_t id = max_u64(after + 1, oldest_id(m)); load_move(m, id, move); id++)
		if (move->phase != MOVE_QUEUED && move->phase != MOVE_CANCELLED)
			return true;
	return false;
}

void move_queue_query(struct fsm *m, struct buf *out)
{
	const uint8_t *table = slot_table_row(m);
	struct moves_result r = { .epoch = table ? get_u32(table + TABLE_EPOCH) : 0 };
	struct buf moves = BUF_INIT;
	struct slot_move move;

	r.shards = fsm_shard_count(m);
	for (uint64_t id = oldest_id(m); load_move(m, id, &move); id++)
		slot_move_put(&moves, &move);
	r.moves = buf_bytes(&moves);
	moves_result_put(out, &r);
	buf_release(&moves);
}

uint64_t fsm_move_state(struct fsm *m)
{
	const struct slot_transfer *transfer = fsm_transfer(m);
	uint64_t state[5 + MOVES_MAX] = { fsm_last_move(m), transfer ? transfer->phase : 0,
					  transfer ? m->slots->changes_start : 0,
					  fsm_shard_count(m), newest_id(m) };
	struct slot_move move;

	for (uint64_t id = oldest_id(m); load_move(m, id, &move); id++)
		state[5 + id % MOVES_MAX] = move.phase;
	return xxh3(state, sizeof state);
}

uint32_t fsm_key_shard(struct fsm *m, uint64_t key)
{
	const uint8_t *table = slot_table_row(m);

	return table ? get_u16(table + TABLE_OWNERS + 2 * slot_of_key(key)) : 0;
}

/* ---- Commands ---------------------------------------------------------------------------- */

static int check_against_table(struct fsm *m, const struct slot_move *move)
{
	uint32_t shards = fsm_shard_count(m);
	const uint8_t *owners = slot_table_row(m) + TABLE_OWNERS;

	if (move->source >= shards || move->target >= shards)
		return REFUSE(m, FSM_BAD_REQUEST, "shard %u does not exist; the last shard is %u",
			      move->source >= shards ? move->source : move->target, shards - 1);
	if (move->source == move->target)
		return REFUSE(m, FSM_BAD_REQUEST, "shard %u is both the source and the target",
			      move->source);
	if (!slot_set_count(&move->slots))
		return REFUSE(m, FSM_BAD_REQUEST, "no slot is selected");
	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		if (slot_set_has(&move->slots, slot) && get_u16(owners + 2 * slot) != move->source)
			return REFUSE(m, FSM_CHANGED,
				      "slot %u belongs to shard %u, not to shard %u", slot,
				      get_u16(owners + 2 * slot), move->source);
	return FSM_OK;
}

static int check_against_queue(struct fsm *m, const struct slot_move *move)
{
	struct slot_move other;

	for (uint64_t id = oldest_id(m); load_move(m, id, &other); id++) {
		if (other.phase >= MOVE_DONE)
			continue;
		if (id + MOVES_MAX == move->id)
			return REFUSE(m, FSM_WRONG_STATE,
				      "the queue of %d moves is full until move %" PRIu64 " ends",
				      MOVES_MAX, id);
		if (slot_sets_overlap(&move->slots, &other.slots))
			return REFUSE(m, FSM_WRONG_STATE,
				      "some of the slots are part of unfinished move %" PRIu64, id);
	}
	return FSM_OK;
}

static int apply_add(struct fsm *m, const struct move_cmd *c, struct move_result *r)
{
	struct slot_move move;
	int status;

	for (uint64_t id = oldest_id(m); load_move(m, id, &move); id++) {
		if (move.token == c->token && move.source == c->source &&
		    move.target == c->target &&
		    !memcmp(move.slots.bits, c->data.data, c->data.len)) {
			r->id = id;
			return FSM_OK;
		}
	}
	move = (struct slot_move){ .id = newest_id(m) + 1,
				   .token = c->token,
				   .source = (uint32_t)c->source,
				   .target = (uint32_t)c->target,
				   .created_ms = m->time_ms };
	memcpy(move.slots.bits, c->data.data, c->data.len);
	status = check_against_table(m, &move);
	if (!status)
		status = check_against_queue(m, &move);
	if (status || c->op == MOVE_OP_CHECK)
		return status;
	put_u64(row_put(m->store, SYSTEM_TABLE_MOVE_QUEUE, "last", 4, 8), move.id);
	save_move(m, &move);
	r->id = move.id;
	return FSM_OK;
}

static int apply_cancel(struct fsm *m, uint64_t id)
{
	struct slot_move move, next;

	if (!load_move(m, id, &move))
		return REFUSE(m, FSM_NOT_FOUND, "move %" PRIu64 " is not in the queue", id);
	if (move.phase == MOVE_PURGING || move.phase == MOVE_DONE)
		return REFUSE(m, FSM_WRONG_STATE,
			      "shard %u already serves the slots of move %" PRIu64, move.target,
			      id);
	move.cancel_requested = true;
	/* Only the source can end a move that it may have started. */
	if (move.phase == MOVE_QUEUED && !(move_queue_next(m, id - 1, &next) && next.id == id))
		move.phase = MOVE_CANCELLED;
	save_move(m, &move);
	return FSM_OK;
}

static void reassign_slots(struct fsm *m, const struct slot_move *move)
{
	uint8_t *table = slot_table_row(m);

	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		if (slot_set_has(&move->slots, slot))
			put_u16(table + TABLE_OWNERS + 2 * slot, (uint16_t)move->target);
	put_u32(table + TABLE_EPOCH, get_u32(table + TABLE_EPOCH) + 1);
	row_dirty(m->store, table);
}

static int apply_report(struct fsm *m, const struct move_cmd *c, struct move_result *r)
{
	struct slot_move move;

	if (!load_move(m, c->id, &move) || move.phase >= MOVE_DONE || c->phase < move.phase)
		return FSM_OK; /* a late repetition */
	if (c->phase == MOVE_PURGING && move.phase != MOVE_PURGING) {
		reassign_slots(m, &move);
		move.pause_ms = (uint32_t)c->pause_ms;
	}
	move.phase = (enum move_phase)c->phase;
	move.rows = max_u64(move.rows, c->rows);
	move.records = max_u64(move.records, c->records);
	move.bytes = max_u64(move.bytes, c->bytes);
	move.percent = (uint32_t)max_u64(move.percent, c->percent);
	save_move(m, &move);
	r->cancel = move.cancel_requested;
	return FSM_OK;
}

int move_queue_apply(struct fsm *m, const struct move_cmd *c, struct move_result *r)
{
	if (!slot_table_row(m))
		return REFUSE(m, FSM_BAD_REQUEST, "shard %u has no slot table", m->shard);
	if (c->op == MOVE_OP_REPORT)
		return apply_report(m, c, r);
	return c->op == MOVE_OP_CANCEL ? apply_cancel(m, c->id) : apply_add(m, c, r);
}
