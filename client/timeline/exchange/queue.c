/* Queues messages, moves them into the engine's outbox, and records their outcomes. Each step is
 * one transaction with the engine's own writes, so a crash neither loses nor repeats a message.
 *
 * The outbox is kept in memory and loaded at each start, so a long backlog stays in the queue. Each
 * conversation moves on its own.
 *
 * After a restore, the messages that the server has lost go first. The later ones are recalled from
 * the outbox, like cancelled ones, and wait in the queue. */
#include "base/minmax.h"
#include "client/sessions/account_state.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/exchange/resend_answers.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"
#include "client/timeline/model/view_once.h"

#include <stdio.h>

/* The size limit of stored content. It leaves room for the fields that are added on sending, and
 * for padding and encryption. */
#define BODY_MAX (CLIENT_BODY_MAX - 512)

/* ---- Queuing ------------------------------------------------------------------------------ */

static void init_queued(struct quipu *q, uint64_t to, struct content *c, struct msgrow *row)
{
	if (prim_is_zero(c->mid, sizeof c->mid))
		rand_fill(q->rand, c->mid, sizeof c->mid);
	c->sent_ms = clock_wall_ms(q->clock);
	*row = (struct msgrow){ .conversation = to,
				.author = q->account,
				.device = q->device,
				.time_ms = c->sent_ms,
				.task = TASK_QUEUED };
	memcpy(row->mid, c->mid, sizeof row->mid);
}

int queue_content(struct quipu *q, uint64_t to, struct content *c, uint32_t ttl_s, uint64_t *id,
		  struct quipu_error *error)
{
	struct buf body = BUF_INIT;
	struct msgrow row;
	struct err e;
	int rv = QUIPU_OK;

	init_queued(q, to, c, &row);
	if (ttl_s) {
		c->timer_s = ttl_s;
		row.flags |= ROW_TTL;
	}
	if (msgrow_set_content(q, &row, c, &body, &e))
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "invalid", "%s", e.msg);
	else if (body.len > BODY_MAX)
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "too-long",
				  "cannot send: the message with its thumbnails is %zu bytes, "
				  "the limit is %u",
				  body.len, BODY_MAX);
	if (!rv) {
		if (row.flags & ROW_AS_ADMIN)
			row.effect = EFFECT_DELETE;
		msgrow_insert(q, &row, buf_bytes(&body));
		controls_apply(q, &row, true);
		*id = row.id;
	}
	prim_wipe_buf(&body);
	return rv;
}

int timeline_queue(struct quipu *q, uint64_t to, struct content *c, uint32_t ttl_s, uint64_t *id,
		   struct quipu_error *error)
{
	struct msgrow row;

	db_write(q->db);
	if (!msgrow_find(q, q->account, c->mid, &row))
		return queue_content(q, to, c, ttl_s, id, error);
	*id = row.id;
	return QUIPU_OK;
}

/* ---- Outcomes ---------------------------------------------------------------------------- */

/* Returns the first row of a conversation's lane that has a pending position. */
static uint64_t first_unplaced(struct quipu *q, uint64_t conversation, enum row_lane lane)
{
	return db_scalar(q->db,
			 "SELECT id FROM messages INDEXED BY messages_conversation"
			 " WHERE conversation = ? AND lane = ? AND position >= ? ORDER BY position",
			 "iii", conversation, lane, POSITION_PENDING);
}

/* A message that was rejected without a timestamp keeps its pending position until the messages
 * before it are settled. It then follows them, and every message that this device had when
 * it was sent. The server gives the later messages higher timestamps than both. */
static void place_rejected(struct quipu *q, const struct msgrow *settled)
{
	enum row_lane lane = settled->lane == LANE_HIDDEN ? LANE_VISIBLE : settled->lane;
	struct summary s;
	struct msgrow row;

	summary_get(q, settled->conversation, &s);
	if (settled->position < POSITION_PENDING && settled->position > s.sent_position)
		s.sent_position = settled->position;
	while (msgrow_get(q, first_unplaced(q, s.id, lane), &row) && !msgrow_is_pending(&row)) {
		if (position_of(row.lamport) > s.sent_position)
			s.sent_position = position_of(row.lamport);
		row.position = position_end(s.sent_position) & (POSITION_PENDING - 1);
		row.lamport = row.position >> 8;
		msgrow_update(q, &row);
		if (row.id != settled->id)
			runtime_emit_change(q, QUIPU_EVENT_TIMELINE, s.id);
	}
	summary_put(q, &s);
}

