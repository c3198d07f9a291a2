/* Selects what a user's backup contains, and merges a backup into a device. The records are the
 * account state, then pinned keys, group titles and profiles, then the timeline from its newest
 * message. */
#include "client/content/text.h"
#include "client/history/backup.h"
#include "client/history/contact_records.h"
#include "client/runtime/runtime.h"
#include "client/sessions/account_state.h"
#include "client/timeline/export.h"

#include <inttypes.h>

enum { DELTA_MAX = 16384 }; /* bytes of settings per update; well within one message */
_Static_assert(2 * (size_t)CRDT_MAX <= ARCHIVE_RAW_MAX, "the account state must fit in a block");

/* Converts the error of a stream or of the host's file. */
static int fail(struct quipu_error *error, const char *action, const char *name, struct err *e)
{
	err_wrap(e, "cannot %s %s", action, name);
	if (e->code == ERR_PERM)
		return runtime_fail(error, QUIPU_ERR_PASSPHRASE, "passphrase", "%s", e->msg);
	if (e->code == ERR_CORRUPT)
		return runtime_fail(error, QUIPU_ERR_VERIFY, "backup-damaged", "%s", e->msg);
	return runtime_fail_err(error, e);
}

/* The same passphrase must give the same bytes on a different phone's keyboard. */
static int normalize_passphrase(struct buf *out, const char *passphrase, struct err *e)
{
	if (!passphrase || !*passphrase)
		return err_set(e, ERR_PERM, "the passphrase is empty");
	text_compose(out, bytes_text(passphrase));
	return 0;
}

static int check_account(struct quipu *q, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);

	return rv ? rv : runtime_leave(q, QUIPU_OK, error);
}

/* ---- Saving ------------------------------------------------------------------------------ */

struct saving {
	struct backup_stream stream;
	struct err err; /* the first error */
	uint64_t messages;
};

static void add_record(struct saving *s, enum archive_kind kind, struct bytes data)
{
	if (!s->err.code)
		backup_stream_add(&s->stream, kind, data, &s->err);
	s->messages += kind == ARCHIVE_MESSAGE;
}

static void add_contact(void *arg, struct bytes record)
{
	add_record(arg, ARCHIVE_CONTACT, record);
}

static void add_all(struct quipu *q, struct saving *s)
{
	struct timeline_cursor cursor = { 0 };
	struct buf b = BUF_INIT;
	enum timeline_record type;

	buf_reserve(&b, ARCHIVE_RAW_MAX);
	crdt_encode(runtime_account_state(q), &b);
	add_record(s, ARCHIVE_STATE, buf_bytes(&b));
	contacts_export(q, add_contact, s);
	while (!s->err.code && (type = timeline_export(q, &cursor, 0, &b)) != TIMELINE_RECORD_NONE)
		add_record(s, type == TIMELINE_RECORD_MESSAGE ? ARCHIVE_MESSAGE : ARCHIVE_TIMELINE,
			   buf_bytes(&b));
	prim_wipe_buf(&b);
}

static int add_snapshot(struct quipu *q, struct saving *s, struct quipu_error *error)
{
	/* SQLite keeps its read snapshot for as long as any statement is in progress. */
	sqlite3_stmt *snapshot = db_query(q->db, "SELECT 1 FROM sqlite_schema", "");
	int rv;

	db_step(q->db, snapshot);
	rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	if (!rv)
		add_all(q, s);
	db_done(snapshot);
	return rv ? rv : runtime_leave(q, QUIPU_OK, error);
}

int history_backup(struct quipu *q, const struct backup_file *file, const char *name,
		   const char *passphrase, uint64_t *messages, struct quipu_error *error)
{
	struct saving s = { .stream.file = file };
	struct buf secret = BUF_INIT;
	int rv = check_account(q, error);

	if (rv)
		return rv;
	if (!normalize_passphrase(&secret, passphrase, &s.err) &&
	    !backup_stream_create(&s.stream, q->account, buf_bytes(&secret), key_wrap_moderate,
				  q->rand, &s.err))
		rv = add_snapshot(q, &s, error);
	if (!rv && (s.err.code || backup_stream_finish(&s.stream, &s.err)))
		rv = fail(error, "write the backup", name, &s.err);
	if (messages)
		*messages = s.messages;
	prim_wipe_buf(&secret);
	backup_stream_release(&s.stream);
	return rv;
}

/* ---- Restoring the account state --------------------------------------------------------- */

/* Returns true if the state has an entry for the key, even one that records a removal. */
static bool has_key(const struct crdt *state, const struct crdt_entry *entry)
{
	size_t i;

	if (entry->type != CRDT_TYPE_ORSET)
		return crdt_find(state, entry->table, entry->key);
	for (i = crdt_first(state, entry->table);
	     i < state->n && state->entries[i]->table == entry->table; i++) {
		struct bytes key = state->entries[i]->key;

		if (key.len == entry->key.len && memcmp(key.data, entry->key.data, key.len) == 0)
			return true;
	}
	return false;
}

/* Adds an entry of the backup to `delta`, unless the account has a setting of its own for it. The
 * profile version is left out, because it describes what the server holds. */
