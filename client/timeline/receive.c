/* Stores the records of the inbox, in the transaction in which the engine consumes them. */
#include "base/proto/message_class.h"
#include "client/content/plain.h"
#include "client/timeline/timeline_impl.h"

static bool is_readable(const struct msgrow *row)
{
	return row->kind != QUIPU_MESSAGE_UNDECRYPTABLE && row->kind != QUIPU_MESSAGE_UNSUPPORTED;
}

static bool is_corrupt(struct quipu *q, const struct msgrow *row)
{
	struct current c;

	current_load(q, row, &c);
	current_release(&c);
	return c.corrupt;
}

/* The server can forge an unencrypted message, so that yields to an encrypted one with its ID, and
 * never replaces one. */
static bool may_replace(struct quipu *q, const struct msgrow *stored, const struct msgrow *row)
{
	if (stored->lane == LANE_HIDDEN || stored->deleted_by || msgrow_is_pending(stored) ||
	    !is_readable(row) || (row->flags & ~stored->flags & ROW_PLAIN))
		return false;
	return stored->kind == QUIPU_MESSAGE_UNDECRYPTABLE ||
	       (stored->flags & ~row->flags & ROW_PLAIN && row->kind == QUIPU_MESSAGE_TEXT) ||
	       (row->flags & ROW_IMPORTED && is_corrupt(q, stored));
}

/* A sender can plant an undecryptable copy on purpose, to backdate a later message. The copy's
 * place in the order therefore counts neither in another conversation, nor as proof that the sender
 * was an admin. The conversation of an unreadable copy from another device is unknown. */
static bool inherits_position(const struct msgrow *row, const struct msgrow *stored)
{
	return !(stored->flags & ROW_PLAIN) && !(row->flags & ROW_AS_ADMIN) &&
	       (!stored->conversation || stored->conversation == row->conversation);
}

/* A resent message takes the place of the copy that could not be decrypted. */
static void take_place(struct quipu *q, struct msgrow *row, struct msgrow *stored)
{
	if (!(row->flags & ROW_IMPORTED)) {
		row->flags |= ROW_RESENT;
		row->updated = counter_add(q, COUNTER_CHANGES, 1);
	}
	row->flags &= ~(unsigned)ROW_IMPORTED;
	row->flags |= stored->flags & (ROW_IMPORTED | ROW_DELIVERED | ROW_READ);
	row->id = stored->id;
	if (inherits_position(row, stored)) {
		row->position = stored->position;
		row->lamport = stored->lamport;
		row->time_ms = stored->time_ms;
		row->device = stored->device;
		row->seq = stored->seq;
		row->inbox = stored->inbox;
	}
	msgrow_delete(q, stored);
}

/* Another device may have read the message before it arrived here. */
static void start_timer_if_read(struct quipu *q, struct msgrow *row)
{
	struct summary s;

	if (!msgrow_can_disappear(row) || !row->timer_s || row->expires_ms)
		return;
	summary_get(q, row->conversation, &s);
	if (row->lamport <= s.read)
		row->expires_ms = clock_wall_ms(q->clock) + row->timer_s * 1000ull;
}

/* An edit is erased with its target. If that is missing or unreadable, it may have been a
 * disappearing message, so the edit gets a timer of its own. */
static void limit_orphaned_edit(struct quipu *q, struct msgrow *row)
{
	struct msgrow target;
	uint64_t lifetime_ms;

	if (row->kind != QUIPU_MESSAGE_EDIT || row->flags & ROW_IMPORTED ||
	    (msgrow_find_key(q, row->conversation, row->target, &target) &&
	     target.kind == QUIPU_MESSAGE_TEXT && !(target.flags & ROW_PLAIN)))
		return;
	lifetime_ms = conversation_timer_s(q, row->conversation) * 1000ull;
	row->expires_ms = clock_wall_ms(q->clock) + (lifetime_ms ? lifetime_ms : HIDDEN_ROW_MS);
}

bool receive_row(struct quipu *q, struct msgrow *row, struct span body)
{
	bool announce = !(row->flags & ROW_IMPORTED);
	struct msgrow stored;

	if (msgrow_find(q, row->author, row->mid, &stored)) {
		if (!may_replace(q, &stored, row)) {
			*row = stored;
			return false;
		}
		take_place(q, row, &stored);
	}
	start_timer_if_read(q, row);
	limit_orphaned_edit(q, row);
	if (row->flags & ROW_AS_ADMIN)
		row->task = TASK_CHECK_ADMIN;
	msgrow_insert(q, row, body);
	controls_adopt(q, row);
	controls_apply(q, row, announce);
	return true;
}

