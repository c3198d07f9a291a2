/* Verifies and imports a received snapshot of a shard.
 *
 * The segments are verified first: headers, frames, hash chain and Merkle roots. The rows are
 * then verified and loaded into a new state database. Finally, the resulting hashes and the
 * metadata row are compared with the manifest, and the directory is synced.
 *
 * The hashes of trimmed records come from the first segment's header, and the final comparison
 * verifies them.
 *
 * Backups run the same checks on one file at a time, without importing it. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "log/segment/frame_reader.h"
#include "log/snapshot/snapshot_impl.h"
#include "log/store/files.h"
#include "log/store/meta_row.h"
#include "log/store/row_format.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define STEP_BYTES (32u << 20)
#define STEP_ROWS 16384u
#define READ_CHUNK (1u << 20)

struct snap_check {
	struct disk *disk;
	const struct kv_ops *kv_ops;
	void *kv_arg;
	const struct snap_manifest *m;
	struct snap_stream *stream; /* Set if a file is only verified. */
	char dir[32];
	struct frontier tree; /* Of the verified segments. */
	struct meta_row row;
	uint32_t segment;	    /* The next segment to verify. */
	struct disk_file *file;	    /* Of that segment, once it is open. */
	struct frame_reader reader; /* Has a file once the segment's header is verified. */
	bool bad_frame;		    /* The reader has passed a frame with a wrong hash. */
	struct err first_error;	    /* The error for the first corrupt segment. */
	uint8_t chain[32];
	uint64_t next; /* Offset of the next record. */
	struct record *recs;
	uint8_t *leaves;
	uint32_t cap;
	struct buf raw;

	struct kv *kv;
	struct disk_file *rows;
	struct buf in;
	uint64_t rows_at; /* Read position in the row stream. */
	uint64_t n_rows, digest;
	bool meta_seen;
};

struct snap_check *snap_check_new(struct disk *disk, const struct kv_ops *kv, void *kv_arg,
				  const struct snap_manifest *m, uint32_t generation)
{
	struct snap_check *c = xcalloc(1, sizeof *c);
	uint8_t shard[4];
	struct hash_part parts[] = { { m->cluster_id, 16 }, { shard, 4 } };

	c->disk = disk;
	c->kv_ops = kv;
	c->kv_arg = kv_arg;
	c->m = m;
	store_dir_path(c->dir, m->shard, generation);
	put_u32(shard, m->shard);
	sha256_parts(parts, 2, c->chain);
	c->next = m->base;
	if (m->base && !m->n_segments)
		memcpy(c->chain, m->chain, 32);
	return c;
}

static void close_segment(struct snap_check *c)
{
	if (c->file)
		c->disk->ops->close(c->file);
	frame_reader_release(&c->reader);
	c->file = c->reader.file = NULL;
	c->bad_frame = false;
}

void snap_check_free(struct snap_check *c)
{
	if (!c)
		return;
	close_segment(c);
	if (c->kv)
		c->kv_ops->close(c->kv);
	if (c->rows)
		c->disk->ops->close(c->rows);
	buf_release(&c->in);
	buf_release(&c->raw);
	free(c->recs);
	free(c->leaves);
	free(c);
}

/* ---- Segments ---------------------------------------------------------------------------- */