static bool add_if_missing(struct crdt *delta, const struct crdt *state,
			   const struct crdt_entry *entry)
{
	const struct crdt_entry *current;

	if (entry->table >= CRDT_TABLES || entry->table == CRDT_PROFILE || entry->removed)
		return false;
	if (entry->type == CRDT_TYPE_MAX) {
		current = crdt_find(state, entry->table, entry->key);
		if (current && current->number >= entry->number)
			return false;
		crdt_raise(delta, entry->table, entry->key, entry->number);
	} else if (has_key(state, entry) || (entry->type == CRDT_TYPE_LWW && !entry->value.len)) {
		return false;
	} else if (entry->type == CRDT_TYPE_LWW) {
		crdt_write(delta, entry->table, entry->key, entry->value);
	} else {
		crdt_add(delta, entry->table, entry->key);
	}
	return true;
}

/* The settings are written as new updates, so that they reach the account's other devices. */
static int restore_state(struct quipu *q, const struct crdt *saved, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);
	struct err e;
	size_t i = 0;

	if (rv)
		return rv;
	while (!rv && q->sessions && i < saved->n) {
		const struct crdt *state = account_state_get(q->sessions);
		struct crdt delta;
		size_t size = 0;

		crdt_init(&delta);
		for (; i < saved->n && size < DELTA_MAX; i++)
			if (add_if_missing(&delta, state, saved->entries[i]))
				size += 32 + saved->entries[i]->key.len +
					saved->entries[i]->value.len;
		if (account_state_update(q->sessions, &delta, &e))
			rv = runtime_fail_err(error, &e);
		crdt_release(&delta);
	}
	return runtime_leave(q, rv, error);
}

/* ---- Restoring --------------------------------------------------------------------------- */

struct restoring {
	struct backup_stream stream;
	struct buf records;
	struct crdt state;
	uint64_t messages, invalid;
};

/* Authenticates the whole file, and decodes the account state in it. */
static int verify_file(struct restoring *r, struct err *e)
{
	struct archive_record record;
	bool end = false;
	int rv = 0;

	while (!rv && !end && !(rv = backup_stream_next(&r->stream, &r->records, &end, e))) {
		struct cursor c = cursor_of(r->records.data, r->records.len);

		while (!rv && archive_next(&c, &record))
			if (record.kind == ARCHIVE_STATE && !r->state.n)
				rv = crdt_decode(&r->state, record.data.data, record.data.len, e);
	}
	return rv == ERR_FORMAT ? err_set(e, ERR_CORRUPT, "its settings are malformed") : rv;
}

static int merge_block(struct quipu *q, struct restoring *r, struct quipu_error *error)
{
	struct cursor c = cursor_of(r->records.data, r->records.len);
	struct archive_record record;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	while (db_write(q->db) && archive_next(&c, &record)) {
		enum timeline_record result = TIMELINE_RECORD_NONE;

		if (record.kind == ARCHIVE_CONTACT)
			contacts_import(q, record.data, true);
		else if (record.kind == ARCHIVE_MESSAGE || record.kind == ARCHIVE_TIMELINE)
			result = timeline_import(q, record.data);
		r->messages += result == TIMELINE_RECORD_MESSAGE;
		r->invalid += result == TIMELINE_RECORD_INVALID;
	}
	return runtime_leave(q, QUIPU_OK, error);
}

static int restore_file(struct quipu *q, struct restoring *r, const char *name,
			struct quipu_error *error)
{
	bool end = false;
	struct err e;
	int rv;

	if (r->stream.account != q->account)
		return runtime_fail(error, QUIPU_ERR_DENIED, "other-account",
				    "cannot restore %s: it is a backup of account %016" PRIx64
				    ", but this is account %016" PRIx64,
				    name, r->stream.account, q->account);
	if (verify_file(r, &e))
		return fail(error, "restore", name, &e);
	rv = restore_state(q, &r->state, error);
	while (!rv && !end)
		rv = backup_stream_next(&r->stream, &r->records, &end, &e) ?
			     fail(error, "restore", name, &e) :
			     merge_block(q, r, error);
	if (!rv && r->invalid)
		rv = runtime_fail(error, QUIPU_ERR_VERIFY, "backup-damaged",
				  "cannot restore all of %s: %" PRIu64
				  " of its records are malformed; the others were restored",
				  name, r->invalid);
	return rv;
}

int history_restore(struct quipu *q, const struct backup_file *file, const char *name,
		    const char *passphrase, uint64_t *messages, struct quipu_error *error)
{
	struct restoring r = { .stream.file = file };
	struct buf secret = BUF_INIT;
	struct err e;
	int rv = check_account(q, error);

	if (rv)
		return rv;
	crdt_init(&r.state);
	if (normalize_passphrase(&secret, passphrase, &e) ||
	    backup_stream_open(&r.stream, buf_bytes(&secret), &e))
		rv = fail(error, "restore", name, &e);
	else
		rv = restore_file(q, &r, name, error);
	if (messages)
		*messages = r.messages;
	crdt_release(&r.state);
	prim_wipe_buf(&r.records);
	prim_wipe_buf(&secret);
	backup_stream_release(&r.stream);
	return rv;
}
