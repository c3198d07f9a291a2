/* Encodes and decodes the chunks of message history sent to a newly linked device. */
#include "base/proto/message_class.h"
#include "client/content/archive.h"

void archive_encode_header(const struct archive_header *h, struct buf *out)
{
	cbor_put_head(out, CBOR_MAP, 3);
	fields_put_uint(out, 1, h->device);
	fields_put_uint(out, 2, h->index);
	fields_put_uint(out, 3, h->n_chunks);
}

void archive_encode_message(const struct archive_message *m, struct buf *out)
{
	cbor_put_head(out, CBOR_MAP, 10);
	fields_put_uint(out, 1, m->conversation);
	fields_put_uint(out, 2, m->author);
	fields_put_uint(out, 3, m->device);
	fields_put_uint(out, 4, m->seq);
	fields_put_uint(out, 5, m->lamport);
	fields_put_uint(out, 6, m->time_ms);
	fields_put_bytes(out, 7, m->mid, sizeof m->mid);
	fields_put_uint(out, 8, m->cls);
	fields_put_uint(out, 9, m->flags);
	fields_put_bytes(out, 10, m->content.p, m->content.n);
}

static uint64_t require_uint(struct fields *f, unsigned key, uint64_t max)
{
	fields_require(f, key);
	return fields_uint(f, max);
}

int archive_open(struct cursor *c, struct archive_header *h, const void *p, size_t n)
{
	struct fields f;

	*c = cursor_of(p, n);
	f = fields_begin(c);
	h->device = (uint32_t)require_uint(&f, 1, UINT32_MAX);
	h->index = (uint32_t)require_uint(&f, 2, ARCHIVE_CHUNKS_MAX - 1);
	h->n_chunks = (uint32_t)require_uint(&f, 3, ARCHIVE_CHUNKS_MAX);
	fields_end(&f);
	return c->bad || h->index >= h->n_chunks ? ERR_FORMAT : 0;
}

bool archive_next(struct cursor *c, struct archive_message *m)
{
	struct fields f;

	memset(m, 0, sizeof *m);
	if (c->bad || cursor_left(c) == 0)
		return false;
	f = fields_begin(c);
	m->conversation = require_uint(&f, 1, UINT64_MAX);
	m->author = require_uint(&f, 2, UINT64_MAX >> 1);
	m->device = (uint32_t)require_uint(&f, 3, UINT32_MAX);
	m->seq = require_uint(&f, 4, UINT64_MAX);
	m->lamport = require_uint(&f, 5, UINT64_MAX);
	m->time_ms = require_uint(&f, 6, UINT64_MAX);
	fields_require(&f, 7);
	fields_exact(&f, m->mid, sizeof m->mid);
	m->cls = (uint8_t)require_uint(&f, 8, CLASS_CONTROL);
	m->flags = (uint8_t)require_uint(&f, 9, UINT8_MAX);
	fields_require(&f, 10);
	m->content = fields_bytes(&f, ARCHIVE_CONTENT_MAX);
	fields_end(&f);
	if (m->cls != CLASS_MESSAGE && m->cls != CLASS_CONTROL)
		c->bad = true;
	return !c->bad;
}
