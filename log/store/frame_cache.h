/* Reads the frames of a shard's log through a cache. Private to log/store/. */
#ifndef QUIPU_LOG_STORE_FRAME_CACHE_H
#define QUIPU_LOG_STORE_FRAME_CACHE_H

#include "log/store/store_impl.h"

/* Locates a record in a cached frame, so that it can be decoded without its predecessors. */
struct rec_slot {
	uint64_t key;
	uint32_t off;
};

struct cached_frame {
	struct cache_item item;
	struct frame f;
	struct buf raw;		 /* Points behind `slots`, into the same allocation. */
	struct rec_slot slots[]; /* One per record. */
};

/* Returns a decoded frame, valid until the cache is next used. `next` is the file offset at
 * which the frame ends. */
int segment_read_frame(struct store *s, struct segment *seg, const struct frame_location *location,
		       uint64_t next, const struct cached_frame **out, struct err *e);

/* Evicts the frames of the records [base, end). */
void frame_cache_evict(struct store *s, uint64_t base, uint64_t end);

/* Caches a copy of a new frame if the log has been read recently. A follower's rarely is. */
void frame_cache_put(struct store *s, const struct frame *f, const struct buf *raw);

void frame_cache_init(struct store *s);
void frame_cache_close(struct store *s);

#endif
