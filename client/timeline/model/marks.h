/* Stars and pins. A star is private, and is part of the account state. A pin is a control message
 * that everyone in the conversation receives. Neither is copied to the row of its message, so a
 * mark may arrive before that row does. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_MARKS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_MARKS_H

#include "client/timeline/model/rows.h"

#define STAR_KEY_LEN (8 + CONTENT_MID_LEN)

/* Writes the key of a message in CRDT_STAR, and returns it. */
struct bytes marks_star_key(uint8_t key[STAR_KEY_LEN], const struct msgrow *row);
bool marks_is_starred(struct quipu *q, const struct msgrow *row);

/* Returns true if the pins of this account count in the conversation. */
bool marks_may_pin(struct quipu *q, uint64_t conversation);
/* Returns the account that has pinned the message, or 0. */
uint64_t marks_pinned_by(struct quipu *q, const struct msgrow *row);

/* Appends the IDs (u64) of the rows that have all marks in `flags`, in the order of the timeline.
 * `flags` has QUIPU_QUERY_STARRED, QUIPU_QUERY_PINNED or both. Only pins use `conversation`. */
void marks_list(struct quipu *q, uint64_t conversation, unsigned flags, struct buf *ids);

#endif
