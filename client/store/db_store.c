/* The engine's store (store.h) in the device database.
 *
 * Outbox entries, envelopes and the counters are stored in the encodings of store.tbl,
 * each followed by its XXH3-64, because SQLite does not detect corrupt values. The counters are
 * stored twice, since the device cannot work without them. */
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "client/store/db_impl.h"

#define CHECKSUM_LEN 8

static struct db *as_db(struct client_store *s)
{
	return (struct db *)s;
}

static struct buf encode_column(const struct schema *schema, const void *value)
{
	struct buf b = BUF_INIT;

	schema_encode(&b, schema, value);
	buf_u64(&b, xxh3(b.data, b.len));
	return b;
}

static bool decode_column(struct bytes column, const struct schema *schema, void *value)
{
	size_t n = column.len - CHECKSUM_LEN;

	if (column.len <= CHECKSUM_LEN || get_u64(column.data + n) != xxh3(column.data, n))
		return false;
	return !schema_read_all(&(struct schema_reader){ .in = cursor_of(column.data, n) }, schema,
				value);
}

/* ---- Buffered writes --------------------------------------------------------------------- */

static void read_meta(struct db *db, struct client_meta *m)
{
	sqlite3_stmt *s = db_query(db, "SELECT data FROM counters", "");
	struct client_meta copy;
	bool corrupt = false;

	*m = (struct client_meta){ 0 };
	while (db_step(db, s)) {
		corrupt = !decode_column(db_blob(s, 0), client_meta_schema(), &copy);
		if (!corrupt) {
			*m = copy;
			break;
		}
	}
	db_done(s);
	if (corrupt && !db->err.code)
		err_set(&db->err, ERR_CORRUPT,
			"cannot read %s: both copies of its counters are corrupt", db->name);
}

/* Returns the counters, which the next flush writes. */
static struct client_meta *edit_meta(struct db *db)
{
	if (db_write(db) && !db->buffered.has_meta) {
		read_meta(db, &db->buffered.meta);
		db->buffered.has_meta = true;
	}
	return &db->buffered.meta;
}

static void write_meta(struct db *db)
{
	struct buf b = encode_column(client_meta_schema(), &db->buffered.meta);

	db_exec(db, "REPLACE INTO counters (copy, data) VALUES (0, ?1), (1, ?1)", "b",
		DB_BLOB(b.data, b.len));
	buf_release(&b);
}

static void write_row(void *arg, const struct client_row *r)
{
	struct db *db = arg;

	if (db_exec(db, "UPDATE key_store SET data = ? WHERE tbl = ? AND id = ? AND sub = ?",
		    "biii", DB_BLOB(r->value, r->len), r->table, r->id, r->sub))
		db_mark_scrub(db);
	else
		db_exec(db, "INSERT INTO key_store (tbl, id, sub, data) VALUES (?, ?, ?, ?)",
			"iiib", r->table, r->id, r->sub, DB_BLOB(r->value, r->len));
}

void db_store_discard(struct db *db)
{
	key_rows_release(&db->buffered.rows);
	db->buffered.has_meta = false;
}

void db_store_flush(struct db *db)
{
	key_rows_each(&db->buffered.rows, write_row, db);
	if (db->buffered.has_meta)
		write_meta(db);
	db_store_discard(db);
}

/* ---- Reading ----------------------------------------------------------------------------- */

/* Decodes a row of the outbox. The engine rebuilds a corrupt envelope from the entry's body. */
static struct client_entry decode_entry(sqlite3_stmt *s)
{
	uint64_t id = db_u64(s, 0);
	struct stored_envelope stored;
	struct client_entry entry;

	if (!decode_column(db_blob(s, 1), client_entry_schema(), &entry) || entry.id != id ||
	    (!entry.encrypted && entry.body.len > CLIENT_BODY_MAX))
		return (struct client_entry){ .id = id, .corrupt = true };
	entry.envelope = (struct client_out_envelope){ 0 };
	if (decode_column(db_blob(s, 2), stored_envelope_schema(), &stored) && stored.id == id)
		entry.envelope = stored.envelope;
	return entry;
}

void db_store_outbox(struct db *db, struct client_meta *m,
		     void (*entry)(void *arg, const struct client_entry *e), void *arg)
{
	sqlite3_stmt *s;

	db_store_flush(db);
	if (m)
		read_meta(db, m);
	s = db_query(db,
		     "SELECT id, entry, envelope FROM outbox WHERE id BETWEEN 1 AND ? ORDER BY id",
		     "i", m ? m->id : (uint64_t)INT64_MAX);
	while (db_step(db, s)) {
		const struct client_entry decoded = decode_entry(s);

		entry(arg, &decoded);
	}
}

static int store_load(struct client_store *s, struct client_meta *m,
		      void (*entry)(void *arg, const struct client_entry *e), void *arg,
		      struct err *e)
{
	struct db *db = as_db(s);

	db_store_outbox(db, m, entry, arg);
	/* The engine treats the loaded state as durable, but the process that wrote it may have
	 * crashed before it synced or scrubbed. */
	db_sync_log(db);
	db_mark_scrub(db);
	return db_status(db, e);
}

