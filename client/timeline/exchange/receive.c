/* Stores inbox records in the timeline, in the transaction in which the engine consumes them. */
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "client/contacts/names.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/exchange/read_times.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/exchange/receive.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/pools.h"
#include "client/timeline/model/view_once.h"

#include <stdio.h>

static bool has_body(const struct msgrow *row)
{
	return row->kind != QUIPU_MESSAGE_UNDECRYPTABLE &&
	       (row->kind != QUIPU_MESSAGE_UNSUPPORTED || row->flags & ROW_KEPT);
}

static bool is_corrupt(struct quipu *q, const struct msgrow *row)
{
	struct current c;

	current_load(q, row, &c);
	current_release(&c);
	return c.corrupt;
}

/* A history transfer has view-once messages without their content, and can overtake a record that
 * waits for its key. Such a record is behind the cursor, unlike a copy that an honest author
 * repeats. A server can make any record wait, so the identity key must match as well.
 *
 * Neither an import nor a view-once message of this account has an attachment. */
static bool supplies_view_once(struct quipu *q, const struct msgrow *stored,
			       const struct msgrow *row)
{
	bool lacks_content = msgrow_is_spent(stored) &&
			     (stored->flags & (ROW_IMPORTED | ROW_PLAYED)) == ROW_IMPORTED;
	bool has_content = row->kind == QUIPU_MESSAGE_VIEW_ONCE && row->n_attachments;

	return lacks_content && has_content && row->conversation == stored->conversation &&
	       row->identity == stored->identity && row->inbox < delivery_cursor(q->engine);
}

static bool may_replace(struct quipu *q, const struct msgrow *stored, const struct msgrow *row,
			bool replayed)
{
	if (stored->lane == LANE_HIDDEN || stored->deleted_by || msgrow_is_pending(stored) ||
	    !has_body(row))
		return false;
	return stored->kind == QUIPU_MESSAGE_UNDECRYPTABLE ||
	       (row->flags & ROW_IMPORTED && is_corrupt(q, stored)) ||
	       (!replayed && supplies_view_once(q, stored, row));
}

/* A sender can plant an undecryptable copy on purpose, to backdate a later message. The copy's
 * place in the order therefore counts neither in another conversation, nor as proof that the sender
 * was an admin. The conversation of an unreadable copy from another device is unknown. */
static bool inherits_position(const struct msgrow *row, const struct msgrow *stored)
{
	return !(row->flags & ROW_AS_ADMIN) &&
	       (!stored->conversation || stored->conversation == row->conversation);
}

