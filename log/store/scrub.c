/* Verifies a shard's checkpointed rows and then each of its segments, in steps. See scrub.h. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "log/segment/frame_reader.h"
#include "log/store/files.h"
#include "log/store/meta_row.h"
#include "log/store/row_format.h"
#include "log/store/scrub.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct scrub {
	struct store *store; /* Accessed only on the event loop. */
	struct store_files files;
	struct meta_row row;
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
	struct scrub *sc = xcalloc(1, sizeof *sc);

	sc->store = s;
	sc->files = store_files(s);
	return sc;
}

static void close_segment(struct scrub *sc)
{
	if (sc->file) {
		frame_reader_release(&sc->reader);
		sc->files.disk->ops->close(sc->file);
	}
	sc->file = NULL;
	sc->in_segment = false;
}

void scrub_free(struct scrub *sc)
{
	close_segment(sc);
	if (sc->held)
		store_hold(sc->store, false);
	buf_release(&sc->raw);
	free(sc->recs);
	free(sc->leaves);
	free(sc);
}

void scrub_progress(const struct scrub *sc, struct scrub_progress *out)
{
	*out = sc->progress;
	out->records = sc->next;
	out->total_records = sc->row.meta.next_offset;
}

static int corruption_error(const struct scrub *sc, const char *path, uint64_t at,
			    const char *reason, struct err *e)
{
	return err_set(e, ERR_CORRUPT, "shard %u: %s at byte %" PRIu64 ": %s", sc->files.cfg->shard,
		       path, at, reason);
}

/* Reports a missing or unreadable file as corruption. */
static int read_error(const struct scrub *sc, const char *path, int rv, struct err *e)
{
	struct err reason = *e;

	if (rv == ERR_NOT_FOUND)
		return err_set(e, ERR_CORRUPT, "shard %u: %s is missing", sc->files.cfg->shard,
			       path);
	return err_set(e, ERR_CORRUPT, "shard %u: %s cannot be read: %s", sc->files.cfg->shard,
		       path, reason.msg);
}

/* ---- Rows -------------------------------------------------------------------------------- */

struct row_scan {
	struct scrub *sc;
	int rv;
	struct err *e;
};

static bool verify_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	struct row_scan *r = arg;
	struct scrub *sc = r->sc;
	const uint8_t *k = key, *v = val;
	uint64_t checksum;

	sc->progress.bytes += klen + vlen;
	if (klen < 1 || klen > 1 + ROW_KEY_MAX || vlen < 8 || vlen > 64u << 10 ||
	    (checksum = get_u64(v + vlen - 8)) !=
		    row_checksum(k[0], k + 1, (unsigned)klen - 1, v, (uint32_t)vlen - 8)) {
		r->rv = err_set(r->e, ERR_CORRUPT,
				"shard %u: %s/state.mdb: a row of table %u is corrupt",
				sc->files.cfg->shard, sc->files.dir, klen ? k[0] : 0u);
		return false;
	}
	if (k[0] == T_STORE_META) {
		sc->has_meta = true;
		r->rv = meta_row_decode(&sc->row, sc->files.cfg->shard, v, vlen - 8, r->e);
	} else if (!row_is_local(k[0])) {
		sc->digest += checksum;
	}
	return !r->rv;
}

static int rows_step(struct scrub *sc, struct err *e)
{
	struct row_scan r = { .sc = sc, .e = e };
	int rv;

	sc->row.open.base = UINT64_MAX;
	rv = sc->files.kv_ops->walk_all(sc->files.kv, verify_row, &r, e);
	sc->rows_done = true;
	if (rv) {
		e->code = ERR_CORRUPT;
		return err_wrap(e, "shard %u: cannot read the state rows", sc->files.cfg->shard);
	}
	if (!r.rv && sc->has_meta && sc->digest != sc->row.meta.digest)
		r.rv = err_set(e, ERR_CORRUPT,
			       "shard %u: %s/state.mdb: the rows do not match the "
			       "checkpoint's digest",
			       sc->files.cfg->shard, sc->files.dir);
	return r.rv;
}

/* ---- Segments ---------------------------------------------------------------------------- */

