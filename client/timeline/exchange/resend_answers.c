/* Sends messages again that a recipient could not decrypt. resend.c is the other side.
 *
 * An account gets only the messages that were meant for it. `resend_floors` holds the value of
 * COUNTER_CHANGES at its admission to a group, or at the change of its identity key (conversation
 * 0). A message that was settled after that may have been encrypted for the account.
 * Among its devices, only those that may lack the message can request or decrypt it. The thief of
 * a device could otherwise recover the messages that its user has deleted.
 *
 * `resend_answers` is both the queue of answers and the account of what they have cost, so a
 * request survives a crash, and an account cannot use up this one's quota on the server. */
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "client/contacts/contact_list.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/exchange/resend.h"
#include "client/timeline/exchange/resend_answers.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"

#include <inttypes.h>
#include <stdio.h>

#define WINDOW_MS (60 * 86400000ull)   /* the server's retention, and as long again to ask */
#define ACCOUNT_BYTES_MAX (8 << 20)    /* resent to one account within the window */
#define MEMBERS_BYTES_MAX (32 << 20)   /* resent to all group members that are not contacts */
#define MEMBER_SHARE_BYTES (128 << 10) /* a member that needs more can use only half of that */
#define OUTBOX_RETRY_US 5000000	       /* after the outbox has refused an answer */
#define TTL_MAX_S (30 * 86400)

enum cause {
	CAUSE_UNDECRYPTABLE, /* the recipient has requested the message by its ID */
	CAUSE_MISSED,	     /* the recipient has requested all that it may lack */
	CAUSE_RESTORE,	     /* there is no request, but the server may have lost the message */
	CAUSE_TIMESTAMP,     /* likewise, but all devices have it; see needs_timestamp() */
};

/* ---- Messages that cannot be resent ------------------------------------------------------ */

static bool some_device_may_lack(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	struct sessions_peer_info peer;

	sessions_get_peer(q->sessions, account, &peer);
	for (unsigned i = 0; i < peer.devices; i++)
		if ((account != q->account || peer.device[i].device != q->device) &&
		    receipts_device_may_lack(q, row, account, peer.device[i].device))
			return true;
	return false;
}

/* Returns false if the message had the mark already, or is rejected. */
static bool mark_not_resent(struct quipu *q, struct msgrow *row)
{
	if (row->flags & ROW_REJECTED || !strcmp(row->problem, "not-resent"))
		return false;
	snprintf(row->problem, sizeof row->problem, "not-resent");
	row->updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, row);
	return true;
}

/* A member refuses this account's answers once it has seen the account lose its right to send. */
static void mark_if_refused(struct quipu *q, struct msgrow *row, uint64_t account)
{
	const struct groupstate *s = sessions_group_state(q->sessions, row->conversation);

	if (account != q->account && s && !groupstate_may_send(s, q->account, msgrow_class(row)) &&
	    some_device_may_lack(q, row, account))
		mark_not_resent(q, row);
}

/* ---- Who may ask ------------------------------------------------------------------------- */

static void set_floor(struct quipu *q, uint64_t conversation, uint64_t account)
{
	db_exec(q->db, "REPLACE INTO resend_floors VALUES(?, ?, ?)", "iii", conversation, account,
		counter_get(q, COUNTER_CHANGES));
	resend_recheck_answers(q);
}

void resend_on_identity_change(struct quipu *q, uint64_t account)
{
	struct sessions_peer_info info;

	sessions_get_peer(q->sessions, account, &info);
	if (info.stranger)
		return;
	set_floor(q, 0, account);
	receipts_on_identity_change(q, account);
}

/* After a restore, a member's list is missing until its primary device has published it again. An
 * answer waits for that list, which may remove the devices that it would be encrypted for. */
static bool awaits_list(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	return sessions_is_after_restore(q->sessions) &&
	       sessions_group_awaits_list(q->sessions, row->conversation, account);
}

/* A block cancels what the account has requested, but not what a restore has lost. */
static bool is_cancelled_by_block(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	return contacts_is_blocked(q, account) &&
	       db_scalar(
		       q->db,
		       "SELECT NOT restored FROM resend_answers WHERE account = ? AND message = ?",
		       "ii", account, row->id);
}

static bool was_meant_for(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	const struct groupstate *s = is_group_id(row->conversation) ?
					     runtime_group_state(q, row->conversation) :
					     NULL;

	if (account == q->account)
		return true;
	if (s ? !sessions_group_has_member(q->sessions, s->group, account) &&
			    !awaits_list(q, row, account) :
		row->conversation != account)
		return false;
	return !(row->flags & ROW_IMPORTED) && !is_cancelled_by_block(q, row, account) &&
	       max_u64(row->id, row->settled) >
		       db_scalar(q->db,
				 "SELECT max(change) FROM resend_floors"
				 " WHERE conversation IN (0, ?) AND account = ?",
				 "ii", row->conversation, account);
}

