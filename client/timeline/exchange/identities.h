/* The notices that an account's safety number has changed. In a one-to-one conversation, one
 * follows the messages of each identity key that is no longer pinned. Call these functions within
 * the write transaction. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_IDENTITIES_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_IDENTITIES_H

#include "client/timeline/model/rows.h"

/* Adds a notice at the end of the conversation. `former` is the tag of the replaced key. */
void identities_on_change(struct quipu *q, uint64_t account, uint64_t former);
/* These add the notice for a change that this device has not seen: its messages were imported, or
 * have outlasted the pinned key of a stranger. */
void identities_on_import(struct quipu *q, const struct msgrow *row);
void identities_on_first_key(struct quipu *q, uint64_t account);

#endif
