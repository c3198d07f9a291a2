/* An upload on its way into the staging folder, for the time of one request.
 *
 *	u = upload_new(...); upload_open(u)     -> done(): u->at bytes are there, and last
 *	upload_put(u, ...) ...                  as much as fits; else room() comes
 *	upload_pull(u, fd, n)                   -> done(): what there was came out of a socket
 *	upload_sync(u)                          -> done(): u->at, with all that was put
 *	upload_finish(u)                        -> done(): the object is in the store
 *	upload_end(u)                           what was put is written; the lock is free
 *
 * One operation at a time; done() and room() come from the loop, never inside a call, and
 * never after upload_end().  The file's lock is the kernel's, so it holds against other
 * nodes on a shared folder, and ends with whoever had it.
 *
 * How far an upload has come is the length of its file and stands nowhere else: a file
 * grows behind its data only, if it is written as upload.c does.  Where a file system is
 * another, the digest shows it, and the upload begins anew. */
#ifndef QUIPU_MEDIA_UPLOAD_H
#define QUIPU_MEDIA_UPLOAD_H

#include "base/crypto/hash.h"
#include "media/store/io_workers.h"
#include "media/store/store.h"

#define UPLOAD_BUF (64u << 10) /* two of them: one fills, one is written */

struct upload;
struct upload_user {
	/* Of what was asked for last.  ERR_LOCKED: somebody else has it; ERR_CHECKSUM:
	 * these bytes have another digest, and are gone; ERR_NOSPACE, ERR_IO. */
	void (*done)(void *arg, int status, const struct err *e);
	void (*room)(void *arg);
	void *arg;
};

/* An upload of `size` bytes with this digest.  Borrows lanes and store. */
struct upload *upload_new(struct lanes *l, struct media_store *s, const char *name, uint64_t size,
			  const uint8_t digest[32], const struct upload_user *user);
void upload_open(struct upload *u);
/* Bytes that are there, put ones included. */
uint64_t upload_at(const struct upload *u);
/* A checksum over what is put from here on: upload_sum_is() after a sync. */
void upload_sum(struct upload *u, enum digest_kind kind);
bool upload_sum_is(struct upload *u, const uint8_t *sum, size_t n);
size_t upload_put(struct upload *u, const void *p, size_t n);
/* Up to `n` bytes are read from a socket that does not wait, and written, without a turn of
 * the loop: as many as there are, or UPLOAD_TURN.  A copy of `fd` is kept.  Then
 * upload_pulled() has how many, and whether the sender has gone. */
#define UPLOAD_TURN (8u << 20) /* then others of the lane have theirs */
void upload_pull(struct upload *u, int fd, uint64_t n);
uint64_t upload_pulled(const struct upload *u, bool *gone);
/* 0, or why nothing more of it can be written; `e` likewise. */
int upload_status(const struct upload *u, const struct err **e);
void upload_sync(struct upload *u);
/* Only the first `at` bytes are kept. */
void upload_cut(struct upload *u, uint64_t at);
/* All are there. */
void upload_finish(struct upload *u);
/* Others may write it; nothing is left but upload_end().  Before somebody is told to go on
 * at another node. */
void upload_unlock(struct upload *u);
/* `over`: nobody needs the staged file any more. */
void upload_end(struct upload *u, bool over);

/* For the collector: remove a staged file; the names of all, MEDIA_NAME each, of which
 * there are at most UPLOAD_LIST_MAX.  done() comes once, later. */
#define UPLOAD_LIST_MAX 65536
struct upload_list {
	struct disk_work work;
	int64_t over_s; /* what was last written before that goes; Unix time, 0: none */
	struct lanes *lanes;
	struct buf names;
	void (*done)(struct upload_list *l);
	void *arg;
};
void upload_remove(struct lanes *l, const char *name);
void upload_list(struct lanes *l, struct upload_list *x);

#endif