/* A first request concerns the device that sent the message, or else the primary device. */
static bool is_responsible(struct quipu *q, const struct msgrow *row)
{
	struct sessions_peer_info me;

	if (row->device == q->device)
		return true;
	sessions_get_peer(q->sessions, q->account, &me);
	for (unsigned i = 0; i < me.devices; i++)
		if (me.device[i].device == row->device)
			return false;
	return sessions_is_primary(q->sessions);
}

/* A deletion counts as soon as it is queued, also for the edits of its target. */
static bool is_withdrawn(struct quipu *q, const struct msgrow *row)
{
	struct msgrow target = *row;

	if (row->kind == QUIPU_MESSAGE_EDIT)
		target.key = row->target;
	return row->lane == LANE_HIDDEN || row->deleted_by ||
	       (row->expires_ms && clock_wall_ms(q->clock) >= row->expires_ms) ||
	       controls_latest(q, &target, EFFECT_DELETE, q->account);
}

/* The author's devices cannot open a view-once message, so they get it without its file. */
static bool omits_file(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	return row->kind == QUIPU_MESSAGE_VIEW_ONCE && row->author == q->account &&
	       account == q->account;
}

/* A message of unknown outcome has arrived if another device of this account asks for it. */
static bool is_owed(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	bool rejected = account == q->account ? msgrow_never_left(row) : row->flags & ROW_REJECTED;

	return row->kind != QUIPU_MESSAGE_GROUP_CHANGE && !msgrow_is_pending(row) && !rejected &&
	       !is_withdrawn(q, row) && was_meant_for(q, row, account) &&
	       (row->bytes > ROW_OVERHEAD_BYTES || omits_file(q, row, account)) &&
	       !(row->kind == QUIPU_MESSAGE_VIEW_ONCE &&
		 controls_latest(q, row, EFFECT_OPENED, account));
}

/* Reports messages that were resent after a restore (`sent_in` is their group) as undelivered, if
 * this account may no longer send there. A member can reject them, and has no placeholder. */
static void mark_unconfirmed_answers(struct quipu *q, uint64_t group)
{
	const struct groupstate *state = sessions_group_state(q->sessions, group);
	struct buf answers = BUF_INIT;
	struct msgrow row;
	sqlite3_stmt *s;

	if (!state || groupstate_may_send(state, q->account, CLASS_MESSAGE))
		return;
	s = db_query(q->db,
		     "SELECT account, message FROM resend_answers"
		     " WHERE sent_in <> 0 AND sent_in = ? AND time_ms >= ?",
		     "ii", group, runtime_steady_ms(q) - WINDOW_MS);
	while (db_step(q->db, s)) {
		buf_u64(&answers, db_u64(s, 0));
		buf_u64(&answers, db_u64(s, 1));
	}
	for (size_t at = 0; at < answers.len; at += 16) {
		uint64_t account = get_u64(answers.data + at), id = get_u64(answers.data + at + 8);
		bool owed = msgrow_get(q, id, &row) && is_owed(q, &row, account);

		if (owed && groupstate_may_send(state, q->account, msgrow_class(&row)))
			continue;
		if (owed)
			mark_if_refused(q, &row, account);
		db_exec(q->db,
			"UPDATE resend_answers SET sent_in = 0 WHERE account = ? AND message = ?",
			"ii", account, id);
	}
	buf_release(&answers);
}

void resend_on_group_change(struct quipu *q, const struct groupchange *c)
{
	resend_recheck_answers(q);
	mark_unconfirmed_answers(q, c->group);
	if (c->action == GROUPCHANGE_JOIN)
		set_floor(q, c->group, c->actor);
	if (c->action == GROUPCHANGE_ADD || c->action == GROUPCHANGE_APPROVE)
		for (uint32_t i = 0; i < c->n; i++)
			set_floor(q, c->group, c->targets[i]);
}

void resend_on_unseen_group_change(struct quipu *q, const struct groupchange *c)
{
	struct summary s;

	summary_get(q, c->group, &s);
	if (s.sent_position)
		resend_on_group_change(q, c);
}

/* ---- Receiving requests ------------------------------------------------------------------ */

static uint64_t remaining(uint64_t limit, uint64_t used)
{
	return limit - min_u64(limit, used);
}

