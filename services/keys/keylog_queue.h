/* Brings an account's device lists into its key transparency log, which may be in another shard. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_QUEUE_H
#define QUIPU_SERVICES_KEYS_KEYLOG_QUEUE_H

#include "services/keys/keylog.h"

/* Returns the epoch of the account's latest entry in this shard: 0 if there is none, and
 * KEYS_EPOCH_ERASED if it is an erasure. */
uint32_t keylog_epoch(struct fsm *m, uint64_t account);

/* Logs the hash of a list that this shard has accepted, or queues the account for the relay.
 * An erasure has the epoch KEYS_EPOCH_ERASED and no `list`. */
void keylog_publish(struct fsm *m, uint64_t account, uint32_t epoch, const uint8_t *list);

/* Makes the relay bring the account's log up to `epoch`, which is not 0. */
void keylog_enqueue(struct fsm *m, uint64_t account, uint32_t epoch);
uint64_t keylog_queue_length(struct fsm *m);

#endif