bool receive_describe(struct quipu *q, const struct client_record *r, struct msgrow *row)
{
	bool own_copy = r->from == q->account &&
			(r->form != CLIENT_PLAIN || r->flags & CLIENT_RECORD_OWN);

	if (!r->from || is_group_id(r->from) || (r->group && !is_group_id(r->group)) ||
	    (r->cls != CLASS_MESSAGE && r->cls != CLASS_CONTROL))
		return false;
	*row = (struct msgrow){
		/* Only the content names the recipient of a copy from another device. */
		.conversation = r->group ? r->group :
				own_copy ? 0 :
					   r->from,
		.author = r->from,
		.kind = r->form == CLIENT_UNREADABLE ? QUIPU_MESSAGE_UNDECRYPTABLE :
						       QUIPU_MESSAGE_UNSUPPORTED,
		.lane = r->cls == CLASS_MESSAGE ? LANE_VISIBLE : LANE_CONTROL,
		.lamport = r->lamport < LAMPORT_MAX ? r->lamport : LAMPORT_MAX,
		.time_ms = r->time_ms < CLOCK_UNIX_MAX_MS ? r->time_ms : CLOCK_UNIX_MAX_MS,
		.device = r->device,
		.seq = r->seq,
		.inbox = r->n,
	};
	row->position = position_of(row->lamport);
	memcpy(row->mid, r->mid, sizeof row->mid);
	if (r->flags & CLIENT_RECORD_REQUEST && r->from != q->account)
		row->flags |= ROW_REQUEST;
	if (r->form == CLIENT_PLAIN)
		row->flags |= ROW_PLAIN;
	if (r->form == CLIENT_PLAIN && r->cls == CLASS_MESSAGE)
		row->kind = QUIPU_MESSAGE_TEXT;
	return true;
}

/* Completes a row from decrypted content. Returns false if the timeline does not store it. */
static bool set_content(struct quipu *q, const struct client_record *r, const struct content *c,
			struct msgrow *row, struct buf *body)
{
	if (!row->conversation)
		row->conversation = c->conversation;
	if (c->resent)
		memcpy(row->mid, c->resend, sizeof row->mid);
	if (msgrow_set_content(q, row, c, body, NULL))
		return false;
	/* The messenger has ignored this timer; see account_state_on_timer(). */
	if (row->kind == QUIPU_MESSAGE_TIMER && row->flags & ROW_REQUEST &&
	    !contacts_is_named(q, r->from))
		row->lane = LANE_CONTROL;
	/* The duration comes from the authenticated content, never from the server's TTL. No client
	 * sends a call with a TTL, which would let it ring and then disappear unread. */
	if (msgrow_can_disappear(row) && row->timer_s &&
	    (r->from == q->account || (r->ttl && row->kind != QUIPU_MESSAGE_CALL)))
		row->expires_ms = messenger_clamp_server_time(r->time_ms, c->sent_ms,
							      clock_wall_ms(q->clock)) +
				  row->timer_s * 1000ull;
	return true;
}

static void receive_message(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct buf encoded = BUF_INIT;
	struct span body = { 0 };
	struct msgrow row;

	if (!receive_describe(q, r, &row))
		return;
	if (row.kind == QUIPU_MESSAGE_TEXT) {
		body = r->body_len ? span_of(r->body, r->body_len) : span_text("");
	} else if (c) {
		if (!set_content(q, r, c, &row, &encoded)) {
			prim_wipe_buf(&encoded);
			return;
		}
		body = span_of(encoded.data, encoded.len);
	}
	if (receive_row(q, &row, body) && q->send_receipts)
		receipts_enqueue(q, &row, false);
	prim_wipe_buf(&encoded);
}

void receive_record(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct content receipt;

	if (r->cls == CLASS_EVENT)
		group_changes_on_notice(q, r);
	else if (r->cls != CLASS_RECEIPT)
		receive_message(q, r, c);
	else if (c)
		receipts_on_received(q, r, c);
	else if (r->form == CLIENT_PLAIN &&
		 plain_decode_receipt(&receipt, span_of(r->body, r->body_len)))
		receipts_on_received(q, r, &receipt);
}

void receive_gap(struct quipu *q, uint64_t from, uint64_t to)
{
	uint64_t last = db_scalar(q->db,
				  "SELECT id FROM messages INDEXED BY messages_order WHERE lane = ?"
				  " ORDER BY position DESC, author DESC, id DESC",
				  "u", LANE_GAP);
	uint64_t position = position_end(msgrow_last_position(q, 0));
	struct msgrow row;

	if (msgrow_get(q, last, &row)) {
		if (row.seq + 1 == from) {
			row.seq = to;
			row.updated = counter_add(q, COUNTER_CHANGES, 1);
			msgrow_update(q, &row);
			return;
		}
		if (row.position > position)
			position = row.position;
	}
	row = (struct msgrow){ .kind = QUIPU_MESSAGE_GAP,
			       .lane = LANE_GAP,
			       .position = position,
			       .lamport = position >> 8,
			       .time_ms = clock_wall_ms(q->clock),
			       .inbox = from,
			       .seq = to };
	rand_fill(q->rand, row.mid, sizeof row.mid);
	msgrow_insert(q, &row, span_of(NULL, 0));
}

/* A stranger or a fellow group member gets no conversation only for this notice. */
void receive_identity_change(struct quipu *q, uint64_t account)
{
	struct msgrow row = { .conversation = account,
			      .author = account,
			      .kind = QUIPU_MESSAGE_IDENTITY_CHANGE,
			      .position = msgrow_last_position(q, account),
			      .time_ms = clock_wall_ms(q->clock) };
	struct summary s;

	summary_get(q, account, &s);
	if (!row.position && !s.n_pending && !contacts_is_named(q, account))
		return;
	row.position = position_end(row.position);
	row.lamport = row.position >> 8;
	rand_fill(q->rand, row.mid, sizeof row.mid);
	msgrow_insert(q, &row, span_of(NULL, 0));
}