static void queue_deletion(struct quipu *q, const struct msgrow *row)
{
	struct content deletion = { .kind = CONTENT_DELETE, .ref.sender = row->author };
	uint64_t id;

	memcpy(deletion.ref.mid, row->mid, sizeof row->mid);
	if (message_kind(row->kind).composed)
		timeline_queue(q, row->conversation, &deletion, 0, &id, NULL);
}

/* The server had stored the message before it was cancelled, so it is an ordinary sent message with
 * a pending deletion. If that is rejected, the user sees the message again. */
static void delete_for_everyone(struct quipu *q, struct msgrow *row)
{
	row->flags &= ~(unsigned)ROW_CANCELLED;
	row->lane = LANE_VISIBLE;
	msgrow_update(q, row);
	runtime_emit_change(q, QUIPU_EVENT_TIMELINE, row->conversation);
	queue_deletion(q, row);
}

static void settle(struct quipu *q, struct msgrow *row, const struct client_settled *d)
{
	uint64_t start_ms = clock_wall_ms(q->clock);
	bool accepted = d->outcome == CLIENT_ACKED;
	bool cancelled_text = row->flags & ROW_CANCELLED && message_kind(row->kind).composed;

	row->task = accepted && row->flags & ROW_AS_ADMIN ? TASK_CHECK_ADMIN : TASK_NONE;
	row->settled = counter_add(q, COUNTER_CHANGES, 1);
	receipts_on_settled(q, row);
	row->seq = d->seq;
	row->shard = d->shard;
	row->offset = d->offset;
	if (accepted || d->lamport) {
		row->lamport = d->lamport < LAMPORT_MAX ? d->lamport : LAMPORT_MAX;
		row->position = position_of(row->lamport);
	}
	if (accepted) {
		start_ms = sessions_local_time(q->sessions, d->time_ms, d->composed_ms);
		row->time_ms = d->time_ms < CLOCK_UNIX_MAX_MS ? d->time_ms : CLOCK_UNIX_MAX_MS;
		resend_on_acknowledged(q, row);
	} else {
		row->flags |= ROW_REJECTED;
		row->effect = EFFECT_NONE;
		snprintf(row->problem, sizeof row->problem, "%s",
			 d->problem && *d->problem ? d->problem : "refused");
	}
	if (message_kind(row->kind).expires && row->timer_s)
		row->expires_ms = start_ms + row->timer_s * 1000ull;
	msgrow_update(q, row);
	view_once_erase_if_opened(q, row);
	/* The places of votes and closings decide which votes count. */
	controls_apply(q, row,
		       !accepted || row->effect == EFFECT_VOTE || row->effect == EFFECT_POLL_CLOSE);
	place_rejected(q, row);
	if (cancelled_text && accepted) {
		delete_for_everyone(q, row);
	} else if (cancelled_text) {
		msgrow_make_tombstone(q, row);
		/* The server may have delivered it, and then lost it in the restore. */
		if (d->seq && sessions_is_after_restore(q->sessions))
			queue_deletion(q, row);
	}
}

void queue_reject(struct quipu *q, struct msgrow *row, const char *problem)
{
	settle(q, row, &(struct client_settled){ .outcome = CLIENT_REJECTED, .problem = problem });
}

void timeline_reject_upload(struct quipu *q, uint64_t id, const char *problem)
{
	struct msgrow row;

	if (!msgrow_get(q, id, &row) || row.task != TASK_QUEUED)
		return;
	row.lamport = msgrow_last_position(q, 0) >> 8;
	row.flags |= ROW_NOT_UPLOADED;
	queue_reject(q, &row, problem);
}

void queue_on_waiting(struct quipu *q, uint64_t conversation, const char *reason)
{
	struct summary s;
	struct msgrow row;

	summary_get(q, conversation, &s);
	if (!strcmp(s.waiting, reason) || !db_write(q->db))
		return;
	summary_get(q, conversation, &s); /* another process may have written it */
	snprintf(s.waiting, sizeof s.waiting, "%s", reason);
	summary_put(q, &s);
	if (!msgrow_first_task(q, TASK_OUTBOX, conversation, &row))
		return;
	row.updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, &row);
	runtime_emit_change(q, QUIPU_EVENT_TIMELINE, conversation);
}

static void requeue(struct quipu *q, struct msgrow *row)
{
	row->task = TASK_QUEUED;
	row->flags &= ~(unsigned)ROW_RECALLED;
	row->seq = 0;
	msgrow_update(q, row);
}

