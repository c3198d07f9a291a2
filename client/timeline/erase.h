/* The deletion of conversations on all devices of an account. See erase.c. */
#ifndef QUIPU_CLIENT_TIMELINE_ERASE_H
#define QUIPU_CLIENT_TIMELINE_ERASE_H

#include "client/timeline/model/rows.h"

/* Returns true if the user has deleted the conversation, and no message has been added since. */
bool erase_is_deleted(struct quipu *q, const struct summary *s);

/* Erases the messages that the deletions in the account state cover. It inspects the rows after
 * *last_id, or all if that is 0, and advances it. */
void erase_apply_deletions(struct quipu *q, uint64_t *last_id);

#endif