static int start_segment(struct scrub *sc, struct err *e)
{
	uint8_t page[SEGMENT_HEADER];
	struct segment_header h;
	size_t n_read = 0;
	int rv = sc->files.disk->ops->open(sc->files.disk, sc->path, DISK_READ, &sc->file, e);

	if (rv)
		return read_error(sc, sc->path, rv, e);
	frame_reader_init(&sc->reader, sc->files.disk, sc->file, sc->seg.bytes);
	rv = sc->files.disk->ops->pread(sc->file, page, sizeof page, 0, &n_read, e);
	if (rv)
		return read_error(sc, sc->path, rv, e);
	if (n_read != sizeof page || segment_header_decode(&h, page, NULL) ||
	    memcmp(h.cluster_id, sc->files.cfg->cluster_id, 16) ||
	    h.shard != sc->files.cfg->shard || h.base != sc->seg.base ||
	    h.generation != sc->seg.generation ||
	    (sc->chained && (memcmp(h.chain, sc->chain, 32) ||
			     memcmp(h.tree.peak, sc->tree.peak, 32 * (size_t)h.tree.n))))
		return corruption_error(sc, sc->path, 0, "the header is corrupt", e);
	/* Earlier segments may have been trimmed, so start from the header's hashes. The final
	 * comparison verifies them. */
	memcpy(sc->chain, h.chain, 32);
	sc->tree = h.tree;
	sc->chained = true;
	sc->progress.bytes += n_read;
	return 0;
}

static int verify_frame(struct scrub *sc, const struct frame *f, const uint8_t *header,
			uint64_t off, struct err *e)
{
	struct frame_iter it;
	uint8_t root[32];
	uint32_t i;

	if (f->base != sc->next || !f->count || f->count > sc->reader.raw.len ||
	    f->count > sc->until - sc->next || !frame_verify_chain(header, sc->chain))
		return corruption_error(
			sc, sc->path, off,
			"the frame's offsets or chain hash do not follow from the previous "
			"frame",
			e);
	/* Readers ignore the padding, but replicas and backups are compared byte by byte. */
	if (!frame_verify_padding(f, header))
		return corruption_error(sc, sc->path, off, "the frame's padding is not zero", e);
	if (f->count > sc->cap) {
		sc->cap = f->count;
		sc->recs = xrealloc(sc->recs, sc->cap * sizeof *sc->recs);
		sc->leaves = xrealloc(sc->leaves, 32 * (size_t)sc->cap);
	}
	frame_iter_init(&it, f, &sc->reader.raw);
	for (i = 0; i < f->count; i++)
		if (frame_next(&it, &sc->recs[i]) != 1)
			return corruption_error(sc, sc->path, off, "a record is corrupt", e);
	frame_encode_body(&sc->raw, sc->recs, f->count, sc->leaves);
	merkle_root(sc->leaves, f->count, root);
	if (memcmp(root, f->root, 32))
		return corruption_error(sc, sc->path, off,
					"the records do not match the frame's Merkle root", e);
	for (i = 0; i < f->count; i++)
		frontier_add(&sc->tree, sc->leaves + 32 * (size_t)i);
	memcpy(sc->chain, f->chain, 32);
	sc->next += f->count;
	return 0;
}

/* Deletes the segment's index file if it is invalid. */
static int verify_index(struct scrub *sc, struct err *e)
{
	const struct disk_ops *ops = sc->files.disk->ops;
	size_t len = strlen(sc->path), n_read = 0;
	struct index_reader r;
	struct disk_file *f;
	uint64_t size = 0;
	char path[96];
	uint8_t *p;
	bool valid;

	memcpy(path, sc->path, len + 1);
	memcpy(path + len - 3, "idx", 3);
	if (ops->open(sc->files.disk, path, DISK_READ, &f, NULL))
		return 0; /* Readers rebuild a missing index in memory. */
	valid = !ops->size(f, &size, NULL) && size <= 1u << 30;
	p = valid ? xmalloc((size_t)size + 1) : NULL;
	valid = valid && !ops->pread(f, p, (size_t)size, 0, &n_read, NULL) && n_read == size &&
		!index_open(&r, p, n_read, NULL) && r.base == sc->seg.base &&
		r.end == sc->seg.end && r.shard == sc->files.cfg->shard;
	ops->close(f);
	free(p);
	sc->progress.bytes += n_read;
	if (valid)
		return 0;
	sc->progress.deleted_indexes++;
	return ops->unlink(sc->files.disk, path, e);
}

