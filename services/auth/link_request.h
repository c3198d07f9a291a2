/* Expires a shard's device link requests. Phone number verifications use the same mechanism. */
#ifndef QUIPU_SERVICES_AUTH_LINK_REQUEST_H
#define QUIPU_SERVICES_AUTH_LINK_REQUEST_H

#include "services/service.h"

/* Queues a new verification or link request row for an expiry check at time_ms. Each call also
 * processes up to two due entries, so expired rows are deleted without a timer. */
void auth_schedule_expiry(struct fsm *m, uint32_t table, const uint8_t key[16], uint64_t time_ms);

#endif