/* Re-encodes a frame's records to obtain their leaf hashes, and checks its Merkle root. */
static int check_frame(struct snap_check *c, const struct frame *f, uint32_t off,
		       const struct buf *raw, struct err *e)
{
	struct frame_iter it;
	uint8_t root[32];
	uint32_t i;

	if (f->base != c->next || !f->count || f->count > raw->len)
		goto corrupt;
	if (f->count > c->cap) {
		c->cap = f->count;
		c->recs = xrealloc(c->recs, c->cap * sizeof *c->recs);
		c->leaves = xrealloc(c->leaves, 32 * (size_t)c->cap);
	}
	frame_iter_init(&it, f, raw);
	for (i = 0; i < f->count; i++)
		if (frame_next(&it, &c->recs[i]) != 1)
			goto corrupt;
	frame_encode_body(&c->raw, c->recs, f->count, c->leaves);
	merkle_root(c->leaves, f->count, root);
	if (memcmp(root, f->root, 32))
		goto corrupt;
	for (i = 0; i < f->count && !c->first_error.code; i++)
		frontier_add(&c->tree, c->leaves + 32 * (size_t)i);
	c->next += f->count;
	return 0;
corrupt:
	return err_set(e, ERR_CORRUPT,
		       "the records of the frame at byte %u do not match its header", off);
}

/* Syncs a valid index file, or deletes an invalid one, which readers can rebuild. */
static int check_index(struct snap_check *c, uint32_t k, uint64_t checksum, const char *path,
		       struct err *e)
{
	const struct snap_segment *g = &c->m->segments[k];
	struct index_reader r;
	struct disk_file *f;
	uint8_t *p;
	size_t n_read = 0;
	int rv, valid;

	if (!g->idx_bytes)
		return 0;
	rv = c->disk->ops->open(c->disk, path, DISK_WRITE, &f, e);
	if (rv)
		return rv;
	p = xmalloc(g->idx_bytes);
	rv = c->disk->ops->pread(f, p, g->idx_bytes, 0, &n_read, e);
	valid = !rv && n_read == g->idx_bytes && !index_open(&r, p, n_read, NULL) &&
		r.checksum == checksum && r.base == g->base && r.end == g->end;
	free(p);
	if (!rv && valid)
		rv = c->disk->ops->fdatasync(f, e);
	c->disk->ops->close(f);
	if (!rv && !valid)
		rv = c->disk->ops->unlink(c->disk, path, e);
	return rv;
}

static int check_frames(struct snap_check *c, struct err *e)
{
	struct frame_reader *r = &c->reader;
	const uint8_t *header;
	struct frame f;

	while (!c->bad_frame) {
		int rv = frame_reader_next(r, &f, &header, e);

		if (rv != 1)
			return rv;
		/* Damaged padding in a backup would fail the scrub of every restored replica. */
		c->bad_frame = !frame_verify_chain(header, c->chain) ||
			       (c->stream && !frame_verify_padding(&f, header)) ||
			       check_frame(c, &f, (uint32_t)(r->off - f.length), &r->raw, e);
		memcpy(c->chain, f.chain, 32);
	}
	return ERR_CORRUPT;
}

/* Verifies a segment's header, and starts the frame reader. */
static int check_header(struct snap_check *c, const struct snap_segment *g, struct disk_file *file,
			bool tree_from_header, struct err *e)
{
	const struct disk_ops *ops = c->disk->ops;
	uint8_t bytes[SEGMENT_HEADER];
	struct segment_header h;
	size_t n_read;
	int rv;

	rv = ops->pread(file, bytes, sizeof bytes, 0, &n_read, e);
	if (!rv && n_read != sizeof bytes)
		rv = ERR_CORRUPT;
	if (!rv && segment_header_decode(&h, bytes, e))
		rv = ERR_CORRUPT;
	if (!rv && g == c->m->segments && g->base)
		memcpy(c->chain, h.chain, 32);
	if (!rv && tree_from_header)
		c->tree = h.tree;
	if (!rv &&
	    (memcmp(h.cluster_id, c->m->cluster_id, 16) || h.shard != c->m->shard ||
	     h.base != g->base || h.generation != g->generation || memcmp(h.chain, c->chain, 32) ||
	     (!c->first_error.code && memcmp(h.tree.peak, c->tree.peak, 32 * (size_t)h.tree.n))))
		rv = ERR_CORRUPT;
	if (!rv)
		frame_reader_init(&c->reader, c->disk, file, g->bytes);
	return rv;
}

