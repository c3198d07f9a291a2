/* Compacts a sealed segment in four phases: open the files, copy the frames while redacting
 * dead records, write the index and footer, and verify the new file by reading it back. */
#include "log/segment/compact.h"
#include "base/alloc.h"
#include "base/assert.h"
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
	const struct record *hashed = NULL;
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

			/* The copies of a group message point to the same payload. */
			if (hashed && hashed->payload == r->payload)
				memcpy(content, hashed->content_hash, SHA256_LEN);
			else
				record_content_hash(r, content);
			if (record_is_large_copy(r))
				hashed = r;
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
	uint64_t next;			  /* Offset of the next record. */
	struct frame_location *locations; /* Frame locations in the new file. */
	uint32_t n_locations, cap_locations;
	struct buf out;
	struct compaction_result res;
};

struct compaction *compaction_new(struct disk *disk, const struct compaction_plan *p)
{
	struct compaction *c = xcalloc(1, sizeof *c);
	size_t n = (size_t)((p->end - p->base + 7) / 8);

	AN(p->to > p->from);
	c->disk = disk;
	c->plan = *p;
	c->dead = xmalloc(n + 1);
	memcpy(c->dead, p->dead, n);
	c->plan.dead = c->dead;
	return c;
}

static void files_close(struct compaction *c)
{
	frame_reader_release(&c->reader);
	memset(&c->reader, 0, sizeof c->reader);
	if (c->old)
		c->disk->ops->close(c->old);
	if (c->file)
		c->disk->ops->close(c->file);
	c->old = c->file = NULL;
}

void compaction_free(struct compaction *c)
{
	if (!c)
		return;
	files_close(c);
	frame_compactor_release(&c->fr);
	buf_release(&c->out);
	free(c->locations);
	free(c->dead);
	free(c);
}

const struct compaction_plan *compaction_plan(const struct compaction *c)
{
	return &c->plan;
}

void compaction_result(const struct compaction *c, struct compaction_result *out)
{
	AN(c->phase == DONE);
	*out = c->res;
}

static void format_path(const struct compaction *c, uint32_t generation, const char *ext,
			char path[96])
{
	segment_file_path(c->plan.dir, c->plan.base, generation, ext, path, 96);
}

void compaction_discard(struct compaction *c)
{
	char path[96];

	files_close(c);
	format_path(c, c->plan.to, "seg", path);
	c->disk->ops->unlink(c->disk, path, NULL);
	format_path(c, c->plan.to, "idx", path);
	c->disk->ops->unlink(c->disk, path, NULL);
}

static int corruption_error(const struct compaction *c, uint32_t generation, uint64_t at,
			    struct err *e)
{
	return err_set(e, ERR_CORRUPT,
		       "shard %u: segment %016" PRIx64 ".%u is corrupt at byte %" PRIu64,
		       c->plan.shard, c->plan.base, generation, at);
}

static int write_output(struct compaction *c, const void *p, size_t n, uint64_t off, struct err *e)
{
	struct iovec iov = { (void *)(uintptr_t)p, n };

	return c->disk->ops->pwritev(c->file, &iov, 1, off, e);
}

static int read_page(struct compaction *c, struct disk_file *f, uint64_t off, uint8_t page[4096],
		     struct err *e)
{
	size_t n_read;
	int rv = c->disk->ops->pread(f, page, 4096, off, &n_read, e);

	return rv ? rv : n_read == 4096 ? 0 : ERR_CORRUPT;
}

/* Reads the header and footer of a segment file and checks them against the plan. */
static int read_header_and_footer(struct compaction *c, struct disk_file *f, uint32_t generation,
				  uint64_t bytes, struct segment_header *h,
				  struct segment_footer *footer, struct err *e)
{
	uint8_t page[4096];
	int rv = read_page(c, f, 0, page, e);

	if (!rv && segment_header_decode(h, page, NULL))
		rv = ERR_CORRUPT;
	if (!rv)
		rv = read_page(c, f, bytes, page, e);
	if (!rv && segment_footer_decode(footer, page, NULL))
		rv = ERR_CORRUPT;
	if (!rv && (h->generation != generation || footer->generation != generation ||
		    h->shard != c->plan.shard || footer->shard != c->plan.shard ||
		    h->base != c->plan.base || footer->base != c->plan.base ||
		    footer->end != c->plan.end || footer->bytes != bytes ||
		    memcmp(h->cluster_id, c->plan.cluster_id, 16)))
		rv = ERR_CORRUPT;
	return rv == ERR_CORRUPT ? corruption_error(c, generation, 0, e) : rv;
}

