/* Verifies a shard's checkpointed rows and then each of its segments, in steps. See scrub.h. */
#include "log/store/scrub.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/store/store_impl.h"
#include "log/segment/frame_reader.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct scrub {
	struct store *store; /* Accessed only on the event loop. */
	struct disk *disk;
	const struct kv_ops *kv_ops;
	struct kv *kv;
	char dir[32];
	struct store *meta; /* Holds the decoded metadata row. */
	struct open_segment open;
	bool rows_done, has_meta, held;
	uint64_t digest;
	struct scrub_progress progress;

	struct frontier tree;
	uint64_t next; /* Offset of the next record. */
	uint8_t chain[32];
	bool chained; /* `chain` and `tree` cover all records before `next`. */

	bool in_segment;
	struct store_segment seg;
	bool sealed;	/* The segment has a durable footer. */
	uint64_t until; /* Record offset at which its verification ends. */
	char path[96];
	struct disk_file *file;
	struct frame_reader reader;

	struct record *recs;
	uint8_t *leaves;
	uint32_t cap;
	struct buf raw;
};

struct scrub *scrub_new(struct store *s)
{
	struct scrub *x = xcalloc(1, sizeof *x);

	x->store = s;
	x->disk = s->disk;
	x->kv_ops = s->kv_ops;
	x->kv = s->kv;
	memcpy(x->dir, s->dir, sizeof x->dir);
	x->meta = xcalloc(1, sizeof *x->meta);
	x->meta->cfg = s->cfg;
	return x;
}

static void close_segment(struct scrub *x)
{
	if (x->file) {
		frame_reader_release(&x->reader);
		x->disk->ops->close(x->file);
	}
	x->file = NULL;
	x->in_segment = false;
}

void scrub_free(struct scrub *x)
{
	close_segment(x);
	if (x->held)
		store_hold(x->store, false);
	buf_release(&x->raw);
	free(x->recs);
	free(x->leaves);
	free(x->meta);
	free(x);
}

void scrub_progress(const struct scrub *x, struct scrub_progress *out)
{
	*out = x->progress;
	out->records = x->next;
	out->total_records = x->meta->meta.next_offset;
}

static int corruption_error(const struct scrub *x, const char *path, uint64_t at,
			    const char *reason, struct err *e)
{
	return err_set(e, ERR_CORRUPT, "shard %u: %s at byte %" PRIu64 ": %s", x->meta->cfg.shard,
		       path, at, reason);
}

/* Reports a missing or unreadable file as corruption. */
static int read_error(const struct scrub *x, const char *path, int rv, struct err *e)
{
	struct err reason = *e;

	if (rv == ERR_NOT_FOUND)
		return err_set(e, ERR_CORRUPT, "shard %u: %s is missing", x->meta->cfg.shard, path);
	return err_set(e, ERR_CORRUPT, "shard %u: %s cannot be read: %s", x->meta->cfg.shard, path,
		       reason.msg);
}

/* ---- Rows -------------------------------------------------------------------------------- */

struct row_scan {
	struct scrub *x;
	int rv;
	struct err *e;
};

static bool verify_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	struct row_scan *r = arg;
	struct scrub *x = r->x;
	const uint8_t *k = key, *v = val;
	uint64_t checksum;

	x->progress.bytes += klen + vlen;
	if (klen < 1 || klen > 1 + ROW_KEY_MAX || vlen < 8 || vlen > 64u << 10 ||
	    (checksum = get_u64(v + vlen - 8)) !=
		    row_checksum(k[0], k + 1, (unsigned)klen - 1, v, (uint32_t)vlen - 8)) {
		r->rv = err_set(r->e, ERR_CORRUPT,
				"shard %u: %s/state.mdb: a row of table %u is corrupt",
				x->meta->cfg.shard, x->dir, klen ? k[0] : 0u);
		return false;
	}
	if (k[0] == T_STORE_META) {
		x->has_meta = true;
		r->rv = meta_decode(x->meta, v, vlen - 8, &x->open, r->e);
	} else if (!row_is_local(k[0])) {
		x->digest += checksum;
	}
	return !r->rv;
}

