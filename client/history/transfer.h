/* Sends the message history to this account's other devices. */
#ifndef QUIPU_CLIENT_HISTORY_TRANSFER_H
#define QUIPU_CLIENT_HISTORY_TRANSFER_H

#include "client/runtime/runtime.h"

/* Starts sending the history to a newly linked device. Only in the holder. */
void history_transfer_start(struct quipu *q, uint32_t device);
/* Returns true until the server has all of it. */
bool history_transfer_is_pending(struct quipu *q, uint32_t device);

#endif
