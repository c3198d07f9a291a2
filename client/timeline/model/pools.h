/* Limits on the timeline rows that other accounts can make this device store. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_POOLS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_POOLS_H

#include "client/timeline/model/rows.h"

/* Returns true if a flood from other accounts can displace this row. */
bool pools_may_discard(struct quipu *q, const struct msgrow *row);
/* Deletes rows until the pool of a row that was just written is within its limits. */
void pools_trim(struct quipu *q, enum row_pool pool, uint64_t author);
/* Deletes the oldest of too many control messages of one author, target and effect. */
void pools_trim_controls(struct quipu *q, const struct msgrow *control);

#endif