/* Returns how many more bytes may be resent at the expense of an account. */
static uint64_t budget_of(struct quipu *q, uint64_t account, bool contact)
{
	uint64_t own, members;

	db_exec(q->db, "DELETE FROM resend_answers WHERE time_ms < ? AND entry = 0", "i",
		runtime_steady_ms(q) - WINDOW_MS);
	own = db_scalar(q->db, "SELECT sum(bytes) FROM resend_answers WHERE payer = ?", "i",
			account);
	members = contact ?
			  0 :
			  db_scalar(q->db,
				    "SELECT sum(bytes) FROM resend_answers WHERE NOT contact", "");
	return max_u64(
		min_u64(remaining(ACCOUNT_BYTES_MAX, own),
			remaining(MEMBERS_BYTES_MAX / 2, members)),
		min_u64(remaining(MEMBER_SHARE_BYTES, own), remaining(MEMBERS_BYTES_MAX, members)));
}

/* A removed device may have been stolen, so only the user can vouch for its messages to other
 * accounts. Callers also check is_responsible(), which rules out the other listed devices. */
static bool needs_user_to_vouch(const struct quipu *q, const struct msgrow *row, uint64_t account)
{
	return row->device != q->device && account != q->account;
}

/* A deleted message is not resent, because its deletion replaces the placeholder. If a removed
 * device has sent that deletion, the requester may never accept it, and gets a deletion answer.
 * That is queued under the deletion's row. Returns true if *row has been replaced with that row. */
static bool redirect_to_deletion(struct quipu *q, struct msgrow *row, uint64_t account)
{
	struct msgrow deletion;

	if (row->deleted_by != q->account ||
	    !msgrow_get(q, controls_latest(q, row, EFFECT_DELETE, q->account), &deletion) ||
	    !needs_user_to_vouch(q, &deletion, account) || !was_meant_for(q, row, account))
		return false;
	*row = deletion;
	return true;
}

/* Returns why a message that the account should have cannot be resent, or NULL. */
static const char *obstacle(struct quipu *q, const struct msgrow *row, uint64_t account,
			    uint64_t cost, uint64_t budget)
{
	/* The server's time alone must not give another account access to old history. */
	if (account != q->account && msgrow_is_older_than(q, row, WINDOW_MS))
		return "it is too old by this device's clock";
	return cost > budget ? "too much has been resent already" : NULL;
}

/* A request that was already in the inbox when the answer was queued is a repetition. */
static bool is_answered(struct quipu *q, const struct client_record *r, const struct msgrow *row)
{
	return db_scalar(q->db,
			 "SELECT due OR horizon >= ? FROM resend_answers"
			 " WHERE account = ? AND message = ?",
			 "iii", r->n, r->from, row->id);
}

/* `lost_in` holds back the conversation's later messages until the answer is settled. One member's
 * request must not do that to a group. */
static void queue_answer(struct quipu *q, uint64_t account, const struct msgrow *row,
			 uint64_t payer, bool contact, uint64_t cost, enum cause cause)
{
	bool lost = cause == CAUSE_RESTORE ||
		    (cause == CAUSE_MISSED && !is_group_id(row->conversation));

	db_exec(q->db,
		"INSERT INTO resend_answers VALUES(?, ?, ?, ?, ?, ?, 0, 1, 0, ?, ?, 0)"
		" ON CONFLICT DO UPDATE SET bytes = bytes + excluded.bytes, due = 1,"
		" lost_in = lost_in | excluded.lost_in, restored = restored | excluded.restored",
		"iiiiiiii", account, row->id, payer, contact, cost, runtime_steady_ms(q),
		lost ? row->conversation : 0, cause == CAUSE_RESTORE || cause == CAUSE_TIMESTAMP);
	q->timeline->answers_us = 0;
}

/* An author can make this account's devices ask each other, so it pays for those answers too. */
void resend_on_request(struct quipu *q, const struct client_record *r, const struct content *c)
{
	bool relayed = r->from == q->account && c->ref.sender, has_budget = false;
	uint64_t author = relayed ? c->ref.sender : q->account, payer = relayed ? author : r->from;
	bool contact = relayed ? timeline_is_accepted(q, author) :
				 sessions_may_respond(q->sessions, r);
	uint64_t budget = 0;
	const char *refusal = NULL, *cause;
	struct msgrow row;

	if (contacts_is_blocked(q, r->from))
		return;
	for (size_t i = 0; i < content_message_count(c); i++) {
		bool deleted;
		uint64_t cost;

		if (!msgrow_find(q, author, content_message(c, i), &row) ||
		    !receipts_device_may_lack(q, &row, r->from, r->device))
			continue;
		deleted = redirect_to_deletion(q, &row, r->from);
		if (!(relayed || is_responsible(q, &row)) || !is_owed(q, &row, r->from) ||
		    is_answered(q, r, &row))
			continue;
		/* An older message without a receipt has long been reported as unconfirmed. */
		if (runtime_server_time_ms(q) >= row.time_ms + WINDOW_MS &&
		    msgrow_is_older_than(q, &row, WINDOW_MS))
			continue;
		if (!has_budget)
			budget = budget_of(q, payer, contact);
		has_budget = true;
		cost = deleted ? ROW_OVERHEAD_BYTES : row.bytes;
		cause = !deleted && needs_user_to_vouch(q, &row, r->from) ?
				"the device that sent it has been removed" :
				obstacle(q, &row, r->from, cost, budget);
		if (cause) {
			refusal = !relayed && mark_not_resent(q, &row) ? cause : refusal;
			continue;
		}
		budget -= cost;
		queue_answer(q, r->from, &row, payer, contact, cost, CAUSE_UNDECRYPTABLE);
	}
	if (refusal)
		runtime_warn(q, QUIPU_ERR_DENIED, "not-resent",
			     "a device of %016" PRIx64
			     " could not decrypt a message, which cannot be "
			     "resent: %s",
			     r->from, refusal);
}

