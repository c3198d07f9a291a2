/* Attachments: their files on the device, their transfer, and their recovery after the server has
 * deleted them. docs/internals/media.md describes the design. This header is for the timeline and
 * the hosts; applications use client/quipu_attachments.h. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_ATTACHMENTS_H
#define QUIPU_CLIENT_ATTACHMENTS_ATTACHMENTS_H

#include "client/attachments/upload.h"
#include "client/runtime/runtime.h"

/* ---- For the timeline -------------------------------------------------------------------- */

struct msgrow;

/* Record that a message with attachments was inserted with this body, or has lost it, in the open
 * transaction. A file is deleted soon after the last message that refers to it. */
void attachments_add(struct quipu *q, const struct msgrow *row, struct span body);
void attachments_remove(struct quipu *q, const struct msgrow *row);

enum quipu_attachment_state attachments_state(struct quipu *q, uint64_t attachment);

/* ---- Sending ----------------------------------------------------------------------------- */

/* The steps of quipu_send_data(), for an operation that must prepare its files first. They finish
 * `op`, whose poll() must call sending_poll() and whose release() must call sending_free(). */
struct sending;

/* Validates the arguments of a call that sends n files, and starts an operation of this type.
 * Returns NULL, having set user->error, if it cannot. */
void *sending_start_op(struct quipu *q, const struct runtime_op_type *type,
		       const struct quipu_draft *draft, size_t n, struct quipu_op *user);
/* Validates and copies the draft. `draft` and `sent` may be NULL. */
struct sending *sending_new(struct runtime_op *op, uint64_t to, const struct quipu_draft *draft,
			    struct quipu_sent *sent);
/* Returns false if the operation has finished, or has joined an earlier upload of its message. */
bool sending_needs_files(const struct sending *s);
/* Joins a pending upload of the same draft and the same n unchanged source files, if there is one.
 * Uses the `source`, `size` and `mtime_ns` of each file, and borrows `source`. */
void sending_set_sources(struct sending *s, const struct pending_upload_file *files, size_t n);
/* Starts encrypting. Bit i of `uninspected` makes the operation fail if file i turns out to be a
 * photo or a video. */
void sending_stage(struct sending *s, const struct quipu_file *files, size_t n,
		   unsigned uninspected);
void sending_poll(struct sending *s);
void sending_free(struct sending *s);

/* The pending uploads (upload.h) of messages that were sent with QUIPU_SEND_DETACHED wait after a
 * failure until they are retried or canceled, or until the device is opened again. */
void uploads_retry(struct quipu *q, uint64_t upload);
/* Returns a number that changes whenever the pending uploads or their failures may have. */
uint64_t uploads_version(const struct quipu *q);

/* ---- Reading ----------------------------------------------------------------------------- */

/* The steps of quipu_read_attachment(), for an operation that has more to do afterwards. */
struct reading;

struct reading *reading_new(struct runtime_op *op, uint64_t attachment,
			    bool (*write)(void *arg, const void *data, size_t size), void *arg);
/* Call it from the operation's poll(). Returns true once the whole file has been written. On
 * failure it finishes the operation. */
bool reading_poll(struct reading *r);
void reading_free(struct reading *r);

#endif
