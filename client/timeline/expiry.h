/* Erases disappearing messages from a device's timeline when their timers expire. */
#ifndef QUIPU_CLIENT_TIMELINE_EXPIRY_H
#define QUIPU_CLIENT_TIMELINE_EXPIRY_H

#include "client/timeline/model/rows.h"

/* Returns the Unix time at which the next row expires, or 0. */
uint64_t expiry_next_ms(struct quipu *q);
/* Like runtime_enter(), and then erases the expired messages, so that the call cannot see them.
 * It also calls unsupported_decode(). */
int expiry_enter(struct quipu *q, unsigned needs, struct quipu_error *error);

#endif
