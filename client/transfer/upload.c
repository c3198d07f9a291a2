#include "client/transfer/upload.h"
#include "base/alloc.h"
#include "base/os/file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

/* ---- the row ------------------------------------------------------------- */

void shipment_put(struct buf *out, const struct shipment *s)
{
	unsigned i;

	cbor_put_head(out, CBOR_MAP, 4);
	fields_put_uint(out, 1, s->to);
	fields_put_bytes(out, 2, s->mid, sizeof s->mid);
	fields_put_text(out, 3, s->text);
	cbor_put_head(out, CBOR_UINT, 4);
	cbor_put_head(out, CBOR_ARRAY, s->n);
	for (i = 0; i < s->n; i++) {
		const struct shipment_file *f = &s->file[i];

		cbor_put_head(out, CBOR_MAP, 5);
		cbor_put_head(out, CBOR_UINT, 1);
		attachment_put(out, &f->a);
		fields_put_uint(out, 2, f->made);
		fields_put_bytes(out, 3, f->source.p, f->source.n);
		fields_put_uint(out, 4, f->size);
		fields_put_uint(out, 5, f->mtime_ns);
	}
}

static void get_file(struct cursor *c, struct shipment_file *f)
{
	struct fields m = fields_of(c);

	fields_need(&m, 1);
	attachment_get(c, &f->a);
	fields_need(&m, 2);
	f->made = fields_uint(&m, 1);
	fields_need(&m, 3);
	f->source = fields_bytes(&m, SHIPMENT_SOURCE_MAX);
	fields_need(&m, 4);
	f->size = fields_uint(&m, UINT64_MAX);
	fields_need(&m, 5);
	f->mtime_ns = fields_uint(&m, UINT64_MAX);
	fields_end(&m);
}

int shipment_get(struct shipment *s, uint64_t id, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct fields m = fields_of(&c);
	uint64_t files;

	memset(s, 0, sizeof *s);
	s->id = id;
	fields_need(&m, 1);
	s->to = fields_uint(&m, UINT64_MAX);
	fields_need(&m, 2);
	fields_exact(&m, s->mid, sizeof s->mid);
	fields_need(&m, 3);
	s->text = fields_text(&m, CONTENT_TEXT_MAX);
	fields_need(&m, 4);
	files = cbor_want(&c, CBOR_ARRAY);
	if (files == 0 || files > CONTENT_ATTACHMENTS_MAX)
		c.bad = true;
	for (; s->n < files && !c.bad; s->n++)
		get_file(&c, &s->file[s->n]);
	fields_end(&m);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

void shipment_content(struct content *c, const struct shipment *s)
{
	unsigned i;

	memset(c, 0, sizeof *c);
	c->kind = CONTENT_TEXT;
	c->conversation = s->to;
	memcpy(c->mid, s->mid, sizeof c->mid);
	c->text = s->text;
	c->attachments_n = s->n;
	for (i = 0; i < s->n; i++)
		c->attachments[i] = s->file[i].a;
}

/* ---- the sealed file ----------------------------------------------------- */

char *shipment_path(const char *folder, uint64_t id, unsigned number)
{
	return xasprintf("%s/%" PRIu64 "-%u", folder, id, number);
}

struct work {
	struct attachment_sealer sealer;
	uint8_t in[ATTACHMENT_CHUNK], out[ATTACHMENT_BOX];
};

/* One read's worth.  *end: there was nothing. */
static int feed(struct sealing *s, struct work *w, int to, bool *end, struct err *e)
{
	ssize_t got = read(s->fd, w->in, sizeof w->in);
	size_t at = 0, taken, n;
	int rv = 0;

	if (got < 0 && errno == EINTR)
		return 0;
	if (got < 0)
		return err_errno(e, errno, "read");
	*end = got == 0;
	while (!rv && at < (size_t)got) {
		n = attachment_seal_feed(&w->sealer, w->in + at, (size_t)got - at, &taken, w->out);
		if (taken == 0 && n == 0)
			return err_set(e, ERR_TOO_LARGE, "a file of more than %llu bytes",
				       ATTACHMENT_LEN_MAX);
		at += taken;
		rv = file_write_all(to, w->out, n, s->path, e);
	}
	__atomic_fetch_add(&s->done, (uint64_t)got, __ATOMIC_RELAXED);
	return rv;
}

static int seal(struct sealing *s, struct work *w, int to, struct err *e)
{
	bool end = false;
	size_t n;
	int rv = 0;

	attachment_seal_start(&w->sealer, s->a, s->rand);
	while (!rv && !end) {
		if (__atomic_load_n(&s->stop, __ATOMIC_RELAXED))
			return err_set(e, ERR_CLOSED, "given up");
		rv = feed(s, w, to, &end, e);
	}
	while (!rv && (n = attachment_seal_end(&w->sealer, w->out)) > 0)
		rv = file_write_all(to, w->out, n, s->path, e);
	if (!rv && fsync(to))
		rv = err_errno(e, errno, "%s: sync", s->path);
	return rv;
}

int sealing_run(struct sealing *s, struct err *e)
{
	struct work *w;
	int rv, to;

	unlink(s->path); /* of a run that was killed */
	to = open(s->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (to < 0)
		return err_errno(e, errno, "%s", s->path);
	w = xmalloc(sizeof *w);
	rv = seal(s, w, to, e);
	close(to);
	if (rv)
		unlink(s->path);
	prim_wipe(w, sizeof *w);
	free(w);
	return rv;
}
