/* Cancels pending messages; quipu_cancel_message() is the entry point. */
#ifndef QUIPU_CLIENT_TIMELINE_CANCEL_H
#define QUIPU_CLIENT_TIMELINE_CANCEL_H

#include "client/timeline/model/rows.h"

/* Returns true if deleting this message means cancelling it. */
bool cancel_applies(struct quipu *q, uint64_t message);

#endif
