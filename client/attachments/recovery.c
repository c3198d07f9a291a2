/* Recovers the attachments that the server has deleted.
 *
 * A device that finds an object missing sends CONTENT_ATTACHMENT_QUERY to the author of the message
 * and to its own account. A device that has the file uploads it again, unless the server has a copy
 * that it knows of, and names the object in CONTENT_ATTACHMENT_ANSWER. The bytes are the same, so
 * the key and the digest of the original pointer still apply, and a false answer only wastes a
 * download. A device that forwards an attachment does the same without being asked, and sends
 * CONTENT_ATTACHMENT_MOVED to the conversation if it had to upload.
 *
 * All three name the message and the file's fingerprint, which only a holder of the pointer can
 * compute. `attachment_resends` has the queries that this device has yet to answer. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "client/attachments/catalog.h"
#include "client/attachments/downloads.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/put.h"
#include "client/attachments/recovery.h"
#include "client/attachments/transfers.h"
#include "client/attachments/tus.h"
#include "client/quipu_devices.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/rows.h"

#include <stdio.h>

#define TTL_S (30 * 86400)
#define QUERY_WAIT_MS (TTL_S * 1000ull)
#define QUERY_INTERVAL_MS 60000ull /* between two queries for one attachment */
#define REFUSAL_WAIT_MS 10000	   /* for this account's other devices, once the author refuses */
#define RETRY_MS 60000ull
#define HELD ((uint64_t)INT64_MAX) /* due_ms of a query to an author who lacks consent */
#define QUERIES_PER_RUN 32
/* Answers that lead to a download, until the user asks again. The author can use up only the first
 * ones, so that this account's devices get their turn. */
#define AUTHOR_ANSWERS_MAX 4
#define ANSWERS_MAX 8

#define RESENDS_ACTIVE_MAX 2
#define RESENDS_MAX 4096 /* rows beyond which contacts are ignored; other members at half */
#define RESENDS_PER_ACCOUNT_MAX 256
#define FORWARD 0 /* in place of the account that has asked */

/* Identifies an attachment on all devices. */
struct reference {
	uint64_t author;
	uint8_t mid[CONTENT_MID_LEN], fingerprint[SHA256_LEN];
};

struct resend {
	struct runtime_op op;
	struct list link; /* in attachments.resends, until it has ended */
	uint64_t id, account, expires_ms;
	struct reference reference;
	uint8_t object[16]; /* the one that is being checked */
	bool uploading;
	struct put put;
};

struct recovery {
	struct list active; /* struct resend */
	bool queries_held;  /* some wait until the user accepts their conversation */
	uint64_t due_ms;    /* steady time at which a query or an answer is next due */
};

struct recovery *recovery_new(void)
{
	struct recovery *all = xcalloc(1, sizeof *all);

	list_init(&all->active);
	return all;
}

/* ---- References -------------------------------------------------------------------------- */

static void reference_of(struct reference *ref, const struct msgrow *message,
			 const struct attachment *a)
{
	ref->author = message->author;
	memcpy(ref->mid, message->mid, sizeof ref->mid);
	files_fingerprint(ref->fingerprint, a);
}

/* Reads a pointer without its ranges. Returns false if its message was deleted or has expired. */
static bool load_pointer(struct quipu *q, uint64_t attachment, struct attachment *a)
{
	struct buf storage = BUF_INIT;
	bool found = timeline_get_attachment(q, attachment, a, &storage);

	prim_wipe_buf(&storage);
	return found;
}

static bool resolve(struct quipu *q, const struct reference *ref, struct msgrow *message,
		    struct attachment_row *row)
{
	uint64_t file = files_find_fingerprint(q, ref->fingerprint);

	if (!file || !msgrow_find(q, ref->author, ref->mid, message) || msgrow_never_left(message))
		return false;
	for (uint64_t id = message->attachment; catalog_get(q, id, row); id++)
		if (row->message != message->id || row->file == file)
			return row->message == message->id;
	return false;
}

