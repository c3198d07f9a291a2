/* Access to the parts of a journal, for its scrubber and for tests. */
#ifndef QUIPU_LOG_JOURNAL_PARTS_H
#define QUIPU_LOG_JOURNAL_PARTS_H

#include "log/journal/queue.h"

struct jring *journal_ring(const struct journal *j);
const struct jqueue *journal_queue(const struct journal *j);

#endif
