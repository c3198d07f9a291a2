/* Scrubs the journal: re-reads its durable contents in the background to detect corruption.
 * Unlike recovery (scan.c), the scrubber knows each file's sequence number and durable length,
 * so an invalid batch is always corruption and never a torn write. */
#include "log/journal/journal_impl.h"

#include <inttypes.h>
#include <string.h>

#define CHUNK_MIN (64u << 10)

void journal_check_begin(const struct journal *j, struct journal_check *c)
{
	memset(c, 0, sizeof *c);
	c->last_use = j->next_use - 1;
}

/* Returns the oldest non-empty file whose sequence number exceeds file_seq, or NULL. */
static const struct jfile *file_after(const struct journal *j, uint64_t file_seq)
{
	const struct jfile *next = NULL;
	uint32_t i;

	for (i = 0; i < j->n_files; i++) {
		const struct jfile *f = &j->files[i];

		if (f->use > file_seq && f->end && (!next || f->use < next->use))
			next = f;
	}
	return next;
}

bool journal_check_next(const struct journal *j, struct journal_check *c)
{
	const struct jfile *f = c->use ? file_after(j, c->use - 1) : NULL;

	/* Move on if the file is finished, or has been recycled or removed. */
	if (!f || f->use != c->use || c->at >= c->end) {
		f = file_after(j, c->use);
		if (!f || f->use > c->last_use)
			return false;
		c->number = f->number;
		c->use = f->use;
		c->end = f->end;
		c->at = c->group = 0;
	}
	c->file = f->file;
	return true;
}

static int report_corruption(struct journal_check *c, uint64_t off, const char *reason)
{
	return err_set(&c->bad, ERR_DAMAGED, "journal file %08u at offset %" PRIu64 ": %s",
		       c->number, off, reason);
}

static int read_at(struct journal_check *c, const struct disk *disk, uint8_t *p, uint64_t n)
{
	struct err e = { 0 };
	size_t n_read = 0;

	if (disk->ops->pread(c->file, p, n, c->at, &n_read, &e))
		return report_corruption(c, c->at, e.msg);
	return n_read == n ? 0 : report_corruption(c, c->at + n_read, "unexpected end of file");
}

static int check_header(struct journal_check *c, const uint8_t *p)
{
	struct jf_header h;

	if (jf_get_header(&h, p))
		return report_corruption(c, 0, "the file header is corrupt");
	if (h.use != c->use)
		return report_corruption(c, 0, "the file header has the wrong sequence number");
	c->group = h.last_group;
	return 0;
}

static int check_batch(struct journal_check *c, const uint8_t *p, uint64_t avail, uint64_t off,
		       uint32_t *length)
{
	struct jg_header batch;
	uint32_t at;
	unsigned i;

	if (jg_get(&batch, p, avail))
		return report_corruption(c, off, "the batch header is corrupt");
	if (batch.use != c->use || batch.group != c->group)
		return report_corruption(c, off, "the batch is out of sequence");
	at = JG_HEADER + (uint32_t)batch.rows * JG_ROW;
	for (i = 0; i < batch.records; i++) {
		struct jr r;

		if (jr_get(&r, p + at, batch.length - at) || r.use != batch.use)
			return report_corruption(c, off + at, "a record is corrupt");
		at += r.total;
	}
	c->group++;
	*length = batch.length;
	return 0;
}

/* Verifies the complete batches in a chunk of n bytes and advances the scrub position. */
static int check_chunk(struct journal_check *c, const uint8_t *p, uint64_t n)
{
	uint64_t off = 0;

	if (!c->at) {
		if (check_header(c, p))
			return ERR_DAMAGED;
		off = JF_HEADER;
	}
	while (off < n) {
		uint32_t length = jg_length(p + off);

		/* Leave a partially read batch for the next chunk. */
		if (off && length > n - off && c->at + n < c->end)
			break;
		if (check_batch(c, p + off, n - off, c->at + off, &length))
			return ERR_DAMAGED;
		off += jf_round(length);
	}
	c->at += off;
	c->bytes += off;
	return 0;
}

void journal_check_read(struct journal_check *c, const struct disk *disk, uint64_t budget)
{
	uint64_t n = jf_round(budget < CHUNK_MIN ? CHUNK_MIN : budget);
	uint8_t header[JG_HEADER];
	struct buf b = BUF_INIT;

	c->bad = (struct err){ 0 };
	if (c->at) {
		if (read_at(c, disk, header, sizeof header))
			return;
		if (jg_length(header) > n)
			n = jf_round(jg_length(header));
	}
	if (n > c->end - c->at)
		n = c->end - c->at;
	if (!read_at(c, disk, buf_extend(&b, n), n))
		check_chunk(c, b.data, n);
	buf_release(&b);
}

bool journal_check_judge(struct journal *j, struct journal_check *c)
{
	const struct jfile *f = file_after(j, c->use - 1);
	bool corrupt = c->bad.code != 0;

	/* Ignore the error if the file was recycled during the read. */
	if (corrupt && (!f || f->use != c->use)) {
		c->bad = (struct err){ 0 };
		corrupt = false;
	}
	if (!corrupt)
		return false;
	c->at = c->end; /* Skip the rest of this file. */
	if (c->use > j->renew)
		j->renew = c->use;
	return true;
}