/* Reads a segment sequentially, and returns its footer in *f if it is sealed. The caller must
 * supply the message for ERR_CORRUPT. If the file was merely incomplete, another call resumes where
 * this one stopped. */
static int verify_segment(struct snap_check *c, const struct snap_segment *g,
			  struct disk_file *file, bool tree_from_header, struct segment_footer *f,
			  struct err *e)
{
	const struct disk_ops *ops = c->disk->ops;
	uint8_t bytes[SEGMENT_HEADER], root[32];
	size_t n_read;
	int rv = c->reader.file ? 0 : check_header(c, g, file, tree_from_header, e);

	if (!rv)
		rv = check_frames(c, e);
	if (!rv && (c->next != g->end || memcmp(c->chain, g->chain, 32)))
		rv = ERR_CORRUPT;
	if (!rv && g->sealed) {
		rv = ops->pread(file, bytes, sizeof bytes, g->bytes, &n_read, e);
		frontier_root(&c->tree, root);
		if (!rv && (n_read != sizeof bytes || segment_footer_decode(f, bytes, NULL) ||
			    f->shard != c->m->shard || f->base != g->base || f->end != g->end ||
			    f->bytes != g->bytes || memcmp(f->chain, g->chain, 32) ||
			    (!c->first_error.code && memcmp(f->root, root, 32))))
			rv = ERR_CORRUPT;
	}
	return rv;
}

/* Unless the segment's files are `complete`, this only advances through the frames that exist. */
static int check_segment(struct snap_check *c, uint32_t k, bool complete, struct err *e)
{
	const struct snap_segment *g = &c->m->segments[k];
	const struct disk_ops *ops = c->disk->ops;
	struct segment_footer f = { 0 };
	char path[96];
	int rv;

	/* After a corrupt segment, resume from the manifest's values. */
	if (c->first_error.code && k && !c->file) {
		c->next = g->base;
		memcpy(c->chain, g[-1].chain, 32);
	}
	segment_file_path(c->dir, g->base, g->generation, "seg", path, sizeof path);
	rv = c->file ? 0 : ops->open(c->disk, path, DISK_WRITE, &c->file, e);
	if (rv)
		return rv;
	rv = verify_segment(c, g, c->file, !k && c->m->base, &f, e);
	if (!complete)
		return rv == ERR_CORRUPT ? 0 : rv;
	if (!rv)
		rv = ops->fdatasync(c->file, e);
	close_segment(c);
	if (rv == ERR_CORRUPT) {
		/* Delete the file, so that the next attempt fetches only the corrupt segments. */
		ops->unlink(c->disk, path, NULL);
		return err_set(e, ERR_CORRUPT, "%s does not match the snapshot manifest", path);
	}
	if (rv || !g->sealed)
		return rv;
	segment_file_path(c->dir, g->base, g->generation, "idx", path, sizeof path);
	return check_index(c, k, f.index_checksum, path, e);
}

/* ---- Rows -------------------------------------------------------------------------------- */

static int read_rows_header(struct snap_check *c, struct err *e)
{
	uint8_t *p = buf_reserve(&c->in, SNAP_ROWS_HEADER);
	size_t n_read;
	int rv = c->disk->ops->pread(c->rows, p, SNAP_ROWS_HEADER, 0, &n_read, e);

	if (!rv && (n_read != SNAP_ROWS_HEADER || memcmp(p, SNAP_ROWS_MAGIC, SNAP_ROWS_HEADER)))
		return err_set(e, ERR_CORRUPT, "the snapshot row stream has an invalid header");
	c->rows_at = SNAP_ROWS_HEADER;
	return rv;
}

