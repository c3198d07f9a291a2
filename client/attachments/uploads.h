/* Uploads the attachments of this device's pending messages, and then queues those messages. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_UPLOADS_H
#define QUIPU_CLIENT_ATTACHMENTS_UPLOADS_H

#include "client/runtime/runtime.h"

struct uploads *uploads_new(void);
void uploads_free(struct uploads *all);

/* The pending uploads (upload.h) of messages that were sent with QUIPU_SEND_DETACHED wait after a
 * failure until they are retried or canceled, or until the device is opened again. */
void uploads_retry(struct quipu *q, uint64_t upload);
/* Returns a number that changes whenever the pending uploads or their failures may have. */
uint64_t uploads_version(const struct quipu *q);
/* Changes that number. */
void uploads_invalidate(struct quipu *q);
/* Returns true if the conversation has a pending upload, even a failed one. */
bool uploads_exist(struct quipu *q, uint64_t conversation);

/* Only in the holder. */
void uploads_poll(struct quipu *q);
void uploads_stop(struct quipu *q);
bool uploads_busy(struct quipu *q);
void uploads_changed(struct quipu *q);

#endif
