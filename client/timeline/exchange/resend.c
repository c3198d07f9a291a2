/* Asks the authors of undecryptable messages to send them again. resend_answers.c is the other
 * side.
 *
 * Such a message is stored as a placeholder, with a row in `resend_requests` that lives exactly as
 * long. No request is therefore dropped or lost in a crash, and the limits on messages bound the
 * table. A request is held (due_ms = 0) until the user has accepted the conversation. It travels in
 * a new session, because the old one may have caused the failure, and is repeated with backoff. The
 * repetitions also go to this account's other devices, since the author may never answer.
 *
 * Requests and answers are one-to-one messages of the group key class, also for a group message or
 * a copy from this account's other device. An answer counts only if it was requested, or after a
 * restore of the server, which may have lost the message without a trace. If such an answer is
 * undecryptable, the message's ID is unknown. `resend_missed` then has the device that sent it,
 * whose account is asked to repeat all its unconfirmed answers. A row without a device asks for the
 * messages since a time instead, which were dropped while the restore had lost the user's
 * consent. */
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "client/contacts/contact_list.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/exchange/receive.h"
#include "client/timeline/exchange/resend.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"

#define FIRST_REPEAT_MS 60000ull /* it quadruples, so the last request follows after two weeks */
#define TRIES_MAX 9
#define MISSED_TRIES 3	      /* always, because no answer shows that such a request has arrived */
#define OUTBOX_RETRY_MS 60000 /* after the outbox has refused a request */
/* Requests use up this account's quota on the server, so their rounds have token buckets. */
#define AUTHOR_BURST 64
#define AUTHOR_REFILL_MS 600000
#define MEMBERS_BURST 1000
#define MEMBERS_REFILL_MS 60000
#define ALL_MEMBERS 0 /* in `resend_buckets`, for the authors that are not contacts */

#define DUE " FROM resend_requests INDEXED BY resend_requests_due WHERE due_ms BETWEEN 1 AND ?"

static bool add_request(struct quipu *q, const struct client_record *r, const char *problem)
{
	struct msgrow row;

	if (!receive_placeholder(q, r, problem, &row) || !msgrow_get(q, row.id, &row))
		return false;
	db_exec(q->db, "INSERT OR IGNORE INTO resend_requests VALUES(?, ?, ?, ?, ?, 0, 0)", "iiiii",
		row.id, row.conversation, row.author, r->ttl, sessions_may_respond(q->sessions, r));
	q->timeline->requests_ms = 0;
	return true;
}

/* A record whose message is stored is no cause for a notice, and a restore repeats many of those.
 * Neither is a stranger's, which could push the notices about contacts out of their queue. */
void resend_on_unreadable(struct quipu *q, const struct client_record *r, const char *reason)
{
	struct quipu_error error;

	if (!add_request(q, r, "") || !sessions_may_respond(q->sessions, r))
		return;
	runtime_fail(&error, QUIPU_ERR_VERIFY, "unreadable",
		     "cannot decrypt a message; it will appear if its sender can resend it (%s)",
		     reason ? reason : "unknown cause");
	runtime_emit(q, &(struct quipu_event){
				.type = QUIPU_EVENT_SECURITY, .id = r->from, .error = &error });
}

void resend_on_sender_gone(struct quipu *q, const struct client_record *r)
{
	add_request(q, r, "sender-gone");
}

void resend_on_unreadable_answer(struct quipu *q, const struct client_record *r)
{
	if (!sessions_is_after_restore(q->sessions) || contacts_is_blocked(q, r->from) ||
	    !db_write(q->db))
		return;
	db_exec(q->db, "REPLACE INTO resend_missed VALUES(?, ?, ?, 1, 0, 0)", "iii", r->from,
		r->device, !sessions_may_request(q->sessions, r));
	q->timeline->requests_ms = 0;
}

static void request_dropped(struct quipu *q, uint64_t account, uint64_t since_s)
{
	if (account != q->account && !contacts_is_blocked(q, account))
		db_exec(q->db,
			"INSERT INTO resend_missed VALUES(?, 0, 0, 1, 0, ?) ON CONFLICT DO UPDATE"
			" SET due_ms = 1, tries = 0, since_ms = min(since_ms, excluded.since_ms)",
			"ii", account, since_s * 1000);
}

