/* What other services need to know about an account's registration. */
#ifndef QUIPU_SERVICES_AUTH_AUTH_FSM_H
#define QUIPU_SERVICES_AUTH_AUTH_FSM_H

#include "base/proto/devlist.h"
#include "services/service.h"

/* Returns true if the identity key given at registration signs `list`, or signs the registering
 * device's proof in it. Also returns true if the account has no such device. The caller
 * verifies the signatures. */
bool auth_endorses_list(struct fsm *m, const struct devlist *list);

/* Returns false for the primary device, and for a device that an operator created. */
bool auth_is_linked(struct fsm *m, const struct caller *caller);

/* Adds a linked device again, for which account_inactive_status() is ST_DEVICE_LOST. */
void auth_restore_device(struct fsm *m, uint64_t account, const struct devlist_device *d);

#endif
