/* Scrubs the journal: re-reads its durable contents in the background to detect corruption.
 * Unlike recovery (scan.c), the scrubber knows each file's sequence number and durable length,
 * so an invalid batch is always corruption and never a torn write. */
#include "base/buf.h"
#include "log/journal/format.h"
#include "log/journal/parts.h"

#include <inttypes.h>
#include <string.h>

#define CHUNK_MIN (64u << 10)

void journal_check_begin(const struct journal *j, struct journal_check *c)
{
	memset(c, 0, sizeof *c);
	c->last_file_seq = journal_ring(j)->next_file_seq - 1;
}

/* Returns the oldest non-empty file whose sequence number exceeds file_seq, or NULL. */
static const struct jfile *file_after(const struct journal *j, uint64_t file_seq)
{
	const struct jfile *next = NULL;
	uint32_t i;

	for (i = 0; i < journal_ring(j)->n_files; i++) {
		const struct jfile *f = &journal_ring(j)->files[i];

		if (f->file_seq > file_seq && f->end && (!next || f->file_seq < next->file_seq))
			next = f;
	}
	return next;
}

bool journal_check_next(const struct journal *j, struct journal_check *c)
{
	const struct jfile *f = c->file_seq ? file_after(j, c->file_seq - 1) : NULL;

	/* Move on if the file is finished, or has been recycled or removed. */
	if (!f || f->file_seq != c->file_seq || c->offset >= c->end) {
		f = file_after(j, c->file_seq);
		if (!f || f->file_seq > c->last_file_seq)
			return false;
		c->number = f->number;
		c->file_seq = f->file_seq;
		c->end = f->end;
		c->offset = c->next_batch = 0;
	}
	c->file = f->file;
	return true;
}

static int report_corruption(struct journal_check *c, uint64_t off, const char *reason)
{
	return err_set(&c->error, ERR_CORRUPT, "journal file %08u at offset %" PRIu64 ": %s",
		       c->number, off, reason);
}

static int read_at(struct journal_check *c, const struct disk *disk, uint8_t *p, uint64_t n)
{
	struct err e = { 0 };
	size_t n_read = 0;

	if (disk->ops->pread(c->file, p, n, c->offset, &n_read, &e))
		return report_corruption(c, c->offset, e.msg);
	return n_read == n ? 0 : report_corruption(c, c->offset + n_read, "unexpected end of file");
}

static int check_header(struct journal_check *c, const uint8_t *p)
{
	struct jf_header h;

	if (jf_get_header(&h, p))
		return report_corruption(c, 0, "the file header is corrupt");
	if (h.file_seq != c->file_seq)
		return report_corruption(c, 0, "the file header has the wrong sequence number");
	c->next_batch = h.first_batch;
	return 0;
}

static int check_batch(struct journal_check *c, const uint8_t *p, uint64_t avail, uint64_t off,
		       uint32_t *length)
{
	struct jb_header batch;
	uint32_t at;
	unsigned i;

	if (jb_get(&batch, p, avail))
		return report_corruption(c, off, "the batch header is corrupt");
	if (batch.file_seq != c->file_seq || batch.number != c->next_batch)
		return report_corruption(c, off, "the batch is out of sequence");
	at = JB_HEADER + (uint32_t)batch.rows * JB_ROW;
	for (i = 0; i < batch.records; i++) {
		struct journal_record r;

		if (jr_get(&r, p + at, batch.length - at) || r.file_seq != batch.file_seq)
			return report_corruption(c, off + at, "a record is corrupt");
		at += r.total;
	}
	c->next_batch++;
	*length = batch.length;
	return 0;
}

/* Verifies the complete batches in a chunk of n bytes and advances the scrub position. */
static int check_chunk(struct journal_check *c, const uint8_t *p, uint64_t n)
{
	uint64_t off = 0;

	if (!c->offset) {
		off = jf_header_length(p);
		if (off > n)
			return report_corruption(c, 0, "the file header is truncated");
		if (check_header(c, p))
			return ERR_CORRUPT;
	}
	while (off < n) {
		uint32_t length = jb_length(p + off);

		/* Leave a partially read batch for the next chunk. */
		if (off && length > n - off && c->offset + n < c->end)
			break;
		if (check_batch(c, p + off, n - off, c->offset + off, &length))
			return ERR_CORRUPT;
		off += jf_round(length);
	}
	c->offset += off;
	c->bytes += off;
	return 0;
}

void journal_check_read(struct journal_check *c, const struct disk *disk, uint64_t budget)
{
	uint64_t n = jf_round(budget < CHUNK_MIN ? CHUNK_MIN : budget);
	uint8_t header[JF_SHARDS_AT]; /* The start of a file header or of a batch. */
	uint32_t first;
	struct buf b = BUF_INIT;

	c->error = (struct err){ 0 };
	if (read_at(c, disk, header, sizeof header))
		return;
	first = c->offset ? jb_length(header) : jf_header_length(header);
	if (first > n)
		n = jf_round(first);
	if (n > c->end - c->offset)
		n = c->end - c->offset;
	if (!read_at(c, disk, buf_extend(&b, n), n))
		check_chunk(c, b.data, n);
	buf_release(&b);
}

bool journal_check_result(struct journal *j, struct journal_check *c)
{
	const struct jfile *f = file_after(j, c->file_seq - 1);
	bool corrupt = c->error.code != 0;

	/* Ignore the error if the file was recycled during the read. */
	if (corrupt && (!f || f->file_seq != c->file_seq)) {
		c->error = (struct err){ 0 };
		corrupt = false;
	}
	if (!corrupt)
		return false;
	c->offset = c->end; /* Skip the rest of this file. */
	if (c->file_seq > journal_ring(j)->recycle_through)
		journal_ring(j)->recycle_through = c->file_seq;
	return true;
}
