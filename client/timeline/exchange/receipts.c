/* Delivery and read receipts. Any client process queues them in `due_receipts`, and the holder of
 * the device lock sends them in batches, at most once per second.
 *
 * Receipts reveal when the user is active, so they are sent only to contacts, to accounts that the
 * user has written to, and to the members of trusted groups: those that this account created or
 * posted in, or that a contact added it to. The receipts for a message request are withheld until
 * the user accepts it. */
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "client/contacts/contact_list.h"
#include "client/contacts/names.h"
#include "client/contacts/settings_cache.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/state.h"

#include <stdio.h>

#define QUEUE_MAX 4096	  /* receipts are best effort; any excess is dropped */
#define EARLY_MAX 1024	  /* receipts that wait for their messages; the oldest are dropped */
#define WITHHELD_MAX 1024 /* receipts for unaccepted requests; the oldest are dropped */
#define HOUR_MS 3600000ull
#define RETENTION_HOURS (30 * 24) /* the longest time for which a server keeps a message */
#define CHECK_BATCH 1024
#define INTERVAL_US 1000000
/* The server counts receipts against the user's messages to the same account. */
#define BATCH_BURST 60
#define BATCH_REFILL_US 5000000
/* Larger groups get no receipts, because each message would cause two from every member. */
#define MEMBERS_MAX 64

#define UNCONFIRMED_DEVICE " FROM unconfirmed_devices WHERE message = ? AND account = ? AND key = ?"

struct receipts {
	uint64_t check_us;    /* next time for receipts_check_unconfirmed() */
	uint64_t send_hour;   /* the last hour that was written to `send_hours`, or 0 */
	uint64_t receipts_us; /* earliest time of the next batch of receipts */
	uint64_t batches_us;  /* token bucket of those batches */
};

void receipts_open(struct quipu *q)
{
	q->timeline->receipts = runtime_alloc(q, sizeof(struct receipts));
}

void receipts_invalidate(struct quipu *q)
{
	q->timeline->receipts->send_hour = 0;
}

/* ---- Receiving --------------------------------------------------------------------------- */

bool receipts_add(struct quipu *q, struct msgrow *row, uint64_t account, bool read)
{
	unsigned before = row->flags;

	row->flags |= ROW_DELIVERED | (read ? ROW_READ : 0);
	if (!strcmp(row->problem, "unconfirmed"))
		row->problem[0] = 0;
	if (!is_group_id(row->conversation))
		return row->flags != before;
	return db_exec(q->db,
		       "INSERT INTO group_receipts VALUES(?, ?, ?)"
		       " ON CONFLICT DO UPDATE SET read = 1 WHERE excluded.read > read",
		       "iii", row->id, account, read);
}

struct receipt {
	uint64_t from;
	uint32_t device;
	bool read;
};

/* A device may have a group's history before it has the group's state. */
static bool is_recipient(struct quipu *q, uint64_t conversation, uint64_t account)
{
	const struct groupstate *state;

	if (!is_group_id(conversation))
		return account == conversation;
	state = runtime_group_state(q, conversation);
	return !state || groupstate_has_joined(state, account);
}

/* Only a recipient can confirm a message. One that is being cancelled is hidden, but returns if the
 * cancellation and the deletion both fail. */
static bool may_confirm(struct quipu *q, const struct receipt *r, const struct msgrow *row)
{
	bool cancelling = row->flags & ROW_CANCELLED && message_kind(row->kind).composed;

	return (msgrow_is_chat(row) || cancelling) && !(row->flags & ROW_REJECTED) &&
	       r->from != row->author && is_recipient(q, row->conversation, r->from);
}

static bool account_has_confirmed(struct quipu *q, const struct msgrow *row, uint64_t account)
{
	if (account == q->account || !(row->flags & ROW_DELIVERED))
		return false;
	return !is_group_id(row->conversation) ||
	       db_scalar(q->db, "SELECT 1 FROM group_receipts WHERE message = ? AND account = ?",
			 "ii", row->id, account);
}

