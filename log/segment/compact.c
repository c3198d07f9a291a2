/* Compacts a sealed segment in four phases: open the files, copy the frames while redacting
 * dead records, write the index and footer, and verify the new file by reading it back. */
#include "log/segment/compact.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/segment/frame_reader.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- Compacting a frame ------------------------------------------------------------------ */

void frame_compactor_release(struct frame_compactor *fr)
{
	free(fr->recs);
	free(fr->leaves);
	free(fr->content);
	buf_release(&fr->raw);
	memset(fr, 0, sizeof *fr);
}

static bool is_dead(const uint8_t *dead, uint64_t i)
{
	return dead[i / 8] >> i % 8 & 1;
}

int frame_compact(struct frame_compactor *fr, struct buf *out, const struct frame *f,
		  const uint8_t header[FRAME_HEADER], const struct buf *raw,
		  const uint8_t prev_chain[SHA256_LEN], const uint8_t *dead, uint64_t first,
		  struct frame *new_frame)
{
	struct frame_iter it;
	size_t start = out->len;
	uint64_t n_redacted = 0;
	uint32_t i;

	if (!f->count || f->count > raw->len)
		return ERR_CORRUPT;
	if (f->count > fr->cap) {
		fr->cap = f->count;
		fr->recs = xrealloc(fr->recs, fr->cap * sizeof *fr->recs);
		fr->leaves = xrealloc(fr->leaves, 32 * (size_t)fr->cap);
		fr->content = xrealloc(fr->content, 32 * (size_t)fr->cap);
	}
	frame_iter_init(&it, f, raw);
	for (i = 0; i < f->count; i++) {
		struct record *r = &fr->recs[i];

		if (frame_next(&it, r) != 1)
			return ERR_CORRUPT;
		if (!(r->flags & RECORD_REDACTED) && is_dead(dead, first + i)) {
			uint8_t *content = fr->content + 32 * (size_t)i;

			record_content_hash(r, content);
			r->flags |= RECORD_REDACTED;
			r->content_hash = content;
		}
		n_redacted += r->flags & RECORD_REDACTED;
	}
	/* The Merkle root and chain hash are recomputed from the records, so comparing the new
	 * header with the old one verifies them. */
	*new_frame = (struct frame){ .term = f->term, .index = f->index, .base = f->base };
	if (frame_next(&it, fr->recs) || fr->recs[0].lamport != f->lamport_first ||
	    fr->recs[0].time_ms != f->time_ms)
		return ERR_CORRUPT;
	frame_encode_body(&fr->raw, fr->recs, f->count, fr->leaves);
	/* The body can grow, because a hash is longer than a very short payload and its nonce. */
	if (fr->raw.len > FRAME_RAW_MAX)
		return ERR_FULL;
	frame_encode(out, new_frame, &fr->raw, fr->recs, f->count, fr->leaves, prev_chain);
	if (memcmp(out->data + start + 32, header + 32, FRAME_HEADER - 32)) {
		out->len = start;
		return ERR_CORRUPT;
	}
	fr->n_redacted += n_redacted;
	return 0;
}

/* ---- Compacting a segment ---------------------------------------------------------------- */

enum phase { OPEN, COPY, INDEX, VERIFY, DONE };

struct compaction {
	struct disk *disk;
	struct compaction_plan plan;
	uint8_t *dead;
	enum phase phase;
	struct disk_file *old, *file;
	struct frame_reader reader;
	struct frame_compactor fr;
	struct segment_header header;
	struct segment_footer footer; /* Read from the old file, then updated for the new one. */
	uint8_t chain[SHA256_LEN];
	uint64_t next; /* Offset of the next record. */
	uint32_t frames;
	struct frame_location *locations; /* Frame locations in the new file. */
	uint32_t n_locations, cap_locations;
	struct buf out;
	struct compaction_result res;
};

struct compaction *compaction_new(struct disk *disk, const struct compaction_plan *p)
{
	struct compaction *r = xcalloc(1, sizeof *r);
	size_t n = (size_t)((p->end - p->base + 7) / 8);

	AN(p->to > p->from);
	r->disk = disk;
	r->plan = *p;
	r->dead = xmalloc(n + 1);
	memcpy(r->dead, p->dead, n);
	r->plan.dead = r->dead;
	return r;
}

