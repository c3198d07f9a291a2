/* A pending upload is a message that waits until its attachments are on the server.
 *
 *   1. Each file is encrypted under its own key into the staging file DIR/ID-INDEX.
 *   2. The message and its attachment pointers are stored in a key store row.
 *   3. The staging files are uploaded (tus.h).
 *   4. One transaction moves the message to the outbox. The staging files are deleted.
 *
 * Staging ensures that a key never encrypts different bytes, even if the source file changes or
 * is deleted. A staging file without a row was left by a crash and can be removed.
 *
 * The row is CBOR (notation in client/e2ee/fields.h): {1 to u, 2 message ID b16, 3 text s, 4
 * files [{1 attachment pointer, 2 created u, 3 source path b, 4 size u, 5 mtime in ns u}]}. The
 * text and the path may be empty. */
#ifndef QUIPU_CLIENT_TRANSFER_UPLOAD_H
#define QUIPU_CLIENT_TRANSFER_UPLOAD_H

#include "client/messenger/messenger.h"

#define UPLOAD_SOURCE_PATH_MAX 4096

struct pending_upload_file {
	struct attachment attachment;
	bool created;	    /* the server has assigned the object ID */
	struct span source; /* source path; with size and mtime, detects a repeated send */
	uint64_t size, mtime_ns;
};

struct pending_upload {
	uint64_t id;		      /* row ID, increasing from 1 */
	uint64_t to;		      /* account or group */
	uint8_t mid[CONTENT_MID_LEN]; /* message ID */
	struct span text;
	unsigned n; /* number of files, 1 to CONTENT_ATTACHMENTS_MAX */
	struct pending_upload_file file[CONTENT_ATTACHMENTS_MAX];
};

void pending_upload_encode(struct buf *out, const struct pending_upload *upload);

/* Decodes a row. The spans point into the input. Returns 0 or ERR_FORMAT. */
int pending_upload_decode(struct pending_upload *upload, uint64_t id, const void *p, size_t n);

/* Builds the message content, which borrows from the upload. */
void pending_upload_content(struct content *c, const struct pending_upload *upload);

/* Returns the path of a staging file, which the caller frees. */
char *pending_upload_path(const char *dir, uint64_t id, unsigned index);

/* The arguments of staging_job_run(). Another thread may access `done` and `stop` atomically. */
struct staging_job {
	int fd;
	const char *path;
	struct attachment *attachment;
	struct rand *rand;
	uint64_t done; /* bytes read so far */
	bool stop;     /* set to cancel the job */
};

/* Encrypts the rest of `fd` into a new, synced file at `path`, and sets the attachment's object
 * ID, key, length and digest. Returns ERR_CLOSED if canceled, ERR_TOO_LARGE or an I/O error. */
int staging_job_run(struct staging_job *job, struct err *e);

/* ---- persistence (client/messenger/pending_uploads.c) ------------------------------------ */

/* Calls `each` for every row, in unspecified order. The callback may take over `bytes`, and
 * must then wipe it. */
void pending_upload_each(const struct messenger *m,
			 void (*each)(void *arg, uint64_t id, struct buf *bytes), void *arg);

/* Inserts or replaces the row and syncs. Returns ERR_INVALID or ERR_TOO_LARGE, storing nothing,
 * if the message is malformed or too large to send. */
int pending_upload_store(struct messenger *m, const struct pending_upload *upload, struct err *e);
int pending_upload_delete(struct messenger *m, uint64_t id, struct err *e);

/* Atomically moves the message to the outbox and syncs. On ERR_FULL, retry later. */
int pending_upload_send(struct messenger *m, const struct pending_upload *upload, uint64_t *seq,
			struct err *e);

#endif
