/* Writes a checkpoint, which makes the rows and segments of a shard's store durable.
 *
 * The event loop copies the dirty rows. The helper thread then syncs the segment files, commits
 * the rows together with the applied index in one transaction, and deletes obsolete files. */
#include "base/alloc.h"
#include "log/store/checkpoint.h"
#include "log/store/pending_deletes.h"
#include "log/store/rows.h"
#include "log/store/segments.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct checkpoint {
	struct disk_work work;
	struct buf rows;	 /* Copies of the dirty rows. */
	struct disk_file **sync; /* Segment files to sync. */
	unsigned n_sync;
	struct disk_file **closing; /* See checkpoint_close_file(). */
	unsigned n_closing;
	bool new_files; /* The segment directory must be synced too. */

	/* Files to delete after the commit; then those actually deleted. */
	struct pending_delete *deletes;
	uint32_t n_deletes, n_failed_deletes;
	uint64_t index, term; /* The last applied Raft entry that it covers. */
	int status;
	struct err err;
	void (*done)(void *arg, int status, uint64_t index, uint64_t term, const struct err *e);
	void *arg;
};

bool store_checkpoint_running(const struct store *s)
{
	return s->ckpt != NULL;
}

/* Unlinks the files whose pending deletes have just been committed. The next checkpoint retries
 * any that fail. */
static void checkpoint_delete_files(struct store *s, struct checkpoint *c)
{
	static const char *const ext[] = { "seg", "idx" };
	char path[96];
	uint32_t i, k, n = 0;

	for (i = 0; i < c->n_deletes; i++) {
		int rv = 0;

		for (k = 0; k < 2 && !rv; k++) {
			segment_file_path(s->dir, c->deletes[i].base, c->deletes[i].gen, ext[k],
					  path, sizeof path);
			rv = s->disk->ops->unlink(s->disk, path, NULL);
			if (rv == ERR_NOT_FOUND)
				rv = 0;
		}
		if (!rv)
			c->deletes[n++] = c->deletes[i];
	}
	c->n_failed_deletes = c->n_deletes - n;
	c->n_deletes = n;
	snprintf(path, sizeof path, "%s/seg", s->dir);
	if (n)
		c->status = s->disk->ops->fsync_dir(s->disk, path, &c->err);
}

static void checkpoint_run(struct disk_work *w)
{
	struct store *s = w->arg;
	struct checkpoint *c = container_of(w, struct checkpoint, work);
	char path[48];
	unsigned i;

	for (i = 0; i < c->n_sync && !c->status; i++)
		c->status = s->disk->ops->fdatasync(c->sync[i], &c->err);
	if (!c->status && c->new_files) {
		snprintf(path, sizeof path, "%s/seg", s->dir);
		c->status = s->disk->ops->fsync_dir(s->disk, path, &c->err);
	}
	/* The caller retries after ERR_NOSPACE, but a failed sync must be fatal. */
	if (c->status == ERR_NOSPACE)
		c->status = ERR_IO;
	if (!c->status)
		c->status = rows_commit(s, &c->rows, &c->err);
	if (!c->status && c->n_deletes)
		checkpoint_delete_files(s, c);
}

void checkpoint_close_file(struct store *s, struct disk_file *file)
{
	struct checkpoint *c = s->ckpt;

	if (!c) {
		s->disk->ops->close(file);
		return;
	}
	c->closing = xrealloc(c->closing, (c->n_closing + 1) * sizeof *c->closing);
	c->closing[c->n_closing++] = file;
}

/* Ends the running checkpoint, and returns it. */
static struct checkpoint *checkpoint_detach(struct store *s)
{
	struct checkpoint *c = s->ckpt;

	s->ckpt = NULL;
	while (c->n_closing)
		s->disk->ops->close(c->closing[--c->n_closing]);
	return c;
}

static void checkpoint_free(struct checkpoint *c)
{
	free(c->deletes);
	buf_release(&c->rows);
	free(c->sync);
	free(c->closing);
	free(c);
}

void checkpoint_abandon(struct store *s)
{
	if (s->ckpt)
		checkpoint_free(checkpoint_detach(s));
}

static void on_checkpoint_done(struct disk_work *w)
{
	struct store *s = w->arg;
	struct checkpoint *c = container_of(w, struct checkpoint, work);

	if (s->caches->acquire)
		s->caches->acquire(s->caches->acquire_arg);
	rows_unpin(s, !c->status);
	/* The segment files stay marked as synced, because only the later transaction can fail
	 * without being fatal. */
	if (c->status)
		s->new_files |= c->new_files;
	if (!c->status) {
		pending_deletes_complete(s, c->deletes, c->n_deletes, c->n_failed_deletes);
	}
	checkpoint_detach(s);
	segments_close_idle(s);
	c->done(c->arg, c->status, c->index, c->term, c->status ? &c->err : NULL);
	checkpoint_free(c);
}

static void checkpoint_add_file(struct checkpoint *c, struct disk_file *f)
{
	c->sync = xrealloc(c->sync, (c->n_sync + 1) * sizeof *c->sync);
	c->sync[c->n_sync++] = f;
}

static void add_meta_row(const struct store *s, struct checkpoint *c)
{
	const struct segment *last = s->n_segs ? &s->segs[s->n_segs - 1] : NULL;
	struct meta_row row = { s->meta, s->tree, { .base = UINT64_MAX } };
	struct buf value = BUF_INIT;

	if (last && !last->sealed)
		row.open = (struct open_segment){ last->base, last->bytes, last->raw_bytes };
	meta_row_encode(&row, &value);
	rows_add_meta(&c->rows, &value);
	buf_release(&value);
}

int store_checkpoint(struct store *s,
		     void (*done)(void *arg, int status, uint64_t index, uint64_t term,
				  const struct err *e),
		     void *arg)
{
	struct checkpoint *c;
	uint32_t i;

	if (s->ckpt)
		return ERR_BUSY;
	if (store_check(s, NULL))
		return ERR_CORRUPT;
	c = s->ckpt = xcalloc(1, sizeof *c);
	c->index = s->meta.applied_index;
	c->term = s->meta.applied_term;
	c->done = done;
	c->arg = arg;
	rows_pin_dirty(s, &c->rows);
	add_meta_row(s, c);
	for (i = 0; i < s->n_segs; i++) {
		struct segment *g = &s->segs[i];

		if (g->synced || !g->file)
			continue;
		checkpoint_add_file(c, g->file);
		g->synced = g->sealed;
	}
	c->new_files = s->new_files;
	s->new_files = false;
	if (store_pending_deletes(s)) {
		c->n_deletes = store_pending_deletes(s);
		c->deletes = xmalloc(c->n_deletes * sizeof *c->deletes);
		memcpy(c->deletes, pending_deletes_list(s), c->n_deletes * sizeof *c->deletes);
	}
	c->work = (struct disk_work){ .run = checkpoint_run, .done = on_checkpoint_done, .arg = s };
	s->disk->ops->work(s->disk, &c->work);
	return 0;
}
