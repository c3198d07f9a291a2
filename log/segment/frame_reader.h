/* Reads the frames of a segment file sequentially and verifies their checksums. It reads ahead
 * in large chunks and bypasses the store's frame cache, so it can run on any thread. */
#ifndef QUIPU_LOG_SEGMENT_FRAME_READER_H
#define QUIPU_LOG_SEGMENT_FRAME_READER_H

#include "log/disk.h"
#include "log/segment/frame.h"

struct frame_reader {
	struct disk *disk;
	struct disk_file *file; /* Owned by the caller. */
	uint64_t off, end;	/* File offsets of the next frame and of the end of the last one. */
	uint64_t buffer_off;	/* File offset of the first byte of `in`. */
	struct buf in, unpacked; /* Bytes read ahead; the output of decompression. */
	struct buf raw; /* The current frame's body. It points into one of those buffers. */
};
/* Starts at the first frame. `end` is the file size without the footer. The reader must be
 * released even after an error. */
void frame_reader_init(struct frame_reader *r, struct disk *disk, struct disk_file *file,
		       uint64_t end);
void frame_reader_release(struct frame_reader *r);

/* Returns 1 with the next frame in *f, its encoded header in *header and its uncompressed body
 * in r->raw, valid until the next call. Otherwise returns 0 at the end, a read error, or
 * ERR_CORRUPT. For ERR_CORRUPT, `e` is not set and r->off locates the corrupt frame. */
int frame_reader_next(struct frame_reader *r, struct frame *f, const uint8_t **header,
		      struct err *e);

#endif
