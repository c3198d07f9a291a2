/* Records operators' actions in the log of shard 0. */
#ifndef QUIPU_GATEWAY_ADMIN_OPERATOR_LOG_H
#define QUIPU_GATEWAY_ADMIN_OPERATOR_LOG_H

#include "gateway/admin/commands.h"
#include "services/audit/auditors.h"

/* Records the request as r->command->kind requires, and then runs its handler. */
void operator_log_run(struct admin_req *r);
/* Records that a recorded request has failed with the given error name. */
void operator_log_failure(struct admin_req *r, const char *error);
void operator_log_release(struct admin_req *r);

#endif
