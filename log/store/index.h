/* The index of each segment, which finds frames by offset, by key and by sender. Private to
 * log/store/. */
#ifndef QUIPU_LOG_STORE_INDEX_H
#define QUIPU_LOG_STORE_INDEX_H

#include "log/store/store_impl.h"

/* The in-memory index of a segment. */
struct sindex {
	struct cache_item item; /* Used once the segment is sealed. */
	uint64_t base;		/* Of that segment. */
	struct frame_location *locations;
	uint32_t n_locations, cap_locations;
	struct buf tags; /* The index_tag() of each record, as a u32. */
	struct map keys; /* Maps a key to its struct key_index. */
};

struct sindex *sindex_new(void);
void sindex_free(struct sindex *x);

/* Makes the index of a sealed segment evictable. May evict other indexes. */
void sindex_cache(struct store *s, struct segment *seg);

/* Adds a frame and its records to an index. Also updates the key rows, unless `rebuild` is set. */
void sindex_add(struct store *s, struct sindex *x, uint64_t base, const struct frame *f,
		uint32_t off, const struct record *recs, unsigned n, bool rebuild);

/* Writes the .idx file of a segment that is being sealed, without syncing it. */
int sindex_write(struct store *s, struct segment *seg, uint64_t *checksum, struct err *e);

/* Returns a segment's index, loading or rebuilding it if necessary. May evict another segment's
 * index. */
int segment_load_index(struct store *s, struct segment *seg, struct sindex **out, struct err *e);

/* Rebuilds the open segment's index up to the checkpoint, verifying its frames and hash chain. */
int sindex_recover(struct store *s, struct segment *seg, struct err *e);

#endif
