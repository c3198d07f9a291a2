/* The list of the devices that a shard has removed and the accounts that it has erased. Backups
 * copy it, so that the restore of an older backup can repeat them (docs/decisions/0088). */
#ifndef QUIPU_SERVICES_ACCOUNT_REMOVAL_H
#define QUIPU_SERVICES_ACCOUNT_REMOVAL_H

#include "services/account/account.h"
#include "services/service.h"

/* Appends to the list. `device` is 0 for an erasure. */
void removal_append(struct fsm *m, uint64_t account, uint32_t device);

/* Returns the length of the list. */
uint64_t removal_count(struct fsm *m);

/* Returns true if the command removal_repeat would change nothing. The shard must own the
 * account. */
bool removal_is_in_effect(struct fsm *m, const struct removal *removal);

#endif
