/* Deletes messages from this device only. Like expiry, it leaves tombstones, so that a late copy
 * or a history transfer does not bring the messages back. */
#include "client/timeline/cancel.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/controls.h"

#include <inttypes.h>

static void erase_row(struct quipu *q, struct msgrow *row)
{
	/* The check of deletions by admins needs the group changes, so they are only concealed. */
	if (row->kind == QUIPU_MESSAGE_GROUP_CHANGE) {
		row->lane = LANE_CONTROL;
		msgrow_update(q, row);
		return;
	}
	controls_erase(q, row, false);
	msgrow_make_tombstone(q, row);
}

int quipu_delete_locally(struct quipu *q, uint64_t message, struct quipu_error *error)
{
	struct msgrow row;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	if (rv)
		return rv;
	if (cancel_applies(q, message)) {
		rv = quipu_cancel_message(q, message, error);
		/* Another process may have settled the message meanwhile. */
		if (rv != QUIPU_ERR_DENIED)
			return runtime_leave(q, rv, error);
		rv = QUIPU_OK;
	}
	db_write(q->db);
	if (!msgrow_get(q, message, &row) || row.lane != LANE_VISIBLE) {
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot delete message %" PRIu64 ": no such message", message);
	} else if (msgrow_is_pending(&row)) {
		rv = runtime_fail(error, QUIPU_ERR_BUSY, "pending",
				  "cannot delete message %" PRIu64 ": it is still being sent",
				  message);
	} else {
		erase_row(q, &row);
		expiry_announce(q, row.conversation);
	}
	return runtime_leave(q, rv, error);
}

int quipu_clear_conversation(struct quipu *q, uint64_t conversation, struct quipu_error *error)
{
	struct buf ids = BUF_INIT;
	struct msgrow row;
	sqlite3_stmt *s;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	if (rv)
		return rv;
	db_write(q->db);
	s = db_query(q->db,
		     "SELECT id FROM messages INDEXED BY messages_conversation"
		     " WHERE conversation = ? AND lane = ?",
		     "ii", conversation, LANE_VISIBLE);
	while (db_step(q->db, s))
		buf_u64(&ids, db_u64(s, 0));
	for (size_t at = 0; at < ids.len; at += 8)
		if (msgrow_get(q, get_u64(ids.data + at), &row) && !msgrow_is_pending(&row))
			erase_row(q, &row);
	if (ids.len)
		expiry_announce(q, conversation);
	buf_release(&ids);
	return runtime_leave(q, QUIPU_OK, error);
}