/* ---- Restores ---------------------------------------------------------------------------- */

#define SENT_SINCE " FROM messages INDEXED BY messages_settled WHERE settled <> 0 AND settled >= ?"

/* The pending messages of conversation ?1, including cancelled ones that may have been stored. */
#define PENDING_IN_CONVERSATION                                   \
	" FROM messages INDEXED BY messages_task WHERE task <> 0" \
	" AND task IN (?2, ?3) AND conversation = ?1"

/* Deletes the group's row of `lost_admissions` if it can mark no further message. `acked_id` and
 * `lamport` are those of a message that is being acknowledged, or 0. A group's messages are stored
 * in order, so if that one follows the replay, all later ones do. */
static void prune_lost_admission(struct quipu *q, uint64_t group, uint64_t acked_id,
				 uint64_t lamport)
{
	db_exec(q->db,
		"DELETE FROM lost_admissions WHERE conversation = ?1 AND (replay <= ?4"
		" OR NOT EXISTS (SELECT 1" PENDING_IN_CONVERSATION
		" AND id < id_end AND id <> ?5))",
		"iiiii", group, TASK_QUEUED, TASK_OUTBOX, lamport, acked_id);
}

/* The new member must not get these messages, because a faked restore would otherwise give it
 * those from before its admission. A message that was queued after the change had been applied here
 * has not missed it, and one that precedes the original was not meant for it. */
void resend_on_lost_admission(struct quipu *q, const struct msgrow *change, uint64_t lamport)
{
	bool applied = change->id && change->lane != LANE_HIDDEN && !(change->flags & ROW_IMPORTED);
	uint64_t original = change->flags & ROW_UNPLACED ? 0 : change->lamport;
	uint64_t id_end = applied ? change->id : counter_get(q, COUNTER_CHANGES) + 1;
	struct msgrow row = { .settled = counter_get(q, COUNTER_CHECKED) };

	prune_lost_admission(q, change->conversation, 0, 0);
	/* For outstanding acknowledgements. A further notice only widens the bounds. */
	db_exec(q->db,
		"INSERT INTO lost_admissions"
		" SELECT conversation, ?4, ?5, ?6" PENDING_IN_CONVERSATION " LIMIT 1"
		" ON CONFLICT DO UPDATE SET original = min(original, excluded.original),"
		" replay = max(replay, excluded.replay), id_end = max(id_end, excluded.id_end)",
		"iiiiii", change->conversation, TASK_QUEUED, TASK_OUTBOX, original,
		min_u64(lamport, LAMPORT_MAX), id_end);
	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id" SENT_SINCE " AND conversation = ? AND flags & ?"
				    " AND lamport > ? AND lamport < ? AND +id < ? ORDER BY settled",
				    "iiiiii", row.settled + 1, change->conversation,
				    ROW_AFTER_RESTORE, original, lamport, id_end),
			  &row))
		/* A deletion that is only pending may yet be rejected. */
		if (row.lane != LANE_HIDDEN && !row.deleted_by)
			mark_not_resent(q, &row);
}

/* The acknowledgement can arrive after the notice of the admission. */
void resend_on_acknowledged(struct quipu *q, struct msgrow *row)
{
	if (!sessions_is_after_restore(q->sessions))
		return;
	row->flags |= ROW_AFTER_RESTORE;
	if (!is_group_id(row->conversation))
		return;
	if (db_scalar(q->db,
		      "SELECT 1 FROM lost_admissions"
		      " WHERE conversation = ? AND original < ? AND replay > ? AND id_end > ?",
		      "iiii", row->conversation, row->lamport, row->lamport, row->id))
		snprintf(row->problem, sizeof row->problem, "not-resent");
	prune_lost_admission(q, row->conversation, row->id, row->lamport);
}

/* Treats the messages as if the account had requested them. Unless it has, they are free: their
 * number then depends only on what the user has sent. */
