/* The staging directory, which holds the encrypted copies of files until they are uploaded
 * (client/transfer/upload.h). These functions block on the disk. */
#ifndef QUIPU_CLIENT_UV_STAGING_H
#define QUIPU_CLIENT_UV_STAGING_H

#include "client/transfer/upload.h"

/* Creates the directory if necessary, and returns a descriptor, or a negative error. While that is
 * open, staging_sweep() deletes nothing, which protects files whose row is not yet committed. */
int staging_lock(const char *dir, struct err *e);

/* Deletes the files that have no row, which a crash can leave behind. With a NULL database, deletes
 * all files and the directory. */
void staging_sweep(const char *dir, struct db *db);

/* Returns the path of a staging file, which the caller frees. */
char *staging_path(const char *dir, uint64_t id, unsigned index);

/* Deletes the staging files of an upload. */
void staging_remove(const char *dir, uint64_t id);

/* The arguments of staging_job_run(). Another thread may access `done` and `stop` atomically. */
struct staging_job {
	int fd; /* a regular file, or a pipe in non-blocking mode */
	const char *path;
	struct attachment *attachment;
	bool refuse_media; /* fail if the content is an image or a video */
	uint64_t done;	   /* bytes read so far */
	bool stop;	   /* set to cancel the job */
};

/* Encrypts the rest of `fd` into a new, synced file at `path`, and sets the attachment's object
 * ID, key, length and digest. Returns ERR_CLOSED if canceled, ERR_FORMAT because of
 * `refuse_media`, ERR_TOO_LARGE or an I/O error. */
int staging_job_run(struct staging_job *job, struct err *e);

#endif
