/* Moves queued messages into the engine's outbox, and records their outcomes. Each step is one
 * transaction with the engine's own writes, so a crash neither loses nor repeats a message. */
#include "client/messenger/messenger_impl.h"
#include "client/timeline/timeline_impl.h"

#include <stdio.h>

/* The outbox is kept in memory and loaded at each start, so the backlog stays in the queue. */
#define OUTBOX_TARGET (8 * CLIENT_SEND_WINDOW)

#define RESEND_WINDOW_MS (30 * 86400000ull)

/* ---- Outcomes ---------------------------------------------------------------------------- */

/* Returns the first row of a conversation's lane that has a pending position. */
static uint64_t first_unplaced(struct quipu *q, uint64_t conversation, enum row_lane lane)
{
	return db_scalar(q->db,
			 "SELECT id FROM messages INDEXED BY messages_conversation"
			 " WHERE conversation = ? AND lane = ? AND position >= ? ORDER BY position",
			 "iui", conversation, lane, (uint64_t)POSITION_PENDING);
}

/* A message that was rejected without a timestamp keeps its pending position until the messages
 * before it are settled. It then follows them, and every message that this device had when
 * it was sent. The server gives the later messages higher timestamps than both. */
static void place_rejected(struct quipu *q, const struct msgrow *settled)
{
	struct summary s;
	struct msgrow row;

	summary_get(q, settled->conversation, &s);
	if (settled->position < POSITION_PENDING && settled->position > s.sent_position)
		s.sent_position = settled->position;
	while (msgrow_get(q, first_unplaced(q, s.id, settled->lane), &row) &&
	       !msgrow_is_pending(&row)) {
		if (position_of(row.lamport) > s.sent_position)
			s.sent_position = position_of(row.lamport);
		row.position = position_end(s.sent_position) & (POSITION_PENDING - 1);
		row.lamport = row.position >> 8;
		msgrow_update(q, &row);
		if (row.id != settled->id)
			core_emit_change(q, QUIPU_EVENT_TIMELINE, s.id);
	}
	summary_put(q, &s);
}

static void settle(struct quipu *q, struct msgrow *row, const struct client_settled *d)
{
	uint64_t start_ms = clock_wall_ms(q->clock);
	bool accepted = d->outcome == CLIENT_ACKED;

	row->task = accepted && row->flags & ROW_AS_ADMIN ? TASK_CHECK_ADMIN : TASK_NONE;
	row->settled = counter_add(q, COUNTER_CHANGES, 1);
	row->shard = d->shard;
	row->offset = d->offset;
	if (accepted || d->lamport) {
		row->lamport = d->lamport < LAMPORT_MAX ? d->lamport : LAMPORT_MAX;
		row->position = position_of(row->lamport);
	}
	if (accepted) {
		start_ms = messenger_clamp_server_time(d->time_ms, d->composed_ms, start_ms);
		row->time_ms = d->time_ms < CLOCK_UNIX_MAX_MS ? d->time_ms : CLOCK_UNIX_MAX_MS;
	} else {
		row->flags |= ROW_REJECTED;
		row->effect = EFFECT_NONE;
		snprintf(row->problem, sizeof row->problem, "%s",
			 d->problem && *d->problem ? d->problem : "refused");
	}
	if (msgrow_can_disappear(row) && row->timer_s)
		row->expires_ms = start_ms + row->timer_s * 1000ull;
	msgrow_update(q, row);
	controls_apply(q, row, !accepted);
	place_rejected(q, row);
}