static void files_close(struct compaction *r)
{
	frame_reader_release(&r->reader);
	memset(&r->reader, 0, sizeof r->reader);
	if (r->old)
		r->disk->ops->close(r->old);
	if (r->file)
		r->disk->ops->close(r->file);
	r->old = r->file = NULL;
}

void compaction_free(struct compaction *r)
{
	if (!r)
		return;
	files_close(r);
	frame_compactor_release(&r->fr);
	buf_release(&r->out);
	free(r->locations);
	free(r->dead);
	free(r);
}

const struct compaction_plan *compaction_plan(const struct compaction *r)
{
	return &r->plan;
}

void compaction_result(const struct compaction *r, struct compaction_result *out)
{
	AN(r->phase == DONE);
	*out = r->res;
}

static void format_path(const struct compaction *r, uint32_t generation, const char *ext,
			char path[96])
{
	snprintf(path, 96, "%s/seg/%016" PRIx64 ".%u.%s", r->plan.dir, r->plan.base, generation,
		 ext);
}

void compaction_discard(struct compaction *r)
{
	char path[96];

	files_close(r);
	format_path(r, r->plan.to, "seg", path);
	r->disk->ops->unlink(r->disk, path, NULL);
	format_path(r, r->plan.to, "idx", path);
	r->disk->ops->unlink(r->disk, path, NULL);
}

static int corruption_error(const struct compaction *r, uint32_t generation, uint64_t at,
			    struct err *e)
{
	return err_set(e, ERR_CORRUPT,
		       "shard %u: segment %016" PRIx64 ".%u is corrupt at byte %" PRIu64,
		       r->plan.shard, r->plan.base, generation, at);
}

static int write_output(struct compaction *r, const void *p, size_t n, uint64_t off, struct err *e)
{
	struct iovec iov = { (void *)(uintptr_t)p, n };

	return r->disk->ops->pwritev(r->file, &iov, 1, off, e);
}

static int read_page(struct compaction *r, struct disk_file *f, uint64_t off, uint8_t page[4096],
		     struct err *e)
{
	size_t n_read;
	int rv = r->disk->ops->pread(f, page, 4096, off, &n_read, e);

	return rv ? rv : n_read == 4096 ? 0 : ERR_CORRUPT;
}

/* Reads the header and footer of a segment file and checks them against the plan. */
static int read_header_and_footer(struct compaction *r, struct disk_file *f, uint32_t generation,
				  uint64_t bytes, struct segment_header *h,
				  struct segment_footer *footer, struct err *e)
{
	uint8_t page[4096];
	int rv = read_page(r, f, 0, page, e);

	if (!rv && segment_header_decode(h, page, NULL))
		rv = ERR_CORRUPT;
	if (!rv)
		rv = read_page(r, f, bytes, page, e);
	if (!rv && segment_footer_decode(footer, page, NULL))
		rv = ERR_CORRUPT;
	if (!rv && (h->generation != generation || footer->generation != generation ||
		    h->shard != r->plan.shard || footer->shard != r->plan.shard ||
		    h->base != r->plan.base || footer->base != r->plan.base ||
		    footer->end != r->plan.end || footer->bytes != bytes ||
		    memcmp(h->cluster_id, r->plan.cluster_id, 16)))
		rv = ERR_CORRUPT;
	return rv == ERR_CORRUPT ? corruption_error(r, generation, 0, e) : rv;
}

static int open_files(struct compaction *r, struct err *e)
{
	const struct disk_ops *ops = r->disk->ops;
	uint8_t page[SEGMENT_HEADER];
	struct segment_header h;
	char path[96];
	int rv;

	format_path(r, r->plan.from, "seg", path);
	rv = ops->open(r->disk, path, DISK_READ, &r->old, e);
	if (rv == ERR_NOT_FOUND)
		return corruption_error(r, r->plan.from, 0, e);
	if (!rv)
		rv = read_header_and_footer(r, r->old, r->plan.from, r->plan.bytes, &r->header,
					    &r->footer, e);
	if (rv)
		return rv;
	format_path(r, r->plan.to, "seg", path);
	rv = ops->open(r->disk, path, DISK_WRITE | DISK_CREATE, &r->file, e);
	if (!rv)
		rv = ops->truncate(r->file, 0, e);
	if (rv)
		return rv;
	h = r->header;
	h.generation = r->plan.to;
	segment_header_encode(&h, page);
	rv = write_output(r, page, sizeof page, 0, e);
	r->res.bytes = SEGMENT_HEADER;
	memcpy(r->chain, r->header.chain, 32);
	r->next = r->plan.base;
	frame_reader_init(&r->reader, r->disk, r->old, r->plan.bytes);
	r->phase = COPY;
	return rv;
}