static void resend_to(struct quipu *q, uint64_t account, const struct buf *ids, enum cause cause)
{
	bool requested = cause != CAUSE_RESTORE;
	bool contact = account == q->account || timeline_is_accepted(q, account);
	uint64_t budget = requested ? budget_of(q, account, contact) : 0;
	struct msgrow row;

	for (size_t at = 0; at < ids->len; at += 8) {
		uint64_t cost;

		if (!msgrow_get(q, get_u64(ids->data + at), &row) || row.device != q->device ||
		    !is_owed(q, &row, account))
			continue;
		if (!some_device_may_lack(q, &row, account)) {
			if (!requested && row.flags & ROW_AFTER_RESTORE)
				queue_answer(q, account, &row, account, contact, 0,
					     CAUSE_TIMESTAMP);
			continue;
		}
		cost = requested ? row.bytes : 0;
		if (obstacle(q, &row, account, cost, budget)) {
			mark_not_resent(q, &row);
			continue;
		}
		budget -= cost;
		queue_answer(q, account, &row, account, contact, cost, cause);
	}
}

static void resend_conversation(struct quipu *q, uint64_t conversation, uint64_t first)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT id" SENT_SINCE " AND conversation = ?", "ii",
				   first, conversation);
	const struct groupstate *group = sessions_group_state(q->sessions, conversation);
	struct buf ids = BUF_INIT;

	while (db_step(q->db, s))
		buf_u64(&ids, db_u64(s, 0));
	resend_to(q, q->account, &ids, CAUSE_RESTORE);
	if (!is_group_id(conversation))
		resend_to(q, conversation, &ids, CAUSE_RESTORE);
	for (uint32_t i = 0; group && i < group->n; i++)
		if (group->members[i] != q->account)
			resend_to(q, group->members[i], &ids, CAUSE_RESTORE);
	buf_release(&ids);
}

/* A recipient whose messages wait for a known reason must not delay those of the others. */
bool resend_holds_back(struct quipu *q, uint64_t conversation)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT DISTINCT account" RESEND_LOST_IN, "i",
				   conversation);

	while (db_step(q->db, s))
		if (db_u64(s, 0) == conversation || !*delivery_waiting(q->engine, db_u64(s, 0))) {
			db_done(s);
			return true;
		}
	return false;
}

/* No device resends these, because only the user can vouch for them. */
static void mark_removed_devices_messages(struct quipu *q, uint64_t since_ms)
{
	struct msgrow row = { 0 };

	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM messages WHERE id > ? AND +author = ?"
				    " AND device <> ? AND time_ms >= ? ORDER BY id",
				    "iiii", row.id, q->account, q->device, since_ms),
			  &row))
		if (is_responsible(q, &row))
			receipts_mark_unconfirmed(q, &row);
}

/* An older message would have expired on the server without the restore too. */
static uint64_t limit_age(struct quipu *q, uint64_t since_ms)
{
	return max_u64(since_ms, remaining(runtime_earliest_time_ms(q), TTL_MAX_S * 1000ull));
}

/* The answer holds back later messages only if a device may lack it, and those of a group only if a
 * restore has lost the message itself. */
static void repeat_answer(struct quipu *q, uint64_t account, uint64_t id)
{
	struct msgrow row = { 0 };
	bool due = msgrow_get(q, id, &row), lacked = due && some_device_may_lack(q, &row, account);

	if (due && obstacle(q, &row, account, 0, 0)) {
		due = false;
		if (lacked && is_owed(q, &row, account))
			mark_not_resent(q, &row);
	}
	db_exec(q->db,
		"UPDATE resend_answers SET due = ?, entry = 0,"
		" lost_in = iif(restored OR NOT ?, ?, 0) WHERE account = ? AND message = ?",
		"iiiii", due, is_group_id(row.conversation), due && lacked ? row.conversation : 0,
		account, id);
}

/* Answers are lost too, and can be for older messages. Those in the outbox would overtake the lost
 * ones, so they are cancelled and become due with them. Each row forgets its entry first, because
 * resend_on_settled() would take the cancellation for a failure. */
static void repeat_answers(struct quipu *q, uint64_t since_ms)
{
	uint64_t now_ms = max_u64(runtime_server_time_ms(q), clock_wall_ms(q->clock));
	uint64_t age_ms = min_u64(remaining(now_ms, since_ms), TTL_MAX_S * 1000ull);
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT account, message, entry FROM resend_answers"
				   " WHERE time_ms >= ? OR entry <> 0",
				   "i", remaining(runtime_steady_ms(q), age_ms));
	struct buf answers = BUF_INIT, entries = BUF_INIT;

	while (db_step(q->db, s)) {
		buf_u64(&answers, db_u64(s, 0));
		buf_u64(&answers, db_u64(s, 1));
		if (db_u64(s, 2)) {
			buf_u64(&entries, db_u64(s, 0));
			buf_u64(&entries, db_u64(s, 2));
		}
	}
	for (size_t at = 0; at < answers.len; at += 16)
		repeat_answer(q, get_u64(answers.data + at), get_u64(answers.data + at + 8));
	buf_release(&answers);
	queue_cancel_entries(q, &entries);
	q->timeline->answers_us = 0;
}