/* `object` may be NULL. Returns false if the outbox has no space for the destination now. */
static bool send_about(struct quipu *q, enum content_kind kind, uint64_t to,
		       const struct reference *ref, const uint8_t *object)
{
	struct content c = { .kind = kind,
			     .ref.sender = ref->author,
			     .hash = bytes_of(ref->fingerprint, sizeof ref->fingerprint),
			     .data = bytes_of(object, object ? 16 : 0) };
	uint64_t id;

	memcpy(c.ref.mid, ref->mid, sizeof c.ref.mid);
	return sessions_send(q->sessions, to, &c, TTL_S, &id, NULL) != ERR_FULL;
}

bool recovery_has_other_devices(struct quipu *q)
{
	struct quipu_devices *devices;
	bool others = quipu_get_devices(q, &devices, NULL) == QUIPU_OK && devices->n > 1;

	quipu_free(devices);
	return others;
}

/* ---- Asking ------------------------------------------------------------------------------ */

static bool may_query_author(struct quipu *q, const struct attachment_row *row)
{
	return row->author != q->account && row->answers < AUTHOR_ANSWERS_MAX;
}

bool recovery_try_other_copy(struct quipu *q, struct attachment_row *row, bool retry)
{
	uint8_t object[sizeof row->object];
	struct attachment a;
	bool found;

	memcpy(object, row->object, sizeof object);
	found = load_pointer(q, row->id, &a) &&
		q->attachments->find_other_copy(q, &a, retry, object);
	prim_wipe(&a, sizeof a);
	if (found)
		catalog_set_object(q, row, object, false);
	return found;
}

void recovery_on_expired(struct quipu *q, struct attachment_row *row)
{
	bool may_query = may_query_author(q, row) ||
			 (row->answers < ANSWERS_MAX && recovery_has_other_devices(q));

	if (row->step == FETCH_QUERIED &&
	    row->due_ms > runtime_steady_ms(q) + QUERY_WAIT_MS - QUERY_INTERVAL_MS)
		catalog_set_step(q, row, FETCH_QUERIED, row->due_ms);
	else
		catalog_set_step(q, row, may_query ? FETCH_EXPIRED : FETCH_FAILED, 0);
}

/* The author would name the same object again. */
void recovery_on_wrong_data(struct quipu *q, struct attachment_row *row)
{
	if (row->answers < AUTHOR_ANSWERS_MAX)
		row->answers = AUTHOR_ANSWERS_MAX;
	recovery_on_expired(q, row);
}

static void send_queries(struct quipu *q, struct attachment_row *row)
{
	bool to_author = may_query_author(q, row);
	bool to_self = recovery_has_other_devices(q), sent;
	struct reference ref;
	struct msgrow message;
	struct attachment a;

	if (!(to_author || to_self) || !msgrow_get(q, row->message, &message) ||
	    !load_pointer(q, row->id, &a)) {
		catalog_set_step(q, row, FETCH_FAILED, 0);
		return;
	}
	reference_of(&ref, &message, &a);
	prim_wipe(&a, sizeof a);
	/* An author whose outbox is full must not keep this account's devices from being asked. */
	sent = !to_self || send_about(q, CONTENT_ATTACHMENT_QUERY, q->account, &ref, NULL);
	if (to_author && !limits_has_consent(q, row->conversation, row->author)) {
		catalog_set_step(q, row, FETCH_EXPIRED,
				 sent ? HELD : runtime_steady_ms(q) + 10 * RETRY_MS);
		return;
	}
	sent &= !to_author || send_about(q, CONTENT_ATTACHMENT_QUERY, row->author, &ref, NULL);
	catalog_set_step(q, row, sent ? FETCH_QUERIED : FETCH_EXPIRED,
			 runtime_steady_ms(q) + (sent ? QUERY_WAIT_MS : 10 * RETRY_MS));
}

#define OF_RECOVERY " FROM attachments INDEXED BY attachments_recovery WHERE step IN (2, 3)"

/* Consent changes without notice. Only attachments that the user has opened are held, so there are
 * few. Releasing one causes another run. */
