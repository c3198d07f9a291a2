/* The cost of a group's copies, and the checks by which a slot move waits for their backlog. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_COPY_H
#define QUIPU_SERVICES_CHAT_GROUP_COPY_H

#include "services/service.h"

/* Implement service_ops.may_freeze and service_ops.drained. */
bool chat_fanout_keeps_up(struct fsm *m, uint64_t lag_ms);
bool chat_fanout_drained(struct fsm *m);

struct chat_copy_request;
/* A group change can cause a notice for each recipient, besides its copy. */
unsigned chat_copy_records_max(const struct chat_copy_request *copy);

#endif