static int rows_begin(struct snap_check *c, struct err *e)
{
	const struct disk_ops *ops = c->disk->ops;
	char path[64];
	int rv;

	snprintf(path, sizeof path, "%s/" SNAP_ROWS, c->dir);
	rv = ops->open(c->disk, path, DISK_READ, &c->rows, e);
	if (!rv)
		rv = read_rows_header(c, e);
	if (rv)
		return rv;
	snprintf(path, sizeof path, "%s/state.mdb", c->dir);
	rv = c->kv_ops->open(c->kv_arg, c->disk, path, &c->kv, e);
	if (rv)
		return rv;
	return ops->fsync_dir(c->disk, c->dir, e);
}

/* Imports the row at `p` and sets *used to its size. Returns ERR_AGAIN if the row is
 * incomplete. */
static int row_import(struct snap_check *c, const uint8_t *p, size_t n, size_t *used, struct err *e)
{
	uint32_t klen, vlen;
	const uint8_t *k, *v;
	uint64_t checksum;

	if (n < 8)
		return ERR_AGAIN;
	klen = get_u32(p);
	vlen = get_u32(p + 4);
	if (klen < 1 || klen > 1 + ROW_KEY_MAX || vlen < 8 || vlen > (64u << 10))
		goto corrupt;
	if (n < 8 + (size_t)klen + vlen)
		return ERR_AGAIN;
	k = p + 8;
	v = k + klen;
	checksum = get_u64(v + vlen - 8);
	if (checksum != row_checksum(k[0], k + 1, klen - 1, v, vlen - 8))
		goto corrupt;
	if (k[0] == T_STORE_META) {
		if (klen != 5 || memcmp(k + 1, "meta", 4) || c->meta_seen ||
		    meta_row_decode(&c->row, c->m->shard, v, vlen - 8, e))
			goto corrupt;
		c->meta_seen = true;
	} else if (k[0] != T_STORE_SEGMENT && k[0] != T_STORE_PENDING_DELETE) {
		c->digest += checksum;
	}
	c->n_rows++;
	*used = 8 + (size_t)klen + vlen;
	if (c->stream && c->stream->on_row)
		c->stream->on_row(c->stream->arg, k[0], k + 1, klen - 1, v, vlen - 8);
	return c->stream ? 0 : c->kv_ops->put(c->kv, k, klen, v, vlen, e);
corrupt:
	return err_set(e, ERR_CORRUPT, "row %" PRIu64 " of the snapshot is corrupt", c->n_rows);
}

static int refill_rows(struct snap_check *c, size_t *at, struct err *e)
{
	uint64_t left = c->m->rows_bytes - c->rows_at;
	size_t to_read = left < READ_CHUNK ? (size_t)left : READ_CHUNK, n_read = 0;
	int rv;

	buf_consume(&c->in, *at);
	*at = 0;
	if (!to_read)
		return err_set(e, ERR_CORRUPT,
			       "the snapshot row stream ends in the middle of a row");
	rv = c->disk->ops->pread(c->rows, buf_reserve(&c->in, to_read), to_read, c->rows_at,
				 &n_read, e);
	if (!rv && n_read != to_read)
		rv = err_set(e, ERR_CORRUPT,
			     "the snapshot row stream is shorter than its size in the manifest");
	c->in.len += n_read;
	c->rows_at += n_read;
	return rv;
}

static bool all_rows_imported(const struct snap_check *c)
{
	return !c->in.len && c->rows_at == c->m->rows_bytes;
}

static int read_rows(struct snap_check *c, struct err *e)
{
	size_t at = 0, used = 0;
	unsigned n;
	int rv = 0;

	for (n = 0; n < STEP_ROWS && !rv; n++) {
		if (at == c->in.len && c->rows_at == c->m->rows_bytes)
			break;
		rv = row_import(c, c->in.data + at, c->in.len - at, &used, e);
		if (rv == ERR_AGAIN)
			rv = refill_rows(c, &at, e);
		else if (!rv)
			at += used;
	}
	buf_consume(&c->in, at);
	return rv;
}

/* Imports up to STEP_ROWS rows in one transaction. A partial import is harmless, because the
 * directory is not used until the journal records the install. */
