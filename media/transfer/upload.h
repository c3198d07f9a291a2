/* Writes a resumable upload to the staging directory and moves it into a store. A struct upload
 * lasts for one HTTP request.
 *
 * The operations open, pull, sync, truncate, finish and unlock run one at a time, and each ends
 * with done(). Callbacks run on the event loop and never after upload_end(). If an earlier
 * write has failed, done() may run before the operation returns.
 *
 * The staged file is locked with flock(2), which excludes other nodes on a shared directory and
 * is released by a crash. The file also records how many of its bytes are durable. If it is
 * corrupted, the digest check fails and the client starts over. */
#ifndef QUIPU_MEDIA_TRANSFER_UPLOAD_H
#define QUIPU_MEDIA_TRANSFER_UPLOAD_H

#include "base/crypto/hash.h"
#include "media/store/io_workers.h"
#include "media/store/store.h"

#define UPLOAD_BUF (64u << 10) /* size of each of the two write buffers */

struct upload;
struct upload_callbacks {
	/* Completes the current operation. Errors: ERR_LOCKED if another request holds the
	 * upload; ERR_CHECKSUM if the digest is wrong, in which case the file is deleted;
	 * ERR_NOSPACE, ERR_IO, or an error of the store. */
	void (*done)(void *arg, int status, const struct err *e);
	void (*writable)(void *arg); /* upload_put() accepts data again */
	void *arg;
};

/* Creates an upload of `size` bytes with the given SHA-256. Borrows the workers and the store. */
struct upload *upload_new(struct io_workers *workers, struct media_store *s, const char *name,
			  uint64_t size, const uint8_t digest[32],
			  const struct upload_callbacks *callbacks);

/* Opens or creates the staged file, locks it and makes its current offset durable. */
void upload_open(struct upload *u);

/* Returns the number of bytes received so far, including buffered ones. */
uint64_t upload_offset(const struct upload *u);

/* Starts a checksum of the bytes that follow. */
void upload_start_checksum(struct upload *u, enum digest_kind kind);

/* Ends the checksum and compares it with `sum`. Call it after a sync. */
bool upload_checksum_matches(struct upload *u, const uint8_t *sum, size_t n);

/* Buffers up to `n` bytes and returns how many were accepted. After a short count, wait for
 * writable(). The total must not exceed the upload's size. */
size_t upload_put(struct upload *u, const void *p, size_t n);

#define UPLOAD_PULL_MAX (8u << 20) /* bytes per pull, so that other jobs can use the worker */
/* Has the worker read up to `n` available bytes directly from the non-blocking socket `fd`, of
 * which it keeps a duplicate. */
void upload_pull(struct upload *u, int fd, uint64_t n);

/* Returns the bytes read by the last pull, and whether the sender has disconnected. */
uint64_t upload_pulled(const struct upload *u, bool *disconnected);

/* Returns 0, or the error that has stopped the upload, which *e then describes. */
int upload_status(const struct upload *u, const struct err **e);

/* Makes all bytes received so far durable. */
void upload_sync(struct upload *u);

/* Discards the bytes from `offset` onwards. */
void upload_truncate(struct upload *u, uint64_t offset);

/* Verifies the digest of a complete upload and puts the object into the store. */
void upload_finish(struct upload *u);

/* Releases the lock, so that the client can continue on another node as soon as it has the
 * response. Only upload_end() may follow. */
void upload_unlock(struct upload *u);

/* Writes any buffered data, closes the file and frees the upload, all in the background. */
void upload_end(struct upload *u, bool remove_file);

/* The limit of names in a listing of the staging directory. */
#define UPLOAD_LIST_MAX 65536
struct upload_list {
	struct disk_work work;
	int64_t cutoff_s; /* delete files last modified before this Unix time; 0 for none */
	struct io_workers *workers;
	struct buf names;
	void (*done)(struct upload_list *list);
	void *arg;
};

/* Deletes a staged file in the background, ignoring errors. */
void upload_remove(struct io_workers *workers, const char *name);

/* Lists the staged files into list->names, MEDIA_NAME_SIZE bytes each, then calls done(). */
void upload_list(struct io_workers *workers, struct upload_list *list);

#endif