static int open_files(struct compaction *c, struct err *e)
{
	const struct disk_ops *ops = c->disk->ops;
	uint8_t page[SEGMENT_HEADER];
	struct segment_header h;
	char path[96];
	int rv;

	format_path(c, c->plan.from, "seg", path);
	rv = ops->open(c->disk, path, DISK_READ, &c->old, e);
	if (rv == ERR_NOT_FOUND)
		return corruption_error(c, c->plan.from, 0, e);
	if (!rv)
		rv = read_header_and_footer(c, c->old, c->plan.from, c->plan.bytes, &c->header,
					    &c->footer, e);
	if (rv)
		return rv;
	format_path(c, c->plan.to, "seg", path);
	rv = ops->open(c->disk, path, DISK_WRITE | DISK_CREATE | DISK_WRITE_BEHIND, &c->file, e);
	if (!rv)
		rv = ops->truncate(c->file, 0, e);
	if (rv)
		return rv;
	h = c->header;
	h.generation = c->plan.to;
	segment_header_encode(&h, page);
	rv = write_output(c, page, sizeof page, 0, e);
	c->res.bytes = SEGMENT_HEADER;
	memcpy(c->chain, c->header.chain, 32);
	c->next = c->plan.base;
	frame_reader_init(&c->reader, c->disk, c->old, c->plan.bytes);
	c->phase = COPY;
	return rv;
}

static void add_location(struct compaction *c, const struct frame *f)
{
	ARRAY_MAKE_ROOM(c->locations, c->n_locations, c->cap_locations, 256);
	c->locations[c->n_locations++] = (struct frame_location){ f->base, (uint32_t)c->res.bytes,
								  f->count };
}

static int copy_frames(struct compaction *c, uint64_t budget, struct err *e)
{
	uint64_t until = c->reader.off + budget, start = c->res.bytes;
	int rv;

	buf_clear(&c->out);
	for (;;) {
		uint64_t at = c->reader.off;
		struct frame f, new_frame;
		const uint8_t *header;

		rv = frame_reader_next(&c->reader, &f, &header, e);
		if (rv == 1 && (f.base != c->next || f.count > c->plan.end - f.base))
			rv = ERR_CORRUPT;
		if (rv == 1) {
			rv = frame_compact(&c->fr, &c->out, &f, header, &c->reader.raw, c->chain,
					   c->dead, f.base - c->plan.base, &new_frame);
			if (rv == ERR_FULL)
				return err_set(e, ERR_FULL,
					       "cannot compact the frame at byte %" PRIu64
					       ": it would exceed the maximum frame size",
					       at);
			rv = rv ? rv : 1;
		}
		if (rv == ERR_CORRUPT)
			return corruption_error(c, c->plan.from, at, e);
		if (rv != 1)
			break;
		add_location(c, &new_frame);
		memcpy(c->chain, new_frame.chain, 32);
		c->next += new_frame.count;
		c->res.bytes += new_frame.length;
		c->res.raw_bytes += FRAME_HEADER + new_frame.raw_len;
		if (c->reader.off >= until) {
			rv = 0;
			break;
		}
	}
	if (!rv && c->out.len)
		rv = write_output(c, c->out.data, c->out.len, start, e);
	if (rv || c->reader.off < c->plan.bytes)
		return rv;
	if (c->next != c->plan.end || memcmp(c->chain, c->footer.chain, 32))
		return corruption_error(c, c->plan.from, c->reader.off, e);
	c->phase = INDEX;
	return 0;
}

/* Copies the old index with updated frame locations. If the old index is missing or invalid,
 * none is written; readers rebuild it on demand. */
