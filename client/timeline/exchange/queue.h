/* The outgoing messages of a device's timeline, from their queuing to their outcome. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_QUEUE_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_QUEUE_H

#include "client/timeline/model/rows.h"

/* The next six work only in the holder. */
/* Marks the conversation's messages in the outbox, which queue_recall() then takes back. */
void queue_mark_recalled(struct quipu *q, uint64_t conversation);
void queue_recall(struct quipu *q);
bool queue_can_drain(struct quipu *q);
void queue_drain(struct quipu *q);
void queue_on_settled(struct quipu *q, const struct client_settled *d);
void queue_on_waiting(struct quipu *q, uint64_t conversation, const char *reason);
/* Settles a row for which the engine will report no outcome. */
void queue_reject(struct quipu *q, struct msgrow *row, const char *problem);
/* Resolves an unknown outcome, since a copy from another device shows that the server has it. */
void queue_on_copy(struct quipu *q, struct msgrow *row, const struct msgrow *copy);
/* Call before the engine's outbox is reset. Its messages return to the queue, except those that
 * were transmitted: they are settled with an unknown outcome. */
void queue_on_new_device(struct quipu *q);
/* Queues composed content in the open transaction. Returns QUIPU_OK or QUIPU_ERR_INVALID. */
int timeline_queue(struct quipu *q, uint64_t to, struct content *c, uint32_t ttl_s, uint64_t *id,
		   struct quipu_error *error);
/* Rejects a message that the open transaction has queued, because its upload has failed. */
void timeline_reject_upload(struct quipu *q, uint64_t id, const char *problem);
/* Like timeline_queue(), for content whose message ID is known to be new. */
int queue_content(struct quipu *q, uint64_t to, struct content *c, uint32_t ttl_s, uint64_t *id,
		  struct quipu_error *error);
/* Writes a row with the place and the time of another copy of its message. */
void queue_move_to_copy(struct quipu *q, struct msgrow *row, const struct msgrow *copy);
/* Cancels outbox entries, given as pairs of destination and ID (u64), and releases the list.
 * Cancelling writes the timeline's tables, so it cannot be done during a query of those. */
void queue_cancel_entries(struct quipu *q, struct buf *entries);

#endif
