/* Deletes messages from this device, and conversations from all devices of the account. Like
 * expiry, it leaves tombstones, so that a late copy or a history transfer does not bring the
 * messages back.
 *
 * CRDT_DELETED describes the messages that a conversation had when it was deleted. Each device
 * erases those, whenever they reach it. A single Lamport timestamp would also cover a message that
 * was in transit, and that the user has never seen. So a message must not exceed the timestamp of
 * its own direction, nor the server's time of the newest deleted message. */
#include "base/minmax.h"
#include "client/sessions/account_state.h"
#include "client/timeline/cancel.h"
#include "client/timeline/erase.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/deletions.h"

#include <inttypes.h>

#define CLOCK_ERROR_MS 60000 /* between the shards, and in the estimate of their time */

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

/* ---- Conversations ----------------------------------------------------------------------- */

bool erase_is_deleted(struct quipu *q, const struct summary *s)
{
	return deletion_limit(q, s->id, LIMIT_TIME) &&
	       summary_newest(s) <= deletion_highest_lamport(q, s->id);
}

/* A notice of an identity change goes only if a deleted message follows it. The server chooses the
 * times, so they must not be able to suppress later notices. */
static bool is_covered(struct quipu *q, const struct msgrow *row)
{
	if (row->lane != LANE_VISIBLE || row->position >= POSITION_PENDING ||
	    !deletion_limit(q, row->conversation, LIMIT_TIME))
		return false;
	if (row->kind == QUIPU_MESSAGE_IDENTITY_CHANGE)
		return row->lamport < deletion_highest_lamport(q, row->conversation);
	return row->time_ms <= deletion_limit(q, row->conversation, LIMIT_TIME) &&
	       row->lamport <=
		       deletion_limit(q, row->conversation,
				      row->author == q->account ? LIMIT_OUTGOING : LIMIT_INCOMING);
}

static void list_candidates(struct quipu *q, uint64_t last_id, struct buf *ids)
{
	const struct crdt *state = runtime_account_state(q);
	sqlite3_stmt *s;

	if (last_id) {
		s = db_query(q->db, "SELECT id, conversation FROM messages WHERE id > ?", "i",
			     last_id);
		while (db_step(q->db, s))
			if (deletion_limit(q, db_u64(s, 1), LIMIT_TIME))
				buf_u64(ids, db_u64(s, 0));
		return;
	}
	for (size_t i = crdt_first(state, CRDT_DELETED);
	     i < state->n && state->entries[i]->table == CRDT_DELETED; i++) {
		uint64_t conversation = get_be64(state->entries[i]->key.data);

		if (state->entries[i]->key.data[8] != LIMIT_TIME)
			continue;
		s = db_query(q->db,
			     "SELECT id FROM messages INDEXED BY messages_conversation"
			     " WHERE conversation = ? AND lane = ? AND position <= ?",
			     "iii", conversation, LANE_VISIBLE,
			     position_end(position_of(deletion_highest_lamport(q, conversation))));
		while (db_step(q->db, s))
			buf_u64(ids, db_u64(s, 0));
	}
}

void erase_apply_deletions(struct quipu *q, uint64_t *last_id)
{
	uint64_t end, announced = 0;
	struct buf ids = BUF_INIT;
	struct msgrow row;

	if (!runtime_account_state(q)->checksums[CRDT_DELETED])
		return;
	end = counter_get(q, COUNTER_CHANGES);
	if (end != *last_id)
		list_candidates(q, *last_id, &ids);
	*last_id = end;
	for (size_t at = 0; at < ids.len; at += 8) {
		/* The row is read again in the transaction, because another process may write. */
		if (!msgrow_get(q, get_u64(ids.data + at), &row) || !is_covered(q, &row) ||
		    !db_write(q->db) || !msgrow_get(q, row.id, &row) || row.lane != LANE_VISIBLE)
			continue;
		erase_row(q, &row);
		if (row.conversation != announced)
			expiry_announce(q, row.conversation);
		announced = row.conversation;
	}
	buf_release(&ids);
}

/* Tombstones count, because other devices may have the messages that this one has cleared. They may
 * also have older ones that this device never got. Only a message of another account that follows
 * the imported history can be in transit and unseen, so the other limits cover both directions. */
static void find_limits(struct quipu *q, uint64_t conversation, uint64_t limits[LIMITS])
{
	sqlite3_stmt *st =
		db_query(q->db,
			 "SELECT author = ? AND flags & ? = 0, max(lamport), max(time_ms)"
			 " FROM messages INDEXED BY messages_conversation"
			 " WHERE conversation = ? AND position < ? AND flags & ? = 0 AND kind <> ?"
			 " GROUP BY 1",
			 "iiiiii", q->account, ROW_IMPORTED, conversation, POSITION_PENDING,
			 ROW_REJECTED, QUIPU_MESSAGE_IDENTITY_CHANGE);
	uint64_t now_ms = runtime_server_time_ms(q), newest_ms = 0;
	struct summary s;

	while (db_step(q->db, st)) {
		limits[db_u64(st, 0) ? LIMIT_OUTGOING : LIMIT_INCOMING] = db_u64(st, 1);
		newest_ms = max_u64(newest_ms, db_u64(st, 2));
	}
	summary_get(q, conversation, &s);
	if (!limits[LIMIT_INCOMING])
		limits[LIMIT_INCOMING] = is_group_id(s.id) ? 0 : max_u64(s.accepted, s.requested);
	limits[LIMIT_OUTGOING] = max_u64(max_u64(limits[LIMIT_OUTGOING], limits[LIMIT_INCOMING]),
					 summary_newest(&s));
	limits[LIMIT_TIME] = newest_ms ? min_u64(newest_ms, now_ms + CLOCK_ERROR_MS) : now_ms;
}

int quipu_delete_conversation(struct quipu *q, uint64_t conversation, struct quipu_error *error)
{
	static const enum crdt_table settings[] = { CRDT_PIN, CRDT_ARCHIVE, CRDT_UNREAD };
	uint64_t limits[LIMITS] = { 0 };
	struct crdt delta;
	uint8_t key[9];
	struct err e;
	int rv;

	if (!conversation)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot delete the conversation: its ID is 0");
	rv = expiry_enter(q, RUNTIME_ACCOUNT | RUNTIME_ACTIVE | RUNTIME_DEVICE, error);
	if (rv)
		return rv;
	db_write(q->db);
	find_limits(q, conversation, limits);
	crdt_init(&delta);
	for (enum deletion_limit limit = 0; limit < LIMITS; limit++)
		crdt_raise(&delta, CRDT_DELETED, deletion_key(key, conversation, limit),
			   limits[limit]);
	for (size_t i = 0; i < sizeof settings / sizeof *settings; i++)
		if (crdt_find(runtime_account_state(q), settings[i], bytes_of(key, 8)))
			crdt_write(&delta, settings[i], bytes_of(key, 8), bytes_text(""));
	if (account_state_update(q->sessions, &delta, &e))
		rv = runtime_fail_err(error, &e);
	else
		rv = quipu_clear_conversation(q, conversation, error);
	crdt_release(&delta);
	return runtime_leave(q, rv, error);
}
