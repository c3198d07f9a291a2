/* The state that several files of log/store/ share. See store.h for the design. */
#ifndef QUIPU_LOG_STORE_STORE_IMPL_H
#define QUIPU_LOG_STORE_STORE_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "log/segment/frame.h"
#include "log/segment/segment.h"
#include "log/store/row_format.h"
#include "log/store/store.h"

#define CACHE_OVERHEAD 48 /* Bytes per cached object in the allocator and in a hash table. */

struct segment {
	uint64_t number;    /* Ordinal within the shard. */
	uint64_t base, end; /* Record offsets [base, end). */
	uint64_t bytes;	    /* File size without the footer. */
	uint64_t raw_bytes; /* Uncompressed size of its frames. */
	uint64_t time_ms;   /* Unix time of its last record, once it is sealed. */
	uint32_t generation;
	uint32_t target_generation; /* Compaction is due if this exceeds `generation`. */
	bool sealed, synced;
	bool remote;	      /* It has no local files; see tier.h. */
	bool skip_compaction; /* See store_compaction_skip(). */
	struct disk_file *file;
	struct sindex *index; /* Loaded on demand for a sealed segment. */
	uint64_t last_used;   /* Value of use_clock at the last access, for LRU eviction. */
};

struct store {
	/* These do not change after store_open(). */
	struct disk *disk;
	struct store_config cfg;
	const struct kv_ops *kv_ops;
	struct kv *kv;
	char dir[32];
	struct store_caches *caches, own_caches;

	/* Each of these is private to the file that implements it. */
	struct row_cache *rows;
	struct frame_cache *frames;
	struct pending_deletes *deletes;
	struct checkpoint *ckpt; /* NULL unless one is running. */

	/* The extent of the log. */
	struct store_meta meta;
	struct frontier tree;
	uint64_t trim;	      /* Offset of the first retained record. */
	uint64_t inbox_start; /* See store_inbox_start(). */
	struct map assigned;  /* Maps a key to the number of its records in the next append. */

	/* The segments; see segments.h. */
	struct segment *segs; /* Sorted by base. Only the last may be unsealed. */
	uint32_t n_segs, cap_segs;
	uint64_t segment_bytes; /* See store_set_segment_bytes(). */
	uint64_t next_number;	/* Number of the next segment if the list is empty. */
	uint64_t use_clock;	/* Counts segment accesses, for LRU eviction. */
	bool new_files;		/* A segment file was created since the last checkpoint. */
	bool nonblocking;
	struct offset_range reading; /* The segment or frame of the latest read by offset. */

	struct tier_cache *tier_cache; /* See store_set_tier_cache(). */
	int tree_status;	       /* See store_tree_status(). */
	struct map links; /* Remembered from the indexes of remote segments; see read.c. */

	struct buf raw, out, io, leaves; /* Scratch buffers for encoding and reading frames. */
	struct store_stats stats;
};

#endif
