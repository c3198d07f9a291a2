/* Sends delivery and read receipts, and applies received ones to a device's timeline. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_RECEIPTS_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_RECEIPTS_H

#include "client/timeline/model/rows.h"

void receipts_open(struct quipu *q);
void receipts_invalidate(struct quipu *q);
void receipts_on_received(struct quipu *q, const struct client_record *r, const struct content *c);
/* Applies the receipts that arrived before a stored message, if it is a copy from another device of
 * the account, and updates *row. Only in the holder. */
void receipts_on_copy(struct quipu *q, struct msgrow *row);
/* Records a receipt in *row, which the caller writes. Returns true if it was news. */
bool receipts_add(struct quipu *q, struct msgrow *row, uint64_t account, bool read);
/* Returns false if the device has confirmed a sent message, or was linked after another device of
 * its account had. Only in the holder. */
bool receipts_device_may_lack(struct quipu *q, const struct msgrow *row, uint64_t account,
			      uint32_t device);
/* Queues a receipt for a message if its author may get one. Returns false if the queue is full. */
bool receipts_enqueue(struct quipu *q, const struct msgrow *row, bool read);
bool receipts_due(struct quipu *q);
/* Sends the queued receipts if it is time. Only in the holder. */
void receipts_send(struct quipu *q);
uint64_t receipts_deadline_us(struct quipu *q);
/* Gives the problem "unconfirmed" to the sent messages that the server can no longer deliver, and
 * that have no receipt. Only in the holder. */
void receipts_check_unconfirmed(struct quipu *q);
uint64_t receipts_check_us(struct quipu *q);
/* These give that problem at once: to one such message, and to all that were encrypted for an
 * account's former identity. A later receipt removes it. */
void receipts_mark_unconfirmed(struct quipu *q, struct msgrow *row);
void receipts_on_identity_change(struct quipu *q, uint64_t account);
/* Records the time of a row that has just been settled, for that check. */
void receipts_on_settled(struct quipu *q, const struct msgrow *row);

#endif
