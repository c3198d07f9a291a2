/* Dumps and verifies a client's database, device.db (client/store/db.h). The master key is not
 * read, so encrypted data is neither decrypted nor verified. */
#include "base/alloc.h"
#include "client/store/db.h"
#include "tools/quipu-dump/dump.h"

#include <stdlib.h>

struct walk {
	struct dump *d;
	const char *path;
	uint64_t outbox;
};

static void print_body(struct dump *d, const void *p, size_t n)
{
	out_uint(d, "len", n);
	if (d->payload)
		out_hex(d, "body", p, n);
}

static void print_entry(void *arg, const struct client_entry *entry)
{
	struct walk *w = arg;
	struct dump *d = w->d;

	w->outbox++;
	if (entry->corrupt)
		out_corruption(d, w->path, 0, "an outbox entry's checksum does not match");
	if (entry->corrupt || d->quiet)
		return;
	out_begin(d, "outbox", w->path, 0);
	out_uint(d, "id", entry->id);
	out_uint(d, "seq", entry->seq);
	out_uint(d, "after", entry->after);
	out_id(d, "to", entry->to);
	out_uint(d, "seen", entry->seen);
	out_uint(d, "composed", entry->composed_ms);
	out_hex(d, "mid", entry->mid, sizeof entry->mid);
	out_uint(d, "class", entry->cls);
	out_uint(d, "automatic", entry->automatic);
	out_uint(d, "ttl", entry->ttl);
	out_uint(d, "flags", entry->flags);
	out_uint(d, "encrypted", entry->encrypted);
	out_uint(d, "envelope", client_out_envelope_size(&entry->envelope));
	print_body(d, entry->body.data, entry->body.len);
	out_end(d);
}

static void print_rows(const struct walk *w, struct db *db)
{
	sqlite3_stmt *s =
		db_query(db,
			 "SELECT 'row', tbl, id, sub, data FROM key_store UNION ALL "
			 "SELECT 'value', kind, id, 0, data FROM value ORDER BY 1, 2, 3, 4",
			 "");

	while (db_step(db, s)) {
		struct bytes data = db_blob(s, 4);

		out_begin(w->d, (const char *)sqlite3_column_text(s, 0), w->path, 0);
		out_uint(w->d, "table", db_u64(s, 1));
		out_id(w->d, "id", db_u64(s, 2));
		out_uint(w->d, "sub", db_u64(s, 3));
		print_body(w->d, data.data, data.len);
		out_end(w->d);
	}
}

static void check_structure(const struct walk *w, struct db *db)
{
	sqlite3_stmt *s = db_query(db, "PRAGMA integrity_check", "");

	while (db_step(db, s)) {
		const char *finding = (const char *)sqlite3_column_text(s, 0);

		if (finding && strcmp(finding, "ok") != 0)
			out_corruption(w->d, w->path, 0, finding);
	}
}

static void print_totals(const struct walk *w, const struct client_meta *m)
{
	out_begin(w->d, "total", w->path, 0);
	out_uint(w->d, "outbox", w->outbox);
	out_uint(w->d, "cursor", m->cursor);
	out_uint(w->d, "lamport", m->lamport);
	out_uint(w->d, "seq", m->counter);
	out_uint(w->d, "epoch", m->epoch);
	out_end(w->d);
}

int dump_device(struct dump *d, const char *path, struct err *e)
{
	struct walk w = { d, path, 0 };
	char *full = xasprintf("%s/%s", d->disk->root, path);
	struct client_meta m;
	struct db *db;
	int rv = db_open(&db, full, NULL, NULL, e);

	free(full);
	if (!rv) {
		check_structure(&w, db);
		db_store_outbox(db, &m, print_entry, &w);
		if (!d->quiet)
			print_rows(&w, db);
		print_totals(&w, &m);
		rv = db_commit(db, false, e); /* reports any failed read */
		db_close(db);
	}
	if (rv != ERR_CORRUPT)
		return rv;
	out_corruption(d, path, 0, e->msg);
	return 0;
}
