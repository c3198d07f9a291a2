/* Read-only traversal of journal files, for quipu-dump. It holds one file in memory at a time
 * and continues past corruption. */
#include "base/alloc.h"
#include "log/journal/format.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define WALK_FILE_MAX (4ull << 30)

struct walk {
	struct disk *disk;
	const char *dir;
	void (*cb)(void *arg, const struct journal_walk_event *ev);
	void *arg;
	struct err *e;
	int rv;
};

static void walk_records(struct walk *w, struct journal_walk_event *ev, const uint8_t *p,
			 const struct jb_header *batch)
{
	uint32_t at = JB_HEADER + (uint32_t)batch->rows * JB_ROW;
	uint64_t start = ev->offset;
	unsigned i;

	for (i = 0; i < batch->records; i++) {
		struct journal_record r;
		int rv = jr_get(&r, p + at, batch->length - at);

		ev->offset = start + at;
		if (rv) {
			/* The record's length cannot be trusted, so skip the rest of the batch. */
			ev->kind = JW_CORRUPTION;
			ev->corruption = "a record's checksum does not match";
			w->cb(w->arg, ev);
			break;
		}
		ev->kind = JW_RECORD;
		ev->corruption = r.file_seq == batch->file_seq ?
					 NULL :
					 "the record has the wrong file sequence number";
		ev->shard = r.shard;
		ev->type = r.type;
		ev->term = r.term;
		ev->index = r.index;
		ev->payload = r.payload;
		ev->len = r.len;
		w->cb(w->arg, ev);
		at += r.total;
	}
}

static void walk_batches(struct walk *w, const char *name, const uint8_t *p, uint64_t size,
			 uint64_t file_seq)
{
	uint64_t off = jf_header_length(p), gap = 0;

	while (off + JB_HEADER <= size) {
		struct journal_walk_event ev = { .file = name,
						 .file_seq = file_seq,
						 .offset = off };
		struct jb_header batch;
		int rv = jb_get(&batch, p + off, size - off);

		if (rv || (file_seq && batch.file_seq != file_seq)) {
			/* Either the data ends here, or this block is corrupt and a valid batch
			 * follows. */
			if (!gap)
				gap = off;
			off += JF_BLOCK;
			continue;
		}
		if (gap) {
			ev.offset = gap;
			ev.kind = JW_CORRUPTION;
			ev.corruption = "unreadable data before a valid batch";
			w->cb(w->arg, &ev);
			ev.offset = off;
			gap = 0;
		}
		file_seq = ev.file_seq = batch.file_seq;
		ev.corruption = NULL;
		ev.kind = JW_BATCH;
		ev.batch = batch.number;
		ev.len = batch.length;
		w->cb(w->arg, &ev);
		walk_records(w, &ev, p + off, &batch);
		off += jf_round(batch.length);
	}
}

static void walk_file(struct walk *w, const char *name)
{
	struct journal_walk_event ev = { .file = name, .kind = JW_FILE };
	struct jf_header h = { 0 };
	struct disk_file *f;
	uint64_t size;
	uint8_t *p;
	size_t n_read;
	char path[400];
	int rv;

	snprintf(path, sizeof path, "%s/%s", w->dir, name);
	w->rv = w->disk->ops->open(w->disk, path, DISK_READ, &f, w->e);
	if (w->rv)
		return;
	w->rv = w->disk->ops->size(f, &size, w->e);
	if (!w->rv && size > WALK_FILE_MAX)
		w->rv = err_set(w->e, ERR_TOO_LARGE, "%s is too large to read (%" PRIu64 " bytes)",
				path, size);
	p = w->rv ? NULL : xcalloc(1, size + JF_HEADER_MAX);
	if (!w->rv)
		w->rv = w->disk->ops->pread(f, p, size, 0, &n_read, w->e);
	w->disk->ops->close(f);
	if (!w->rv) {
		rv = jf_get_header(&h, p);
		ev.file_seq = h.file_seq;
		ev.batch = h.first_batch;
		if (rv)
			ev.corruption = rv == ERR_VERSION ?
						"the format is newer than this program supports" :
					rv == ERR_FORMAT ? "no header: never used" :
							   "the header's checksum does not match";
		w->cb(w->arg, &ev);
		if (rv != ERR_VERSION)
			walk_batches(w, name, p, size, h.file_seq);
	}
	free(p);
}

static void on_dir_entry(void *arg, const char *name, bool is_dir)
{
	struct walk *w = arg;
	unsigned number;
	int end = 0;

	if (!w->rv && !is_dir && sscanf(name, "%8u.jnl%n", &number, &end) == 1 && end && !name[end])
		walk_file(w, name);
}

int journal_walk(struct disk *disk, const char *dir,
		 void (*cb)(void *arg, const struct journal_walk_event *ev), void *arg,
		 struct err *e)
{
	struct walk w = { disk, dir, cb, arg, e, 0 };
	int rv = disk->ops->list(disk, dir, on_dir_entry, &w, e);

	return rv ? rv : w.rv;
}
