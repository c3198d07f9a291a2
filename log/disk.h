/* The file system interface of the storage layer. disk_uv.c implements it with real files; the
 * simulator's implementation models the page cache and power failures.
 *
 * Paths are relative to the disk's root directory. Unless noted otherwise, operations block the
 * calling thread, and return 0 or an error code with `e` set.
 *
 * The caller must treat a failed write_sync() or fdatasync() as fatal. A sync is never retried,
 * because the kernel may already have discarded the dirty pages. */
#ifndef QUIPU_LOG_DISK_H
#define QUIPU_LOG_DISK_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>
#include <sys/uio.h>

struct disk;
struct disk_file; /* An open file. */

enum disk_open_flags {
	DISK_READ = 0,
	DISK_WRITE = 1,	 /* Open for reading and writing. */
	DISK_CREATE = 2, /* With DISK_WRITE: create the file if it is missing. */
	DISK_EXCL = 4,	 /* With DISK_CREATE: fail with ERR_EXISTS if it exists. */
	/* With DISK_WRITE: pwritev() only copies sequential data, and another thread writes it. It
	 * blocks only if that thread is several megabytes behind. Other handles of the file see
	 * the data after half a second, fdatasync() or close().
	 * A write error is returned by every later
	 * pwritev() and fdatasync(). Only fdatasync() may be called from a second thread. */
	DISK_WRITE_BEHIND = 8,
};

/* An asynchronous pwritev() followed by fdatasync(). The writer thread executes requests in
 * submission order. The request and its buffers must stay valid until `cb`, which runs once on
 * the event loop, never from inside write_sync(). `status` is 0 or an error code. */
struct disk_write {
	struct disk_file *file;
	struct iovec *iov;
	int iovcnt;
	uint64_t offset;
	void (*cb)(struct disk_write *w, int status, const struct err *e);
	void *arg;
	uint64_t io_us; /* Set before `cb`: the duration of the system calls. */
	void *priv[4];	/* Private to the implementation. */
};

/* A background job, such as a checkpoint. run() executes on the disk's helper thread, and
 * done() then runs on the event loop. Jobs run one at a time, in submission order. */
struct disk_work {
	void (*run)(struct disk_work *w);
	void (*done)(struct disk_work *w);
	void *arg;
	void *priv[4];
};

struct disk_ops {
	int (*open)(struct disk *d, const char *path, int flags, struct disk_file **out,
		    struct err *e);
	void (*close)(struct disk_file *f);
	int (*size)(struct disk_file *f, uint64_t *size, struct err *e);
	/* Reads n bytes. On success, *n_read is less than n only at the end of the file. */
	int (*pread)(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
		     struct err *e);
	/* Like pread(), but returns ERR_AGAIN instead of waiting for the device, and then loads the
	 * range into the page cache in the background. Retry from after_loads(). */
	int (*try_pread)(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *n_read,
			 struct err *e);
	/* Writes to the page cache. The data is durable only after fdatasync(). */
	int (*pwritev)(struct disk_file *f, const struct iovec *iov, int iovcnt, uint64_t off,
		       struct err *e);
	int (*fdatasync)(struct disk_file *f, struct err *e);
	int (*truncate)(struct disk_file *f, uint64_t size, struct err *e);
	/* Calls `cb` for each directory entry except "." and "..", in name order. */
	int (*list)(struct disk *d, const char *dir,
		    void (*cb)(void *arg, const char *name, bool is_dir), void *arg, struct err *e);
	/* Creates a directory unless it exists, and makes its entry durable. */
	int (*mkdir)(struct disk *d, const char *dir, struct err *e);
	int (*unlink)(struct disk *d, const char *path, struct err *e);
	int (*rename)(struct disk *d, const char *from, const char *to, struct err *e);
	int (*fsync_dir)(struct disk *d, const char *dir, struct err *e);
	/* Takes an exclusive lock on the file `path` until the disk is closed. Returns
	 * ERR_LOCKED, with the holder's PID in the message, if it is already locked. */
	int (*lock)(struct disk *d, const char *path, struct err *e);
	/* Reports the free and total size of the file system. */
	int (*space)(struct disk *d, uint64_t *free_bytes, uint64_t *total_bytes, struct err *e);
	/* Submit an asynchronous request; see struct disk_write and struct disk_work. */
	void (*write_sync)(struct disk *d, struct disk_write *w);
	void (*work)(struct disk *d, struct disk_work *w);
	/* Calls w->done() on the event loop when the loads of all earlier try_pread() calls have
	 * ended. Does not block. w->run must be NULL. */
	void (*after_loads)(struct disk *d, struct disk_work *w);
	/* The same, but also waits for one read from the device, for callers that time it. */
	void (*probe_read)(struct disk *d, struct disk_work *w);
	/* Like after_loads(), for the flushes of DISK_WRITE_BEHIND files that are due. NULL if the
	 * implementation does not buffer writes. */
	void (*after_flushes)(struct disk *d, struct disk_work *w);
};

struct disk {
	const struct disk_ops *ops;
	char *root; /* Absolute path of the root directory; NULL in the simulator. */
};

/* Atomically replaces the file `name` in the root directory by writing and renaming
 * `temporary`. Blocks until the new content is durable. Returns 0 or the disk's error. */
int disk_replace_file(struct disk *d, const char *name, const char *temporary, void *bytes,
		      size_t len, struct err *e);

/* Opens a disk backed by the directory `root`, creating it if necessary. Threads start on
 * demand. Callbacks run on `loop`, which is a uv_loop_t. */
int disk_uv_open(struct disk **out, void *loop, const char *root, struct err *e);

/* Like disk_uv_open(), but for a directory that exists and that may be read-only. */
int disk_uv_open_existing(struct disk **out, void *loop, const char *root, struct err *e);

/* Waits for all submitted requests and discards their pending callbacks, so that their owners
 * can be freed. Only blocking operations may be used afterwards. */
void disk_uv_stop(struct disk *d);

/* Waits for submitted requests, runs their callbacks and releases the lock. The disk is freed
 * in a later loop iteration. */
void disk_uv_close(struct disk *d);

#endif