/* The session manager rejects a note to self if the account has no other device. The note then
 * needs no delivery, and gets its timestamp here. */
static void settle_locally(struct quipu *q, struct msgrow *row, const struct client_settled *d)
{
	struct client_settled local = {
		.outcome = CLIENT_ACKED,
		.lamport = max_u64(delivery_lamport(q->engine), row->lamport) + 1,
		.time_ms = runtime_server_time_ms(q),
		.composed_ms = d->composed_ms
	};

	delivery_advance_clock(q->engine, local.lamport);
	settle(q, row, &local);
}

void queue_on_settled(struct quipu *q, const struct client_settled *d)
{
	struct msgrow row;
	bool found;

	/* Of an entry that was corrupt in the outbox, only the ID is known. */
	if (d->to)
		found = msgrow_find(q, q->account, d->mid, &row);
	else
		found = msgrow_get(q,
				   db_scalar(q->db,
					     "SELECT id FROM messages INDEXED BY messages_task"
					     " WHERE task <> 0 AND task = ? AND seq = ?",
					     "ii", TASK_OUTBOX, d->id),
				   &row);
	if (!found || row.task != TASK_OUTBOX || row.seq != d->id)
		resend_on_settled(q, d);
	else if ((row.flags & (ROW_RECALLED | ROW_CANCELLED)) == ROW_RECALLED &&
		 d->outcome != CLIENT_ACKED && !strcmp(d->problem, "cancelled"))
		requeue(q, &row);
	else if (d->outcome != CLIENT_ACKED && !strcmp(d->problem, "yourself"))
		settle_locally(q, &row, d);
	else
		settle(q, &row, d);
	/* The stored reason may be that of an earlier holder, which this engine does not know. */
	queue_on_waiting(q, d->to, delivery_waiting(q->engine, d->to));
}

/* ---- Sending ----------------------------------------------------------------------------- */

static int put_in_outbox(struct quipu *q, struct msgrow *row, struct content *c)
{
	int rv;

	if (row->kind == QUIPU_MESSAGE_TIMER)
		return account_state_send_timer(q->sessions, row->conversation, c, &row->seq, NULL);
	if (msgrow_is_chat(row))
		runtime_prepare_outgoing(q, row->conversation, c);
	rv = sessions_send(q->sessions, row->conversation, c,
			   row->flags & ROW_TTL ? row->timer_s : 0, &row->seq, NULL);
	row->timer_s = c->timer_s;
	return rv;
}

static void send_row(struct quipu *q, struct msgrow *row)
{
	const char *problem = NULL;
	struct buf body = BUF_INIT;
	struct content c;
	int rv;

	row->device = q->device;
	row->lamport = msgrow_last_position(q, 0) >> 8;
	if (!msgrow_read_body(q, row, &body) || !msgrow_decode_body(q, row, &body, &c))
		problem = "damaged";
	else if ((rv = put_in_outbox(q, row, &c)) != 0)
		problem = rv == ERR_TOO_LARGE ? "too-large" : "refused";
	prim_wipe_buf(&body);
	/* After a storage error nothing is written, so the message stays queued. */
	if (problem) {
		queue_reject(q, row, problem);
	} else {
		/* msgrow_update() would rewrite every index, and this is the hottest path. */
		db_exec(q->db,
			"UPDATE messages SET task = ?, device = ?, seq = ?, lamport = ?,"
			" timer_s = ? WHERE id = ?",
			"iiiiii", TASK_OUTBOX, row->device, row->seq, row->lamport, row->timer_s,
			row->id);
	}
}

void queue_mark_recalled(struct quipu *q, uint64_t conversation)
{
	db_exec(q->db,
		"UPDATE messages INDEXED BY messages_task SET flags = flags | ?"
		" WHERE task <> 0 AND task = ? AND conversation = ?",
		"iii", ROW_RECALLED, TASK_OUTBOX, conversation);
	q->timeline->recalls_checked = false;
}

void queue_cancel_entries(struct quipu *q, struct buf *entries)
{
	for (size_t at = 0; at < entries->len && db_write(q->db); at += 16)
		delivery_cancel(q->engine, get_u64(entries->data + at),
				get_u64(entries->data + at + 8));
	buf_release(entries);
}