/* The messages after the first count whatever their times, which come from different clocks. */
static void resend_messages(struct quipu *q, uint64_t since_ms)
{
	uint64_t first = db_scalar(q->db, "SELECT min(settled)" SENT_SINCE " AND time_ms >= ?",
				   "ii", 1, since_ms);
	struct buf conversations = BUF_INIT;
	sqlite3_stmt *s;

	if (!first)
		return;
	s = db_query(q->db, "SELECT DISTINCT conversation" SENT_SINCE, "i", first);
	while (db_step(q->db, s))
		buf_u64(&conversations, db_u64(s, 0));
	for (size_t at = 0; at < conversations.len; at += 8)
		resend_conversation(q, get_u64(conversations.data + at), first);
	buf_release(&conversations);
}

static void recall_later_messages(struct quipu *q)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT DISTINCT lost_in FROM resend_answers"
				   " INDEXED BY resend_answers_lost WHERE lost_in <> 0",
				   "");

	while (db_step(q->db, s))
		queue_mark_recalled(q, db_u64(s, 0));
}

/* Nothing that is in the outbox may precede a lost message of its conversation. */
void resend_on_restore(struct quipu *q, uint64_t since_ms)
{
	repeat_answers(q, since_ms);
	mark_removed_devices_messages(q, limit_age(q, since_ms));
	resend_messages(q, limit_age(q, since_ms));
	recall_later_messages(q);
}

/* The requester cannot name the messages. It gets those that it may lack of the ones that were
 * resent to its account. A request with a time is for all of the account's devices instead, because
 * only the first one to return notices that the server has dropped the messages since then. */
void resend_on_missed(struct quipu *q, const struct client_record *r, const struct content *c)
{
	uint64_t since_ms = limit_age(q, c->time_ms);
	struct buf ids = BUF_INIT;
	struct msgrow row;
	sqlite3_stmt *s;

	if (!sessions_is_after_restore(q->sessions) || !sessions_may_request(q->sessions, r) ||
	    resend_take_round(q, r->from))
		return;
	if (c->time_ms)
		s = db_query(q->db,
			     "SELECT id" SENT_SINCE " AND (conversation = ? OR conversation < 0)",
			     "ii", counter_get(q, COUNTER_CHECKED), r->from);
	else
		s = db_query(q->db, "SELECT message FROM resend_answers WHERE account = ?", "i",
			     r->from);
	while (db_step(q->db, s))
		if (msgrow_get(q, db_u64(s, 0), &row) && row.author == q->account &&
		    row.device == q->device && row.time_ms >= since_ms &&
		    (c->time_ms || receipts_device_may_lack(q, &row, r->from, r->device)) &&
		    !is_answered(q, r, &row))
			buf_u64(&ids, row.id);
	resend_to(q, r->from, &ids, CAUSE_MISSED);
	buf_release(&ids);
}

/* ---- Answering --------------------------------------------------------------------------- */

/* The answer for a disappearing message must not outlive it, in the outbox or on the server. */
static uint32_t answer_ttl_s(struct quipu *q, const struct msgrow *row)
{
	uint64_t now_ms = clock_wall_ms(q->clock);

	if (!row->expires_ms)
		return 0;
	return (uint32_t)min_u64((row->expires_ms - min_u64(now_ms, row->expires_ms)) / 1000 + 1,
				 TTL_MAX_S);
}

/* Encodes a row as its recipients first got it. Returns false if its body is corrupt. */
static bool encode_original(struct quipu *q, const struct msgrow *row, struct buf *out)
{
	struct buf stored = BUF_INIT;
	struct content c;
	bool intact = msgrow_read_body(q, row, &stored) && msgrow_decode_body(q, row, &stored, &c);

	/* The conversation's timer was added after the body had been stored. */
	if (intact && c.timer_s != row->timer_s && c.kind != CONTENT_UNKNOWN) {
		c.timer_s = row->timer_s;
		buf_reserve(out, stored.len + 16);
		content_encode(&c, out, NULL);
	} else if (intact) {
		buf_put(out, stored.data, stored.len);
	}
	prim_wipe_buf(&stored);
	return intact;
}

static bool encode_without_file(const struct msgrow *row, struct buf *out)
{
	struct content c = { .kind = CONTENT_VIEW_ONCE,
			     .conversation = row->conversation,
			     .sent_ms = row->time_ms,
			     .timer_s = row->timer_s };

	memcpy(c.mid, row->mid, sizeof c.mid);
	return !content_encode(&c, out, NULL);
}

