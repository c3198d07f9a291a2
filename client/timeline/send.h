/* Validates drafts, also for messages whose attachments have yet to be uploaded. */
#ifndef QUIPU_CLIENT_TIMELINE_SEND_H
#define QUIPU_CLIENT_TIMELINE_SEND_H

#include "client/timeline/model/rows.h"

/* Validates a draft and builds its content, without attachments, which points into the draft and
 * into `storage`, an empty buffer that the caller wipes. The message ID is derived from any
 * idempotency key, and is otherwise random. If that message exists, sets sent->duplicate and
 * sent->id. Returns QUIPU_OK or an error of quipu_send(). */
int timeline_compose(struct quipu *q, uint64_t to, const struct quipu_draft *draft, bool has_files,
		     struct content *c, struct buf *storage, struct quipu_sent *sent,
		     struct quipu_error *error);
/* Returns the ID of this account's message with this message ID in a conversation, or 0. */
uint64_t timeline_find_own(struct quipu *q, uint64_t conversation, const uint8_t mid[16]);

#endif
