/* Starts the timers of disappearing messages on the account's other devices, and marks voice
 * notes as played there. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_READ_TIMES_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_READ_TIMES_H

#include "client/timeline/model/rows.h"

/* Mark a row as read and start its timer, without writing it: at the Unix time `read_ms`, or if and
 * when another device has read it. */
void read_times_apply(struct msgrow *row, uint64_t read_ms);
void read_times_adopt(struct quipu *q, struct msgrow *row);
/* Marks a row as played, writes it, and queues that for the other devices. */
void read_times_play(struct quipu *q, struct msgrow *row);
/* Only in the holder. */
void read_times_on_received(struct quipu *q, const struct client_record *r,
			    const struct content *c);
bool read_times_due(struct quipu *q);
void read_times_send(struct quipu *q);

#endif
