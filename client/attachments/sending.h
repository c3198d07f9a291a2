/* Encrypts the files of a new message, and waits for their upload. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_SENDING_H
#define QUIPU_CLIENT_ATTACHMENTS_SENDING_H

#include "client/attachments/upload.h"
#include "client/runtime/runtime.h"

/* The steps of quipu_send_data(), for an operation that must prepare its files first. They finish
 * `op`, whose poll() must call sending_poll() and whose release() must call sending_free(). */
struct sending;

/* Validates the arguments of a call that sends n files, and starts an operation of this type.
 * Returns NULL, having set user->error, if it cannot. */
void *sending_start_op(struct quipu *q, const struct runtime_op_type *type, size_t n,
		       struct quipu_op *user);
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

/* Returns true while this process prepares or encrypts the files of a message to `conversation`. */
bool sending_is_staging(struct quipu *q, uint64_t conversation);
/* Returns an operation that waits for this upload, or NULL. */
const struct quipu_op *sending_find_op(struct quipu *q, uint64_t upload);
void sending_on_upload_failed(struct quipu *q, uint64_t upload, const struct quipu_error *error);

#endif
