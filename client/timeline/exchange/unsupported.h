/* Decodes, after a client upgrade, the stored messages that the older version did not support. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_UNSUPPORTED_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_UNSUPPORTED_H

#include "client/timeline/model/rows.h"

/* Decodes the rows that an older version has kept. It begins the write transaction only if there
 * may be any. */
void unsupported_decode(struct quipu *q);
/* Performs TASK_REPLAY. Only in the holder. */
void unsupported_replay(struct quipu *q);

#endif
