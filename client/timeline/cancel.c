/* Cancels the messages in a device's timeline that still wait to be sent.
 *
 * A message that was transmitted may already be on the server, and only the server can tell. Its
 * row therefore stays pending until the engine reports the outcome, but a text is hidden at once.
 * queue.c then erases it or, if it turns out to have been stored, deletes it for everyone. */
#include "client/timeline/cancel.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/expiry.h"

#include <inttypes.h>

static void withdraw(struct quipu *q, struct msgrow *row)
{
	row->flags |= ROW_CANCELLED;
	msgrow_update(q, row);
	if (row->task == TASK_QUEUED)
		queue_reject(q, row, "cancelled");
	else
		delivery_cancel(q->engine, row->conversation, row->seq);
}

/* Edits contain the text, so the control messages of a cancelled message must not leave either. */
static void withdraw_controls(struct quipu *q, const struct msgrow *target)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT id FROM messages INDEXED BY messages_target"
				   " WHERE conversation = ? AND target <> 0 AND target = ?",
				   "ii", target->conversation, target->key);
	struct buf ids = BUF_INIT;
	struct msgrow control;

	while (db_step(q->db, s))
		buf_u64(&ids, db_u64(s, 0));
	for (size_t at = 0; at < ids.len; at += 8)
		if (msgrow_get(q, get_u64(ids.data + at), &control) && msgrow_is_pending(&control))
			withdraw(q, &control);
	buf_release(&ids);
}

static void hide_text(struct quipu *q, struct msgrow *row)
{
	row->lane = LANE_HIDDEN;
	msgrow_update(q, row);
	withdraw_controls(q, row);
	expiry_announce(q, row->conversation);
}

bool cancel_applies(struct quipu *q, uint64_t message)
{
	struct msgrow row;

	return msgrow_get(q, message, &row) && message_kind(row.kind).composed &&
	       row.lane == LANE_VISIBLE && msgrow_is_pending(&row);
}

static int cancel(struct quipu *q, uint64_t message, struct quipu_error *error)
{
	struct msgrow row;

	db_write(q->db);
	if (!msgrow_get(q, message, &row) || row.lane == LANE_HIDDEN)
		return runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				    "cannot cancel message %" PRIu64 ": no such message", message);
	if (!msgrow_is_pending(&row))
		return runtime_fail(
			error, QUIPU_ERR_DENIED, "not-pending",
			"cannot cancel message %" PRIu64 ": it is not waiting to be sent", message);
	if (message_kind(row.kind).composed)
		hide_text(q, &row);
	withdraw(q, &row);
	return QUIPU_OK;
}

int quipu_cancel_message(struct quipu *q, uint64_t message, struct quipu_error *error)
{
	int rv = expiry_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);

	return rv ? rv : runtime_leave(q, cancel(q, message, error), error);
}
