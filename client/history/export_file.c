/* Selects what an export file contains, and merges one into a device. The records are the
 * account state, then pinned keys, group titles and profiles, then the timeline from its newest
 * message. */
#include "client/content/text.h"
#include "client/history/export_file.h"
#include "client/history/contact_records.h"
#include "client/history/records.h"
#include "client/timeline/export.h"

#include <inttypes.h>

static_assert(2 * (size_t)CRDT_MAX <= ARCHIVE_RAW_MAX, "the account state must fit in a block");

/* Converts the error of a stream or of the host's file. */
static int fail(struct quipu_error *error, const char *action, const char *name, struct err *e)
{
	err_wrap(e, "cannot %s %s", action, name);
	if (e->code == ERR_PERM)
		return runtime_fail(error, QUIPU_ERR_PASSPHRASE, "passphrase", "%s", e->msg);
	if (e->code == ERR_CORRUPT)
		return runtime_fail(error, QUIPU_ERR_VERIFY, "export-damaged", "%s", e->msg);
	if (e->code == ERR_VERSION)
		return runtime_fail(error, QUIPU_ERR_VERSION, "not-an-export", "%s", e->msg);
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

/* ---- Exporting --------------------------------------------------------------------------- */

struct saving {
	struct export_stream stream;
	struct err err; /* the first error */
	uint64_t messages;
};

static void add_record(struct saving *s, enum archive_kind kind, struct bytes data)
{
	if (!s->err.code)
		export_stream_add(&s->stream, kind, data, &s->err);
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

int history_export(struct quipu *q, const struct export_file *file, const char *name,
		   const char *passphrase, uint64_t *messages, struct quipu_error *error)
{
	struct saving s = { .stream.file = file };
	struct buf secret = BUF_INIT;
	int rv = check_account(q, error);

	if (rv)
		return rv;
	if (!normalize_passphrase(&secret, passphrase, &s.err) &&
	    !export_stream_create(&s.stream, q->account, buf_bytes(&secret), key_wrap_moderate,
				  q->rand, &s.err))
		rv = add_snapshot(q, &s, error);
	if (!rv && (s.err.code || export_stream_finish(&s.stream, &s.err)))
		rv = fail(error, "export to", name, &s.err);
	if (messages)
		*messages = s.messages;
	prim_wipe_buf(&secret);
	export_stream_release(&s.stream);
	return rv;
}

/* ---- Importing --------------------------------------------------------------------------- */

struct importing {
	struct export_stream stream;
	struct buf records;
	struct history_counts counts;
};

static int verify_file(struct importing *r, struct err *e)
{
	bool end = false;
	int rv = 0;

	while (!rv && !end)
		rv = export_stream_next(&r->stream, &r->records, &end, e);
	return rv;
}

static int merge_block(struct quipu *q, struct importing *r, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	history_merge(q, buf_bytes(&r->records), &r->counts);
	return runtime_leave(q, QUIPU_OK, error);
}

static int import_file(struct quipu *q, struct importing *r, const char *name,
		       struct quipu_error *error)
{
	bool end = false;
	struct err e;
	int rv = QUIPU_OK;

	if (r->stream.account != q->account)
		return runtime_fail(error, QUIPU_ERR_DENIED, "other-account",
				    "cannot import %s: it is an export of account %016" PRIx64
				    ", but this is account %016" PRIx64,
				    name, r->stream.account, q->account);
	if (verify_file(r, &e))
		return fail(error, "import", name, &e);
	while (!rv && !end)
		rv = export_stream_next(&r->stream, &r->records, &end, &e) ?
			     fail(error, "import", name, &e) :
			     merge_block(q, r, error);
	if (!rv && r->counts.invalid)
		rv = runtime_fail(error, QUIPU_ERR_VERIFY, "export-damaged",
				  "cannot import all of %s: %" PRIu64
				  " of its records are malformed; the others were imported",
				  name, r->counts.invalid);
	return rv;
}

int history_import(struct quipu *q, const struct export_file *file, const char *name,
		   const char *passphrase, uint64_t *messages, struct quipu_error *error)
{
	struct importing r = { .stream.file = file };
	struct buf secret = BUF_INIT;
	struct err e;
	int rv = check_account(q, error);

	if (rv)
		return rv;
	if (normalize_passphrase(&secret, passphrase, &e) ||
	    export_stream_open(&r.stream, buf_bytes(&secret), &e))
		rv = fail(error, "import", name, &e);
	else
		rv = import_file(q, &r, name, error);
	if (messages)
		*messages = r.counts.messages;
	prim_wipe_buf(&r.records);
	prim_wipe_buf(&secret);
	export_stream_release(&r.stream);
	return rv;
}
