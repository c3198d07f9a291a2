/* A backup file whose content is a buffer. */
#ifndef QUIPU_TESTS_LIB_MEMORY_FILE_H
#define QUIPU_TESTS_LIB_MEMORY_FILE_H

#include "base/minmax.h"
#include "client/history/export_stream.h"

static inline int memory_file_append(void *arg, const void *p, size_t n, struct err *e)
{
	(void)e;
	buf_put(arg, p, n);
	return 0;
}

static inline int memory_file_read(void *arg, uint64_t offset, void *p, size_t n, size_t *got,
				   struct err *e)
{
	const struct buf *bytes = arg;

	(void)e;
	*got = offset < bytes->len ? (size_t)min_u64(n, bytes->len - offset) : 0;
	if (*got)
		memcpy(p, bytes->data + offset, *got);
	return 0;
}

static inline struct export_file memory_file(struct buf *bytes)
{
	return (struct export_file){ memory_file_append, memory_file_read, bytes };
}

#endif