/* The first receipt of an account fixes the set of its devices that may lack the message. A device
 * that is linked later gets the message with its account's history. Devices are identified by their
 * keys, because a thief of the account's identity key can list a new device under an old number. */
static void record_device(struct quipu *q, const struct receipt *r, const struct msgrow *row)
{
	bool first = !account_has_confirmed(q, row, r->from);
	struct sessions_peer_info peer;

	sessions_get_peer(q->sessions, r->from, &peer);
	for (unsigned i = 0; i < peer.devices; i++) {
		bool sender = peer.device[i].device == r->device;

		if (first && !sender)
			db_exec(q->db, "REPLACE INTO unconfirmed_devices VALUES(?, ?, ?)", "iib",
				row->id, r->from,
				DB_BLOB(peer.device[i].ik, sizeof peer.device[i].ik));
		else if (!first && sender)
			db_exec(q->db, "DELETE" UNCONFIRMED_DEVICE, "iib", row->id, r->from,
				DB_BLOB(peer.device[i].ik, sizeof peer.device[i].ik));
	}
}

bool receipts_device_may_lack(struct quipu *q, const struct msgrow *row, uint64_t account,
			      uint32_t device)
{
	struct sessions_peer_info peer;

	if (!account_has_confirmed(q, row, account))
		return true;
	sessions_get_peer(q->sessions, account, &peer);
	for (unsigned i = 0; i < peer.devices; i++)
		if (peer.device[i].device == device)
			return db_scalar(q->db, "SELECT 1" UNCONFIRMED_DEVICE, "iib", row->id,
					 account,
					 DB_BLOB(peer.device[i].ik, sizeof peer.device[i].ik));
	return false;
}

static void apply_receipt(struct quipu *q, const struct receipt *r, struct msgrow *row)
{
	if (!may_confirm(q, r, row))
		return;
	record_device(q, r, row);
	if (!receipts_add(q, row, r->from, r->read))
		return;
	row->updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, row);
}

/* A receipt can overtake the copy of its message from this account's other device. */
static void keep_early(struct quipu *q, const struct receipt *r, const uint8_t *mid)
{
	db_exec(q->db, "INSERT INTO early_receipts VALUES(NULL, ?, ?, ?, ?, ?)", "biiii",
		DB_BLOB(mid, CONTENT_MID_LEN), r->from, r->device, r->read,
		runtime_steady_ms(q) / HOUR_MS);
	db_exec(q->db,
		"DELETE FROM early_receipts WHERE id <= (SELECT max(id) FROM early_receipts) - ?",
		"i", EARLY_MAX);
}

void receipts_on_received(struct quipu *q, const struct client_record *r, const struct content *c)
{
	const struct receipt receipt = {
		r->from, r->device, c->kind == CONTENT_READ && settings_allow_read_receipts(q)
	};
	enum { UNCHECKED, KEEP, DROP } early = UNCHECKED; /* the check scans the groups */
	struct msgrow row;

	for (size_t i = 0; i < content_message_count(c); i++) {
		/* The conversation of an undecryptable copy is unknown. */
		if (msgrow_find(q, q->account, content_message(c, i), &row) && row.conversation) {
			apply_receipt(q, &receipt, &row);
			continue;
		}
		if (early == UNCHECKED)
			early = sessions_may_request(q->sessions, r) ? KEEP : DROP;
		if (early == KEEP)
			keep_early(q, &receipt, content_message(c, i));
	}
}

#define EXPIRED_EARLY " FROM early_receipts WHERE ? - hour > ?"

static void prune_early(struct quipu *q, uint64_t hour)
{
	if (db_scalar(q->db, "SELECT 1" EXPIRED_EARLY, "ii", hour, RETENTION_HOURS) &&
	    db_write(q->db))
		db_exec(q->db, "DELETE" EXPIRED_EARLY, "ii", hour, RETENTION_HOURS);
}