static bool find_deleted(struct quipu *q, const struct msgrow *deletion, struct msgrow *target)
{
	return deletion->effect == EFFECT_DELETE &&
	       msgrow_find_key(q, deletion->conversation, deletion->target, target);
}

/* Encodes a DELETE whose ID and reference both name the target of `deletion`, and sets `mid` to
 * that ID. It applies only to a placeholder, so it erases nothing that the requester has. */
static bool encode_deletion_answer(struct quipu *q, const struct msgrow *deletion,
				   uint8_t mid[CONTENT_MID_LEN], struct buf *out)
{
	struct content c = { .kind = CONTENT_DELETE,
			     .conversation = deletion->conversation,
			     .sent_ms = clock_wall_ms(q->clock),
			     .ref.sender = q->account };
	struct msgrow target;

	if (!find_deleted(q, deletion, &target))
		return false;
	memcpy(mid, target.mid, sizeof target.mid);
	memcpy(c.mid, mid, sizeof c.mid);
	memcpy(c.ref.mid, mid, sizeof c.ref.mid);
	return !content_encode(&c, out, NULL);
}

/* A device that has confirmed a message does not get it again. It may have the timestamp of the
 * first copy, if one restore has lost the acknowledgement, and another one the second copy. */
static bool needs_timestamp(struct quipu *q, uint64_t account, const struct msgrow *row)
{
	return row->flags & ROW_AFTER_RESTORE &&
	       db_scalar(q->db,
			 "SELECT restored FROM resend_answers WHERE account = ? AND message = ?",
			 "ii", account, row->id);
}

/* Sets *entry to the answer's ID in the outbox. Returns false if the outbox has refused it. */
static bool send_answer(struct quipu *q, uint64_t account, const struct msgrow *row,
			uint64_t *entry)
{
	struct content answer = { .kind = CONTENT_RESEND, .ref.sender = row->author };
	const struct groupstate *s = sessions_group_state(q->sessions, row->conversation);
	struct buf body = BUF_INIT;
	int rv = 0;

	if (s) {
		answer.version = s->epoch;
		answer.hash = bytes_of(s->hash, sizeof s->hash);
	}
	answer.identity = row->identity;
	if (row->author == q->account && row->device == q->device &&
	    sessions_is_after_restore(q->sessions)) {
		answer.lamport = row->lamport;
		answer.time_ms = row->time_ms;
		answer.cls = msgrow_class(row);
	}
	memcpy(answer.ref.mid, row->mid, sizeof row->mid);
	if (answer.lamport && needs_timestamp(q, account, row)) {
		struct content timestamp = answer;
		uint64_t untracked;

		timestamp.group = is_group_id(row->conversation) ? row->conversation : 0;
		rv = sessions_send(q->sessions, account, &timestamp, answer_ttl_s(q, row),
				   &untracked, NULL);
		if (rv || !some_device_may_lack(q, row, account))
			return rv != ERR_FULL;
	}
	if (needs_user_to_vouch(q, row, account) ?
		    encode_deletion_answer(q, row, answer.ref.mid, &body) :
	    omits_file(q, row, account) ? encode_without_file(row, &body) :
					  encode_original(q, row, &body)) {
		answer.data = buf_bytes(&body);
		rv = sessions_send(q->sessions, account, &answer, answer_ttl_s(q, row), entry,
				   NULL);
	}
	prim_wipe_buf(&body);
	return rv != ERR_FULL;
}

#define DUE " FROM resend_answers INDEXED BY resend_answers_due WHERE due"
#define QUEUED " resend_answers INDEXED BY resend_answers_queued "

/* Returns false if some answers must wait. The request is checked again, because the message may
 * have been deleted or the account removed since. */
static bool answer_account(struct quipu *q, uint64_t account, bool only_lost)
{
	struct msgrow row;
	uint64_t id = 0;
	bool done = true;

	while ((id = db_scalar(q->db,
			       "SELECT message" DUE " AND account = ? AND entry = 0"
			       " AND (lost_in OR NOT ?) AND message > ? ORDER BY message",
			       "iii", account, only_lost, id)) &&
	       db_write(q->db)) {
		bool owed = msgrow_get(q, id, &row) && is_owed(q, &row, account);
		uint64_t entry = 0;

		if (owed && awaits_list(q, &row, account)) {
			/* The group's later messages must not wait for one member. */
			db_exec(q->db,
				"UPDATE resend_answers SET lost_in = 0"
				" WHERE account = ? AND message = ? AND lost_in",
				"ii", account, id);
			sessions_seek_member_list(q->sessions, account);
			done = false;
			continue;
		}
		if (!delivery_has_room(q->engine, account, true) ||
		    (owed && !send_answer(q, account, &row, &entry)))
			return false;
		if (owed)
			mark_if_refused(q, &row, account);
		db_exec(q->db,
			"UPDATE resend_answers SET due = 0, horizon = ?1, entry = ?2,"
			" lost_in = iif(?2, lost_in, 0), sent_in = iif(restored OR ?5, ?6, 0)"
			" WHERE account = ?3 AND message = ?4",
			"iiiiii", delivery_inbox_end(q->engine), entry, account, id,
			sessions_is_after_restore(q->sessions),
			owed && is_group_id(row.conversation) ? row.conversation : 0);
	}
	return done;
}

