/* The metadata row of a shard's store, in which each checkpoint describes the end of the log. */
#ifndef QUIPU_LOG_STORE_META_ROW_H
#define QUIPU_LOG_STORE_META_ROW_H

#include "log/store/store.h"

struct open_segment {
	uint64_t base, bytes, raw_bytes; /* `base` is UINT64_MAX if no segment is open. */
};

struct meta_row {
	struct store_meta meta;
	struct frontier tree;
	struct open_segment open;
};

/* Appends the value of the row. It has the root of row->tree; row->meta.root is ignored. */
void meta_row_encode(const struct meta_row *row, struct buf *b);

/* Returns 0, ERR_VERSION or ERR_CORRUPT. `shard` appears in the error message. */
int meta_row_decode(struct meta_row *row, uint32_t shard, const void *p, size_t n, struct err *e);

#endif
