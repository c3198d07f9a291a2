/* Recovery of the journal at startup. Private to log/journal/. */
#ifndef QUIPU_LOG_JOURNAL_SCAN_H
#define QUIPU_LOG_JOURNAL_SCAN_H

#include "log/journal/ring.h"

/* Rebuilds an empty ring from its files. Counts a torn write in `stats`. Blocks, and fails like
 * journal_open(). */
int journal_scan(struct jring *ring, struct journal_stats *stats, struct err *e);

#endif