/* A user's message can have a receipt too, if the server has withheld its acknowledgement. */
bool resend_withholds(struct quipu *q, const struct client_entry *entry, uint32_t device)
{
	struct msgrow row, requested;
	uint64_t id;

	if (!entry->automatic)
		return entry->cls == CLASS_MESSAGE &&
		       msgrow_find(q, q->account, entry->mid, &row) &&
		       !receipts_device_may_lack(q, &row, entry->to, device);
	id = db_scalar(q->db, "SELECT message FROM" QUEUED "WHERE entry <> 0 AND entry = ?", "i",
		       entry->id);
	if (!id)
		return false;
	if (!msgrow_get(q, id, &row) || !is_owed(q, &row, entry->to))
		return true;
	/* No device can read this answer, so another one must follow. */
	if (awaits_list(q, &row, entry->to)) {
		db_exec(q->db, "UPDATE" QUEUED "SET due = 1 WHERE entry <> 0 AND entry = ?", "i",
			entry->id);
		return true;
	}
	requested = row;
	if (needs_user_to_vouch(q, &row, entry->to) && !find_deleted(q, &row, &requested))
		return true;
	return !receipts_device_may_lack(q, &requested, entry->to, device);
}

/* The sender of a group message does not learn which members refuse it. */
static bool is_refused_by_member(const struct msgrow *row, const struct client_settled *d)
{
	return is_group_id(row->conversation) && d->problem &&
	       !strcmp(d->problem, "unknown-recipient");
}

/* The message may have been requested again meanwhile. After a restore, the recipient of a rejected
 * answer may not know of the message, and so never requests it. */
void resend_on_settled(struct quipu *q, const struct client_settled *d)
{
	uint64_t id = db_scalar(
		q->db, "SELECT message FROM" QUEUED "WHERE entry <> 0 AND entry = ?", "i", d->id);
	struct msgrow row;

	if (!id)
		return;
	db_exec(q->db,
		"UPDATE" QUEUED "SET entry = 0, time_ms = ?, lost_in = iif(due, lost_in, 0)"
		" WHERE entry <> 0 AND entry = ?",
		"ii", runtime_steady_ms(q), d->id);
	q->timeline->answers_us = 0;
	if (d->outcome != CLIENT_ACKED && d->to && d->to != q->account && msgrow_get(q, id, &row) &&
	    !is_refused_by_member(&row, d) && is_owed(q, &row, d->to) &&
	    some_device_may_lack(q, &row, d->to))
		mark_not_resent(q, &row);
}

/* An answer can wait in the outbox for weeks. */
static void cancel_obsolete_answers(struct quipu *q)
{
	sqlite3_stmt *s = db_query(
		q->db, "SELECT account, message, entry FROM" QUEUED "WHERE entry <> 0", "");
	struct buf obsolete = BUF_INIT;
	struct msgrow row;

	while (db_step(q->db, s)) {
		if (msgrow_get(q, db_u64(s, 1), &row) && is_owed(q, &row, db_u64(s, 0)))
			continue;
		buf_u64(&obsolete, db_u64(s, 0));
		buf_u64(&obsolete, db_u64(s, 2));
	}
	queue_cancel_entries(q, &obsolete);
}

void resend_send_answers(struct quipu *q)
{
	uint64_t account = 0;
	bool done = true, caught_up = runtime_caught_up(q);

	if (!q->timeline->answers_checked)
		cancel_obsolete_answers(q);
	q->timeline->answers_checked = true;
	if (q->timeline->answers_us == UINT64_MAX)
		return;
	q->timeline->answers_us = 0;
	/* The rest of the inbox may remove the account from a group. New messages wait for the lost
	 * ones, so those must not wait for another account's records. */
	if (!caught_up &&
	    (delivery_state(q->engine) != DELIVERY_LIVE || !sessions_is_after_restore(q->sessions)))
		return;
	while ((account = db_scalar(q->db, "SELECT account" DUE " AND account > ? ORDER BY account",
				    "i", account)))
		done = answer_account(q, account, !caught_up) && done;
	if (caught_up)
		q->timeline->answers_us = done ? UINT64_MAX : clock_us(q->clock) + OUTBOX_RETRY_US;
}
