/* Builds the struct quipu_message of a row, with its edits, reactions and deletion applied. */
#include "client/content/text.h"
#include "client/timeline/model/call_records.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/marks.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/polls.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/view_once.h"

#include <inttypes.h>
#include <stdio.h>

#define EXCERPT_MAX 120 /* bytes */
/* Reactions and receipts per message. Former members count too, so this is not a natural limit. */
#define ACCOUNTS_MAX GROUPSTATE_MEMBERS_MAX

/* ---- Parts of a message ------------------------------------------------------------------ */

static const char *copy_text(void *result, struct bytes text)
{
	return text.len ? result_copy(result, text.data, text.len) : "";
}

static void fill_attachments(struct quipu *q, void *result, const struct msgrow *row,
			     const struct content *c, struct quipu_message *m)
{
	struct quipu_attachment *all = result_alloc(result, c->attachments_n * sizeof *all);
	unsigned i;

	for (i = 0; i < c->attachments_n; i++) {
		const struct attachment *a = &c->attachments[i];

		all[i] = (struct quipu_attachment){
			.id = row->id ? row->attachment + i : 0,
			.state = row->id ? q->attachment_hooks->state(q, row->attachment + i) :
					   QUIPU_ATTACHMENT_STORED,
			.name = copy_text(result, a->name),
			.media_type = copy_text(result, a->type),
			.size = a->len,
			.width = a->width,
			.height = a->height,
			.duration_ms = a->duration_ms,
			.blurhash = copy_text(result, a->blurhash),
			.thumbnail = { (const uint8_t *)copy_text(result, a->thumb), a->thumb.len },
		};
		memcpy(all[i].object, a->object, sizeof a->object);
	}
	m->attachments = all;
	m->n_attachments = c->attachments_n;
}

const struct quipu_range *message_copy_ranges(void *result, const struct ranges *ranges, size_t *n)
{
	size_t size = ranges->n * sizeof ranges->items[0];

	*n = ranges->n;
	return size ? memcpy(result_alloc(result, size), ranges->items, size) : NULL;
}

static void fill_ranges(struct quipu *q, void *result, const struct content *c,
			struct quipu_message *m)
{
	struct ranges ranges;

	ranges_decode(&ranges, c);
	m->ranges = message_copy_ranges(result, &ranges, &m->n_ranges);
	m->mentions_me = ranges_mention(c, q->account);
}

static void fill_target(struct quipu *q, void *result, const struct content *c,
			struct quipu_message *m)
{
	struct current current;
	struct ranges ranges;
	struct bytes text;
	struct msgrow target;

	m->target.author = c->ref.sender;
	memcpy(m->target.mid, c->ref.mid, sizeof m->target.mid);
	if (!msgrow_find(q, c->ref.sender, c->ref.mid, &target) || !msgrow_is_chat(&target) ||
	    target.conversation != m->conversation || msgrow_has_expired(q, &target))
		return;
	m->target.id = target.id;
	current_load(q, &target, &current);
	text = current.content.text.len ? current.content.text :
					  current.content.attachments[0].name;
	ranges_decode(&ranges, &current.content);
	text.len = text_prefix(text, EXCERPT_MAX);
	/* The excerpt has no size, so its ranges must end where its string does. */
	text.len = ranges_clip(&ranges, text.len ? strnlen((const char *)text.data, text.len) : 0);
	m->target.ranges = message_copy_ranges(result, &ranges, &m->target.n_ranges);
	m->target.excerpt = copy_text(result, text);
	current_release(&current);
}

static void fill_reactions(struct quipu *q, void *result, const struct msgrow *row,
			   struct quipu_message *m)
{
	struct quipu_reaction reaction = { 0 };
	struct buf all = BUF_INIT;
	struct current current;
	struct msgrow control;
	unsigned i;

	for (i = 0; i < ACCOUNTS_MAX; i++) {
		reaction.account = controls_next_account(q, row, EFFECT_REACTION, reaction.account);
		if (!reaction.account ||
		    !msgrow_get(q, controls_latest(q, row, EFFECT_REACTION, reaction.account),
				&control))
			break;
		current_load(q, &control, &current);
		reaction.emoji = copy_text(result, current.content.text);
		if (*reaction.emoji)
			buf_put(&all, &reaction, sizeof reaction);
		current_release(&current);
	}
	m->n_reactions = all.len / sizeof reaction;
	if (all.len)
		m->reactions = memcpy(result_alloc(result, all.len), all.data, all.len);
	buf_release(&all);
}

static void fill_receipts(struct quipu *q, void *result, const struct msgrow *row,
			  struct quipu_message *m)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT account, read FROM group_receipts WHERE message = ?"
				   " ORDER BY account LIMIT ?",
				   "ii", row->id, ACCOUNTS_MAX);
	struct buf all = BUF_INIT;

	for (; db_step(q->db, s); m->n_receipts++) {
		const struct quipu_receipt receipt = { db_u64(s, 0), db_u64(s, 1) };

		buf_put(&all, &receipt, sizeof receipt);
	}
	if (all.len)
		m->receipts = memcpy(result_alloc(result, all.len), all.data, all.len);
	buf_release(&all);
}

