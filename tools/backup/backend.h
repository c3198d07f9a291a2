/* The storage that holds the files of a cluster backup: a directory, or a prefix in an S3 bucket.
 * Both have the same layout. Only store.c uses this interface.
 *
 * All operations block, and return 0 or an error code. Paths are relative to the backup. */
#ifndef QUIPU_TOOLS_BACKUP_BACKEND_H
#define QUIPU_TOOLS_BACKUP_BACKEND_H

#include "base/buf.h"
#include "tools/backup/catalog.h"

struct backup_backend;

struct backup_backend_ops {
	/* Lists the files. A directory that cannot be part of a backup is listed like a file. */
	int (*list)(struct backup_backend *b, backup_list_cb *cb, void *arg, struct err *e);
	/* Appends up to `max` bytes from `offset` to `out`, and sets *size to the size of the
	 * file. Returns ERR_NOT_FOUND if the file does not exist. */
	int (*read)(struct backup_backend *b, const char *path, uint64_t offset, size_t max,
		    struct buf *out, uint64_t *size, struct err *e);
	/* Excludes other writers until close(). Either this operation, or a later commit() or
	 * remove() of the writer that lost, returns ERR_LOCKED. A bucket's `token`, if it is set
	 * already, is that of a lock which is to be resumed. */
	int (*lock)(struct backup_backend *b, struct err *e);
	/* These write one file of `size` bytes at a time. commit() makes it visible, atomically
	 * and durably. discard() drops the file unless it was committed. */
	int (*create)(struct backup_backend *b, const char *path, uint64_t size, struct err *e);
	int (*append)(struct backup_backend *b, const void *p, size_t n, struct err *e);
	int (*commit)(struct backup_backend *b, struct err *e);
	void (*discard)(struct backup_backend *b);
	int (*remove)(struct backup_backend *b, const char *path, struct err *e);
	void (*close)(struct backup_backend *b);
};

struct backup_backend {
	const struct backup_backend_ops *ops;
	char *name;			  /* the directory, or the URL without its parameters */
	char token[BACKUP_TOKEN_LEN + 1]; /* identifies the holder of a bucket's lock */
	/* If set, it is called at least every few seconds during a slow operation. */
	void (*heartbeat)(void *arg);
	void *heartbeat_arg;
};

/* The directory is created by lock(), if necessary. */
struct backup_backend *backup_backend_dir(const char *path);

/* `url` is described in media/s3/config.h. Fails like s3_open(). */
int backup_backend_s3(struct backup_backend **out, const char *url, struct err *e);

#endif
