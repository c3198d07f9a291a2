/* Separates the messages of an account's successive identity keys, whose holders may be different
 * people. Call these functions only in the holder, within the write transaction. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_IDENTITIES_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_IDENTITIES_H

#include "client/timeline/model/rows.h"

/* Adds the notice that the account's safety number has changed. */
void identities_on_change(struct quipu *q, uint64_t account);
/* A stranger's messages outlast its pinned key. The first function remembers that key, and the
 * second adds the notice if the next one differs. */
void identities_on_forgotten(struct quipu *q, uint64_t account);
void identities_on_first_key(struct quipu *q, uint64_t account);
/* Returns true if the row was stored before the latest change of its author's identity. */
bool identities_precedes_change(struct quipu *q, const struct msgrow *row);
/* Returns true if a received control message would edit or delete a message of its author's former
 * identity. */
bool identities_alters_former(struct quipu *q, const struct msgrow *control, bool resent);

#endif
