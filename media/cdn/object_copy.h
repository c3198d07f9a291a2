/* Copies an object from the media store to the origin store from which a CDN serves it, or deletes
 * it there. The consumer that keeps the origin up to date (origin.c) runs one for each job.
 * The garbage collector uses it to store a held copy beside its original. */
#ifndef QUIPU_MEDIA_CDN_OBJECT_COPY_H
#define QUIPU_MEDIA_CDN_OBJECT_COPY_H

#include "media/store/io_workers.h"
#include "media/store/store.h"

struct object_copy {
	/* Set by the caller, which zeroes the remaining fields. */
	struct media_store *from, *to;
	/* Provides the staging directory for objects that have no local file. */
	struct io_workers *workers;
	char name[MEDIA_NAME_SIZE];
	char new_name[MEDIA_NAME_SIZE]; /* the name in `to`, if that is the same store as `from` */
	uint64_t size;
	uint8_t digest[32];
	/* Called once, after the starting function has returned. `from_source` attributes an
	 * error to the source store. ERR_CORRUPT means that the source does not match `size`
	 * and `digest`; media/store/store.h lists the other errors. */
	void (*done)(struct object_copy *copy, int status, bool from_source, const struct err *e);
	void *arg;
	/* Private to object_copy.c. */
	struct media_store_call call;
	struct media_store *active_store; /* the store with an outstanding call, or NULL */
	int fd;
	struct upload *staging;
	struct buf pending; /* downloaded bytes that are not yet staged */
	bool downloaded;    /* the download is complete */
};

/* Starts the copy. The bytes are verified against the digest before they are stored, unless the
 * store only adds a name. */
void object_copy_start(struct object_copy *copy);

/* Starts deleting the object from `to`. */
void object_copy_delete(struct object_copy *copy);

/* Cancels the operation without calling done(). */
void object_copy_cancel(struct object_copy *copy);

#endif
