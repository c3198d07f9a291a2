/* Compresses a device's history into blocks of a limited size with zlib, and encodes the header of
 * a history chunk. See archive.h. */
#include "client/content/archive.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/e2ee/primitives.h"

#include <stdlib.h>
#define ZLIB_CONST
#include <zlib.h>

enum {
	RECORD_HEAD_MAX = 11,
	/* zlib's memory holds plaintext. Each allocation starts with its size, for wiping. */
	ALLOCATION_HEAD = 16,
};

static void *allocate(void *opaque, unsigned items, unsigned size)
{
	size_t n = ALLOCATION_HEAD + (size_t)items * size;
	uint8_t *p = xmalloc(n);

	(void)opaque;
	memcpy(p, &n, sizeof n);
	return p + ALLOCATION_HEAD;
}

static void wipe_and_free(void *opaque, void *address)
{
	uint8_t *p = (uint8_t *)address - ALLOCATION_HEAD;
	size_t n;

	(void)opaque;
	memcpy(&n, p, sizeof n);
	prim_wipe(p, n);
	free(p);
}

/* ---- Writing ----------------------------------------------------------------------------- */

struct archive_writer {
	z_stream z;
	struct buf block, head;
	size_t limit;
	size_t flushed_in, flushed_out; /* the stream's totals at the last flush */
};

struct archive_writer *archive_begin(size_t limit)
{
	struct archive_writer *w = xcalloc(1, sizeof *w);

	w->limit = limit;
	w->z.zalloc = allocate;
	w->z.zfree = wipe_and_free;
	AZ(deflateInit2(&w->z, Z_DEFAULT_COMPRESSION, Z_DEFLATED, -MAX_WBITS, 8,
			Z_DEFAULT_STRATEGY));
	w->z.next_out = buf_reserve(&w->block, limit);
	w->z.avail_out = (unsigned)limit;
	return w;
}

static void compress_bytes(struct archive_writer *w, const uint8_t *p, size_t n, int flush)
{
	w->z.next_in = p;
	w->z.avail_in = (unsigned)n;
	deflate(&w->z, flush);
	AN(w->z.avail_in == 0 && w->z.avail_out > 0);
}

/* The compressed size is known only up to the last flush. For the input since then, this assumes
 * the worst case, zlib's conservative bound of 9 bits per byte, and room for the block's end. */
static bool has_room(const struct archive_writer *w, size_t n)
{
	size_t unflushed = w->z.total_in - w->flushed_in + n;

	return w->flushed_out + unflushed + unflushed / 7 + 64 <= w->limit;
}

bool archive_add(struct archive_writer *w, enum archive_kind kind, struct bytes data)
{
	size_t n = RECORD_HEAD_MAX + data.len;

	if (w->z.total_in + n > ARCHIVE_RAW_MAX)
		return false;
	if (!has_room(w, n) && w->z.total_in > w->flushed_in) {
		compress_bytes(w, NULL, 0, Z_SYNC_FLUSH);
		w->flushed_in = w->z.total_in;
		w->flushed_out = w->z.total_out;
	}
	if (!has_room(w, n))
		return false;
	buf_clear(&w->head);
	buf_u8(&w->head, (uint8_t)kind);
	buf_varint(&w->head, data.len);
	compress_bytes(w, w->head.data, w->head.len, Z_NO_FLUSH);
	compress_bytes(w, data.data, data.len, Z_NO_FLUSH);
	return true;
}

void archive_finish(struct archive_writer *w, struct buf *out)
{
	compress_bytes(w, NULL, 0, Z_FINISH);
	buf_put(out, w->block.data, w->z.total_out);
	AZ(deflateEnd(&w->z));
	prim_wipe_buf(&w->block);
	buf_release(&w->head);
	free(w);
}

/* ---- Reading ----------------------------------------------------------------------------- */

int archive_unpack(struct bytes block, struct buf *records)
{
	z_stream z = { .zalloc = allocate, .zfree = wipe_and_free };
	struct archive_record r;
	struct cursor c;
	bool complete;

	buf_clear(records);
	AZ(inflateInit2(&z, -MAX_WBITS));
	z.next_in = block.data;
	z.avail_in = (unsigned)block.len;
	z.next_out = buf_reserve(records, ARCHIVE_RAW_MAX);
	z.avail_out = ARCHIVE_RAW_MAX;
	complete = inflate(&z, Z_FINISH) == Z_STREAM_END && z.avail_in == 0;
	records->len = z.total_out;
	inflateEnd(&z);
	for (c = cursor_of(records->data, records->len); archive_next(&c, &r);)
		;
	return complete && cursor_done(&c) ? 0 : ERR_FORMAT;
}

void archive_put(struct buf *records, enum archive_kind kind, struct bytes data)
{
	buf_u8(records, (uint8_t)kind);
	buf_lv(records, data.data, data.len);
}

bool archive_next(struct cursor *c, struct archive_record *r)
{
	if (c->bad || cursor_left(c) == 0)
		return false;
	r->kind = cursor_u8(c);
	r->data.data = cursor_lv(c, ARCHIVE_RAW_MAX, &r->data.len);
	return !c->bad;
}

/* ---- Chunks ------------------------------------------------------------------------------ */

void archive_encode_header(const struct archive_header *h, struct buf *out)
{
	cbor_put_head(out, CBOR_MAP, 4);
	fields_put_uint(out, 1, h->device);
	fields_put_uint(out, 2, h->transfer);
	fields_put_uint(out, 3, h->index);
	fields_put_uint(out, 4, h->last);
}

int archive_open(struct cursor *c, struct archive_header *h, const void *p, size_t n)
{
	struct fields f;

	*c = cursor_of(p, n);
	f = fields_begin(c);
	fields_require(&f, 1);
	h->device = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_require(&f, 2);
	h->transfer = fields_uint(&f, UINT64_MAX);
	fields_require(&f, 3);
	h->index = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_require(&f, 4);
	h->last = fields_uint(&f, 1);
	fields_skip_rest(&f, 4);
	return c->bad ? ERR_FORMAT : 0;
}