/* A resent message takes the place of the copy that could not be decrypted. */
static void take_place(struct quipu *q, struct msgrow *row, struct msgrow *stored)
{
	if (stored->kind == QUIPU_MESSAGE_UNDECRYPTABLE)
		row->flags |= ROW_RESENT;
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

/* Another device may have read the message before it arrived here. This device's own marker proves
 * nothing about a new message, even one that sorts before it, but it does cover old history. */
static void set_read_state(struct quipu *q, struct msgrow *row, bool imported)
{
	if (row->author == q->account || !msgrow_is_chat(row) || row->flags & ROW_UPGRADED)
		return;
	if (row->lamport > db_scalar(q->db,
				     "SELECT iif(?, read, adopted) FROM conversations WHERE id = ?",
				     "ii", imported, row->conversation))
		row->flags |= ROW_UNREAD;
	else
		read_times_apply(row, clock_wall_ms(q->clock));
	read_times_adopt(q, row);
}

/* An edit is erased with its target. If that is missing or unreadable, it may have been a
 * disappearing message, so the edit gets a timer of its own. An unknown control message may have
 * text too. */
static void limit_orphaned_edit(struct quipu *q, struct msgrow *row)
{
	struct msgrow target;
	uint64_t lifetime_ms;

	if ((row->kind != QUIPU_MESSAGE_EDIT && !(row->flags & ROW_KEPT && row->target)) ||
	    row->flags & ROW_IMPORTED || row->expires_ms ||
	    (msgrow_find_key(q, row->conversation, row->target, &target) &&
	     msgrow_has_known_timer(&target)))
		return;
	lifetime_ms = conversation_timer_s(q, row->conversation) * 1000ull;
	row->expires_ms = clock_wall_ms(q->clock) + (lifetime_ms ? lifetime_ms : HIDDEN_ROW_MS);
}

/* The conversation of an undecryptable copy from another device is unknown. Its deletion names it,
 * and the message will not be resent any more. */
static void locate_deleted_copy(struct quipu *q, const struct msgrow *deletion)
{
	struct msgrow copy;

	if (deletion->effect != EFFECT_DELETE || deletion->author != q->account ||
	    !msgrow_find_key(q, 0, deletion->target, &copy) ||
	    copy.kind != QUIPU_MESSAGE_UNDECRYPTABLE)
		return;
	msgrow_delete(q, &copy);
	copy.conversation = deletion->conversation;
	msgrow_insert(q, &copy, bytes_of(NULL, 0));
}

/* Imports are exempt, because they bring the control messages before their targets. */
static bool is_orphan(struct quipu *q, const struct msgrow *row)
{
	struct msgrow target;

	return row->lane == LANE_CONTROL && !(row->flags & ROW_IMPORTED) &&
	       (!row->target || !msgrow_find_key(q, row->conversation, row->target, &target) ||
		!msgrow_is_chat(&target));
}

/* Records the lowest format level that has kept a row, for unsupported.c. */
static void record_format_level(struct quipu *q)
{
	uint64_t lowest = counter_get(q, COUNTER_FORMAT), own = content_format_level(&q->format);

	if (!lowest || own < lowest)
		counter_set(q, COUNTER_FORMAT, own);
}

static void insert_and_apply(struct quipu *q, struct msgrow *row, struct bytes body, bool announce)
{
	set_read_state(q, row, !announce);
	limit_orphaned_edit(q, row);
	locate_deleted_copy(q, row);
	if (row->flags & ROW_AS_ADMIN)
		row->task = TASK_CHECK_ADMIN;
	if (row->flags & ROW_KEPT)
		record_format_level(q);
	/* The session manager ignores this timer; see account_state_on_timer(). */
	if (row->kind == QUIPU_MESSAGE_TIMER && row->flags & ROW_REQUEST &&
	    !timeline_is_accepted(q, row->author))
		row->lane = LANE_CONTROL;
	row->flags = is_orphan(q, row) ? row->flags | ROW_ORPHAN :
					 row->flags & ~(unsigned)ROW_ORPHAN;
	msgrow_insert(q, row, body);
	controls_adopt(q, row);
	view_once_erase_if_opened(q, row);
	controls_apply(q, row, announce);
	pools_trim_controls(q, row);
	pools_trim(q, row->pool, row->author);
}

void receive_insert(struct quipu *q, struct msgrow *row, struct bytes body)
{
	insert_and_apply(q, row, body, true);
}

void receive_announce(struct quipu *q, const struct msgrow *row)
{
	db_exec(q->db, "UPDATE messages SET announced = ? WHERE id = ? AND announced IS NULL", "ii",
		counter_add(q, COUNTER_CHANGES, 1), row->id);
}

/* A restore can lose both a message that has arrived and its acknowledgement. Its sender repeats
 * it, and knows only the second timestamp, like every device that lacked the message. A device that
 * the restore had lost gets that timestamp with its account's history. */
static void adopt_later_timestamp(struct quipu *q, struct msgrow *stored, const struct msgrow *row)
{
	if (!sessions_is_after_restore(q->sessions) ||
	    (row->flags | stored->flags) & ROW_AS_ADMIN || stored->lane == LANE_HIDDEN ||
	    msgrow_class(stored) != msgrow_class(row) ||
	    (row->conversation && stored->conversation &&
	     stored->conversation != row->conversation) ||
	    stored->device != row->device || stored->lamport >= row->lamport ||
	    msgrow_is_pending(stored))
		return;
	queue_move_to_copy(q, stored, row);
}

void receive_repeated(struct quipu *q, const struct client_record *r)
{
	struct client_record unreadable = *r;
	struct msgrow row, stored;

	unreadable.form = CLIENT_UNREADABLE;
	if (receive_describe(q, &unreadable, &row) && msgrow_find(q, row.author, row.mid, &stored))
		adopt_later_timestamp(q, &stored, &row);
}

bool receive_row(struct quipu *q, struct msgrow *row, struct bytes body, bool replayed)
{
	bool from_inbox = !(row->flags & ROW_IMPORTED);
	struct msgrow stored;

	if (msgrow_find(q, row->author, row->mid, &stored)) {
		bool replaces = may_replace(q, &stored, row, replayed);

		if (!replaces && from_inbox && stored.flags & ROW_IMPORTED)
			receive_announce(q, &stored);
		if (!replayed)
			adopt_later_timestamp(q, &stored, row);
		if (!replaces) {
			queue_on_copy(q, &stored, row);
			*row = stored;
			if (from_inbox)
				receipts_on_copy(q, row);
			return false;
		}
		take_place(q, row, &stored);
	}
	insert_and_apply(q, row, body, from_inbox);
	if (from_inbox)
		receipts_on_copy(q, row);
	if (row->flags & ROW_RESENT || (from_inbox && row->flags & ROW_IMPORTED))
		receive_announce(q, row);
	return true;
}

bool receive_describe(struct quipu *q, const struct client_record *r, struct msgrow *row)
{
	/* The server can forge a record that is not encrypted. */
	if (r->form == CLIENT_PLAIN || !r->from || is_group_id(r->from) ||
	    (r->group && !is_group_id(r->group)) ||
	    (r->cls != CLASS_MESSAGE && r->cls != CLASS_CONTROL))
		return false;
	*row = (struct msgrow){
		/* Only the content names the recipient of a copy from another device. */
		.conversation = r->group	      ? r->group :
				r->from == q->account ? 0 :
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
		.identity = r->from == q->account ? 0 : r->identity,
	};
	row->position = position_of(row->lamport);
	memcpy(row->mid, r->mid, sizeof row->mid);
	if (r->flags & CLIENT_RECORD_REQUEST && r->from != q->account)
		row->flags |= ROW_REQUEST;
	return true;
}

struct client_record receive_record_of(const struct msgrow *row)
{
	struct client_record r = { .n = row->inbox,
				   .from = row->author,
				   .seq = row->seq,
				   .lamport = row->lamport,
				   .time_ms = row->time_ms,
				   .group = is_group_id(row->conversation) ? row->conversation : 0,
				   .device = row->device,
				   .flags = row->flags & ROW_REQUEST ? CLIENT_RECORD_REQUEST : 0,
				   .cls = (uint8_t)msgrow_class(row),
				   .form = CLIENT_ENCRYPTED,
				   .replayed = true,
				   .identity = row->identity };

	memcpy(r.mid, row->mid, sizeof r.mid);
	return r;
}

/* If both the sender and the server are ahead of this device's clock, its correction must not erase
 * an unread message. Reading the message brings its expiry forward again. */
static uint64_t timer_start_ms(struct quipu *q, const struct client_record *r,
			       const struct content *c)
{
	uint64_t agreed_ms = min_u64(min_u64(r->time_ms, c->sent_ms), CLOCK_UNIX_MAX_MS);

	return max_u64(sessions_local_time(q->sessions, r->time_ms, c->sent_ms),
		       r->from == q->account ? 0 : agreed_ms);
}

/* Completes a row from decrypted content. Returns false if the timeline does not store it. */
static bool set_content(struct quipu *q, const struct client_record *r, const struct content *c,
			struct msgrow *row, struct buf *body)
{
	if (!row->conversation)
		row->conversation = c->conversation;
	if (!msgrow_set_received(q, row, c, r->body, r->cls, body))
		return false;
	/* The duration comes from the authenticated content, never from the server's TTL. No client
	 * sends a call with a TTL, which would let it ring and then disappear unread. */
	if (message_kind(row->kind).expires && row->timer_s &&
	    (r->from == q->account || (r->ttl && row->kind != QUIPU_MESSAGE_CALL)))
		row->expires_ms = timer_start_ms(q, r, c) + row->timer_s * 1000ull;
	return true;
}

void receive_message(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct buf encoded = BUF_INIT;
	struct bytes body = { 0 };
	struct msgrow row;

	if (!receive_describe(q, r, &row))
		return;
	if (c) {
		if (!set_content(q, r, c, &row, &encoded)) {
			prim_wipe_buf(&encoded);
			return;
		}
		body = buf_bytes(&encoded);
	}
	if (receive_row(q, &row, body, r->replayed) && q->send_receipts)
		receipts_enqueue(q, &row, false);
	prim_wipe_buf(&encoded);
}

bool receive_placeholder(struct quipu *q, const struct client_record *r, const char *problem,
			 struct msgrow *row)
{
	if (!receive_describe(q, r, row))
		return false;
	row->kind = QUIPU_MESSAGE_UNDECRYPTABLE;
	snprintf(row->problem, sizeof row->problem, "%s", problem);
	receive_row(q, row, bytes_of(NULL, 0), r->replayed);
	return row->kind == QUIPU_MESSAGE_UNDECRYPTABLE && row->lane != LANE_HIDDEN;
}

void receive_gap(struct quipu *q, const struct delivery_event *gap)
{
	uint64_t last = db_scalar(q->db,
				  "SELECT id FROM messages INDEXED BY messages_order WHERE lane = ?"
				  " ORDER BY position DESC, author DESC, id DESC",
				  "i", LANE_GAP);
	uint64_t position = position_end(msgrow_last_position(q, 0));
	struct msgrow row;

	if (msgrow_get(q, last, &row)) {
		if (row.seq + 1 == gap->from) {
			row.seq = gap->to;
			row.updated = counter_add(q, COUNTER_CHANGES, 1);
			msgrow_update(q, &row);
			return;
		}
		if (row.position > position)
			position = row.position;
	}
	if (gap->no_message)
		return;
	row = (struct msgrow){ .kind = QUIPU_MESSAGE_GAP,
			       .lane = LANE_GAP,
			       .position = position,
			       .lamport = position >> 8,
			       .time_ms = clock_wall_ms(q->clock),
			       .inbox = gap->from,
			       .seq = gap->to };
	rand_fill(q->rand, row.mid, sizeof row.mid);
	msgrow_insert(q, &row, bytes_of(NULL, 0));
}
