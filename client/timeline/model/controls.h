/* Applies edits, reactions and deletions to their target messages in a device's timeline. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_CONTROLS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_CONTROLS_H

#include "client/timeline/model/rows.h"

#define EDIT_WINDOW_MS (24 * 3600000ull) /* how long a message stays editable */

/* Returns false if `account` is the target's author, but has another identity key than the one that
 * wrote it. The holders of the two keys may be different people. */
bool controls_may_alter(const struct msgrow *target, uint64_t account, uint64_t identity);
/* Applies a stored control message to its target, if that has arrived. Call it again when the
 * control message is settled or authorized. `announce` causes QUIPU_EVENT_UPDATED. */
void controls_apply(struct quipu *q, struct msgrow *control, bool announce);
/* Applies to a newly stored message the control messages that arrived before it. */
void controls_adopt(struct quipu *q, struct msgrow *target);
/* Erases a message's content, edits and reactions, and writes the row. */
void controls_delete(struct quipu *q, struct msgrow *target, uint64_t deleted_by);
/* Erases the control messages that refer to a message, except those that are pending. */
void controls_erase(struct quipu *q, const struct msgrow *target, bool keep_deletions);

#endif
