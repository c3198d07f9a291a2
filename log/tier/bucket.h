/* The object storage that holds the old part of the log: an S3 bucket or a directory
 * (media/bucket.h), or the simulator's model of one.
 *
 * A struct bucket is one connection with its own thread. Apart from work(), its operations block,
 * and only one thread at a time may call them. They return 0 or an error code. An object's name
 * has the form DIRECTORY/FILE. */
#ifndef QUIPU_LOG_TIER_BUCKET_H
#define QUIPU_LOG_TIER_BUCKET_H

#include "base/buf.h"
#include "log/disk.h"

struct bucket;

/* Appends the next part of an object to `out`, at least one byte. Returns 0 or an error code. */
typedef int bucket_source_fn(void *arg, struct buf *out, struct err *e);
/* Receives a name without its directory. An error ends the listing. */
typedef int bucket_list_fn(void *arg, const char *file, struct err *e);

struct bucket_ops {
	/* Appends up to n bytes from `offset` to `out`. Returns ERR_NOT_FOUND if the object does
	 * not exist. */
	int (*get)(struct bucket *b, const char *name, uint64_t offset, size_t n, struct buf *out,
		   struct err *e);
	/* Durably stores an object of `size` bytes. After an error it may exist nevertheless. */
	int (*put)(struct bucket *b, const char *name, uint64_t size, bucket_source_fn *source,
		   void *arg, struct err *e);
	/* Succeeds also if the object does not exist. */
	int (*remove)(struct bucket *b, const char *name, struct err *e);
	/* A directory that does not exist is empty. */
	int (*list)(struct bucket *b, const char *directory, bucket_list_fn *cb, void *arg,
		    struct err *e);
	/* Runs a job on the connection's thread, like disk_ops.work(). */
	void (*work)(struct bucket *b, struct disk_work *w);
};

struct bucket {
	const struct bucket_ops *ops;
};

#endif
