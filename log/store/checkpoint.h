/* What the other files of log/store/ need from a running checkpoint. store.h has the function
 * that starts one. */
#ifndef QUIPU_LOG_STORE_CHECKPOINT_H
#define QUIPU_LOG_STORE_CHECKPOINT_H

#include "log/store/store.h"

/* Closes a segment file, but only after any running checkpoint, which may be syncing it. */
void checkpoint_close_file(struct store *s, struct disk_file *file);

/* Frees a checkpoint that will never complete because the disk was stopped. */
void checkpoint_abandon(struct store *s);

#endif