static int rows_step(struct snap_check *c, struct err *e)
{
	int rv = c->rows ? 0 : rows_begin(c, e);

	if (rv)
		return rv;
	rv = c->kv_ops->begin(c->kv, e);
	if (rv)
		return rv;
	rv = read_rows(c, e);
	if (rv) {
		c->kv_ops->abort(c->kv);
		return rv;
	}
	rv = c->kv_ops->commit(c->kv, e);
	if (!rv)
		c->kv_ops->renew(c->kv);
	return rv;
}

/* ---- Final verification ------------------------------------------------------------------ */

static bool rows_match_manifest(const struct snap_check *c)
{
	const struct snap_manifest *m = c->m;
	const struct store_meta *sm = &c->row.meta;

	return c->meta_seen && c->n_rows == m->rows && sm->applied_index == m->index &&
	       sm->applied_term == m->term && sm->next_offset == m->leaves &&
	       sm->digest == m->digest && c->digest == m->digest &&
	       sm->conf_index == m->conf_index && sm->conf_len == m->conf_len &&
	       !memcmp(sm->conf, m->conf, m->conf_len) && !memcmp(sm->chain, m->chain, 32) &&
	       !memcmp(sm->root, m->root, 32);
}

/* Call after the last segment, or after the rows if there is no segment. */
static bool records_match_manifest(const struct snap_check *c)
{
	uint8_t root[32];

	frontier_root(c->m->n_segments ? &c->tree : &c->row.tree, root);
	return !memcmp(c->chain, c->m->chain, 32) && !memcmp(root, c->m->root, 32);
}

static int finish_import(struct snap_check *c, struct err *e)
{
	static const char *const dirs[] = { "/seg", "" };
	char path[64];
	unsigned i;
	int rv;

	if (!rows_match_manifest(c) || !records_match_manifest(c))
		return err_set(e, ERR_CORRUPT,
			       "the snapshot's rows or records do not match its manifest");
	c->kv_ops->close(c->kv);
	c->kv = NULL;
	c->disk->ops->close(c->rows);
	c->rows = NULL;
	snprintf(path, sizeof path, "%s/" SNAP_ROWS, c->dir);
	rv = c->disk->ops->unlink(c->disk, path, e);
	for (i = 0; i < 2 && !rv; i++) {
		snprintf(path, sizeof path, "%s%s", c->dir, dirs[i]);
		rv = c->disk->ops->fsync_dir(c->disk, path, e);
	}
	return rv;
}

int snap_check_segments(struct snap_check *c, uint32_t n_complete, struct err *e)
{
	uint64_t bytes = 0;
	int rv = 0;

	memset(e, 0, sizeof *e);
	while (c->segment < n_complete) {
		bytes += c->m->segments[c->segment].bytes;
		rv = check_segment(c, c->segment++, true, e);
		/* Continue, to find all corrupt segments in one pass. A power failure during
		 * the transfer can corrupt many, and every pass reads the entire snapshot. */
		if (rv == ERR_CORRUPT) {
			if (!c->first_error.code)
				c->first_error = *e;
			rv = 0;
		}
		if (rv || bytes >= STEP_BYTES)
			return rv;
	}
	return c->segment < c->m->n_segments ? check_segment(c, c->segment, false, e) : 0;
}

int snap_check_step(struct snap_check *c, bool *done, struct err *e)
{
	int rv;

	*done = false;
	memset(e, 0, sizeof *e);
	if (c->segment < c->m->n_segments)
		return snap_check_segments(c, c->m->n_segments, e);
	if (c->first_error.code) {
		*e = c->first_error;
		return e->code;
	}
	if (!c->rows || !all_rows_imported(c))
		return rows_step(c, e);
	rv = finish_import(c, e);
	*done = !rv;
	return rv;
}

/* ---- Verifying a stream --------------------------------------------------------------------- */