void resend_on_consent(struct quipu *q, uint64_t conversation)
{
	uint64_t since_s = conversation ? contacts_dropped_since_s(q, conversation) : 0;
	const struct groupstate *s = since_s && is_group_id(conversation) ?
					     runtime_group_state(q, conversation) :
					     NULL;

	/* The messages that a new block drops must not be requested after it. */
	if (conversation && contacts_is_blocked(q, conversation))
		db_exec(q->db, "DELETE FROM resend_missed WHERE account = ? AND device = 0", "i",
			conversation);
	if (since_s && !is_group_id(conversation))
		request_dropped(q, conversation, since_s);
	for (uint32_t i = 0; s && i < s->n; i++)
		request_dropped(q, s->members[i], since_s);
}

void resend_repeat_missed(struct quipu *q)
{
	db_exec(q->db, "UPDATE resend_missed SET due_ms = 1, tries = 0", "");
	q->timeline->requests_ms = 0;
}

/* ---- Requesting -------------------------------------------------------------------------- */

static bool author_may_resend(struct quipu *q, const struct msgrow *row)
{
	const struct groupstate *s;

	if (!is_group_id(row->conversation) || row->author == q->account)
		return true;
	s = runtime_group_state(q, row->conversation);
	return s && groupstate_role(s, q->account) && !resend_author_lost_right(q, row);
}

struct batch {
	size_t n;
	uint64_t ids[CONTENT_MESSAGES_MAX];
	uint8_t mids[CONTENT_MESSAGES_MAX][CONTENT_MID_LEN];
};

/* After the last try the request stays, so that a late answer is still accepted. */
static void count_try(struct quipu *q, uint64_t id)
{
	db_exec(q->db,
		"UPDATE resend_requests SET renewed = 0, tries = tries + 1,"
		" due_ms = iif(tries + 1 < ?, ? + (? << 2 * tries), NULL) WHERE message = ?",
		"iiii", TRIES_MAX, runtime_steady_ms(q), FIRST_REPEAT_MS, id);
}

/* A round has two steps. The first starts a new session with the author, and its batch goes to this
 * account's other devices. The batch of the second goes to the author. */
static void prepare_request(struct quipu *q, uint64_t id, bool renewed, struct batch *b)
{
	struct client_record r;
	struct msgrow row;

	if (!msgrow_get(q, id, &row)) {
		db_exec(q->db, "DELETE FROM resend_requests WHERE message = ?", "i", id);
		return;
	}
	r = receive_record_of(&row);
	if (!sessions_may_respond(q->sessions, &r)) {
		db_exec(q->db, "UPDATE resend_requests SET due_ms = 0 WHERE message = ?", "i", id);
		return;
	}
	if (renewed ||
	    db_scalar(q->db, "SELECT tries FROM resend_requests WHERE message = ?", "i", id)) {
		b->ids[b->n] = id;
		memcpy(b->mids[b->n++], row.mid, sizeof row.mid);
	}
	if (renewed)
		return;
	if (row.problem[0] || !author_may_resend(q, &row)) {
		count_try(q, id); /* there is no author to ask */
		return;
	}
	sessions_renew_session(q->sessions, row.author, row.device);
	db_exec(q->db, "UPDATE resend_requests SET renewed = 1 WHERE message = ?", "i", id);
}

static struct content request_for(const struct batch *b)
{
	return (struct content){ .kind = CONTENT_RETRY,
				 .reason = CONTENT_UNDECRYPTABLE,
				 .messages = bytes_of(b->mids, b->n * CONTENT_MID_LEN) };
}

/* If the outbox refuses the request, the next round repeats it. */
static void ask_own_devices(struct quipu *q, uint64_t author, const struct batch *b)
{
	struct content c = request_for(b);
	uint64_t seq;

	c.ref.sender = author;
	memcpy(c.ref.mid, b->mids[0], sizeof c.ref.mid);
	if (sessions_has_other_devices(q->sessions))
		sessions_send(q->sessions, q->account, &c, 0, &seq, NULL);
}

static void ask_author(struct quipu *q, uint64_t account, const struct batch *b)
{
	struct content c = request_for(b);
	uint64_t now_ms = runtime_steady_ms(q), seq;
	bool sent = sessions_send(q->sessions, account, &c, 0, &seq, NULL) == 0;

	for (size_t i = 0; i < b->n; i++) {
		if (sent)
			count_try(q, b->ids[i]);
		else
			db_exec(q->db, "UPDATE resend_requests SET due_ms = ? WHERE message = ?",
				"ii", now_ms + OUTBOX_RETRY_MS, b->ids[i]);
	}
}

/* Advances up to one batch of an account's due requests. Returns false if there was none. New
 * sessions come first, so that all requests of a round share one. */