static int rows_step(struct scrub *x, struct err *e)
{
	struct row_scan r = { .x = x, .e = e };
	int rv;

	x->open.base = UINT64_MAX;
	rv = x->kv_ops->walk_all(x->kv, verify_row, &r, e);
	x->rows_done = true;
	if (rv) {
		e->code = ERR_CORRUPT;
		return err_wrap(e, "shard %u: cannot read the state rows", x->meta->cfg.shard);
	}
	if (!r.rv && x->has_meta && x->digest != x->meta->meta.digest)
		r.rv = err_set(e, ERR_CORRUPT,
			       "shard %u: %s/state.mdb: the rows do not match the "
			       "checkpoint's digest",
			       x->meta->cfg.shard, x->dir);
	return r.rv;
}

/* ---- Segments ---------------------------------------------------------------------------- */

static int start_segment(struct scrub *x, struct err *e)
{
	uint8_t page[SEGMENT_HEADER];
	struct segment_header h;
	size_t n_read = 0;
	int rv = x->disk->ops->open(x->disk, x->path, DISK_READ, &x->file, e);

	if (rv)
		return read_error(x, x->path, rv, e);
	frame_reader_init(&x->reader, x->disk, x->file, x->seg.bytes);
	rv = x->disk->ops->pread(x->file, page, sizeof page, 0, &n_read, e);
	if (rv)
		return read_error(x, x->path, rv, e);
	if (n_read != sizeof page || segment_header_decode(&h, page, NULL) ||
	    memcmp(h.cluster_id, x->meta->cfg.cluster_id, 16) || h.shard != x->meta->cfg.shard ||
	    h.base != x->seg.base || h.generation != x->seg.generation ||
	    (x->chained && (memcmp(h.chain, x->chain, 32) ||
			    memcmp(h.tree.peak, x->tree.peak, 32 * (size_t)h.tree.n))))
		return corruption_error(x, x->path, 0, "the header is corrupt", e);
	/* Earlier segments may have been trimmed, so start from the header's hashes. The final
	 * comparison verifies them. */
	memcpy(x->chain, h.chain, 32);
	x->tree = h.tree;
	x->chained = true;
	x->progress.bytes += n_read;
	return 0;
}

static int verify_frame(struct scrub *x, const struct frame *f, const uint8_t *header, uint64_t off,
			struct err *e)
{
	struct frame_iter it;
	uint8_t root[32];
	uint32_t i;

	if (f->base != x->next || !f->count || f->count > x->reader.raw.len ||
	    f->count > x->until - x->next || !frame_verify_chain(header, x->chain))
		return corruption_error(
			x, x->path, off,
			"the frame's offsets or chain hash do not follow from the previous "
			"frame",
			e);
	/* Readers ignore the padding, but replicas and backups are compared byte by byte. */
	for (i = FRAME_HEADER + f->stored_len; i < f->length; i++)
		if (header[i])
			return corruption_error(x, x->path, off, "the frame's padding is not zero",
						e);
	if (f->count > x->cap) {
		x->cap = f->count;
		x->recs = xrealloc(x->recs, x->cap * sizeof *x->recs);
		x->leaves = xrealloc(x->leaves, 32 * (size_t)x->cap);
	}
	frame_iter_init(&it, f, &x->reader.raw);
	for (i = 0; i < f->count; i++)
		if (frame_next(&it, &x->recs[i]) != 1)
			return corruption_error(x, x->path, off, "a record is corrupt", e);
	frame_encode_body(&x->raw, x->recs, f->count, x->leaves);
	merkle_root(x->leaves, f->count, root);
	if (memcmp(root, f->root, 32))
		return corruption_error(x, x->path, off,
					"the records do not match the frame's Merkle root", e);
	for (i = 0; i < f->count; i++)
		frontier_add(&x->tree, x->leaves + 32 * (size_t)i);
	memcpy(x->chain, f->chain, 32);
	x->next += f->count;
	return 0;
}

/* Deletes the segment's index file if it is invalid. */
static int verify_index(struct scrub *x, struct err *e)
{
	const struct disk_ops *ops = x->disk->ops;
	size_t len = strlen(x->path), n_read = 0;
	struct index_reader r;
	struct disk_file *f;
	uint64_t size = 0;
	char path[96];
	uint8_t *p;
	bool valid;

	memcpy(path, x->path, len + 1);
	memcpy(path + len - 3, "idx", 3);
	if (ops->open(x->disk, path, DISK_READ, &f, NULL))
		return 0; /* Readers rebuild a missing index in memory. */
	valid = !ops->size(f, &size, NULL) && size <= 1u << 30;
	p = valid ? xmalloc((size_t)size + 1) : NULL;
	valid = valid && !ops->pread(f, p, (size_t)size, 0, &n_read, NULL) && n_read == size &&
		!index_open(&r, p, n_read, NULL) && r.base == x->seg.base && r.end == x->seg.end &&
		r.shard == x->meta->cfg.shard;
	ops->close(f);
	free(p);
	x->progress.bytes += n_read;
	if (valid)
		return 0;
	x->progress.deleted_indexes++;
	return ops->unlink(x->disk, path, e);
}

