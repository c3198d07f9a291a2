/* The storage layer's write-behind: the appender fills one buffer while a flush writes another. */
#include "log/write_buffer.h"
#include "base/alloc.h"
#include "base/buf.h"
#include "base/minmax.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct write_buffer {
	int fd;
	pthread_mutex_t flush_lock; /* held during a whole flush */
	pthread_mutex_t lock;	    /* protects the remaining fields; never held during I/O */
	uint64_t start;		    /* file offset of `writing`, which `filling` follows */
	struct buf writing, filling;
	int error;
};

struct write_buffer *write_buffer_new(int fd)
{
	struct write_buffer *b = xcalloc(1, sizeof *b);

	b->fd = fd;
	pthread_mutex_init(&b->flush_lock, NULL);
	pthread_mutex_init(&b->lock, NULL);
	return b;
}

void write_buffer_free(struct write_buffer *b)
{
	pthread_mutex_destroy(&b->flush_lock);
	pthread_mutex_destroy(&b->lock);
	buf_release(&b->writing);
	buf_release(&b->filling);
	free(b);
}

static size_t buffered_bytes(const struct write_buffer *b)
{
	return b->writing.len + b->filling.len;
}

static int write_out(int fd, const struct buf *data, uint64_t off)
{
	/* The aligned chunks that this write completes. */
	uint64_t from = off / WRITE_BUFFER_CHUNK * WRITE_BUFFER_CHUNK;
	uint64_t to = (off + data->len) / WRITE_BUFFER_CHUNK * WRITE_BUFFER_CHUNK;

	for (size_t done = 0; done < data->len;) {
		ssize_t n = pwrite(fd, data->data + done, data->len - done, (off_t)(off + done));

		if (n < 0 && errno != EINTR)
			return errno;
		done += n > 0 ? (size_t)n : 0;
	}
	/* This is only a hint. It does not wait, so it leaves any I/O error to fdatasync(). */
	if (from < to)
		sync_file_range(fd, (off_t)from, (off_t)(to - from), SYNC_FILE_RANGE_WRITE);
	return 0;
}

int write_buffer_flush(struct write_buffer *b)
{
	int error;

	pthread_mutex_lock(&b->flush_lock);
	pthread_mutex_lock(&b->lock);
	if (!b->error && b->filling.len) {
		b->writing = b->filling;
		buf_init(&b->filling);
		pthread_mutex_unlock(&b->lock);
		error = write_out(b->fd, &b->writing, b->start);
		pthread_mutex_lock(&b->lock);
		b->error = error;
		if (!error) {
			b->start += b->writing.len;
			buf_release(&b->writing);
		}
	}
	error = b->error;
	pthread_mutex_unlock(&b->lock);
	pthread_mutex_unlock(&b->flush_lock);
	return error;
}

int write_buffer_append(struct write_buffer *b, const struct iovec *iov, int iovcnt, uint64_t off,
			enum flush_request *flush)
{
	size_t before;
	int error;

	pthread_mutex_lock(&b->lock);
	if (buffered_bytes(b) &&
	    (off != b->start + buffered_bytes(b) || b->filling.len >= WRITE_BUFFER_MAX)) {
		pthread_mutex_unlock(&b->lock);
		write_buffer_flush(b);
		pthread_mutex_lock(&b->lock);
	}
	if (!buffered_bytes(b))
		b->start = off;
	error = b->error;
	before = b->filling.len;
	/* A busy file skips the repeated doubling of its buffer. */
	if (before >= WRITE_BUFFER_CHUNK / 32 && b->filling.cap < WRITE_BUFFER_CHUNK)
		buf_reserve(&b->filling, WRITE_BUFFER_CHUNK);
	for (int i = 0; i < iovcnt && !error; i++)
		buf_put(&b->filling, iov[i].iov_base, iov[i].iov_len);
	if (before < WRITE_BUFFER_CHUNK && b->filling.len >= WRITE_BUFFER_CHUNK)
		*flush = FLUSH_NOW;
	else
		*flush = before ? FLUSH_NONE : FLUSH_SOON;
	pthread_mutex_unlock(&b->lock);
	return error;
}

uint64_t write_buffer_end(struct write_buffer *b)
{
	uint64_t end;

	pthread_mutex_lock(&b->lock);
	end = buffered_bytes(b) ? b->start + buffered_bytes(b) : 0;
	pthread_mutex_unlock(&b->lock);
	return end;
}

static void copy_overlap(uint8_t *p, size_t n, uint64_t off, const struct buf *data, uint64_t start)
{
	uint64_t from = max_u64(off, start), to = min_u64(off + n, start + data->len);

	if (from < to)
		memcpy(p + (from - off), data->data + (from - start), to - from);
}

size_t write_buffer_read(struct write_buffer *b, void *p, size_t n, uint64_t off)
{
	uint64_t end = write_buffer_end(b);

	if (!end)
		return n;
	if (off + n > end) {
		write_buffer_flush(b);
		return n;
	}
	pthread_mutex_lock(&b->lock);
	copy_overlap(p, n, off, &b->writing, b->start);
	copy_overlap(p, n, off, &b->filling, b->start + b->writing.len);
	n = b->start > off ? min_u64(n, b->start - off) : 0;
	pthread_mutex_unlock(&b->lock);
	return n;
}