static bool advance_requests(struct quipu *q, uint64_t account, uint64_t now_ms, bool renewed)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT message" DUE " AND account = ? AND renewed = ?"
				   " LIMIT ?",
				   "iiii", now_ms, account, renewed, CONTENT_MESSAGES_MAX);
	uint64_t ids[CONTENT_MESSAGES_MAX];
	struct batch b = { 0 };
	size_t n = 0;

	while (db_step(q->db, s))
		ids[n++] = db_u64(s, 0);
	for (size_t i = 0; i < n; i++)
		prepare_request(q, ids[i], renewed, &b);
	if (b.n && renewed)
		ask_author(q, account, &b);
	else if (b.n)
		ask_own_devices(q, account, &b);
	return n > 0 && !db_error(q->db);
}

/* Takes a token and returns 0, or returns the wait. A bucket that is full has no row. */
static uint64_t take_token(struct quipu *q, uint64_t account, uint64_t now_ms, uint32_t burst,
			   uint64_t refill_ms)
{
	uint64_t full_ms = min_u64(db_scalar(q->db,
					     "SELECT full_ms FROM resend_buckets WHERE account = ?",
					     "i", account),
				   now_ms + burst * refill_ms); /* the clock may have gone back */
	uint64_t wait_ms = token_bucket_take(&full_ms, now_ms, burst, refill_ms);

	db_exec(q->db, "REPLACE INTO resend_buckets VALUES(?, ?)", "ii", account, full_ms);
	return wait_ms;
}

/* Only the authors that were asked recently share a limit. */
uint64_t resend_take_round(struct quipu *q, uint64_t account)
{
	bool shared = db_scalar(q->db, "SELECT 1 FROM resend_buckets WHERE account = ?", "i",
				account) &&
		      !timeline_is_accepted(q, account);
	uint64_t now_ms = runtime_steady_ms(q);
	uint64_t wait_ms = take_token(q, account, now_ms, AUTHOR_BURST, AUTHOR_REFILL_MS);

	if (!wait_ms && shared &&
	    take_token(q, ALL_MEMBERS, now_ms, MEMBERS_BURST, MEMBERS_REFILL_MS))
		return AUTHOR_REFILL_MS;
	return wait_ms;
}

/* Postpones a round that exceeds a limit. */
static void pace_round(struct quipu *q, uint64_t account, uint64_t now_ms)
{
	uint64_t wait_ms;

	if (db_scalar(q->db, "SELECT 1" DUE " AND account = ? AND NOT renewed", "ii", now_ms,
		      account) &&
	    (wait_ms = resend_take_round(q, account)))
		db_exec(q->db,
			"UPDATE resend_requests SET due_ms = ? WHERE message IN"
			" (SELECT message" DUE " AND account = ? AND NOT renewed)",
			"iii", now_ms + wait_ms, now_ms, account);
}

/* Returns the row's next due_ms: 0 while consent is missing, or UINT64_MAX if it is done. The
 * session manager has renewed the session for the first try, unless the request was held. */
static uint64_t request_missed(struct quipu *q, const struct client_record *r, unsigned *tries,
			       uint64_t now_ms)
{
	struct content c = { .kind = CONTENT_RETRY,
			     .reason = CONTENT_MISSED,
			     .time_ms = r->time_ms };
	uint64_t wait_ms, seq;

	if (!sessions_may_request(q->sessions, r))
		return 0;
	wait_ms = resend_take_round(q, r->from);
	if (wait_ms)
		return now_ms + wait_ms;
	if (r->flags & CLIENT_RECORD_REQUEST || *tries)
		sessions_renew_session(q->sessions, r->from, r->device);
	if (sessions_send(q->sessions, r->from, &c, 0, &seq, NULL))
		return now_ms + OUTBOX_RETRY_MS;
	return ++*tries < MISSED_TRIES ? now_ms + (FIRST_REPEAT_MS << 2 * (*tries - 1)) :
					 UINT64_MAX;
}

static void send_missed_requests(struct quipu *q, uint64_t now_ms)
{
	if (!sessions_is_after_restore(q->sessions) &&
	    db_scalar(q->db, "SELECT 1 FROM resend_missed", "") && db_write(q->db))
		db_exec(q->db, "DELETE FROM resend_missed", "");
	for (;;) {
		sqlite3_stmt *s = db_query(q->db,
					   "SELECT account, device, held, tries, since_ms"
					   " FROM resend_missed WHERE due_ms BETWEEN 1 AND ?",
					   "i", now_ms);
		struct client_record r = { 0 };
		uint64_t due_ms;
		unsigned tries;

		if (!db_step(q->db, s))
			return;
		r.from = db_u64(s, 0);
		r.device = (uint32_t)db_u64(s, 1);
		r.flags = db_u64(s, 2) ? CLIENT_RECORD_REQUEST : 0;
		tries = (unsigned)db_u64(s, 3);
		r.time_ms = db_u64(s, 4);
		db_done(s);
		if (!db_write(q->db))
			return;
		due_ms = request_missed(q, &r, &tries, now_ms);
		if (!db_exec(q->db,
			     "UPDATE resend_missed SET due_ms = nullif(?, -1), tries = ?"
			     " WHERE account = ? AND device = ?",
			     "iiii", due_ms, tries, r.from, r.device))
			return;
	}
}

