/* Decrypts an attachment for the application, after its download if necessary. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_READING_H
#define QUIPU_CLIENT_ATTACHMENTS_READING_H

#include "client/runtime/runtime.h"

/* The steps of quipu_read_attachment(), for an operation that has more to do afterwards. */
struct reading;

struct reading *reading_new(struct runtime_op *op, uint64_t attachment,
			    bool (*write)(void *arg, const void *data, size_t size), void *arg);
/* Call it from the operation's poll(). Returns true once the whole file has been written. On
 * failure it finishes the operation. */
bool reading_poll(struct reading *r);
void reading_free(struct reading *r);

/* Returns an operation that waits for this file, or NULL. */
const struct quipu_op *reading_find_op(struct quipu *q, uint64_t file);
void reading_on_download_failed(struct quipu *q, uint64_t attachment,
				const struct quipu_error *error);

#endif
