/* The part of retention that is private to log/store/; store.h has the operations. The functions
 * that load its state return 0, ERR_CORRUPT or a disk error. */
#ifndef QUIPU_LOG_STORE_RETENTION_H
#define QUIPU_LOG_STORE_RETENTION_H

#include "log/store/store.h"

struct segment;

/* Releases a segment's file, index and cached frames. */
void segment_unload(struct store *s, struct segment *seg);

/* Also deletes the row of the oldest local segment, and schedules the deletion of its files. */
void segment_delete_files(struct store *s, struct segment *seg);

/* Call before the segment list is loaded. */
int trim_load(struct store *s, struct err *e);

/* Call after the segment list is loaded. */
int compaction_targets_load(struct store *s, struct err *e);

#endif