static void release_held_query(struct quipu *q)
{
	sqlite3_stmt *s = db_query(
		q->db, "SELECT id, conversation, author" OF_RECOVERY " AND due_ms = ?", "i", HELD);
	struct attachment_row row;
	uint64_t id = 0;

	q->attachments->recovery->queries_held = false;
	while (db_step(q->db, s)) {
		q->attachments->recovery->queries_held = true;
		if (!id && limits_has_consent(q, db_u64(s, 1), db_u64(s, 2)))
			id = db_u64(s, 0);
	}
	if (id && db_write(q->db) && catalog_get(q, id, &row) && row.due_ms == HELD)
		catalog_set_step(q, &row, FETCH_EXPIRED, 0);
}

static void poll_queries(struct quipu *q)
{
	struct attachment_row row;

	for (unsigned i = 0; i < QUERIES_PER_RUN; i++) {
		uint64_t id = db_scalar(q->db, "SELECT id" OF_RECOVERY " AND due_ms <= ?", "i",
					runtime_steady_ms(q));

		if (!id || !db_write(q->db) || !catalog_get(q, id, &row))
			return;
		if (row.step == FETCH_EXPIRED)
			send_queries(q, &row);
		else if (row.step == FETCH_QUERIED)
			catalog_set_step(q, &row, FETCH_FAILED, 0);
	}
}

static void on_answer(struct quipu *q, const struct client_record *r, const struct reference *ref,
		      struct bytes object)
{
	struct attachment_row row;
	struct msgrow message;

	if ((r->from != ref->author && r->from != q->account) || !resolve(q, ref, &message, &row))
		return;
	if (object.len == sizeof row.object) {
		bool own = r->from == q->account;

		if ((row.stored && !own) ||
		    (row.step < FETCH_EXPIRED && !memcmp(row.object, object.data, object.len)) ||
		    row.answers >= (own ? ANSWERS_MAX : AUTHOR_ANSWERS_MAX))
			return;
		row.answers += !row.stored;
		memcpy(row.object, object.data, sizeof row.object);
		catalog_set_step(q, &row, row.step == FETCH_NONE ? FETCH_NONE : FETCH_QUEUED, 0);
	} else if (row.step == FETCH_QUERIED && r->from == message.author &&
		   r->device == message.device) {
		/* The author's other devices are less likely to have it. They can still answer. */
		catalog_set_step(q, &row, FETCH_QUERIED,
				 runtime_steady_ms(q) +
					 (recovery_has_other_devices(q) ? REFUSAL_WAIT_MS : 0));
	}
}

/* ---- Accepting queries ------------------------------------------------------------------- */

/* Only the author's account answers others, and only those who are still in the conversation. */
static bool may_ask(struct quipu *q, uint64_t account, const struct reference *ref)
{
	struct msgrow message;

	if (account == q->account || account == FORWARD)
		return true;
	if (ref->author != q->account)
		return false;
	if (!msgrow_find(q, ref->author, ref->mid, &message))
		message.conversation = account; /* the answer will be a refusal */
	if (!limits_has_consent(q, message.conversation, account))
		return false;
	if (!is_group_id(message.conversation))
		return account == message.conversation;
	return sessions_group_has_member(q->sessions, message.conversation, account);
}

static bool has_space_for(struct quipu *q, uint64_t account)
{
	uint64_t queued = db_scalar(
		q->db, "SELECT count(*) FROM attachment_resends WHERE account = ?", "i", account);

	if (account == FORWARD || account == q->account)
		return account == FORWARD || queued < RESENDS_MAX;
	return queued < RESENDS_PER_ACCOUNT_MAX &&
	       db_scalar(q->db, "SELECT count(*) FROM attachment_resends", "") <
		       RESENDS_MAX / (timeline_is_accepted(q, account) ? 1 : 2);
}

static void add_resend(struct quipu *q, uint64_t account, const struct reference *ref)
{
	if (!has_space_for(q, account))
		return;
	db_exec(q->db, "INSERT OR IGNORE INTO attachment_resends VALUES(NULL, ?, ?, ?, ?, ?, 0)",
		"iibbi", account, ref->author, DB_BLOB(ref->mid, sizeof ref->mid),
		DB_BLOB(ref->fingerprint, sizeof ref->fingerprint),
		runtime_steady_ms(q) + QUERY_WAIT_MS);
	attachments_wake(q);
}