static int finish_segment(struct scrub *x, struct err *e)
{
	const struct store_meta *m = &x->meta->meta;
	uint8_t page[SEGMENT_FOOTER], root[32];
	struct segment_footer f;
	size_t n_read = 0;
	int rv;

	frontier_root(&x->tree, root);
	if (x->next != x->until)
		return corruption_error(x, x->path, x->seg.bytes, "records are missing", e);
	if (x->next == m->next_offset &&
	    (memcmp(root, m->root, 32) || memcmp(x->chain, m->chain, 32)))
		return corruption_error(
			x, x->path, x->seg.bytes,
			"the chain hash or Merkle root does not match the checkpoint", e);
	if (!x->sealed)
		return 0;
	rv = x->disk->ops->pread(x->file, page, sizeof page, x->seg.bytes, &n_read, e);
	if (rv)
		return read_error(x, x->path, rv, e);
	if (n_read != sizeof page || segment_footer_decode(&f, page, NULL) ||
	    f.shard != x->meta->cfg.shard || f.base != x->seg.base || f.end != x->seg.end ||
	    f.bytes != x->seg.bytes || memcmp(f.chain, x->chain, 32) || memcmp(f.root, root, 32))
		return corruption_error(x, x->path, x->seg.bytes, "the footer is corrupt", e);
	x->progress.bytes += n_read;
	return verify_index(x, e);
}

static int segment_step(struct scrub *x, uint64_t budget, struct err *e)
{
	uint64_t stop;
	int rv = x->file ? 0 : start_segment(x, e);

	if (rv)
		return rv;
	stop = x->reader.off + budget;
	while (x->reader.off < stop) {
		uint64_t off = x->reader.off;
		const uint8_t *header;
		struct frame f;

		rv = frame_reader_next(&x->reader, &f, &header, e);
		if (rv == ERR_CORRUPT)
			return corruption_error(x, x->path, off, "the frame is corrupt", e);
		if (rv < 0)
			return read_error(x, x->path, rv, e);
		if (!rv) {
			rv = finish_segment(x, e);
			close_segment(x);
			return rv;
		}
		rv = verify_frame(x, &f, header, off, e);
		if (rv)
			return rv;
		x->progress.bytes += f.length;
	}
	return 0;
}

/* ---- Driving a pass ---------------------------------------------------------------------- */

/* Selects the durable part of the segment that holds the next untrimmed record. */
bool scrub_next(struct scrub *x)
{
	struct store *s = x->store;
	uint32_t n = store_segments(s), i;

	if (!x->rows_done || x->in_segment)
		return true;
	if (x->held)
		store_hold(s, false);
	x->held = false;
	if (!x->has_meta || x->next >= x->meta->meta.next_offset)
		return false;
	for (i = 0; i < n; i++) {
		store_segment_info(s, i, &x->seg);
		if (x->seg.end > x->next)
			break;
	}
	if (i == n || x->seg.base >= x->meta->meta.next_offset)
		return false; /* The remaining records were trimmed. */
	if (x->seg.base > x->next) {
		x->next = x->seg.base;
		x->chained = false;
	}
	x->sealed = x->seg.sealed && x->seg.durable;
	if (x->seg.base != x->next || (!x->sealed && x->seg.base != x->open.base))
		return false; /* Sealed during this pass and not yet durable. */
	x->until = x->seg.end;
	if (!x->sealed) {
		x->seg.bytes = x->open.bytes;
		x->until = x->meta->meta.next_offset;
	}
	store_segment_path(s, i, x->path, sizeof x->path);
	store_hold(s, true);
	x->held = x->in_segment = true;
	return true;
}

int scrub_step(struct scrub *x, uint64_t budget, struct err *e)
{
	memset(e, 0, sizeof *e);
	return x->rows_done ? segment_step(x, budget, e) : rows_step(x, e);
}