static void add_location(struct compaction *r, const struct frame *f)
{
	if (r->n_locations == r->cap_locations) {
		r->cap_locations = r->cap_locations ? 2 * r->cap_locations : 256;
		r->locations = xrealloc(r->locations, r->cap_locations * sizeof *r->locations);
	}
	r->locations[r->n_locations++] = (struct frame_location){ f->base, (uint32_t)r->res.bytes,
								  f->count };
}

static int copy_frames(struct compaction *r, uint64_t budget, struct err *e)
{
	uint64_t until = r->reader.off + budget, start = r->res.bytes;
	int rv;

	buf_clear(&r->out);
	for (;;) {
		uint64_t at = r->reader.off;
		struct frame f, new_frame;
		const uint8_t *header;

		rv = frame_reader_next(&r->reader, &f, &header, e);
		if (rv == 1 && (f.base != r->next || f.count > r->plan.end - f.base))
			rv = ERR_CORRUPT;
		if (rv == 1) {
			rv = frame_compact(&r->fr, &r->out, &f, header, &r->reader.raw, r->chain,
					   r->dead, f.base - r->plan.base, &new_frame);
			if (rv == ERR_FULL)
				return err_set(e, ERR_FULL,
					       "cannot compact the frame at byte %" PRIu64
					       ": it would exceed the maximum frame size",
					       at);
			rv = rv ? rv : 1;
		}
		if (rv == ERR_CORRUPT)
			return corruption_error(r, r->plan.from, at, e);
		if (rv != 1)
			break;
		add_location(r, &new_frame);
		memcpy(r->chain, new_frame.chain, 32);
		r->next += new_frame.count;
		r->res.bytes += new_frame.length;
		r->res.raw_bytes += FRAME_HEADER + new_frame.raw_len;
		if (r->reader.off >= until) {
			rv = 0;
			break;
		}
	}
	if (!rv && r->out.len)
		rv = write_output(r, r->out.data, r->out.len, start, e);
	if (rv || r->reader.off < r->plan.bytes)
		return rv;
	if (r->next != r->plan.end || memcmp(r->chain, r->footer.chain, 32))
		return corruption_error(r, r->plan.from, r->reader.off, e);
	r->phase = INDEX;
	return 0;
}

/* Copies the old index with updated frame locations. If the old index is missing or invalid,
 * none is written; readers rebuild it on demand. */
static int write_index(struct compaction *r, struct err *e)
{
	const struct disk_ops *ops = r->disk->ops;
	struct disk_file *f;
	struct index_reader ir;
	struct buf in = BUF_INIT, out = BUF_INIT;
	char path[96];
	uint64_t size = 0;
	size_t n_read = 0;
	uint32_t i;
	int rv;

	r->footer.index_checksum = 0;
	format_path(r, r->plan.from, "idx", path);
	if (ops->open(r->disk, path, DISK_READ, &f, NULL))
		return 0;
	rv = ops->size(f, &size, e);
	if (!rv && size <= 1u << 30)
		rv = ops->pread(f, buf_extend(&in, (size_t)size), (size_t)size, 0, &n_read, e);
	ops->close(f);
	if (rv || n_read != size || index_open(&ir, in.data, n_read, NULL) ||
	    ir.base != r->plan.base || ir.end != r->plan.end || ir.shard != r->plan.shard ||
	    ir.n_locations != r->n_locations)
		goto out;
	index_header_put(&out, ir.shard, ir.base, ir.end, ir.n_locations, ir.n_keys);
	for (i = 0; i < r->n_locations; i++)
		index_location_put(&out, &r->locations[i]);
	/* The key entries refer to frames by number, so they are copied unchanged. */
	buf_put(&out, ir.p, (size_t)(ir.limit - ir.p));
	r->footer.index_checksum = index_checksum_put(&out);
	format_path(r, r->plan.to, "idx", path);
	rv = ops->open(r->disk, path, DISK_WRITE | DISK_CREATE, &f, e);
	if (!rv) {
		struct iovec iov = { out.data, out.len };

		rv = ops->truncate(f, 0, e);
		if (!rv)
			rv = ops->pwritev(f, &iov, 1, 0, e);
		if (!rv)
			rv = ops->fdatasync(f, e);
		ops->close(f);
	}
out:
	buf_release(&in);
	buf_release(&out);
	return rv;
}

