/* The steps of a pending upload (upload.h) that need the device. Each host performs the file and
 * network I/O between them: client/uv/send_files.c and upload.c, or the web app's worker. */
#ifndef QUIPU_CLIENT_TRANSFER_UPLOAD_QUEUE_H
#define QUIPU_CLIENT_TRANSFER_UPLOAD_QUEUE_H

#include "client/core/core.h"
#include "client/transfer/tus.h"
#include "client/transfer/upload.h"

#define UPLOAD_QUEUE_MAX 64 /* messages that wait for uploads */

/* Initializes an upload without files from the result of timeline_compose(), and gives it a new
 * ID. The text and the mentions borrow from `c`. */
void upload_queue_init(struct quipu *q, struct pending_upload *upload, uint64_t to,
		       const struct content *c, const struct quipu_draft *draft);

/* Returns QUIPU_ERR_BUSY if UPLOAD_QUEUE_MAX uploads are pending. */
int upload_queue_check_capacity(struct quipu *q, struct quipu_error *error);

/* Starts the upload of a file, or resumes it if the server has assigned its object ID. */
void upload_queue_start_file(struct quipu *q, struct tus *tus,
			     const struct pending_upload_file *file);

/* Copies a new object ID from `tus` to the file. If it returns true, the caller must store the row
 * before it sends any data, so that the upload can resume. */
bool upload_queue_adopt_object(struct pending_upload_file *file, const struct tus *tus);

/* Queues the message of a completed upload in the open transaction, in which the caller also
 * deletes the row. Returns QUIPU_OK or QUIPU_ERR_INVALID. */
int upload_queue_send(struct quipu *q, const struct pending_upload *upload, uint64_t *message,
		      struct quipu_error *error);

#endif