static void send_due_requests(struct quipu *q, uint64_t now_ms)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT DISTINCT account" DUE, "i", now_ms);
	struct buf accounts = BUF_INIT;

	while (db_step(q->db, s))
		buf_u64(&accounts, db_u64(s, 0));
	if (accounts.len)
		db_exec(q->db, "DELETE FROM resend_buckets WHERE full_ms <= ?", "i", now_ms);
	for (size_t at = 0; at < accounts.len && db_write(q->db); at += 8) {
		uint64_t account = get_u64(accounts.data + at);

		pace_round(q, account, now_ms);
		while (advance_requests(q, account, now_ms, false))
			;
		while (!sessions_renewal_pending(q->sessions, account) &&
		       advance_requests(q, account, now_ms, true))
			;
	}
	buf_release(&accounts);
}

void resend_send_requests(struct quipu *q)
{
	uint64_t now_ms = runtime_steady_ms(q);
	struct timeline *t = q->timeline;

	if (now_ms < t->requests_ms)
		return;
	/* The rest of the inbox may hold the answers, or further failures of the same session. */
	if (runtime_caught_up(q)) {
		send_missed_requests(q, now_ms);
		send_due_requests(q, now_ms);
	}
	t->requests_ms =
		db_scalar(q->db,
			  "SELECT min(due) FROM"
			  " (SELECT min(due_ms) AS due FROM resend_requests WHERE due_ms > 0"
			  " UNION ALL SELECT min(due_ms) FROM resend_missed WHERE due_ms > 0)",
			  "");
	if (!t->requests_ms)
		t->requests_ms = UINT64_MAX;
}

/* A request that is overdue waits for the network, whose events cause a poll. */
uint64_t resend_deadline_us(struct quipu *q)
{
	const struct timeline *t = q->timeline;
	uint64_t now_ms = runtime_steady_ms(q);

	if (t->requests_ms == UINT64_MAX || t->requests_ms <= now_ms)
		return t->answers_us ? t->answers_us : UINT64_MAX;
	return min_u64(clock_us(q->clock) + (t->requests_ms - now_ms) * 1000,
		       t->answers_us ? t->answers_us : UINT64_MAX);
}

/* ---- Receiving answers ------------------------------------------------------------------- */

/* A deletion answer holds a DELETE whose ID and reference both name the requested message. */
static bool is_deletion_answer(const struct msgrow *row, const struct content *c)
{
	return c->kind == CONTENT_DELETE && c->ref.sender == row->author &&
	       !memcmp(c->ref.mid, row->mid, sizeof row->mid);
}

/* The content names the conversation as the answering account sees it. That of a copy from this
 * account's other device is known only from its content. */
static bool matches_placeholder(struct quipu *q, const struct msgrow *row, const struct content *c,
				bool from_own_device)
{
	uint64_t to = from_own_device || is_group_id(row->conversation) ? row->conversation :
									  q->account;

	return (content_fits_class(c, msgrow_class(row)) || is_deletion_answer(row, c)) &&
	       content_matches_envelope(c, row->conversation ? to : c->conversation, row->mid) &&
	       is_group_id(c->conversation) == is_group_id(row->conversation);
}

static bool may_answer(struct quipu *q, const struct msgrow *row)
{
	return !is_group_id(row->conversation) ||
	       (author_may_resend(q, row) &&
		sessions_group_has_member(q->sessions, row->conversation, row->author));
}

/* The deletion may be the work of a thief. The row therefore stays a placeholder, which is not
 * exported, and which a copy from any device can still replace. */
static void mark_reported_deleted(struct quipu *q, struct msgrow *row)
{
	row->flags = (row->flags | ROW_REPORTED_DELETED) & ~(unsigned)ROW_UNREAD;
	row->updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, row);
}

