/* Downloads the files of attachments, automatically or for a reader. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_DOWNLOADS_H
#define QUIPU_CLIENT_ATTACHMENTS_DOWNLOADS_H

#include "client/attachments/catalog.h"

struct downloads *downloads_new(void);

/* Call it when an attachment enters FETCH_QUEUED. */
void downloads_on_queued(struct quipu *q);
/* Starts a download for a reader. The file must not be active. Returns false if the message has
 * expired or is corrupt. */
bool downloads_request(struct quipu *q, const struct attachment_row *row, bool first_attempt);
bool downloads_is_active(struct quipu *q, uint64_t file);
/* Only in the holder. */
void downloads_poll(struct quipu *q);
void downloads_stop(struct quipu *q);
bool downloads_busy(struct quipu *q);

#endif