/* Presents a struct snap_stream as a file. The checks above read each byte once, in order. */
static int stream_pread(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
			struct err *e)
{
	const struct snap_stream *stream = (void *)f;
	int rv = stream->read(stream->arg, p, n, e);

	(void)off;
	*n_read = rv ? 0 : n;
	return rv;
}

static int verify_streamed_rows(struct snap_check *c, struct err *e)
{
	int rv;

	c->rows = (void *)c->stream;
	rv = read_rows_header(c, e);
	while (!rv && !all_rows_imported(c))
		rv = read_rows(c, e);
	c->rows = NULL;
	if (!rv && (!rows_match_manifest(c) || (!c->m->n_segments && !records_match_manifest(c))))
		rv = ERR_CORRUPT;
	return rv;
}

static int verify_streamed_segment(struct snap_check *c, uint32_t k, struct err *e)
{
	const struct snap_segment *g = &c->m->segments[k];
	struct segment_footer footer;
	int rv;

	c->next = g->base;
	c->tree = c->stream->tree;
	if (k)
		memcpy(c->chain, g[-1].chain, 32);
	rv = verify_segment(c, g, (void *)c->stream, c->tree.size != g->base, &footer, e);
	if (!rv && k + 1 == c->m->n_segments && !records_match_manifest(c))
		rv = ERR_CORRUPT;
	if (!rv)
		c->stream->tree = c->tree;
	return rv;
}

int snap_verify_file(const struct snap_manifest *m, uint32_t file, struct snap_stream *stream,
		     struct err *e)
{
	static const struct disk_ops ops = { .pread = stream_pread };
	struct disk disk = { .ops = &ops };
	struct snap_check *c = snap_check_new(&disk, NULL, NULL, m, 1);
	int rv = 0;

	c->stream = stream;
	if (!file)
		rv = verify_streamed_rows(c, e);
	else if (file % 2)
		rv = verify_streamed_segment(c, file / 2, e);
	snap_check_free(c);
	if (rv == ERR_CORRUPT)
		return err_set(e, rv, "the file does not match the snapshot manifest");
	return rv;
}

/* ---- Shard directories ------------------------------------------------------------------- */

struct clear_context {
	struct disk *disk;
	const char *dir;
	int rv;
	struct err *e;
};

static void unlink_entry(void *arg, const char *name, bool is_dir)
{
	struct clear_context *x = arg;
	char path[400];

	if (is_dir || x->rv)
		return;
	snprintf(path, sizeof path, "%s/%s", x->dir, name);
	x->rv = x->disk->ops->unlink(x->disk, path, x->e);
}

int snap_dir_clear(struct disk *disk, uint32_t shard, uint32_t generation, bool keep_segments,
		   struct err *e)
{
	static const char *const dirs[] = { "", "/seg" };
	char dir[32], path[48];
	struct clear_context x = { .disk = disk, .dir = path, .e = e };
	unsigned i;

	store_dir_path(dir, shard, generation);
	for (i = 0; i < 2; i++) {
		if (keep_segments && i == 1)
			continue;
		snprintf(path, sizeof path, "%s%s", dir, dirs[i]);
		if (disk->ops->list(disk, path, unlink_entry, &x, NULL))
			continue; /* The directory does not exist. */
		if (x.rv)
			return x.rv;
		x.rv = disk->ops->fsync_dir(disk, path, e);
	}
	return x.rv;
}

int snap_dir_create(struct disk *disk, uint32_t shard, uint32_t generation, struct err *e)
{
	static const char *const dirs[] = { "", "/seg" };
	char dir[32], path[48];
	unsigned i;
	int rv = 0;

	store_dir_path(dir, shard, generation);
	for (i = 0; i < 2 && !rv; i++) {
		snprintf(path, sizeof path, "%s%s", dir, dirs[i]);
		rv = disk->ops->mkdir(disk, path, e);
	}
	return rv;
}
