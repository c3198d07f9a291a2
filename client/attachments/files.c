/* The files of attachments. Each holds one object exactly as the server stores it, so it is useless
 * without the key in a message, and can be uploaded again as it is.
 *
 * A file exists only while the `files` table has a committed row for it. The row is durable before
 * the file is created, and is deleted after the file. A crash therefore never leaves a file that
 * must be found by listing the directory. In the other direction, `stored` is set only after the
 * file has been synced, and is cleared durably before the file is deleted.
 *
 * Messages share a file if their pointers have the same fingerprint. It covers the key as well as
 * the digest, so an account that knows only the digest cannot claim or spoil another's file. */
#include "base/alloc.h"
#include "client/attachments/files.h"
#include "client/attachments/module.h"

#include <stdlib.h>

#define COLLECT_BATCH 16 /* files deleted per runtime_run() */

struct local_file {
	struct quipu *q;
	struct list link;
	uint64_t id;
	unsigned users;
	bool write;
	bool committed; /* its row has been flushed since it was opened for writing */
	void *handle;	/* the host's, or NULL */
};

/* ---- Rows -------------------------------------------------------------------------------- */

void files_fingerprint(uint8_t hash[SHA256_LEN], const struct attachment *a)
{
	uint8_t len[8];
	const struct hash_part parts[] = { { "quipu/1 file", 12 },
					   { a->key, sizeof a->key },
					   { a->digest, sizeof a->digest },
					   { len, sizeof len } };

	put_be64(len, a->len);
	sha256_parts(parts, 4, hash);
}

uint64_t files_find_fingerprint(struct quipu *q, const uint8_t hash[SHA256_LEN])
{
	return db_scalar(q->db, "SELECT id FROM files WHERE fingerprint = ?", "b",
			 DB_BLOB(hash, SHA256_LEN));
}

uint64_t files_find(struct quipu *q, const struct attachment *a)
{
	uint8_t hash[SHA256_LEN];

	files_fingerprint(hash, a);
	return files_find_fingerprint(q, hash);
}

static void insert_unused(struct quipu *q, uint64_t file)
{
	db_exec(q->db, "INSERT OR IGNORE INTO files VALUES(?, NULL, 0, 0, 0, 1)", "i", file);
}

void files_assign(struct quipu *q, uint64_t file, const struct attachment *a, uint64_t upload)
{
	uint8_t hash[SHA256_LEN];

	files_fingerprint(hash, a);
	db_exec(q->db, "REPLACE INTO files VALUES(?, ?, ?, ?, ?, 0)", "ibiii", file,
		DB_BLOB(hash, sizeof hash), attachment_encrypted_len(a->len), upload != 0, upload);
}

/* Names are random, because a counter would repeat after a rollback. */
static uint64_t new_name(struct quipu *q)
{
	return 1 + rand_below(q->rand, INT64_MAX);
}

uint64_t files_create(struct quipu *q, const struct attachment *a)
{
	uint64_t file = new_name(q);

	if (a)
		files_assign(q, file, a, 0);
	else
		insert_unused(q, file);
	return file;
}

void files_release(struct quipu *q, uint64_t file)
{
	db_exec(q->db,
		"UPDATE files SET unused = 1 WHERE id = ?1 AND upload = 0"
		" AND NOT EXISTS(SELECT 1 FROM attachments WHERE file = ?1)",
		"i", file);
	attachments_wake(q);
}

void files_release_upload(struct quipu *q, uint64_t upload)
{
	db_exec(q->db,
		"UPDATE files INDEXED BY files_upload SET upload = 0,"
		" unused = NOT EXISTS(SELECT 1 FROM attachments WHERE file = files.id)"
		" WHERE upload <> 0 AND upload = ?",
		"i", upload);
	attachments_wake(q);
}

uint64_t files_discard_content(struct quipu *q, uint64_t file)
{
	uint64_t empty = new_name(q);

	db_exec(q->db, "UPDATE files SET id = ?, stored = 0 WHERE id = ?", "ii", empty, file);
	db_exec(q->db, "UPDATE attachments SET file = ? WHERE file = ?", "ii", empty, file);
	insert_unused(q, file);
	attachments_wake(q);
	return empty;
}

/* ---- Open files -------------------------------------------------------------------------- */

static struct local_file *find_open(struct quipu *q, uint64_t file, bool write)
{
	LIST_FOREACH(it, &q->attachments->files) {
		struct local_file *f = container_of(it, struct local_file, link);

		if (f->id == file && f->write == write)
			return f;
	}
	return NULL;
}

