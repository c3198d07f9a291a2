/* Carries push notifications from shard leaders to the workers that have the push role.
 *
 * The leader's consumer (push/consumer.h) decides what is due and commits the outcome, so a worker
 * keeps nothing. A node without providers of its own passes each notification to the connected
 * worker that has the fewest in flight. While there is none, the work waits in the log. If a worker
 * is lost, its notifications are retried with the same IDs.
 *
 * Peer messages, little-endian, after the type byte:
 *   PUSH_PROVIDERS  kinds u8, VAPID public key (65 bytes). From a worker, it offers to send
 *                   notifications, or withdraws the offer if kinds is 0. From a node, it tells
 *                   gateways for which providers devices may register.
 *   PUSH_SEND       request u64, ID (16 bytes), urgent u8, call u8, badge u32, TTL u32, endpoint
 *   PUSH_RESULT     request u64, outcome u8, retry_ms u32, gone_ms u64, reason as text
 *
 * Call all functions from the node's event loop. */
#ifndef QUIPU_PUSH_REMOTE_H
#define QUIPU_PUSH_REMOTE_H

#include "push/consumer.h"

struct push_remote;
struct push_worker;

/* Starts the side of a node. If `push` has no providers, the consumer is started with `cfg` as soon
 * as a worker offers one. Borrows `node` and `push`. */
struct push_remote *push_remote_start(struct node *node, struct push *push,
				      const struct push_consumer_config *cfg);
/* Returns the sender that passes notifications to workers. It fails with ERR_FULL without one. */
struct push_sender *push_remote_sender(struct push_remote *remote);
/* Frees `remote`, which may be NULL. All notifications must have been cancelled. */
void push_remote_stop(struct push_remote *remote);

/* Starts the side of a worker, which passes notifications to `local` if `push` has providers, and
 * otherwise only learns the cluster's providers. Borrows its arguments. */
struct push_worker *push_worker_start(struct node *node, struct push *push,
				      struct push_sender *local);
/* Returns true if no notification is in flight. A draining worker receives no new ones. */
bool push_worker_is_idle(const struct push_worker *worker);
/* Cancels the notifications in flight and frees `worker`, which may be NULL. */
void push_worker_stop(struct push_worker *worker);

#endif
