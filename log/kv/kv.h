/* The key-value interface beneath a shard's state rows. The server uses LMDB (kv_lmdb.c) and
 * the simulator an in-memory implementation. There is one write transaction at a time, and a
 * commit is atomic and durable. The store adds its own checksum to each value. */
#ifndef QUIPU_LOG_KV_KV_H
#define QUIPU_LOG_KV_KV_H

#include "base/err.h"
#include "log/disk.h"

#include <stddef.h>
#include <stdint.h>

struct kv;

struct kv_ops {
	/* Opens or creates the database at `path`, relative to the disk's root. Returns
	 * ERR_CORRUPT if an existing database is corrupt or unreadable. */
	int (*open)(void *arg, struct disk *disk, const char *path, struct kv **out, struct err *e);
	void (*close)(struct kv *kv);
	/* Looks up a key, or returns ERR_NOT_FOUND. *val is valid until the next read or
	 * renew(). */
	int (*get)(struct kv *kv, const void *key, size_t klen, const void **val, size_t *vlen,
		   struct err *e);
	/* Visits the rows from `key` on, in key order, until `cb` returns false. */
	int (*walk)(struct kv *kv, const void *key, size_t klen,
		    bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
			       size_t vlen),
		    void *arg, struct err *e);
	/* Visits all committed rows in key order, in a separate read transaction. Call it on
	 * the helper thread, where no commit can run concurrently. */
	int (*walk_all)(struct kv *kv,
			bool (*cb)(void *arg, const void *key, size_t klen, const void *val,
				   size_t vlen),
			void *arg, struct err *e);
	/* A write transaction: begin(), any number of put() and del(), then commit() or
	 * abort(). It may run on the helper thread while the event loop reads. */
	int (*begin)(struct kv *kv, struct err *e);
	int (*put)(struct kv *kv, const void *key, size_t klen, const void *val, size_t vlen,
		   struct err *e);
	int (*del)(struct kv *kv, const void *key, size_t klen, struct err *e);
	int (*commit)(struct kv *kv, struct err *e);
	void (*abort)(struct kv *kv);
	/* Makes the latest commit visible to get() and walk(), and makes room for the next one.
	 * Call it after each write transaction, even a failed one, on the thread that reads. */
	void (*renew)(struct kv *kv);
};

extern const struct kv_ops kv_lmdb;

#endif
