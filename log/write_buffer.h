/* The write-behind buffer of one file (DISK_WRITE_BEHIND in disk.h).
 *
 * One thread appends contiguous data to the buffer and reads it back. Any thread may flush it. A
 * flush also starts the kernel's writeback, so that a later fdatasync has little to write and does
 * not delay the journal's. */
#ifndef QUIPU_LOG_WRITE_BUFFER_H
#define QUIPU_LOG_WRITE_BUFFER_H

#include <stddef.h>
#include <stdint.h>
#include <sys/uio.h>

#define WRITE_BUFFER_CHUNK (256u << 10) /* buffered bytes at which a flush is due */
#define WRITE_BUFFER_MAX (4u << 20)	/* buffered bytes at which the appender must flush */

struct write_buffer;

/* When the caller of write_buffer_append() must arrange a flush. */
enum flush_request {
	FLUSH_NONE, /* it has been requested already */
	FLUSH_SOON, /* the buffer was empty */
	FLUSH_NOW,  /* it has reached WRITE_BUFFER_CHUNK */
};

/* The caller keeps `fd` open until it has flushed its last append. */
struct write_buffer *write_buffer_new(int fd);
void write_buffer_free(struct write_buffer *b);

/* Copies data for the file offset `off`. Flushes first, and so blocks, if the buffer is full or the
 * data does not continue it. Returns 0, or the errno of any earlier flush that failed. */
int write_buffer_append(struct write_buffer *b, const struct iovec *iov, int iovcnt, uint64_t off,
			enum flush_request *flush);

/* Writes the buffered data to the file. Blocks. Returns 0, or the errno of this or any earlier
 * flush that failed. The data of a failed flush remains readable. */
int write_buffer_flush(struct write_buffer *b);

/* Returns the file offset at which the buffered data ends, or 0 if there is none. */
uint64_t write_buffer_end(struct write_buffer *b);

/* Copies the buffered part of the range [off, off + n) to its place in `p`, and returns the length
 * of the rest, which is a prefix that the file holds. Flushes instead if the range extends beyond
 * the buffered data. */
size_t write_buffer_read(struct write_buffer *b, void *p, size_t n, uint64_t off);

#endif