void queue_on_settled(struct quipu *q, const struct client_settled *d)
{
	struct msgrow row;
	bool found;

	/* Of an entry that was corrupt in the outbox, only the sequence number is known. */
	if (d->to)
		found = msgrow_find(q, q->account, d->mid, &row);
	else
		found = msgrow_get(q,
				   db_scalar(q->db,
					     "SELECT id FROM messages INDEXED BY messages_task"
					     " WHERE task <> 0 AND task = ? AND seq = ?",
					     "ui", TASK_OUTBOX, d->seq),
				   &row);
	if (found && row.task == TASK_OUTBOX && row.seq == d->seq)
		settle(q, &row, d);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static int put_in_outbox(struct quipu *q, struct msgrow *row, struct content *c)
{
	const struct client_draft plain = { .to = row->conversation,
					    .cls = CLASS_MESSAGE,
					    .body = c->text.p,
					    .body_len = c->text.n,
					    .mid = row->mid };
	int rv;

	if (row->flags & ROW_PLAIN)
		return client_send(q->engine, &plain, &row->seq, NULL);
	if (row->kind == QUIPU_MESSAGE_TIMER)
		return account_state_send_timer(q->messenger, row->conversation, c, &row->seq,
						NULL);
	if (msgrow_is_chat(row))
		core_prepare_outgoing(q, row->conversation, c);
	rv = messenger_send(q->messenger, row->conversation, c,
			    row->flags & ROW_TTL ? row->timer_s : 0, &row->seq, NULL);
	row->timer_s = c->timer_s;
	return rv;
}

static void send_row(struct quipu *q, struct msgrow *row)
{
	struct client_settled failure = { .outcome = CLIENT_REJECTED };
	struct buf body = BUF_INIT;
	struct content c;
	int rv;

	row->device = q->device;
	row->lamport = msgrow_last_position(q, 0) >> 8;
	if (!msgrow_read_body(q, row, &body) || !msgrow_decode_body(row, &body, &c))
		failure.problem = "damaged";
	else if ((rv = put_in_outbox(q, row, &c)) != 0)
		failure.problem = rv == ERR_TOO_LARGE ? "too-large" : "refused";
	prim_wipe_buf(&body);
	/* After a storage error nothing is written, so the message stays queued. */
	if (failure.problem) {
		settle(q, row, &failure);
	} else {
		/* msgrow_update() would rewrite every index, and this is the hottest path. */
		db_exec(q->db,
			"UPDATE messages SET task = ?, device = ?, seq = ?, lamport = ?,"
			" timer_s = ? WHERE id = ?",
			"uuiiui", TASK_OUTBOX, row->device, row->seq, row->lamport, row->timer_s,
			row->id);
	}
}

bool queue_can_drain(struct quipu *q)
{
	return client_outbox_len(q->engine) < OUTBOX_TARGET && msgrow_has_task(q, TASK_QUEUED);
}

void queue_drain(struct quipu *q)
{
	struct msgrow row;

	if (!queue_can_drain(q) || !db_write(q->db))
		return;
	while (client_outbox_len(q->engine) < OUTBOX_TARGET &&
	       msgrow_next_task(q, TASK_QUEUED, &row))
		send_row(q, &row);
}

void timeline_on_new_device(struct quipu *q)
{
	/* Recipients recognize the message ID of any that the old device did deliver. No key of
	 * the timeline includes a sequence or inbox number, so the settled rows can keep theirs. */
	db_exec(q->db,
		"UPDATE messages INDEXED BY messages_task SET task = ?, seq = 0"
		" WHERE task <> 0 AND task = ?",
		"uu", TASK_QUEUED, TASK_OUTBOX);
	db_exec(q->db, "UPDATE conversations SET shared = 0", "");
}

/* ---- Resending --------------------------------------------------------------------------- */

/* A resent message has a new ID. An alias leads from that ID to the original, in case the
 * recipient cannot decrypt the new copy either. */
void queue_on_resent(struct quipu *q, const struct content *c)
{
	struct msgrow alias = { .conversation = c->conversation,
				.author = q->account,
				.target = msgrow_key(q, q->account, c->resend) };

	memcpy(alias.mid, c->mid, sizeof alias.mid);
	msgrow_hide(q, &alias);
	msgrow_insert(q, &alias, span_of(NULL, 0));
}

static bool find_resendable(struct quipu *q, const uint8_t mid[16], uint64_t to, struct msgrow *row)
{
	if (!msgrow_find_key(q, to, msgrow_key(q, q->account, mid), row) ||
	    (row->lane == LANE_HIDDEN && !msgrow_find_key(q, to, row->target, row)))
		return false;
	return row->lane != LANE_HIDDEN && row->device == q->device && row->task != TASK_QUEUED &&
	       !(row->flags & (ROW_PLAIN | ROW_REJECTED)) &&
	       clock_wall_ms(q->clock) < row->time_ms + RESEND_WINDOW_MS &&
	       (!row->expires_ms || clock_wall_ms(q->clock) < row->expires_ms);
}

bool timeline_find_sent(struct quipu *q, const uint8_t mid[16], uint64_t to, struct buf *stored,
			uint8_t *cls)
{
	struct buf body = BUF_INIT, encoded = BUF_INIT;
	struct content c;
	struct msgrow row;
	bool found = find_resendable(q, mid, to, &row) && msgrow_read_body(q, &row, &body) &&
		     msgrow_decode_body(&row, &body, &c);

	if (found) {
		/* The conversation's timer was added after the body had been stored. */
		c.timer_s = row.timer_s;
		buf_reserve(&encoded, body.len + 16);
		found = content_encode(&c, &encoded, NULL) == 0;
	}
	if (found) {
		messenger_encrypt_stored(q->messenger, mid, encoded.data, encoded.len, stored);
		*cls = (uint8_t)content_class(c.kind);
	}
	prim_wipe_buf(&body);
	prim_wipe_buf(&encoded);
	return found;
}
