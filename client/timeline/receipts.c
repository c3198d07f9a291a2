/* Delivery and read receipts. Any process queues them in `due_receipts`, and the holder sends them
 * in batches, at most once per second.
 *
 * Receipts reveal when the user is active, so they are sent only to contacts, to accounts that the
 * user has written to, and to the members of trusted groups: those that this account created or
 * posted in, or that a contact added it to. */
#include "base/proto/message_class.h"
#include "client/content/plain.h"
#include "client/timeline/timeline_impl.h"

#define QUEUE_MAX 4096 /* receipts are best effort; any excess is dropped */
#define INTERVAL_US 1000000
#define TTL_S (7 * 86400)
#define OUTBOX_MAX 1024 /* receipts wait while the outbox is this long */
/* Larger groups get no receipts, because each message would cause two from every member. */
#define MEMBERS_MAX 64

/* Bits of due_receipts.type. The receipt for an unencrypted message is unencrypted too. */
enum { TYPE_READ = 1, TYPE_PLAIN = 2 };

/* ---- Receiving --------------------------------------------------------------------------- */

bool receipts_add(struct quipu *q, struct msgrow *row, uint64_t account, bool read)
{
	unsigned before = row->flags;

	row->flags |= ROW_DELIVERED | (read ? ROW_READ : 0);
	if (!is_group_id(row->conversation))
		return row->flags != before;
	return db_exec(q->db,
		       "INSERT INTO group_receipts VALUES(?, ?, ?)"
		       " ON CONFLICT DO UPDATE SET read = 1 WHERE excluded.read > read",
		       "iiu", row->id, account, (unsigned)read);
}

/* A device may have a group's history before it has the group's state. */
static bool is_recipient(struct quipu *q, uint64_t conversation, uint64_t account)
{
	const struct groupstate *state;

	if (!is_group_id(conversation))
		return account == conversation;
	state = core_group_state(q, conversation);
	return !state || groupstate_role(state, account) != GROUP_ROLE_NONE;
}

/* Only a recipient can confirm a message. The server could forge an unencrypted receipt, so that
 * counts only for an unencrypted message. */
static bool may_confirm(struct quipu *q, const struct client_record *r, const struct msgrow *row)
{
	return msgrow_is_chat(row) && !(row->flags & ROW_REJECTED) && r->from != row->author &&
	       is_recipient(q, row->conversation, r->from) &&
	       (r->form != CLIENT_PLAIN || row->flags & ROW_PLAIN);
}

void receipts_on_received(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct msgrow row;
	size_t i;

	for (i = 0; i < content_message_count(c); i++) {
		if (!msgrow_find(q, q->account, content_message(c, i), &row) ||
		    !may_confirm(q, r, &row) ||
		    !receipts_add(q, &row, r->from, c->kind == CONTENT_READ))
			continue;
		row.updated = counter_add(q, COUNTER_CHANGES, 1);
		msgrow_update(q, &row);
	}
}

/* ---- Sending ----------------------------------------------------------------------------- */

static bool may_send_receipt(struct quipu *q, const struct msgrow *row)
{
	const struct groupstate *state;
	struct summary s;

	if (row->kind != QUIPU_MESSAGE_TEXT || row->lane != LANE_VISIBLE ||
	    row->author == q->account)
		return false;
	summary_get(q, row->conversation, &s);
	if (!is_group_id(row->conversation))
		return s.answered || contacts_is_named(q, row->author);
	state = core_group_state(q, row->conversation);
	if (!state || state->n > MEMBERS_MAX ||
	    groupstate_role(state, row->author) == GROUP_ROLE_NONE ||
	    groupstate_role(state, q->account) == GROUP_ROLE_NONE)
		return false;
	return s.answered || s.inviter == q->account ||
	       (s.inviter && contacts_is_named(q, s.inviter));
}

/* The table is only ever emptied as a whole, so its highest ID is its length. */
static uint64_t queue_length(struct quipu *q)
{
	return db_scalar(q->db, "SELECT max(id) FROM due_receipts", "");
}

bool receipts_enqueue(struct quipu *q, const struct msgrow *row, bool read)
{
	if (!may_send_receipt(q, row))
		return true;
	if (queue_length(q) >= QUEUE_MAX)
		return false;
	db_exec(q->db, "INSERT INTO due_receipts VALUES(NULL, ?, ?, ?)", "iub", row->author,
		(read ? TYPE_READ : 0u) | (row->flags & ROW_PLAIN ? TYPE_PLAIN : 0u), row->mid,
		sizeof row->mid);
	return true;
}

bool receipts_due(struct quipu *q)
{
	return queue_length(q) > 0;
}

uint64_t receipts_deadline_us(struct quipu *q)
{
	uint64_t length = queue_length(q);

	if (!length || client_outbox_len(q->engine) >= OUTBOX_MAX)
		return UINT64_MAX;
	return length >= QUEUE_MAX / 2 ? 0 : q->timeline->receipts_us;
}

/* Errors are ignored, because they only lose the receipts. */
static void send_batch(struct quipu *q, uint64_t to, unsigned type, struct span mids)
{
	struct content c = { .kind = type & TYPE_READ ? CONTENT_READ : CONTENT_DELIVERED,
			     .messages = mids };
	struct client_draft draft = { .to = to, .cls = CLASS_RECEIPT, .ttl = TTL_S };
	struct buf body = BUF_INIT;
	uint64_t seq;

	if (!(type & TYPE_PLAIN)) {
		messenger_send(q->messenger, to, &c, TTL_S, &seq, NULL);
		return;
	}
	plain_encode_receipt(&c, &body);
	draft.body = body.data;
	draft.body_len = body.len;
	client_send(q->engine, &draft, &seq, NULL);
	buf_release(&body);
}

void receipts_send(struct quipu *q)
{
	uint8_t mids[CONTENT_MESSAGES_MAX * CONTENT_MID_LEN];
	uint64_t to = 0, type = 0;
	sqlite3_stmt *s;
	size_t n = 0;

	if (clock_us(q->clock) < receipts_deadline_us(q) || !db_write(q->db))
		return;
	q->timeline->receipts_us = clock_us(q->clock) + INTERVAL_US;
	/* A read receipt implies delivery. */
	s = db_query(q->db,
		     "SELECT account, max(type), mid FROM due_receipts WHERE length(mid) = 16"
		     " GROUP BY account, mid ORDER BY 1, 2, min(id)",
		     "");
	while (db_step(q->db, s)) {
		if (n && (n == sizeof mids || to != db_u64(s, 0) || type != db_u64(s, 1))) {
			send_batch(q, to, (unsigned)type, span_of(mids, n));
			n = 0;
		}
		to = db_u64(s, 0);
		type = db_u64(s, 1);
		memcpy(mids + n, db_blob(s, 2).p, CONTENT_MID_LEN);
		n += CONTENT_MID_LEN;
	}
	if (n)
		send_batch(q, to, (unsigned)type, span_of(mids, n));
	db_exec(q->db, "DELETE FROM due_receipts", "");
}