static int finish_segment(struct scrub *sc, struct err *e)
{
	const struct store_meta *m = &sc->row.meta;
	uint8_t page[SEGMENT_FOOTER], root[32];
	struct segment_footer f;
	size_t n_read = 0;
	int rv;

	frontier_root(&sc->tree, root);
	if (sc->next != sc->until)
		return corruption_error(sc, sc->path, sc->seg.bytes, "records are missing", e);
	if (sc->next == m->next_offset &&
	    (memcmp(root, m->root, 32) || memcmp(sc->chain, m->chain, 32)))
		return corruption_error(
			sc, sc->path, sc->seg.bytes,
			"the chain hash or Merkle root does not match the checkpoint", e);
	if (!sc->sealed)
		return 0;
	rv = sc->files.disk->ops->pread(sc->file, page, sizeof page, sc->seg.bytes, &n_read, e);
	if (rv)
		return read_error(sc, sc->path, rv, e);
	if (n_read != sizeof page || segment_footer_decode(&f, page, NULL) ||
	    f.shard != sc->files.cfg->shard || f.base != sc->seg.base || f.end != sc->seg.end ||
	    f.bytes != sc->seg.bytes || memcmp(f.chain, sc->chain, 32) || memcmp(f.root, root, 32))
		return corruption_error(sc, sc->path, sc->seg.bytes, "the footer is corrupt", e);
	sc->progress.bytes += n_read;
	return verify_index(sc, e);
}

static int segment_step(struct scrub *sc, uint64_t budget, struct err *e)
{
	uint64_t stop;
	int rv = sc->file ? 0 : start_segment(sc, e);

	if (rv)
		return rv;
	stop = sc->reader.off + budget;
	while (sc->reader.off < stop) {
		uint64_t off = sc->reader.off;
		const uint8_t *header;
		struct frame f;

		rv = frame_reader_next(&sc->reader, &f, &header, e);
		if (rv == ERR_CORRUPT)
			return corruption_error(sc, sc->path, off, "the frame is corrupt", e);
		if (rv < 0)
			return read_error(sc, sc->path, rv, e);
		if (!rv) {
			rv = finish_segment(sc, e);
			close_segment(sc);
			return rv;
		}
		rv = verify_frame(sc, &f, header, off, e);
		if (rv)
			return rv;
		sc->progress.bytes += f.length;
	}
	return 0;
}

/* ---- Driving a pass ---------------------------------------------------------------------- */

/* Selects the durable part of the segment that holds the next untrimmed record. */
bool scrub_next(struct scrub *sc)
{
	struct store *s = sc->store;
	uint32_t n = store_segments(s), i;

	if (!sc->rows_done || sc->in_segment)
		return true;
	if (sc->held)
		store_hold(s, false);
	sc->held = false;
	if (!sc->has_meta || sc->next >= sc->row.meta.next_offset)
		return false;
	for (i = 0; i < n; i++) {
		store_segment_info(s, i, &sc->seg);
		if (sc->seg.end > sc->next && !sc->seg.remote)
			break;
	}
	if (i == n || sc->seg.base >= sc->row.meta.next_offset)
		return false; /* The remaining records were trimmed. */
	if (sc->seg.base > sc->next) {
		sc->next = sc->seg.base;
		sc->chained = false;
	}
	sc->sealed = sc->seg.sealed && sc->seg.durable;
	if (sc->seg.base != sc->next || (!sc->sealed && sc->seg.base != sc->row.open.base))
		return false; /* Sealed during this pass and not yet durable. */
	sc->until = sc->seg.end;
	if (!sc->sealed) {
		sc->seg.bytes = sc->row.open.bytes;
		sc->until = sc->row.meta.next_offset;
	}
	store_segment_path(s, i, sc->path, sizeof sc->path);
	store_hold(s, true);
	sc->held = sc->in_segment = true;
	return true;
}

int scrub_step(struct scrub *sc, uint64_t budget, struct err *e)
{
	memset(e, 0, sizeof *e);
	return sc->rows_done ? segment_step(sc, budget, e) : rows_step(sc, e);
}