struct local_file *local_file_open(struct quipu *q, uint64_t file, bool write)
{
	struct local_file *f = find_open(q, file, write);

	if (!f) {
		f = xmalloc(sizeof *f);
		*f = (struct local_file){ .q = q, .id = file, .write = write };
		list_append(&q->attachments->files, &f->link);
		if (write)
			runtime_flush_soon(q);
	}
	f->users++;
	return f;
}

void local_files_committed(struct quipu *q)
{
	LIST_FOREACH(it, &q->attachments->files)
		container_of(it, struct local_file, link)->committed = true;
}

static int open_handle(struct local_file *f, struct err *e)
{
	struct quipu *q = f->q;
	const struct local_file *other = find_open(q, f->id, !f->write);

	if (f->write && !f->committed) {
		runtime_wake(q);
		return ERR_AGAIN;
	}
	/* A damaged file is downloaded again only when its last reader has noticed. */
	if (other && other->handle)
		return ERR_AGAIN;
	/* The write lock keeps another process from deleting the row before the file is locked. */
	if (f->write && !db_write(q->db))
		return err_set(e, ERR_IO, "%s", db_error(q->db)->msg);
	if (f->write)
		insert_unused(q, f->id);
	return q->files->open(q->host, f->id, f->write, &f->handle, e);
}

int local_file_ready(struct local_file *f, uint64_t *size, struct err *e)
{
	int rv = f->handle ? 0 : open_handle(f, e);

	return rv ? rv : f->q->files->size(f->q->host, f->handle, size, e);
}

int local_file_read(struct local_file *f, uint64_t at, void *p, size_t n, struct err *e)
{
	return f->q->files->read(f->q->host, f->handle, at, p, n, e);
}

int local_file_write(struct local_file *f, uint64_t at, const void *p, size_t n, struct err *e)
{
	return f->q->files->write(f->q->host, f->handle, at, p, n, e);
}

int local_file_clear(struct local_file *f, struct err *e)
{
	return f->q->files->clear(f->q->host, f->handle, e);
}

int local_file_sync(struct local_file *f, struct err *e)
{
	return f->q->files->sync(f->q->host, f->handle, e);
}

void local_file_close(struct local_file **file)
{
	struct local_file *f = *file;

	*file = NULL;
	if (!f || --f->users)
		return;
	if (f->handle)
		f->q->files->close(f->q->host, f->handle);
	list_remove(&f->link);
	f->q->attachments->collect_due = true;
	runtime_wake(f->q);
	free(f);
}

/* ---- Deletion ---------------------------------------------------------------------------- */

static uint64_t next_unused(struct quipu *q, uint64_t after)
{
	do
		after = db_scalar(q->db,
				  "SELECT id FROM files INDEXED BY files_unused"
				  " WHERE unused <> 0 AND id > ? ORDER BY id",
				  "i", after);
	while (after && (find_open(q, after, false) || find_open(q, after, true)));
	return after;
}

bool files_collect(struct quipu *q)
{
	struct attachments *a = q->attachments;
	unsigned n = 0;
	struct err e;

	if (!a->collect_due || !q->files || db_error(q->db))
		return false;
	if (db_in_transaction(q->db))
		return true;
	a->collect_due = false;
	if (!next_unused(q, 0))
		return false;
	/* Without its fingerprint, no new message can refer to the file. */
	db_exec(q->db,
		"UPDATE files INDEXED BY files_unused SET fingerprint = NULL, stored = 0"
		" WHERE unused <> 0 AND fingerprint IS NOT NULL",
		"");
	if (db_commit(q->db, true, NULL) || !db_write(q->db))
		return false;
	for (uint64_t file = 0; n < COLLECT_BATCH && (file = next_unused(q, file));) {
		int rv;

		if (db_scalar(q->db, "SELECT fingerprint IS NOT NULL FROM files WHERE id = ?", "i",
			      file))
			continue; /* another process has released it just now, and deletes it */
		rv = q->files->remove(q->host, file, &e);
		a->collect_due |= rv == ERR_AGAIN;
		n += rv == 0;
		if (rv == 0)
			db_exec(q->db, "DELETE FROM files WHERE id = ?", "i", file);
		else if (rv == ERR_AGAIN)
			break;
		else if (rv != ERR_LOCKED)
			runtime_warn(q, QUIPU_ERR_STORAGE, "file", "%s", e.msg);
	}
	a->collect_due |= n == COLLECT_BATCH;
	return db_commit(q->db, false, NULL) == 0 && n == COLLECT_BATCH;
}