static uint32_t change_value(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_ROLE   ? c->role :
	       c->action == GROUPCHANGE_INVITE ? c->data_len > 0 :
						 c->number;
}

static bool has_other_key(struct quipu *q, const struct groupchange *c)
{
	struct sessions_peer_info actor;

	runtime_read_keys(q, c->actor, &actor);
	return !groupchange_is_server_issued(c) && actor.known &&
	       memcmp(actor.aik, c->list.aik, sizeof actor.aik) != 0;
}

static void fill_change(struct quipu *q, void *result, const struct msgrow *row,
			struct quipu_message *m)
{
	struct quipu_group_change *change;
	struct buf body = BUF_INIT;
	struct groupchange c;

	if (msgrow_read_body(q, row, &body) &&
	    groupchange_decode(&c, body.data, body.len, NULL) == 0) {
		change = result_alloc(result, sizeof *change);
		change->action = (enum quipu_group_action)c.action;
		change->epoch = c.epoch;
		change->value = change_value(&c);
		change->other_key = row->flags & ROW_REMOVED_SIGNER || has_other_key(q, &c);
		change->n_targets = c.n;
		if (c.n)
			change->targets = memcpy(result_alloc(result, c.n * sizeof c.targets[0]),
						 c.targets, c.n * sizeof c.targets[0]);
		m->change = change;
	} else {
		m->kind = QUIPU_MESSAGE_CORRUPT;
	}
	buf_release(&body);
}

static const struct quipu_location *describe_location(void *result, const struct content *c)
{
	struct quipu_location *l = result_alloc(result, sizeof *l);
	const double units = CONTENT_UNITS_PER_DEGREE;

	l->latitude = (c->position.latitude - 90 * units) / units;
	l->longitude = (c->position.longitude - 180 * units) / units;
	l->accuracy_m = c->position.accuracy_m;
	return l;
}

static const struct quipu_card *describe_card(void *result, const struct content *c)
{
	struct quipu_card *card = result_alloc(result, sizeof *card);
	char number[24];

	snprintf(number, sizeof number, "+%" PRIu64, c->phone);
	card->number = copy_text(result, bytes_text(number));
	return card;
}

static enum quipu_delivery delivery_of(struct quipu *q, const struct msgrow *row)
{
	return row->author != q->account  ? QUIPU_DELIVERY_INCOMING :
	       msgrow_is_pending(row)	  ? QUIPU_DELIVERY_PENDING :
	       row->flags & ROW_REJECTED  ? QUIPU_DELIVERY_REJECTED :
	       row->flags & ROW_READ	  ? QUIPU_DELIVERY_READ :
	       row->flags & ROW_DELIVERED ? QUIPU_DELIVERY_DELIVERED :
					    QUIPU_DELIVERY_SENT;
}

void message_fill_metadata(struct quipu *q, const struct msgrow *row, struct quipu_message *m)
{
	bool gap = row->kind == QUIPU_MESSAGE_GAP;

	*m = (struct quipu_message){
		.id = row->id,
		.conversation = row->conversation,
		.author = row->author,
		.device = row->device,
		.kind = row->kind,
		.delivery = delivery_of(q, row),
		.problem = "",
		.waiting = "",
		.lamport = msgrow_is_pending(row) ? 0 : row->lamport,
		.position = row->position,
		.time_ms = row->time_ms,
		.expires_ms = row->lane == LANE_HIDDEN ? 0 : row->expires_ms,
		.timer_s = row->timer_s,
		.text = "",
		.control = row->lane == LANE_CONTROL,
		.notice = message_kind(row->kind).notice,
		.composed = message_kind(row->kind).composed,
		.resent = row->flags & ROW_RESENT,
		.played = row->author == q->account || row->flags & (ROW_PLAYED | ROW_IMPORTED),
		.request = row->flags & ROW_REQUEST && !is_group_id(row->conversation),
		.invitation = row->flags & ROW_REQUEST && is_group_id(row->conversation) &&
			      row->kind != QUIPU_MESSAGE_GROUP_CHANGE,
		.target.excerpt = "",
		.inbox_number = row->inbox,
		.gap_end = gap ? row->seq : 0,
		.seq = gap || msgrow_is_pending(row) ? 0 : row->seq,
		.offset = row->offset,
		.shard = row->shard,
	};
	memcpy(m->mid, row->mid, sizeof m->mid);
}

