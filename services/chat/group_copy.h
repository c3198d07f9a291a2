/* The checks by which a slot move waits for the source shard's backlog of group fan-out. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_COPY_H
#define QUIPU_SERVICES_CHAT_GROUP_COPY_H

#include "services/service.h"

/* Implement service_ops.may_freeze and service_ops.drained. */
bool chat_fanout_keeps_up(struct fsm *m, uint64_t lag_ms);
bool chat_fanout_drained(struct fsm *m);

#endif
