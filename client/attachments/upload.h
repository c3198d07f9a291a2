/* A pending upload is a message that waits until its attachments are on the server.
 *
 *   1. Each file is encrypted under its own key into a file of the device (sending.c).
 *   2. The message and its attachment pointers are stored in a key store row.
 *   3. The files are uploaded (uploads.c).
 *   4. One transaction deletes the row and queues the message, which then keeps the files.
 *
 * The first step, called staging, ensures that a key never encrypts different bytes, even if the
 * source file changes or is deleted.
 *
 * The row is CBOR (notation in client/e2ee/fields.h): {1 to u, 2 message ID b16, 3 text s, 4
 * files [{1 attachment pointer, 2 created u, 3 source path b, 4 size u, 5 mtime in ns u}], 5
 * author replied to u, 6 message replied to b16, 7 ranges b, 8 timer u, 9 TTL u, 10 original
 * u, 11 detached u, 12 after u, 13 view once u}. The text and the path may be empty. Fields 5 to 13
 * are omitted when zero or empty. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_UPLOAD_H
#define QUIPU_CLIENT_ATTACHMENTS_UPLOAD_H

#include "client/content/content.h"
#include "client/store/db.h"

#define UPLOAD_SOURCE_PATH_MAX 4096
#define UPLOADS_MAX 64
#define UPLOAD_ID_RANDOM_BITS 20 /* the higher bits are the Unix time in milliseconds */

struct pending_upload_file {
	struct attachment attachment;
	bool created;	     /* the server has assigned the object ID */
	struct bytes source; /* source path; with size and mtime, detects a repeated send */
	uint64_t size, mtime_ns;
};

struct pending_upload {
	uint64_t id;		      /* row ID; older uploads have lower ones */
	uint64_t after;		      /* see struct quipu_upload */
	uint64_t to;		      /* account or group */
	uint8_t mid[CONTENT_MID_LEN]; /* message ID */
	struct bytes text, ranges;    /* as in struct content */
	uint64_t reply_author;	      /* 0 unless the message is a reply */
	uint8_t reply_mid[CONTENT_MID_LEN];
	uint32_t timer_s, ttl_s;
	bool original; /* the files keep their metadata */
	bool detached; /* see QUIPU_SEND_DETACHED */
	bool view_once;
	unsigned n; /* number of files, 1 to CONTENT_ATTACHMENTS_MAX */
	struct pending_upload_file file[CONTENT_ATTACHMENTS_MAX];
};

void pending_upload_encode(struct buf *out, const struct pending_upload *upload);

/* Decodes a row. The ranges point into the input. Returns 0 or ERR_FORMAT. */
int pending_upload_decode(struct pending_upload *upload, uint64_t id, const void *p, size_t n);

/* Builds the message content, which borrows from the upload. */
void pending_upload_content(struct content *c, const struct pending_upload *upload);

/* Returns ERR_INVALID or ERR_TOO_LARGE if the message could not be sent after its upload. */
int pending_upload_check(const struct pending_upload *upload, struct err *e);

/* Returns true if two uploads result from the same draft and the same, unchanged source files. */
bool pending_upload_same(const struct pending_upload *a, const struct pending_upload *b);

/* ---- Persistence (client/attachments/pending_uploads.c), in any process -------------------- */

/* Returns the lowest ID above `after`, or 0. */
uint64_t pending_upload_next(struct db *db, uint64_t after);
uint64_t pending_upload_count(struct db *db);
bool pending_upload_exists(struct db *db, uint64_t id);

/* Reads a row. The ranges point into `storage`, which the caller wipes. Returns ERR_CHECKSUM or
 * ERR_FORMAT if the row is missing or corrupt. */
int pending_upload_load(struct db *db, const struct vault *v, uint64_t id,
			struct pending_upload *upload, struct buf *storage);

/* Insert or replace, and delete, a row in the open transaction. */
void pending_upload_store(struct db *db, const struct vault *v, struct rand *rand,
			  const struct pending_upload *upload);
void pending_upload_delete(struct db *db, uint64_t id);

#endif
