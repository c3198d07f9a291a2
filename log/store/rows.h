/* The row cache, as the other files of log/store/ use it. store.h has the operations on rows. */
#ifndef QUIPU_LOG_STORE_ROWS_H
#define QUIPU_LOG_STORE_ROWS_H

#include "log/store/store.h"

void rows_init(struct store *s);

/* Opens the state database and appends its metadata row to `meta`. Returns ERR_NOT_FOUND for a
 * new store. */
int rows_open(struct store *s, void *kv_arg, struct buf *meta, struct err *e);

void rows_close(struct store *s);

/* Returns the row digest, including changes that have not been checkpointed. */
uint64_t rows_digest(const struct store *s);

/* Sets cached_rows and dirty_bytes. */
void rows_stats(const struct store *s, struct store_stats *out);

/* The steps of a checkpoint, in order. */

/* Copies the dirty rows into `batch`, updates the digest, and keeps the rows in memory. */
void rows_pin_dirty(struct store *s, struct buf *batch);
/* Adds the encoded metadata row. */
void rows_add_meta(struct buf *batch, const struct buf *meta);
/* Writes the batch in one transaction, on the helper thread. Returns 0 or a disk error. */
int rows_commit(struct store *s, const struct buf *batch, struct err *e);
/* Makes the rows evictable, or dirty again if they are not durable. */
void rows_unpin(struct store *s, bool durable);

#endif