void recovery_on_forward(struct quipu *q, const struct msgrow *message, const struct attachment *a)
{
	struct reference ref;

	reference_of(&ref, message, a);
	add_resend(q, FORWARD, &ref);
}

bool recovery_is_forwarding(struct quipu *q, uint64_t file)
{
	return db_scalar(q->db,
			 "SELECT 1 FROM attachment_resends WHERE account = ?"
			 " AND fingerprint = (SELECT fingerprint FROM files WHERE id = ?)",
			 "ii", FORWARD, file);
}

void recovery_on_fetch_ended(struct quipu *q, uint64_t file)
{
	db_exec(q->db,
		"UPDATE attachment_resends SET due_ms = 0 WHERE due_ms <> 0 AND due_ms <= ?"
		" AND fingerprint = (SELECT fingerprint FROM files WHERE id = ?)",
		"ii", runtime_steady_ms(q) + 10 * RETRY_MS, file);
}

void recovery_on_record(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct reference ref = { .author = c->ref.sender };

	if ((c->kind != CONTENT_ATTACHMENT_QUERY && c->kind != CONTENT_ATTACHMENT_ANSWER &&
	     c->kind != CONTENT_ATTACHMENT_MOVED) ||
	    c->hash.len != sizeof ref.fingerprint || !r->from || !db_write(q->db))
		return;
	memcpy(ref.mid, c->ref.mid, sizeof ref.mid);
	memcpy(ref.fingerprint, c->hash.data, sizeof ref.fingerprint);
	if (c->kind != CONTENT_ATTACHMENT_QUERY)
		on_answer(q, r, &ref, c->data);
	else if (may_ask(q, r->from, &ref))
		add_resend(q, r->from, &ref);
}

/* ---- Answering --------------------------------------------------------------------------- */

static void stop(struct runtime_op *op)
{
	struct resend *r = (struct resend *)op;

	if (list_empty(&r->link))
		return;
	list_remove(&r->link);
	put_stop(&r->put);
	runtime_op_succeed(op);
	attachments_wake(op->q);
}

/* An author can make this account's devices ask each other, so it pays for those uploads too. */
static uint64_t payer_of(const struct resend *r)
{
	return r->account == r->op.q->account ? r->reference.author : r->account;
}

static bool has_expired(const struct resend *r)
{
	return runtime_steady_ms(r->op.q) >= r->expires_ms;
}

static void postpone(struct resend *r, uint64_t until_ms)
{
	db_exec(r->op.q->db, "UPDATE attachment_resends SET due_ms = ? WHERE id = ?", "ii",
		until_ms, r->id);
	stop(&r->op);
}

static void forget(struct resend *r)
{
	db_exec(r->op.q->db, "DELETE FROM attachment_resends WHERE id = ?", "i", r->id);
	stop(&r->op);
}

static void answer(struct resend *r, enum content_kind kind, uint64_t to, const uint8_t *object)
{
	if (send_about(r->op.q, kind, to, &r->reference, object) || has_expired(r))
		forget(r);
	else
		postpone(r, runtime_steady_ms(r->op.q) + RETRY_MS);
}

static void refuse(struct resend *r)
{
	if (r->account == FORWARD || r->account == r->op.q->account)
		forget(r);
	else
		answer(r, CONTENT_ATTACHMENT_ANSWER, r->account, NULL);
}

/* Checks at each step that the query may still be served. Otherwise it ends the resend. */
static bool load(struct resend *r, struct msgrow *message, struct attachment_row *row,
		 struct attachment *a)
{
	struct quipu *q = r->op.q;
	bool loaded = false;

	if (!may_ask(q, r->account, &r->reference))
		forget(r);
	else if (!resolve(q, &r->reference, message, row) || !load_pointer(q, row->id, a) ||
		 (r->account == q->account && !row->stored))
		refuse(r);
	else
		loaded = !r->op.finished;
	prim_wipe(a->key, sizeof a->key);
	return loaded;
}

