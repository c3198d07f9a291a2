/* Connects the services to slot moves (consensus/fsm/slot_fsm.h). */
#ifndef QUIPU_SERVICES_MOVE_H
#define QUIPU_SERVICES_MOVE_H

#include "services/service.h"

extern const struct fsm_move_ops services_move_ops;

/* Rules for the CUSTOM tables of accounts and inboxes, which belong to no struct service_ops. */
extern const struct table_rule account_table_rule, dedupe_table_rule, storage_quota_table_rule;

#endif
