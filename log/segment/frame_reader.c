/* A buffered sequential reader for the frames of a segment file. */
#include "log/segment/frame_reader.h"
#include "log/segment/segment.h"

#define READ_CHUNK (1u << 20)

void frame_reader_init(struct frame_reader *w, struct disk *disk, struct disk_file *file,
		       uint64_t end)
{
	*w = (struct frame_reader){ .disk = disk,
				    .file = file,
				    .off = SEGMENT_HEADER,
				    .buffer_off = SEGMENT_HEADER,
				    .end = end };
}

void frame_reader_release(struct frame_reader *w)
{
	buf_release(&w->in);
	buf_release(&w->raw);
}

/* Discards the consumed input and reads the next chunk. */
static int refill_buffer(struct frame_reader *w, struct err *e)
{
	uint64_t left;
	size_t to_read = READ_CHUNK, n_read = 0;
	int rv;

	buf_consume(&w->in, (size_t)(w->off - w->buffer_off));
	w->buffer_off = w->off;
	left = w->end - w->buffer_off - w->in.len;
	if (to_read > left)
		to_read = (size_t)left;
	rv = w->disk->ops->pread(w->file, buf_reserve(&w->in, to_read), to_read,
				 w->buffer_off + w->in.len, &n_read, e);
	w->in.len += n_read;
	return rv ? rv : n_read ? 0 : ERR_CORRUPT;
}

int frame_reader_next(struct frame_reader *w, struct frame *f, const uint8_t **header,
		      struct err *e)
{
	if (w->off >= w->end)
		return w->off == w->end ? 0 : ERR_CORRUPT;
	for (;;) {
		size_t buffered = w->in.len - (size_t)(w->off - w->buffer_off);
		const uint8_t *p = buffered ? w->in.data + (w->off - w->buffer_off) : NULL;
		int rv = buffered < FRAME_HEADER ? ERR_AGAIN : frame_decode_header(f, p, buffered);

		if (!rv && f->length > buffered)
			rv = ERR_AGAIN;
		if (rv == ERR_AGAIN && w->buffer_off + w->in.len < w->end) {
			rv = refill_buffer(w, e);
			if (rv)
				return rv;
			continue;
		}
		if (rv || frame_unpack(f, p, &w->raw))
			return ERR_CORRUPT;
		*header = p;
		w->off += f->length;
		return 1;
	}
}
