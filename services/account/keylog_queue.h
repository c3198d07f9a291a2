/* The queue of labels whose current value the key transparency log may lack. The shard that owns
 * the account or number queues the label, and services/keys/keylog_relay.h updates the log.
 *
 * A row of T_KEYLOG_QUEUE maps a label's text to the serial number (u64) of its latest change. */
#ifndef QUIPU_SERVICES_ACCOUNT_KEYLOG_QUEUE_H
#define QUIPU_SERVICES_ACCOUNT_KEYLOG_QUEUE_H

#include "base/proto/keylog.h"
#include "services/service.h"

void keylog_enqueue(struct fsm *m, struct keylog_label label);
/* Removes a label, given as text, unless it has changed again since `serial`. */
void keylog_dequeue(struct fsm *m, const char *label, uint64_t serial);
bool keylog_is_queued(struct fsm *m, const char *label);
uint64_t keylog_queue_length(struct fsm *m);

#endif
