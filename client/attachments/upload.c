/* Serializes, validates and compares pending uploads: messages that wait for their attachments. */
#include "client/attachments/upload.h"
#include "client/store/store.h"

/* Bytes reserved for what is added later: file lengths, the time, the gossiped tree head, the
 * profile key and the encryption overhead. */
#define BODY_RESERVE 640

static void encode_options(struct buf *out, const struct pending_upload *upload)
{
	if (upload->reply_author) {
		fields_put_uint(out, 5, upload->reply_author);
		fields_put_bytes(out, 6, upload->reply_mid, sizeof upload->reply_mid);
	}
	if (upload->ranges.len)
		fields_put_bytes(out, 7, upload->ranges.data, upload->ranges.len);
	if (upload->timer_s)
		fields_put_uint(out, 8, upload->timer_s);
	if (upload->ttl_s)
		fields_put_uint(out, 9, upload->ttl_s);
	if (upload->original)
		fields_put_uint(out, 10, 1);
	if (upload->detached)
		fields_put_uint(out, 11, 1);
	if (upload->after)
		fields_put_uint(out, 12, upload->after);
	if (upload->view_once)
		fields_put_uint(out, 13, 1);
}

void pending_upload_encode(struct buf *out, const struct pending_upload *upload)
{
	unsigned i;

	cbor_put_head(out, CBOR_MAP,
		      4 + 2 * !!upload->reply_author + !!upload->ranges.len + !!upload->timer_s +
			      !!upload->ttl_s + upload->original + upload->detached +
			      !!upload->after + upload->view_once);
	fields_put_uint(out, 1, upload->to);
	fields_put_bytes(out, 2, upload->mid, sizeof upload->mid);
	fields_put_text(out, 3, upload->text);
	cbor_put_head(out, CBOR_UINT, 4);
	cbor_put_head(out, CBOR_ARRAY, upload->n);
	for (i = 0; i < upload->n; i++) {
		const struct pending_upload_file *f = &upload->file[i];

		cbor_put_head(out, CBOR_MAP, 5);
		cbor_put_head(out, CBOR_UINT, 1);
		attachment_encode(out, &f->attachment);
		fields_put_uint(out, 2, f->created);
		fields_put_bytes(out, 3, f->source.data, f->source.len);
		fields_put_uint(out, 4, f->size);
		fields_put_uint(out, 5, f->mtime_ns);
	}
	encode_options(out, upload);
}

static void decode_file(struct cursor *c, struct pending_upload_file *f)
{
	struct fields m = fields_begin(c);

	fields_require(&m, 1);
	if (!attachment_decode(c, &f->attachment))
		c->bad = true; /* storing the row again would drop the unknown fields */
	fields_require(&m, 2);
	f->created = fields_uint(&m, 1);
	fields_require(&m, 3);
	f->source = fields_bytes(&m, UPLOAD_SOURCE_PATH_MAX);
	fields_require(&m, 4);
	f->size = fields_uint(&m, UINT64_MAX);
	fields_require(&m, 5);
	f->mtime_ns = fields_uint(&m, UINT64_MAX);
	fields_end(&m);
}

/* Reads an optional integer, which must not be zero if it is present. */
static uint64_t decode_option(struct fields *m, unsigned key, uint64_t max)
{
	uint64_t value;

	if (!fields_take(m, key))
		return 0;
	value = fields_uint(m, max);
	m->c->bad |= value == 0;
	return value;
}

static void decode_options(struct fields *m, struct pending_upload *upload)
{
	upload->reply_author = decode_option(m, 5, UINT64_MAX);
	if (upload->reply_author) {
		fields_require(m, 6);
		fields_exact(m, upload->reply_mid, sizeof upload->reply_mid);
	}
	if (fields_take(m, 7)) {
		upload->ranges = fields_bytes(m, CONTENT_RANGES_LEN_MAX);
		m->c->bad |= upload->ranges.len == 0 || upload->ranges.len % CONTENT_RANGE_LEN;
	}
	upload->timer_s = (uint32_t)decode_option(m, 8, UINT32_MAX);
	upload->ttl_s = (uint32_t)decode_option(m, 9, UINT32_MAX);
	upload->original = decode_option(m, 10, 1);
	upload->detached = decode_option(m, 11, 1);
	upload->after = decode_option(m, 12, UINT64_MAX);
	upload->view_once = decode_option(m, 13, 1);
}

int pending_upload_decode(struct pending_upload *upload, uint64_t id, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct fields m = fields_begin(&c);
	uint64_t files;

	memset(upload, 0, sizeof *upload);
	upload->id = id;
	fields_require(&m, 1);
	upload->to = fields_uint(&m, UINT64_MAX);
	fields_require(&m, 2);
	fields_exact(&m, upload->mid, sizeof upload->mid);
	fields_require(&m, 3);
	upload->text = fields_text(&m, CONTENT_TEXT_MAX);
	fields_require(&m, 4);
	files = cbor_expect(&c, CBOR_ARRAY);
	if (files == 0 || files > CONTENT_ATTACHMENTS_MAX)
		c.bad = true;
	for (; upload->n < files && !c.bad; upload->n++)
		decode_file(&c, &upload->file[upload->n]);
	decode_options(&m, upload);
	fields_end(&m);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

void pending_upload_content(struct content *c, const struct pending_upload *upload)
{
	unsigned i;

	memset(c, 0, sizeof *c);
	c->kind = upload->reply_author ? CONTENT_REPLY : CONTENT_TEXT;
	if (upload->view_once)
		c->kind = CONTENT_VIEW_ONCE;
	c->conversation = upload->to;
	memcpy(c->mid, upload->mid, sizeof c->mid);
	c->text = upload->text;
	c->ranges = upload->ranges;
	c->ref.sender = upload->reply_author;
	memcpy(c->ref.mid, upload->reply_mid, sizeof c->ref.mid);
	c->timer_s = upload->timer_s;
	c->attachments_n = upload->n;
	for (i = 0; i < upload->n; i++)
		c->attachments[i] = upload->file[i].attachment;
}

int pending_upload_check(const struct pending_upload *upload, struct err *e)
{
	struct buf b = BUF_INIT;
	struct content c;
	int rv;

	pending_upload_content(&c, upload);
	rv = content_encode(&c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - BODY_RESERVE)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot send: the text and the attachment previews are too "
			     "long for one message");
	prim_wipe_buf(&b);
	prim_wipe(&c, sizeof c);
	return rv;
}

static bool same_bytes(struct bytes a, struct bytes b)
{
	return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

bool pending_upload_same(const struct pending_upload *a, const struct pending_upload *b)
{
	if (a->to != b->to || a->n != b->n || a->ttl_s != b->ttl_s || a->original != b->original ||
	    !same_bytes(a->text, b->text) || !same_bytes(a->ranges, b->ranges) ||
	    a->view_once != b->view_once || a->reply_author != b->reply_author ||
	    memcmp(a->reply_mid, b->reply_mid, sizeof a->reply_mid) != 0)
		return false;
	for (unsigned i = 0; i < a->n; i++) {
		const struct pending_upload_file *x = &a->file[i], *y = &b->file[i];

		/* A pipe has no source path, and never delivers the same data twice. */
		if (!x->source.len || !same_bytes(x->source, y->source) || x->size != y->size ||
		    x->mtime_ns != y->mtime_ns)
			return false;
	}
	return true;
}