static void fill_content(struct quipu *q, void *result, const struct msgrow *row,
			 const struct content *c, struct quipu_message *m)
{
	m->text = copy_text(result, c->text);
	m->text_size = c->text.len;
	m->forwarded = c->forwarded > 0;
	m->starred = marks_is_starred(q, row);
	m->pinned_by = marks_pinned_by(q, row);
	if (c->kind == CONTENT_CALL)
		call_records_fill(q, result, row, c, m);
	if (c->kind == CONTENT_POLL)
		m->poll = polls_tally(q, result, row, c);
	if (c->kind == CONTENT_LOCATION)
		m->location = describe_location(result, c);
	if (c->kind == CONTENT_CARD)
		m->card = describe_card(result, c);
	if (row->kind == QUIPU_MESSAGE_VIEW_ONCE)
		m->view_once = view_once_describe(q, result, row, c);
	else if (c->attachments_n)
		fill_attachments(q, result, row, c, m);
	if (c->ranges.len)
		fill_ranges(q, result, c, m);
	if (c->ref.sender)
		fill_target(q, result, c, m);
	if (row->flags & ROW_TARGETED)
		fill_reactions(q, result, row, m);
}

void message_fill(struct quipu *q, void *result, const struct msgrow *row, struct quipu_message *m)
{
	bool awaits_resend = row->kind == QUIPU_MESSAGE_UNDECRYPTABLE &&
			     !(row->flags & ROW_REPORTED_DELETED);
	struct current current;
	struct summary s;

	message_fill_metadata(q, row, m);
	m->problem = copy_text(result, bytes_text(row->problem));
	if (msgrow_is_pending(row)) {
		summary_get(q, row->conversation, &s);
		m->waiting = copy_text(result, bytes_text(s.waiting));
		if (!*m->waiting && (row->task == TASK_QUEUED || row->flags & ROW_RECALLED) &&
		    resend_has_lost_messages(q, row->conversation))
			m->waiting = "restoring";
	}
	if (m->request) {
		summary_get(q, row->conversation, &s);
		m->request = message_is_request(q, &s, row->lamport);
	}
	if (awaits_resend && !*m->problem && row->flags & ROW_REQUEST &&
	    !timeline_is_accepted(q, row->conversation))
		m->problem = "not-accepted";
	if (awaits_resend && !*m->problem && resend_author_lost_right(q, row))
		m->problem = "sender-left";
	if (row->flags & ROW_DELIVERED && is_group_id(row->conversation))
		fill_receipts(q, result, row, m);
	if (row->kind == QUIPU_MESSAGE_GROUP_CHANGE)
		fill_change(q, result, row, m);
	current_load(q, row, &current);
	m->deleted_by = current.deleted_by;
	m->edited = current.edited;
	if (current.readable)
		fill_content(q, result, row, &current.content, m);
	else if (current.corrupt)
		m->kind = QUIPU_MESSAGE_CORRUPT;
	else if (current.deleted_by)
		m->kind = QUIPU_MESSAGE_TEXT;
	m->notice = message_kind(m->kind).notice;
	m->composed = message_kind(m->kind).composed;
	current_release(&current);
}

struct quipu_message *timeline_preview(struct quipu *q, void *result, const struct content *c)
{
	struct quipu_message *m = result_alloc(result, sizeof *m);
	struct msgrow row = { .conversation = c->conversation,
			      .author = q->account,
			      .device = q->device,
			      .task = TASK_QUEUED };

	message_kind_of_content(c->kind, &row.kind);
	memcpy(row.mid, c->mid, sizeof row.mid);
	message_fill_metadata(q, &row, m);
	fill_content(q, result, &row, c, m);
	return m;
}

/* ---- Attachments -------------------------------------------------------------------------- */

static bool find_attachment(struct quipu *q, uint64_t id, bool view_once, struct msgrow *row,
			    struct current *current)
{
	if (!msgrow_get(
		    q,
		    db_scalar(q->db,
			      "SELECT id FROM messages INDEXED BY messages_attachment"
			      " WHERE attachment <> 0 AND attachment <= ? ORDER BY attachment DESC",
			      "i", id),
		    row) ||
	    msgrow_has_expired(q, row) || (row->kind == QUIPU_MESSAGE_VIEW_ONCE && !view_once))
		return false;
	current_load(q, row, current);
	if (id - row->attachment < current->content.attachments_n)
		return true;
	current_release(current);
	return false;
}

bool message_find_attachment(struct quipu *q, uint64_t id, struct msgrow *row,
			     struct current *current)
{
	return find_attachment(q, id, false, row, current);
}

static bool get_attachment(struct quipu *q, uint64_t id, bool view_once, struct attachment *a,
			   struct buf *storage)
{
	struct current current;
	struct msgrow row;

	if (!find_attachment(q, id, view_once, &row, &current))
		return false;
	*a = current.content.attachments[id - row.attachment];
	prim_wipe_buf(storage);
	*storage = current.body;
	buf_init(&current.body);
	current_release(&current);
	return true;
}

bool timeline_get_attachment(struct quipu *q, uint64_t id, struct attachment *a,
			     struct buf *storage)
{
	return get_attachment(q, id, false, a, storage);
}

bool timeline_get_any_attachment(struct quipu *q, uint64_t id, struct attachment *a,
				 struct buf *storage)
{
	return get_attachment(q, id, true, a, storage);
}