static bool take_early(struct quipu *q, const struct msgrow *row, struct receipt *r)
{
	sqlite3_stmt *s = db_query(
		q->db,
		"SELECT id, account, device, read FROM early_receipts WHERE mid = ? ORDER BY id",
		"b", DB_BLOB(row->mid, sizeof row->mid));
	uint64_t id;

	if (!db_step(q->db, s))
		return false;
	id = db_u64(s, 0);
	*r = (struct receipt){ db_u64(s, 1), (uint32_t)db_u64(s, 2), db_u64(s, 3) };
	db_done(s);
	return db_exec(q->db, "DELETE FROM early_receipts WHERE id = ?", "i", id);
}

void receipts_on_copy(struct quipu *q, struct msgrow *row)
{
	struct receipt receipt;

	if (row->author != q->account || !row->conversation)
		return;
	while (take_early(q, row, &receipt) && msgrow_get(q, row->id, row))
		apply_receipt(q, &receipt, row);
}

/* ---- Messages that no recipient confirms ------------------------------------------------- */

/* Anyone with the link can ask to join, so the accounts that are waiting do not count. */
static bool has_receipts(const struct groupstate *s)
{
	unsigned members = 0;

	for (uint32_t i = 0; i < s->n && members <= MEMBERS_MAX; i++)
		members += !s->waiting[i];
	return members > 1 && members <= MEMBERS_MAX;
}

static bool expects_receipt(struct quipu *q, const struct msgrow *row)
{
	const struct groupstate *state;

	if (!message_kind(row->kind).composed || row->lane != LANE_VISIBLE || row->deleted_by ||
	    row->flags & ROW_DELIVERED || row->problem[0])
		return false;
	if (!is_group_id(row->conversation))
		return row->conversation != q->account;
	state = runtime_group_state(q, row->conversation);
	return state && has_receipts(state);
}

void receipts_mark_unconfirmed(struct quipu *q, struct msgrow *row)
{
	if (!expects_receipt(q, row))
		return;
	snprintf(row->problem, sizeof row->problem, "unconfirmed");
	row->updated = counter_add(q, COUNTER_CHANGES, 1);
	msgrow_update(q, row);
}

void receipts_on_identity_change(struct quipu *q, uint64_t account)
{
	struct msgrow row = { .settled = counter_get(q, COUNTER_CHECKED) };

	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM messages INDEXED BY messages_settled"
				    " WHERE settled <> 0 AND settled > ? AND conversation = ?"
				    " ORDER BY settled",
				    "ii", row.settled, account),
			  &row))
		receipts_mark_unconfirmed(q, &row);
}

/* The inbox may hold receipts, so the check waits until it has been read. */
uint64_t receipts_check_us(struct quipu *q)
{
	return runtime_caught_up(q) ? q->timeline->receipts->check_us : UINT64_MAX;
}

/* `send_hours` dates the sent messages. Their own times come from the leaders of different shards,
 * and one wrong clock among those would hold up the check of all later messages. */
void receipts_on_settled(struct quipu *q, const struct msgrow *row)
{
	uint64_t hour = runtime_steady_ms(q) / HOUR_MS;

	if (hour != q->timeline->receipts->send_hour)
		db_exec(q->db, "INSERT OR IGNORE INTO send_hours VALUES(?, ?, ?)", "iii", hour,
			runtime_server_time_ms(q) / HOUR_MS, row->settled);
	q->timeline->receipts->send_hour = hour;
}

/* The server does not report that it has discarded a message, and must not reveal that its sender
 * is blocked. Each sent message is therefore checked once, in the order of settling, when no server
 * can still have it. Either clock can jump, so this device's and the server's must agree. */
