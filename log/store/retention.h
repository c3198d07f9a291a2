/* Loads the retention state when a store is opened. Private to log/store/; store.h has the
 * operations. Both functions return 0, ERR_CORRUPT or a disk error. */
#ifndef QUIPU_LOG_STORE_RETENTION_H
#define QUIPU_LOG_STORE_RETENTION_H

#include "log/store/store.h"

/* Call before the segment list is loaded. */
int trim_load(struct store *s, struct err *e);

/* Call after the segment list is loaded. */
int compaction_targets_load(struct store *s, struct err *e);

#endif
