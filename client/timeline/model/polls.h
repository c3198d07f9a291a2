/* Derives the result of a poll from the votes and the closing that refer to it. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_POLLS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_POLLS_H

#include "client/quipu_kinds.h"
#include "client/timeline/model/rows.h"

/* Returns true if the poll with this content allows a vote with these choices. */
bool polls_allows(const struct content *poll, uint32_t choices);
/* Returns the ID of the control message that has closed a poll, or 0. */
uint64_t polls_closing(struct quipu *q, const struct msgrow *poll);
/* Among the control messages with the author, target and effect of `control`, returns the one on
 * which the result of a poll depends, or 0. It need not be one of the latest. */
uint64_t polls_decisive_control(struct quipu *q, const struct msgrow *control);
/* Returns the tally in memory of `result`. */
const struct quipu_tally *polls_tally(struct quipu *q, void *result, const struct msgrow *poll,
				      const struct content *c);

#endif
