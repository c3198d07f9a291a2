/* The journal is read again, with the eyes of recovery (scan.c), which knows
 * less: here it is known where a use ends and what its number is, so that nothing can be
 * a torn tail. */
#include "log/journal/journal_impl.h"

#include <inttypes.h>
#include <string.h>

#define PIECE_MIN (64u << 10)

void journal_check_begin(const struct journal *j, struct journal_check *c)
{
	memset(c, 0, sizeof *c);
	c->last_use = j->next_use - 1;
}

/* The first one after a use that holds something. */
static const struct jfile *file_after(const struct journal *j, uint64_t use)
{
	const struct jfile *next = NULL;
	uint32_t i;

	for (i = 0; i < j->n_files; i++) {
		const struct jfile *f = &j->files[i];

		if (f->use > use && f->end && (!next || f->use < next->use))
			next = f;
	}
	return next;
}

bool journal_check_next(const struct journal *j, struct journal_check *c)
{
	const struct jfile *f = c->use ? file_after(j, c->use - 1) : NULL;

	/* It may be in another use by now, or gone. */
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

static int damaged(struct journal_check *c, uint64_t off, const char *what)
{
	return err_set(&c->bad, ERR_DAMAGED, "journal file %08u at %" PRIu64 ": %s", c->number, off,
		       what);
}

static int read_at(struct journal_check *c, const struct disk *disk, uint8_t *p, uint64_t n)
{
	struct err e = { 0 };
	size_t got = 0;

	if (disk->ops->pread(c->file, p, n, c->at, &got, &e))
		return damaged(c, c->at, e.msg);
	return got == n ? 0 : damaged(c, c->at + got, "the file ends here");
}

static int check_header(struct journal_check *c, const uint8_t *p)
{
	struct jf_header h;

	if (jf_get_header(&h, p))
		return damaged(c, 0, "the file's header is damaged");
	if (h.use != c->use)
		return damaged(c, 0, "the file's header is of another use");
	c->group = h.last_group; /* that it was written with */
	return 0;
}

static int check_group(struct journal_check *c, const uint8_t *p, uint64_t avail, uint64_t off,
		       uint32_t *length)
{
	struct jg_header g;
	uint32_t at;
	unsigned i;

	if (jg_get(&g, p, avail))
		return damaged(c, off, "no group can be read here");
	if (g.use != c->use || g.group != c->group)
		return damaged(c, off, "this group is not the next one");
	at = JG_HEADER + (uint32_t)g.rows * JG_ROW;
	for (i = 0; i < g.records; i++) {
		struct jr r;

		if (jr_get(&r, p + at, g.length - at) || r.use != g.use)
			return damaged(c, off + at, "a record is damaged");
		at += r.total;
	}
	c->group++;
	*length = g.length;
	return 0;
}

/* What of [at, at + n) is whole groups, at least one. */
static int check_piece(struct journal_check *c, const uint8_t *p, uint64_t n)
{
	uint64_t off = 0;

	if (!c->at) {
		if (check_header(c, p))
			return ERR_DAMAGED;
		off = JF_HEADER;
	}
	while (off < n) {
		uint32_t length = jg_length(p + off);

		/* The next piece begins with it. */
		if (off && length > n - off && c->at + n < c->end)
			break;
		if (check_group(c, p + off, n - off, c->at + off, &length))
			return ERR_DAMAGED;
		off += jf_round(length);
	}
	c->at += off;
	c->bytes += off;
	return 0;
}

void journal_check_read(struct journal_check *c, const struct disk *disk, uint64_t budget)
{
	uint64_t n = jf_round(budget < PIECE_MIN ? PIECE_MIN : budget);
	uint8_t head[JG_HEADER];
	struct buf b = BUF_INIT;

	c->bad = (struct err){ 0 };
	if (c->at) {
		if (read_at(c, disk, head, sizeof head))
			return;
		if (jg_length(head) > n)
			n = jf_round(jg_length(head));
	}
	if (n > c->end - c->at)
		n = c->end - c->at;
	if (!read_at(c, disk, buf_extend(&b, n), n))
		check_piece(c, b.data, n);
	buf_release(&b);
}

bool journal_check_judge(struct journal *j, struct journal_check *c)
{
	const struct jfile *f = file_after(j, c->use - 1);
	bool bad = c->bad.code != 0;

	/* It was begun anew while it was read. */
	if (bad && (!f || f->use != c->use)) {
		c->bad = (struct err){ 0 };
		bad = false;
	}
	if (!bad)
		return false;
	c->at = c->end; /* nothing more is to be learned of it */
	if (c->use > j->renew)
		j->renew = c->use;
	return true;
}