static void pass_rows(struct db *db, sqlite3_stmt *s,
		      void (*row)(void *arg, const struct client_row *r), void *arg)
{
	while (db_step(db, s)) {
		struct bytes value = db_blob(s, 3);
		struct client_row r = { .table = (uint8_t)db_u64(s, 0),
					.id = db_u64(s, 1),
					.sub = (uint32_t)db_u64(s, 2),
					.value = value.data,
					.len = (uint32_t)value.len };

		/* A value of impossible size must fail to decrypt, rather than seem absent. */
		if (value.len == 0 || value.len > CLIENT_ROW_MAX) {
			r.value = (const uint8_t *)"";
			r.len = 1;
		}
		row(arg, &r);
	}
}

static void store_rows(struct client_store *s, void (*row)(void *arg, const struct client_row *r),
		       void *arg)
{
	struct db *db = as_db(s);

	db_store_flush(db);
	pass_rows(db, db_query(db, "SELECT tbl, id, sub, data FROM key_store", ""), row, arg);
}

static void append_value(void *arg, const struct client_row *r)
{
	buf_put(arg, r->value, r->len);
}

static bool store_get_row(struct client_store *s, uint8_t table, uint64_t id, uint32_t sub,
			  struct buf *out)
{
	struct db *db = as_db(s);
	const struct client_row *buffered = key_rows_get(&db->buffered.rows, table, id, sub);
	size_t before = out->len;

	if (buffered)
		append_value(out, buffered);
	else
		pass_rows(db,
			  db_query(db,
				   "SELECT tbl, id, sub, data FROM key_store"
				   " WHERE tbl = ? AND id = ? AND sub = ?",
				   "iii", table, id, sub),
			  append_value, out);
	return out->len > before;
}

void db_store_rows(struct db *db, uint8_t table, uint64_t id,
		   void (*row)(void *arg, const struct client_row *r), void *arg)
{
	sqlite3_stmt *s;

	db_store_flush(db);
	if (id == DB_ANY_ID)
		s = db_query(db, "SELECT tbl, id, sub, data FROM key_store WHERE tbl = ?", "i",
			     table);
	else
		s = db_query(db,
			     "SELECT tbl, id, sub, data FROM key_store WHERE tbl = ? AND id = ?",
			     "ii", table, id);
	pass_rows(db, s, row, arg);
}

/* ---- Writing ----------------------------------------------------------------------------- */

static int store_put(struct client_store *s, const struct client_entry *entry, struct err *e)
{
	const struct stored_envelope stored = { entry->id, entry->envelope };
	struct client_entry bare = *entry;
	struct buf b, envelope = BUF_INIT;

	bare.corrupt = false;
	bare.envelope = (struct client_out_envelope){ 0 };
	b = encode_column(client_entry_schema(), &bare);
	if (entry->envelope.body.data)
		envelope = encode_column(stored_envelope_schema(), &stored);
	db_exec(as_db(s), "REPLACE INTO outbox VALUES (?, ?, ?)", "ibb", entry->id,
		DB_BLOB(b.data, b.len), DB_BLOB(envelope.data, envelope.len));
	buf_release(&b);
	buf_release(&envelope);
	client_meta_on_put(edit_meta(as_db(s)), entry);
	return db_status(as_db(s), e);
}

static int store_settle(struct client_store *s, const struct client_settled *d, struct err *e)
{
	db_exec(as_db(s), "DELETE FROM outbox WHERE id = ?", "i", d->id);
	db_mark_scrub(as_db(s));
	client_meta_on_settle(edit_meta(as_db(s)), d);
	return db_status(as_db(s), e);
}

static int store_record(struct client_store *s, const struct client_record *r, struct err *e)
{
	client_meta_on_record(edit_meta(as_db(s)), r);
	return db_status(as_db(s), e);
}

static int store_meta(struct client_store *s, const struct client_meta *m, struct err *e)
{
	*edit_meta(as_db(s)) = *m;
	return db_status(as_db(s), e);
}

static int store_row(struct client_store *s, const struct client_row *r, struct err *e)
{
	struct db *db = as_db(s);

	if (db_write(db))
		key_rows_put(&db->buffered.rows, r);
	if (r->len == 0 && db_exec(db, "DELETE FROM key_store WHERE tbl = ? AND id = ? AND sub = ?",
				   "iii", r->table, r->id, r->sub))
		db_mark_scrub(db);
	return db_status(db, e);
}

/* The first write begins the transaction, and db_commit() ends it. */
static void store_begin(struct client_store *s)
{
	(void)s;
}

static int store_commit(struct client_store *s, struct err *e)
{
	return db_status(as_db(s), e);
}

static int store_sync(struct client_store *s, struct err *e)
{
	return db_commit(as_db(s), true, e);
}

const struct client_store_ops db_store_ops = {
	.load = store_load,
	.put = store_put,
	.settle = store_settle,
	.record = store_record,
	.meta = store_meta,
	.row = store_row,
	.get_row = store_get_row,
	.rows = store_rows,
	.begin = store_begin,
	.commit = store_commit,
	.sync = store_sync,
};

struct client_store *db_store(struct db *db)
{
	return &db->store;
}

void db_store_reset(struct db *db, uint64_t keep_tables)
{
	db_store_flush(db);
	db_exec(db, "DELETE FROM outbox", "");
	db_exec(db, "DELETE FROM counters", "");
	db_exec(db, "DELETE FROM key_store WHERE tbl NOT BETWEEN 0 AND 63 OR (? >> tbl) & 1 = 0",
		"i", keep_tables);
	db_mark_scrub(db);
}