/* The recipients of a forward need no notice if the pointer that they have is still good. */
static void supply(struct resend *r, const struct msgrow *message, const struct attachment *a,
		   const uint8_t object[16])
{
	if (r->account != FORWARD)
		answer(r, CONTENT_ATTACHMENT_ANSWER, r->account, object);
	else if (message->task != TASK_QUEUED &&
		 timeline_is_accepted(r->op.q, message->conversation) &&
		 (r->uploading || memcmp(object, a->object, sizeof a->object) != 0))
		answer(r, CONTENT_ATTACHMENT_MOVED, message->conversation, object);
	else
		forget(r);
}

static void fail_upload(struct resend *r, uint64_t message, int code, const char *cause)
{
	struct quipu_error error;
	struct quipu_event warning = { .type = QUIPU_EVENT_WARNING,
				       .id = message,
				       .error = &error };

	if (r->account == FORWARD) {
		runtime_fail(&error, code, "upload-failed", "cannot upload a forwarded file: %s",
			     cause);
		runtime_emit(r->op.q, &warning);
	}
	refuse(r);
}

static void poll_resend(struct runtime_op *op)
{
	struct resend *r = (struct resend *)op;
	struct quipu *q = op->q;
	struct attachment_row row;
	struct msgrow message;
	struct quipu_error cause;
	struct attachment a;
	int rv;

	if (!r->uploading || !load(r, &message, &row, &a))
		return;
	rv = put_poll(&r->put, &cause);
	if (rv == QUIPU_OK && db_write(q->db) && catalog_get(q, row.id, &row)) {
		memcpy(row.object, r->put.tus.object, sizeof row.object);
		db_exec(q->db, "UPDATE attachments SET object = ? WHERE file = ?", "bi",
			DB_BLOB(row.object, sizeof row.object), row.file);
		supply(r, &message, &a, row.object);
	} else if (rv != QUIPU_OK && rv != QUIPU_ERR_BUSY) {
		fail_upload(r, message.id, rv, cause.message);
	}
}

static bool is_being_obtained(struct quipu *q, uint64_t file)
{
	return downloads_is_active(q, file) ||
	       db_scalar(q->db, "SELECT 1 FROM attachments WHERE file = ? AND step IN (1, 2, 3)",
			 "i", file);
}

static void on_object_checked(struct runtime_op *op, const struct runtime_response *response)
{
	struct resend *r = (struct resend *)op;
	bool gone = response->status == 404 || response->status == 410 || response->status == 412;
	struct quipu *q = op->q;
	struct attachment_row row;
	struct msgrow message;
	struct attachment a;

	if (!load(r, &message, &row, &a))
		return;
	if (!tus_is_from_gateway(response->http) || !(response->ok || gone)) {
		if (has_expired(r))
			fail_upload(r, message.id, QUIPU_ERR_SERVER, "the server is unavailable");
		else
			postpone(r, runtime_steady_ms(q) + RETRY_MS);
	} else if (response->ok) {
		supply(r, &message, &a, r->object);
	} else if (row.stored) {
		if (r->account != FORWARD)
			limits_charge(q, BUDGET_RESEND, payer_of(r), row.size);
		r->uploading = true;
		put_start(&r->put, row.file, &a, NULL);
		tus_replace(&r->put.tus, r->object);
	} else if (is_being_obtained(q, row.file) && !has_expired(r)) {
		postpone(r, runtime_steady_ms(q) +
				    10 * RETRY_MS); /* or until recovery_on_fetch_ended() */
	} else {
		fail_upload(r, message.id, QUIPU_ERR_NOT_FOUND,
			    "it has expired, and this device has no copy");
	}
}

static void begin(struct resend *r)
{
	struct quipu *q = r->op.q;
	uint64_t until_ms = r->account == FORWARD ?
				    0 :
				    limits_exhausted_until(q, BUDGET_RESEND, payer_of(r));
	struct attachment_row row;
	struct msgrow message;
	struct attachment a;
	char path[64], digest[2 * SHA256_LEN + 1], headers[96];

	if (until_ms) {
		postpone(r, until_ms);
		return;
	}
	if (r->account != FORWARD)
		limits_charge(q, BUDGET_RESEND, payer_of(r), 0);
	if (!load(r, &message, &row, &a))
		return;
	memcpy(r->object, row.object, sizeof r->object);
	tus_object_path(path, r->object);
	/* The author may have named an object with other data. Its ETag is its digest. */
	hex_encode(digest, a.digest, sizeof a.digest);
	snprintf(headers, sizeof headers, "If-Match: \"%s\"\r\n", digest);
	runtime_op_request(
		&r->op,
		&(struct runtime_request){ .method = "HEAD", .path = path, .headers = headers },
		on_object_checked);
}