void receipts_check_unconfirmed(struct quipu *q)
{
	uint64_t hour = runtime_steady_ms(q) / HOUR_MS, start, checked, recent;
	uint64_t server_hour = runtime_server_time_ms(q) / HOUR_MS;
	struct msgrow row;
	unsigned n = 0;

	if (clock_us(q->clock) < q->timeline->receipts->check_us || !runtime_caught_up(q))
		return;
	q->timeline->receipts->check_us = clock_us(q->clock) + 1000 * HOUR_MS;
	prune_early(q, hour);
	checked = start = counter_get(q, COUNTER_CHECKED);
	recent = db_scalar(q->db,
			   "SELECT min(settled) FROM send_hours"
			   " WHERE ?1 - hour <= ?3 OR abs(?2 - server_hour) <= ?3",
			   "iii", hour, server_hour, RETENTION_HOURS);
	for (; n < CHECK_BATCH; n++) {
		uint64_t id = db_scalar(q->db,
					"SELECT id FROM messages INDEXED BY messages_settled"
					" WHERE settled <> 0 AND settled > ? AND settled < ?"
					" ORDER BY settled",
					"ii", checked, recent ? recent : (uint64_t)INT64_MAX);

		if (!id || !db_write(q->db) || !msgrow_get(q, id, &row))
			break;
		checked = row.settled;
		receipts_mark_unconfirmed(q, &row);
	}
	if (checked != start) {
		counter_set(q, COUNTER_CHECKED, checked);
		db_exec(q->db, "DELETE FROM send_hours WHERE settled <= ?", "i", checked);
	}
	if (n == CHECK_BATCH)
		q->timeline->receipts->check_us = 0;
}

/* ---- Sending ----------------------------------------------------------------------------- */

static bool takes_receipt(struct quipu *q, const struct msgrow *row)
{
	return (message_kind(row->kind).composed || row->flags & ROW_KEPT) &&
	       row->lane == LANE_VISIBLE && row->author != q->account &&
	       !contacts_is_blocked(q, row->author);
}

static bool trusts_account(struct quipu *q, uint64_t account)
{
	struct summary s;

	summary_get(q, account, &s);
	return s.answered || contacts_is_saved(q, account);
}

static bool trusts_group_of(struct quipu *q, const struct msgrow *row)
{
	const struct groupstate *state;
	struct summary s;

	summary_get(q, row->conversation, &s);
	state = runtime_group_state(q, row->conversation);
	if (!state || !has_receipts(state) || message_is_request(q, &s, s.requested) ||
	    groupstate_role(state, row->author) == GROUP_ROLE_NONE ||
	    groupstate_role(state, q->account) == GROUP_ROLE_NONE)
		return false;
	return s.answered || s.inviter == q->account ||
	       (s.inviter && contacts_is_saved(q, s.inviter));
}

/* The table is only ever emptied as a whole, so its highest ID is its length. */
static uint64_t queue_length(struct quipu *q)
{
	return db_scalar(q->db, "SELECT max(id) FROM due_receipts", "");
}

static void withhold(struct quipu *q, const struct msgrow *row, bool read)
{
	db_exec(q->db, "INSERT INTO withheld_receipts VALUES(NULL, ?, ?, ?)", "iib", row->author,
		read, DB_BLOB(row->mid, sizeof row->mid));
	db_exec(q->db,
		"DELETE FROM withheld_receipts"
		" WHERE id <= (SELECT max(id) FROM withheld_receipts) - ?",
		"i", WITHHELD_MAX);
}

bool receipts_enqueue(struct quipu *q, const struct msgrow *row, bool read)
{
	bool in_group = is_group_id(row->conversation);

	if ((read && !settings_allow_read_receipts(q)) || !takes_receipt(q, row) ||
	    (in_group && !trusts_group_of(q, row)))
		return true;
	if (!in_group && !trusts_account(q, row->author)) {
		withhold(q, row, read);
		return true;
	}
	if (queue_length(q) >= QUEUE_MAX)
		return false;
	db_exec(q->db, "INSERT INTO due_receipts VALUES(NULL, ?, ?, ?)", "iib", row->author, read,
		DB_BLOB(row->mid, sizeof row->mid));
	return true;
}