static int write_index(struct compaction *c, struct err *e)
{
	const struct disk_ops *ops = c->disk->ops;
	struct disk_file *f;
	struct index_reader ir;
	struct buf in = BUF_INIT, out = BUF_INIT;
	char path[96];
	uint64_t size = 0;
	size_t n_read = 0;
	int rv;

	c->footer.index_checksum = 0;
	format_path(c, c->plan.from, "idx", path);
	if (ops->open(c->disk, path, DISK_READ, &f, NULL))
		return 0;
	rv = ops->size(f, &size, e);
	if (!rv && size <= 1u << 30)
		rv = ops->pread(f, buf_extend(&in, (size_t)size), (size_t)size, 0, &n_read, e);
	ops->close(f);
	if (rv || n_read != size || index_open(&ir, in.data, n_read, NULL) ||
	    ir.base != c->plan.base || ir.end != c->plan.end || ir.shard != c->plan.shard ||
	    ir.n_locations != c->n_locations)
		goto out;
	index_header_put(&out, ir.shard, ir.base, ir.end, ir.n_locations, ir.n_keys);
	buf_put(&out, c->locations, c->n_locations * sizeof *c->locations);
	buf_put(&out, ir.tags.data, ir.tags.len);
	/* The key entries refer to frames by number, so they are copied unchanged. */
	buf_put(&out, ir.p, (size_t)(ir.limit - ir.p));
	c->footer.index_checksum = index_checksum_put(&out);
	format_path(c, c->plan.to, "idx", path);
	rv = ops->open(c->disk, path, DISK_WRITE | DISK_CREATE, &f, e);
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
static int seal_output(struct compaction *c, struct err *e)
{
	uint8_t page[SEGMENT_FOOTER];
	char dir[48];
	int rv = write_index(c, e);

	if (rv)
		return rv;
	c->footer.generation = c->plan.to;
	c->footer.bytes = c->res.bytes;
	c->footer.raw_bytes = c->res.raw_bytes;
	segment_footer_encode(&c->footer, page);
	rv = write_output(c, page, sizeof page, c->res.bytes, e);
	if (!rv)
		rv = c->disk->ops->fdatasync(c->file, e);
	snprintf(dir, sizeof dir, "%s/seg", c->plan.dir);
	if (!rv)
		rv = c->disk->ops->fsync_dir(c->disk, dir, e);
	if (rv)
		return rv;
	c->res.n_redacted = c->fr.n_redacted;
	frame_reader_release(&c->reader);
	frame_reader_init(&c->reader, c->disk, c->file, c->res.bytes);
	memcpy(c->chain, c->header.chain, 32);
	c->next = c->plan.base;
	c->phase = VERIFY;
	return 0;
}

/* Checks the redactions, Merkle root and chain hash of a frame that was read back from the new
 * file. */
static int verify_frame(struct compaction *c, const struct frame *f, const uint8_t *header)
{
	struct frame_iter it;
	uint8_t root[32];
	uint32_t i;

	if (f->base != c->next || !f->count || f->count > c->fr.cap ||
	    f->count > c->plan.end - f->base || !frame_verify_chain(header, c->chain))
		return ERR_CORRUPT;
	frame_iter_init(&it, f, &c->reader.raw);
	for (i = 0; i < f->count; i++)
		if (frame_next(&it, &c->fr.recs[i]) != 1 ||
		    (is_dead(c->dead, f->base - c->plan.base + i) &&
		     !(c->fr.recs[i].flags & RECORD_REDACTED)))
			return ERR_CORRUPT;
	frame_encode_body(&c->fr.raw, c->fr.recs, f->count, c->fr.leaves);
	merkle_root(c->fr.leaves, f->count, root);
	if (memcmp(root, f->root, 32))
		return ERR_CORRUPT;
	memcpy(c->chain, f->chain, 32);
	c->next += f->count;
	return 0;
}

static int verify_frames(struct compaction *c, uint64_t budget, struct err *e)
{
	uint64_t until = c->reader.off + budget;
	struct segment_header h;
	struct segment_footer f;
	int rv;

	do {
		uint64_t at = c->reader.off;
		const uint8_t *header;
		struct frame fr;

		rv = frame_reader_next(&c->reader, &fr, &header, e);
		if (rv == 1 && verify_frame(c, &fr, header))
			rv = ERR_CORRUPT;
		if (rv == ERR_CORRUPT)
			return corruption_error(c, c->plan.to, at, e);
		if (rv < 0)
			return rv;
	} while (rv == 1 && c->reader.off < until);
	if (c->reader.off < c->res.bytes)
		return 0;
	rv = read_header_and_footer(c, c->file, c->plan.to, c->res.bytes, &h, &f, e);
	if (rv)
		return rv;
	if (c->next != c->plan.end || memcmp(c->chain, c->footer.chain, 32) ||
	    memcmp(f.chain, c->footer.chain, 32) || memcmp(f.root, c->footer.root, 32) ||
	    memcmp(h.chain, c->header.chain, 32) || h.clock != c->header.clock)
		return corruption_error(c, c->plan.to, c->reader.off, e);
	files_close(c);
	c->phase = DONE;
	return 0;
}

int compaction_step(struct compaction *c, uint64_t budget, bool *done, struct err *e)
{
	int rv = 0;

	switch (c->phase) {
	case OPEN:
		rv = open_files(c, e);
		break;
	case COPY:
		rv = copy_frames(c, budget, e);
		break;
	case INDEX:
		rv = seal_output(c, e);
		break;
	case VERIFY:
		rv = verify_frames(c, budget, e);
		break;
	case DONE:
		break;
	}
	*done = !rv && c->phase == DONE;
	return rv;
}