static void start(struct quipu *q, sqlite3_stmt *s)
{
	static const struct runtime_op_type type = { .size = sizeof(struct resend),
						     .needs = RUNTIME_ACTIVE,
						     .poll = poll_resend,
						     .release = stop };
	struct resend *r = runtime_op_start(q, &type, NULL);
	struct bytes mid = db_blob(s, 3), fingerprint = db_blob(s, 4);

	if (r) {
		list_append(&q->attachments->recovery->active, &r->link);
		r->put.q = q;
		r->id = db_u64(s, 0);
		r->account = db_u64(s, 1);
		r->reference.author = db_u64(s, 2);
		r->expires_ms = db_u64(s, 5);
		if (mid.len == CONTENT_MID_LEN && fingerprint.len == SHA256_LEN) {
			memcpy(r->reference.mid, mid.data, mid.len);
			memcpy(r->reference.fingerprint, fingerprint.data, fingerprint.len);
		}
	}
	db_done(s);
	if (r)
		begin(r);
}

/* An expired forward gets a last attempt, so that its failure is reported. */
#define OF_EXPIRED " FROM attachment_resends WHERE expires_ms <= ? AND account <> 0"

/* One account gets one of the slots at most, so that its large files hold up no other's. */
static void poll_resends(struct quipu *q)
{
	struct list *active = &q->attachments->recovery->active;
	bool idle = list_empty(active);
	sqlite3_stmt *s;

	static_assert(RESENDS_ACTIVE_MAX == 2, "the query excludes one account");
	if (!idle && active->next != active->prev)
		return;
	if (db_scalar(q->db, "SELECT 1" OF_EXPIRED, "i", runtime_steady_ms(q)))
		db_exec(q->db, "DELETE" OF_EXPIRED, "i", runtime_steady_ms(q));
	s = db_query(
		q->db,
		"SELECT id, account, author, mid, fingerprint, expires_ms FROM attachment_resends"
		" WHERE due_ms <= ? AND account <> ? ORDER BY id",
		"ii", runtime_steady_ms(q),
		idle ? UINT64_MAX : container_of(active->next, struct resend, link)->account);
	if (db_step(q->db, s)) {
		start(q, s);
		attachments_wake(q);
	}
}

/* ---- Hooks ------------------------------------------------------------------------------- */

static uint64_t or_never(uint64_t ms)
{
	return ms ? ms : UINT64_MAX;
}

void recovery_poll(struct quipu *q)
{
	struct recovery *all = q->attachments->recovery;
	uint64_t now = runtime_steady_ms(q);

	/* The rest of the inbox may delete the message, remove the member or have the answer. */
	if (!runtime_caught_up(q))
		return;
	if (q->attachments->recovery_due || all->queries_held)
		release_held_query(q);
	if (q->attachments->recovery_due || now >= all->due_ms) {
		q->attachments->recovery_due = false;
		poll_queries(q);
		poll_resends(q);
		all->due_ms = min_u64(
			or_never(db_scalar(q->db,
					   "SELECT min(due_ms)" OF_RECOVERY " AND due_ms > ?", "i",
					   now)),
			or_never(db_scalar(
				q->db,
				"SELECT min(due_ms) FROM attachment_resends WHERE due_ms > ?", "i",
				now)));
	}
	/* The heartbeats of the connection cover longer waits. */
	if (all->due_ms - now <= RETRY_MS)
		attachments_reached(q, attachments_after_ms(q, all->due_ms - now));
}

void recovery_stop(struct quipu *q)
{
	LIST_FOREACH_SAFE(it, &q->attachments->recovery->active)
		stop(&container_of(it, struct resend, link)->op);
}

bool recovery_busy(struct quipu *q)
{
	LIST_FOREACH(it, &q->attachments->recovery->active)
		if (!container_of(it, struct resend, link)->put.tus.tries)
			return true;
	return q->attachments->recovery_due;
}