/* The session manager defers another account's message until the group has admitted its sender. */
static bool may_have_sent_to_group(struct quipu *q, const struct client_record *lost,
				   const struct content *answer)
{
	const struct groupstate *s = sessions_group_state(q->sessions, lost->group);

	if (!answer->hash.len)
		return false;
	if (lost->from == q->account && (!s || s->epoch < answer->version))
		return true;
	return s && groupstate_may_send(s, lost->from, lost->cls);
}

/* A message of this age that has no row may have been erased here, and must not reappear. */
static bool may_have_outlived_tombstone(struct quipu *q, uint64_t time_ms)
{
	uint64_t now_ms = runtime_earliest_time_ms(q);

	return now_ms > time_ms && now_ms - time_ms >= TOMBSTONE_MS;
}

/* Stores the placeholder that the lost record would have left if it had been undecryptable. If the
 * answer cannot be accepted yet, the message is thus requested later. */
static void add_lost_record(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct client_record lost = *r;
	struct content resent;
	struct summary s;
	struct msgrow row;

	if (!c->lamport || c->ref.sender != r->from || !sessions_is_after_restore(q->sessions) ||
	    !content_read(&resent, &q->format, c->data))
		return;
	/* The server may have dropped the message for a block that it has lost. */
	if (contacts_is_blocked(q, r->from))
		return;
	memcpy(lost.mid, c->ref.mid, sizeof lost.mid);
	lost.lamport = min_u64(c->lamport, r->lamport);
	lost.time_ms = c->time_ms;
	lost.seq = 0;
	lost.cls = (uint8_t)content_resent_class(c, &resent);
	lost.group = is_group_id(resent.conversation) ? resent.conversation : 0;
	if (msgrow_find(q, r->from, c->ref.mid, &row)) {
		if (row.flags & ROW_IMPORTED)
			receive_announce(q, &row);
		if (q->send_receipts)
			receipts_enqueue(q, &row, false); /* the first one may be lost */
		receive_repeated(q, &lost);
		return;
	}
	if (may_have_outlived_tombstone(q, lost.time_ms))
		return;
	if (lost.group) {
		if (!may_have_sent_to_group(q, &lost, c))
			return;
		/* Only the server's own records show that a group needs no consent. */
		summary_get(q, lost.group, &s);
		lost.flags = sessions_group_state(q->sessions, lost.group) &&
					     !invitations_is_open(q, &s) ?
				     0 :
				     CLIENT_RECORD_REQUEST;
	}
	add_request(q, &lost, "");
}

/* The session manager has checked the sender's device against the group that `c` names. */
static void adopt_timestamp(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct client_record copy = *r;
	struct msgrow row;

	if (contacts_is_blocked(q, r->from) || !msgrow_find(q, r->from, c->ref.mid, &row) ||
	    c->group != receive_record_of(&row).group)
		return;
	memcpy(copy.mid, row.mid, sizeof copy.mid);
	copy.lamport = min_u64(c->lamport, r->lamport);
	copy.time_ms = c->time_ms;
	copy.cls = (uint8_t)msgrow_class(&row);
	copy.group = c->group;
	receive_repeated(q, &copy);
}

/* The message gets the place of the answer, unless receive_row() gives it the placeholder's. */
void resend_on_answer(struct quipu *q, const struct client_record *r, const struct content *c)
{
	bool own = r->from == q->account;
	struct client_record original;
	struct content resent;
	struct msgrow row;
	uint64_t ttl;

	if (!c->data.len) {
		adopt_timestamp(q, r, c);
		return;
	}
	add_lost_record(q, r, c);
	if (!msgrow_find(q, own ? c->ref.sender : r->from, c->ref.mid, &row) ||
	    !(ttl = db_scalar(q->db, "SELECT ttl + 1 FROM resend_requests WHERE message = ?", "i",
			      row.id)) ||
	    !(own || may_answer(q, &row)) || !content_read(&resent, &q->format, c->data) ||
	    !matches_placeholder(q, &row, &resent, own))
		return;
	/* Otherwise the server could hide a fork by damaging each message that crosses it. */
	if (c->hash.len && !sessions_group_compare(q->sessions, row.conversation, r->from,
						   c->version, c->hash.data))
		return;
	if (is_deletion_answer(&row, &resent)) {
		if (!own && !(row.flags & ROW_REPORTED_DELETED))
			mark_reported_deleted(q, &row);
		return;
	}
	resend_cancel(q, &row);
	original = receive_record_of(&row);
	original.ttl = (uint32_t)(ttl - 1);
	original.n = r->n;
	original.identity = own ? c->identity : r->identity;
	original.lamport = r->lamport;
	original.body = bytes_of(c->data.data, c->data.len);
	runtime_replay(q, &original, &resent);
}