void queue_recall(struct quipu *q)
{
	struct buf entries = BUF_INIT;
	sqlite3_stmt *s;

	if (q->timeline->recalls_checked)
		return;
	q->timeline->recalls_checked = true;
	s = db_query(q->db,
		     "SELECT conversation, seq FROM messages INDEXED BY messages_task"
		     " WHERE task <> 0 AND task = ? AND flags & ?",
		     "ii", TASK_OUTBOX, ROW_RECALLED);
	while (db_step(q->db, s)) {
		buf_u64(&entries, db_u64(s, 0));
		buf_u64(&entries, db_u64(s, 1));
	}
	queue_cancel_entries(q, &entries);
}

static bool must_wait(struct quipu *q, uint64_t conversation)
{
	struct msgrow first;

	return !delivery_has_room(q->engine, conversation, false) ||
	       (sessions_is_after_restore(q->sessions) &&
		(resend_holds_back(q, conversation) ||
		 (msgrow_first_task(q, TASK_OUTBOX, conversation, &first) &&
		  first.flags & ROW_RECALLED)));
}

/* Finds the next conversation, from *id on, that has a queued message which need not wait. The
 * database orders IDs as signed numbers. */
static bool next_conversation(struct quipu *q, int64_t *id)
{
	/* No destination has the ID 0, so it has room unless the outbox is full. */
	while (delivery_has_room(q->engine, 0, false)) {
		*id = (int64_t)db_scalar(
			q->db,
			"SELECT conversation FROM messages INDEXED BY messages_task"
			" WHERE task <> 0 AND task = ? AND conversation >= ?"
			" ORDER BY conversation",
			"ii", TASK_QUEUED, (uint64_t)*id);
		if (*id && !must_wait(q, (uint64_t)*id))
			return true;
		if (!*id || *id == INT64_MAX)
			break;
		++*id;
	}
	return false;
}

bool queue_can_drain(struct quipu *q)
{
	int64_t id = INT64_MIN;

	return next_conversation(q, &id);
}

void queue_drain(struct quipu *q)
{
	int64_t id = INT64_MIN;
	struct msgrow row;

	while (next_conversation(q, &id) && db_write(q->db))
		while (delivery_has_room(q->engine, (uint64_t)id, false) &&
		       msgrow_first_task(q, TASK_QUEUED, (uint64_t)id, &row))
			send_row(q, &row);
}

/* ---- A new link -------------------------------------------------------------------------- */

static void requeue_if_untransmitted(void *arg, const struct client_entry *entry)
{
	struct quipu *q = arg;
	struct msgrow row;

	if (!entry->corrupt && !entry->seq && msgrow_find(q, q->account, entry->mid, &row) &&
	    row.task == TASK_OUTBOX && row.seq == entry->id)
		requeue(q, &row);
}

/* The server deduplicates by device. If the new device repeated a message that the old one had
 * transmitted, the message could get two timestamps, and devices would disagree on its place. Only
 * the place of an author's deletion does not matter.
 *
 * No key of the timeline includes a sequence or inbox number, so the settled rows keep theirs. */
void queue_on_new_device(struct quipu *q)
{
	struct msgrow row;

	db_write(q->db);
	db_store_outbox(q->db, NULL, requeue_if_untransmitted, q);
	while (msgrow_next_task(q, TASK_OUTBOX, &row)) {
		if (row.kind == QUIPU_MESSAGE_DELETE &&
		    !(row.flags & (ROW_CANCELLED | ROW_AS_ADMIN)))
			requeue(q, &row);
		else
			queue_reject(q, &row, PROBLEM_OUTCOME_UNKNOWN);
		if (row.flags & ROW_CANCELLED)
			queue_deletion(q, &row);
	}
	db_exec(q->db, "UPDATE conversations SET shared = 0, waiting = NULL", "");
	resend_on_new_device(q);
}

void queue_move_to_copy(struct quipu *q, struct msgrow *row, const struct msgrow *copy)
{
	row->position = copy->position;
	row->lamport = copy->lamport;
	row->time_ms = copy->time_ms;
	row->updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, row);
	controls_apply(q, row, true);
	runtime_emit_change(q, QUIPU_EVENT_TIMELINE, row->conversation);
}

void queue_on_copy(struct quipu *q, struct msgrow *row, const struct msgrow *copy)
{
	if (row->lane == LANE_HIDDEN || row->kind != copy->kind ||
	    strcmp(row->problem, PROBLEM_OUTCOME_UNKNOWN))
		return;
	row->flags &= ~(unsigned)ROW_REJECTED;
	row->problem[0] = 0;
	row->effect = copy->effect;
	row->seq = copy->seq;
	queue_move_to_copy(q, row, copy);
}
