/* Converts between the files of a sealed segment and its object (object.h). All functions block,
 * and use nothing but their arguments, so that they can run on a bucket's thread. */
#ifndef QUIPU_LOG_TIER_SEGMENT_OBJECT_H
#define QUIPU_LOG_TIER_SEGMENT_OBJECT_H

#include "log/segment/compact.h"
#include "log/tier/object.h"

#define TIER_SCRATCH_DIR "tier" /* in the data directory; has the layout of a store's directory */

/* Verifies the files of generation o->generation in the store directory `dir`, and uploads them
 * with tier_upload(). o->segment_bytes must be set. Returns 0, ERR_FORMAT if the index is missing
 * or invalid, ERR_CORRUPT if the segment is, or the error of the disk or the bucket. */
int tier_upload_segment(struct bucket *b, struct disk *disk, const char *dir, struct tier_object *o,
			uint32_t min_block_bytes, struct err *e);

/* Downloads `old` to TIER_SCRATCH_DIR, runs `compaction` there, uploads the result as `o`, and
 * deletes the files. */
int tier_compact_segment(struct bucket *b, struct disk *disk, const struct tier_object *old,
			 struct compaction *compaction, struct tier_object *o, struct err *e);

/* Durably deletes the files in TIER_SCRATCH_DIR. Returns 0 or a disk error. */
int tier_clear_scratch(struct disk *disk, struct err *e);

/* Sets *found if the segment has a record of one of the n ascending `keys`. Reads only its
 * index. */
int tier_segment_has_key(struct tier_reader *r, const uint64_t *keys, size_t n, bool *found,
			 struct err *e);

#endif
