/* The files of a shard's store, for code that reads them directly on the helper thread: scrubbing
 * and snapshots. */
#ifndef QUIPU_LOG_STORE_FILES_H
#define QUIPU_LOG_STORE_FILES_H

#include "log/store/store.h"

#include <errno.h>

struct store_files {
	struct disk *disk;
	const struct kv_ops *kv_ops;
	struct kv *kv;
	const struct store_config *cfg;
	const char *dir;
};

/* The result is valid until store_close(). Any thread may call this function. */
struct store_files store_files(const struct store *s);

/* Formats the directory of a store, relative to the data directory. Generation 0 means 1. */
void store_dir_path(char out[32], uint32_t shard, uint32_t generation);

/* Converts EIO from a read to ERR_CORRUPT: an unreadable sector is repaired like other
 * corruption, whereas ERR_IO is fatal. */
static inline int classify_read_error(int rv, struct err *e)
{
	return rv == ERR_IO && e->sys == EIO ? (e->code = ERR_CORRUPT) : rv;
}

#endif
