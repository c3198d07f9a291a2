/* The records of calls. A call is a message, and its outcome comes from the control messages of
 * kind CONTENT_CALL_STATUS that refer to it. The latest status of each party counts, and the higher
 * outcome wins, so all devices agree whatever the order of arrival. */
#include "client/timeline/model/call_records.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/current.h"

#define SIMULTANEOUS_ROWS_MAX 16 /* the latest rows, in which the other call is looked for */

static void merge_status(struct quipu *q, const struct msgrow *row, uint64_t account,
			 struct quipu_call_record *record)
{
	struct current status;
	struct msgrow control;

	if (!msgrow_get(q, controls_latest(q, row, EFFECT_CALL_STATUS, account), &control))
		return;
	current_load(q, &control, &status);
	if (status.content.call.outcome > (uint32_t)record->outcome)
		record->outcome = (enum quipu_call_outcome)status.content.call.outcome;
	if (status.content.call.duration_ms > record->duration_ms)
		record->duration_ms = status.content.call.duration_ms;
	current_release(&status);
}

static struct quipu_call_record reported_outcome(struct quipu *q, const struct msgrow *row)
{
	struct quipu_call_record record = { 0 };

	merge_status(q, row, q->account, &record);
	merge_status(q, row, row->conversation, &record);
	return record;
}

/* The local clock may be wrong by more than a call rings, so it is only the fallback. */
static uint64_t age_ms(struct quipu *q, const struct msgrow *row)
{
	uint64_t now_ms = msgrow_is_pending(row) ? clock_wall_ms(q->clock) :
						   runtime_server_time_ms(q);

	return now_ms > row->time_ms ? now_ms - row->time_ms : 0;
}

void call_records_update_flags(struct quipu *q, struct msgrow *row)
{
	if (row->kind != QUIPU_MESSAGE_CALL)
		return;
	row->flags &= ~(unsigned)ROW_ATTENDED;
	if (reported_outcome(q, row).outcome >= QUIPU_OUTCOME_DECLINED)
		row->flags |= ROW_ATTENDED;
}

static bool has_simultaneous_call(struct quipu *q, const struct msgrow *row)
{
	return db_scalar(q->db,
			 "SELECT 1 FROM (SELECT kind, author, time_ms FROM messages"
			 " INDEXED BY messages_conversation WHERE conversation = ? AND lane = ?"
			 " ORDER BY position DESC LIMIT ?)"
			 " WHERE kind = ? AND author <> ? AND abs(time_ms - ?) < ?",
			 "iiiiiii", row->conversation, LANE_VISIBLE, SIMULTANEOUS_ROWS_MAX,
			 QUIPU_MESSAGE_CALL, row->author, row->time_ms, CALL_RING_MS);
}

/* The other call must exist, or a caller could ring and leave no trace. The call must still be
 * young enough to ring, or a caller could erase the record of a long conversation. */
bool call_records_is_withdrawn(struct quipu *q, const struct msgrow *row,
			       const struct msgrow *control)
{
	struct current status;
	bool flagged;

	if (row->kind != QUIPU_MESSAGE_CALL || control->effect != EFFECT_CALL_STATUS ||
	    control->author != row->author || msgrow_is_pending(row) ||
	    msgrow_is_pending(control) || control->time_ms >= row->time_ms + CALL_RING_MS)
		return false;
	current_load(q, control, &status);
	flagged = status.content.flags & CONTENT_WITHDRAWN;
	current_release(&status);
	return flagged && has_simultaneous_call(q, row);
}

void call_records_fill(struct quipu *q, void *result, const struct msgrow *row,
		       const struct content *c, struct quipu_message *m)
{
	struct quipu_call_record *record = result_alloc(result, sizeof *record);

	*record = reported_outcome(q, row);
	record->video = c->flags & CONTENT_VIDEO;
	if (row->flags & ROW_REJECTED)
		record->outcome = QUIPU_OUTCOME_FAILED;
	else if (!record->outcome && (m->request || age_ms(q, row) >= CALL_RING_MS))
		record->outcome = QUIPU_OUTCOME_MISSED;
	m->call = record;
}

bool timeline_find_open_call(struct quipu *q, struct call_invitation *ring)
{
	struct current current;
	struct summary s;
	struct msgrow row;

	if (!msgrow_find(q, ring->caller, ring->mid, &row) || row.kind != QUIPU_MESSAGE_CALL ||
	    row.lane != LANE_VISIBLE || reported_outcome(q, &row).outcome)
		return false;
	summary_get(q, row.conversation, &s);
	if (row.flags & ROW_REQUEST && message_is_request(q, &s, row.lamport))
		return false;
	current_load(q, &row, &current);
	ring->id = row.id;
	ring->video = current.content.flags & CONTENT_VIDEO;
	ring->age_ms = age_ms(q, &row);
	current_release(&current);
	return current.readable;
}

void timeline_announce_call(struct quipu *q, uint64_t id)
{
	struct msgrow row;

	if (!db_write(q->db) || !msgrow_get(q, id, &row))
		return;
	row.updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, &row);
}
