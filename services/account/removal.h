/* Lists device removals and erasures as restrictions (consensus/fsm/restriction.h), so
 * that the restore of an older backup repeats them. The function invalidates row pointers. */
#ifndef QUIPU_SERVICES_ACCOUNT_REMOVAL_H
#define QUIPU_SERVICES_ACCOUNT_REMOVAL_H

#include "services/account/account.h"
#include "services/service.h"

void removal_append(struct fsm *m, struct removal_repeat_request removal);

#endif