/* A message that the user has deleted meanwhile gets no receipt. */
static void enqueue_withheld(struct quipu *q, uint64_t account)
{
	sqlite3_stmt *s = db_query(
		q->db, "SELECT read, mid FROM withheld_receipts WHERE account = ? ORDER BY id", "i",
		account);
	struct msgrow row;

	while (db_step(q->db, s))
		if (db_blob(s, 1).len == CONTENT_MID_LEN &&
		    msgrow_find(q, account, db_blob(s, 1).data, &row))
			receipts_enqueue(q, &row, db_u64(s, 0));
	db_exec(q->db, "DELETE FROM withheld_receipts WHERE account = ?", "i", account);
}

static void release_withheld(struct quipu *q)
{
	struct buf trusted = BUF_INIT;
	sqlite3_stmt *s;

	if (q->timeline->withheld_checked)
		return;
	q->timeline->withheld_checked = true;
	s = db_query(q->db, "SELECT DISTINCT account FROM withheld_receipts", "");
	while (db_step(q->db, s))
		if (trusts_account(q, db_u64(s, 0)))
			buf_u64(&trusted, db_u64(s, 0));
	for (size_t at = 0; at < trusted.len && db_write(q->db); at += 8)
		enqueue_withheld(q, get_u64(trusted.data + at));
	buf_release(&trusted);
}

bool receipts_due(struct quipu *q)
{
	return queue_length(q) > 0;
}

uint64_t receipts_deadline_us(struct quipu *q)
{
	uint64_t length = queue_length(q);

	if (length >= QUEUE_MAX / 2)
		return 0;
	/* The rest of the inbox may show that another device has blocked an author. */
	return length && delivery_state(q->engine) == DELIVERY_LIVE ?
		       q->timeline->receipts->receipts_us :
		       UINT64_MAX;
}

/* Errors are ignored, because they only lose the receipts. */
static void send_batch(struct quipu *q, uint64_t to, bool read, struct bytes mids)
{
	struct content c = { .kind = read ? CONTENT_READ : CONTENT_DELIVERED, .messages = mids };
	uint64_t seq;

	if (!contacts_is_blocked(q, to))
		sessions_send(q->sessions, to, &c, 0, &seq, NULL);
}

static void schedule_next_batch(struct quipu *q)
{
	struct receipts *t = q->timeline->receipts;
	uint64_t now = clock_us(q->clock);

	token_bucket_take(&t->batches_us, now, BATCH_BURST, BATCH_REFILL_US);
	t->receipts_us =
		now + max_u64(INTERVAL_US,
			      token_bucket_wait(t->batches_us, now, BATCH_BURST, BATCH_REFILL_US));
}

void receipts_send(struct quipu *q)
{
	uint8_t mids[CONTENT_MESSAGES_MAX * CONTENT_MID_LEN];
	uint64_t to = 0, read = 0;
	sqlite3_stmt *s;
	size_t n = 0;

	release_withheld(q);
	if (clock_us(q->clock) < receipts_deadline_us(q) || !db_write(q->db))
		return;
	schedule_next_batch(q);
	/* A read receipt implies delivery. */
	s = db_query(q->db,
		     "SELECT account, max(read) AND ?, mid FROM due_receipts WHERE length(mid) = 16"
		     " GROUP BY account, mid ORDER BY 1, 2, min(id)",
		     "i", settings_allow_read_receipts(q));
	while (db_step(q->db, s)) {
		if (n && (n == sizeof mids || to != db_u64(s, 0) || read != db_u64(s, 1))) {
			send_batch(q, to, read, bytes_of(mids, n));
			n = 0;
		}
		to = db_u64(s, 0);
		read = db_u64(s, 1);
		memcpy(mids + n, db_blob(s, 2).data, CONTENT_MID_LEN);
		n += CONTENT_MID_LEN;
	}
	if (n)
		send_batch(q, to, read, bytes_of(mids, n));
	db_exec(q->db, "DELETE FROM due_receipts", "");
}
