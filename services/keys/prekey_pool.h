/* The rows in which a shard stores the prekeys that devices have published.
 *
 * A device has two pools of one-time prekeys: elliptic-curve and KEM. A pool is a queue whose
 * positions only increase. Consecutive keys share a row, which is deleted once no retried claim
 * can refer to it. */
#ifndef QUIPU_SERVICES_KEYS_PREKEY_POOL_H
#define QUIPU_SERVICES_KEYS_PREKEY_POOL_H

#include "base/proto/prekey.h"
#include "services/keys/keys.h"
#include "services/service.h"

/* Deletes all prekeys of a device. */
void prekey_pool_delete(struct fsm *m, uint64_t account, uint32_t device);

#endif