/* Writes the index and footer, syncs the new files, and starts the verification phase. */
static int seal_output(struct compaction *r, struct err *e)
{
	uint8_t page[SEGMENT_FOOTER];
	char dir[48];
	int rv = write_index(r, e);

	if (rv)
		return rv;
	r->footer.generation = r->plan.to;
	r->footer.bytes = r->res.bytes;
	r->footer.raw_bytes = r->res.raw_bytes;
	segment_footer_encode(&r->footer, page);
	rv = write_output(r, page, sizeof page, r->res.bytes, e);
	if (!rv)
		rv = r->disk->ops->fdatasync(r->file, e);
	snprintf(dir, sizeof dir, "%s/seg", r->plan.dir);
	if (!rv)
		rv = r->disk->ops->fsync_dir(r->disk, dir, e);
	if (rv)
		return rv;
	r->res.n_redacted = r->fr.n_redacted;
	frame_reader_release(&r->reader);
	frame_reader_init(&r->reader, r->disk, r->file, r->res.bytes);
	memcpy(r->chain, r->header.chain, 32);
	r->next = r->plan.base;
	r->phase = VERIFY;
	return 0;
}

/* Checks the redactions, Merkle root and chain hash of a frame that was read back from the new
 * file. */
static int verify_frame(struct compaction *r, const struct frame *f, const uint8_t *header)
{
	struct frame_iter it;
	uint8_t root[32];
	uint32_t i;

	if (f->base != r->next || !f->count || f->count > r->fr.cap ||
	    f->count > r->plan.end - f->base || !frame_verify_chain(header, r->chain))
		return ERR_CORRUPT;
	frame_iter_init(&it, f, &r->reader.raw);
	for (i = 0; i < f->count; i++)
		if (frame_next(&it, &r->fr.recs[i]) != 1 ||
		    (is_dead(r->dead, f->base - r->plan.base + i) &&
		     !(r->fr.recs[i].flags & RECORD_REDACTED)))
			return ERR_CORRUPT;
	frame_encode_body(&r->fr.raw, r->fr.recs, f->count, r->fr.leaves);
	merkle_root(r->fr.leaves, f->count, root);
	if (memcmp(root, f->root, 32))
		return ERR_CORRUPT;
	memcpy(r->chain, f->chain, 32);
	r->next += f->count;
	return 0;
}

static int verify_frames(struct compaction *r, uint64_t budget, struct err *e)
{
	uint64_t until = r->reader.off + budget;
	struct segment_header h;
	struct segment_footer f;
	int rv;

	do {
		uint64_t at = r->reader.off;
		const uint8_t *header;
		struct frame fr;

		rv = frame_reader_next(&r->reader, &fr, &header, e);
		if (rv == 1 && verify_frame(r, &fr, header))
			rv = ERR_CORRUPT;
		if (rv == ERR_CORRUPT)
			return corruption_error(r, r->plan.to, at, e);
		if (rv < 0)
			return rv;
	} while (rv == 1 && r->reader.off < until);
	if (r->reader.off < r->res.bytes)
		return 0;
	rv = read_header_and_footer(r, r->file, r->plan.to, r->res.bytes, &h, &f, e);
	if (rv)
		return rv;
	if (r->next != r->plan.end || memcmp(r->chain, r->footer.chain, 32) ||
	    memcmp(f.chain, r->footer.chain, 32) || memcmp(f.root, r->footer.root, 32) ||
	    memcmp(h.chain, r->header.chain, 32) || h.clock != r->header.clock)
		return corruption_error(r, r->plan.to, r->reader.off, e);
	files_close(r);
	r->phase = DONE;
	return 0;
}

int compaction_step(struct compaction *r, uint64_t budget, bool *done, struct err *e)
{
	int rv = 0;

	switch (r->phase) {
	case OPEN:
		rv = open_files(r, e);
		break;
	case COPY:
		rv = copy_frames(r, budget, e);
		break;
	case INDEX:
		rv = seal_output(r, e);
		break;
	case VERIFY:
		rv = verify_frames(r, budget, e);
		break;
	case DONE:
		break;
	}
	*done = !rv && r->phase == DONE;
	return rv;
}
