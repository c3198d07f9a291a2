/* A buffered sequential reader for the frames of a segment file. */
#include "log/segment/frame_reader.h"
#include "log/segment/segment.h"

#define READ_CHUNK (128u << 10) /* stays in the CPU's cache until it is verified */

void frame_reader_init(struct frame_reader *r, struct disk *disk, struct disk_file *file,
		       uint64_t end)
{
	*r = (struct frame_reader){ .disk = disk,
				    .file = file,
				    .off = SEGMENT_HEADER,
				    .buffer_off = SEGMENT_HEADER,
				    .end = end };
}

void frame_reader_release(struct frame_reader *r)
{
	buf_release(&r->in);
	buf_release(&r->unpacked);
}

/* Discards the consumed input and reads the next chunk. */
static int refill_buffer(struct frame_reader *r, struct err *e)
{
	uint64_t left;
	size_t to_read = READ_CHUNK, n_read = 0;
	int rv;

	if (r->off > r->buffer_off)
		buf_consume(&r->in, (size_t)(r->off - r->buffer_off));
	r->buffer_off = r->off;
	left = r->end - r->buffer_off - r->in.len;
	if (to_read > left)
		to_read = (size_t)left;
	rv = r->disk->ops->pread(r->file, buf_reserve(&r->in, to_read), to_read,
				 r->buffer_off + r->in.len, &n_read, e);
	r->in.len += n_read;
	return rv ? rv : n_read ? 0 : ERR_CORRUPT;
}

/* Sets r->raw, without copying an uncompressed body. Returns false if the body is corrupt. */
static bool load_body(struct frame_reader *r, const struct frame *f, uint8_t *p)
{
	if (f->flags & FRAME_LZ4) {
		int rv = frame_unpack(f, p, &r->unpacked);

		r->raw = r->unpacked;
		return !rv;
	}
	r->raw = (struct buf){ .data = p + FRAME_HEADER, .len = f->stored_len };
	return f->raw_len == f->stored_len && f->body_checksum == xxh3(r->raw.data, r->raw.len);
}

int frame_reader_next(struct frame_reader *r, struct frame *f, const uint8_t **header,
		      struct err *e)
{
	if (r->off >= r->end)
		return r->off == r->end ? 0 : ERR_CORRUPT;
	for (;;) {
		size_t buffered = r->in.len - (size_t)(r->off - r->buffer_off);
		uint8_t *p = buffered ? r->in.data + (r->off - r->buffer_off) : NULL;
		int rv = buffered < FRAME_HEADER ? ERR_AGAIN : frame_decode_header(f, p, buffered);

		if (!rv && f->length > buffered)
			rv = ERR_AGAIN;
		if (rv == ERR_AGAIN && r->buffer_off + r->in.len < r->end) {
			rv = refill_buffer(r, e);
			if (rv)
				return rv;
			continue;
		}
		if (rv || !load_body(r, f, p))
			return ERR_CORRUPT;
		*header = p;
		r->off += f->length;
		return 1;
	}
}
