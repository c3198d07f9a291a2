/* Private declarations shared by the files of log/store/. See store.h for the design. */
#ifndef QUIPU_LOG_STORE_STORE_IMPL_H
#define QUIPU_LOG_STORE_STORE_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "log/segment/frame.h"
#include "log/segment/segment.h"
#include "log/store/row_format.h"
#include "log/store/store.h"

#include <errno.h>

#define STATE_VERSION 1
#define CACHE_OVERHEAD 48 /* Bytes per cached object in the allocator and in a hash table. */

/* Determines the list that a row is in. */
enum row_state {
	ROW_CLEAN,  /* The shared cache: the key-value store has the same value. */
	ROW_DIRTY,  /* store.dirty: modified since the last checkpoint began. */
	ROW_PINNED, /* store.pinned: the running checkpoint writes it. */
};

/* A state row in memory. */
struct row {
	struct cache_item item;
	struct row *next;	 /* The next row with the same hash. */
	uint64_t hash, checksum; /* `checksum` is the row's contribution to the digest, or 0. */
	uint16_t len, cap;
	uint8_t table, klen, state;
	bool absent;				   /* The row does not exist. */
	uint8_t val[] __attribute__((aligned(8))); /* `cap` bytes, followed by the key. */
};

static inline const uint8_t *key_of_row(const struct row *r)
{
	return r->val + r->cap;
}

/* The in-memory index of a segment. */
struct sindex {
	struct cache_item item; /* Used once the segment is sealed. */
	uint64_t base;		/* Of that segment. */
	struct frame_location *locations;
	uint32_t n_locations, cap_locations;
	struct map keys; /* Maps a key to its struct key_index. */
};

struct segment {
	uint64_t number;    /* Ordinal within the shard. */
	uint64_t base, end; /* Record offsets [base, end). */
	uint64_t bytes;	    /* File size without the footer. */
	uint64_t raw_bytes; /* Uncompressed size of its frames. */
	uint32_t generation;
	uint32_t target_generation; /* Compaction is due if this exceeds `generation`. */
	bool sealed, synced;
	bool skip_compaction; /* See store_compaction_skip(). */
	struct disk_file *file;
	struct sindex *index; /* Loaded on demand for a sealed segment. */
	uint64_t last_used;   /* Value of use_clock at the last access, for LRU eviction. */
};
/* Sealed segment files that are kept open. Thousands of stores may share one descriptor limit. */
#define SEALED_FILES_MAX 2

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

struct pending_delete {
	uint64_t base, bytes; /* The segment's base, and the bytes that deletion frees. */
	uint32_t gen;	      /* The generation of the file. */
};

struct checkpoint {
	struct disk_work work;
	struct buf rows;	 /* Copies of the dirty rows. */
	struct disk_file **sync; /* Segment files to sync. */
	unsigned n_sync;
	bool new_files; /* The segment directory must be synced too. */

	/* Files to delete after the commit; then those actually deleted. */
	struct pending_delete *deletes;
	uint32_t n_deletes, n_failed_deletes;
	uint64_t index, term; /* The last applied Raft entry that it covers. */
	int status;
	struct err err;
	void (*done)(void *arg, int status, uint64_t index, uint64_t term, const struct err *e);
	void *arg;
};

struct store {
	row_observer_fn *observer;
	void *observer_arg;
	struct disk *disk;
	struct store_config cfg;
	const struct kv_ops *kv_ops;
	struct kv *kv;
	char dir[32];
	struct store_meta meta;
	struct frontier tree;

	struct segment *segs; /* Sorted by base. Only the last may be unsealed. */
	uint32_t n_segs, cap_segs;
	bool new_files; /* A segment file was created since the last checkpoint. */

	struct map rows; /* Maps a hash to a chain of struct row. */
	struct list dirty[ROW_TABLES], pinned[ROW_TABLES];
	uint64_t n_rows, dirty_bytes;
	uint64_t pinned_bytes;	 /* Size of the rows in the running checkpoint. */
	struct checkpoint *ckpt; /* The running checkpoint, or NULL. */
	struct err corruption;	 /* Set when a corrupt row is first encountered. */

	uint64_t trim;	      /* Offset of the first retained record. */
	uint64_t inbox_start; /* See store_inbox_start(). */
	uint64_t next_number; /* Number of the next segment if the list is empty. */
	struct pending_delete *pending_deletes;
	uint32_t n_pending_deletes, cap_pending_deletes;
	uint32_t n_failed_deletes;  /* In the last checkpoint. */
	unsigned hold;		    /* Number of store_hold() holders. */
	struct disk_file **closing; /* Files to close when the running checkpoint ends. */
	unsigned n_closing;

	struct buf raw, out, io; /* Scratch buffers for encoding and reading frames. */
	uint8_t *leaves;
	unsigned cap_leaves;
	struct store_caches *caches, own_caches;
	struct map frames; /* Maps the offset of a first record to its struct cached_frame. */
	unsigned frames_to_cache; /* See frame_cache_put(). */
	bool nonblocking;
	uint64_t use_clock; /* Counts segment accesses, for LRU eviction. */
	struct store_stats stats;
};

/* store.c */
void store_dir_path(char out[32], uint32_t shard, uint32_t generation);
struct open_segment {
	uint64_t base, bytes, raw_bytes; /* `base` is UINT64_MAX if no segment is open. */
};
/* Decodes the metadata row into s->meta, s->tree and *open. Returns 0, ERR_VERSION or
 * ERR_CORRUPT. */
int meta_decode(struct store *s, const void *p, size_t n, struct open_segment *open, struct err *e);

/* rows.c */
void rows_init(struct store *s);

/* Opens the state database and appends its metadata row to `meta`. Returns ERR_NOT_FOUND for a
 * new store. */
int rows_open(struct store *s, void *kv_arg, struct buf *meta, struct err *e);
void rows_close(struct store *s);

/* Converts EIO from a read to ERR_CORRUPT: an unreadable sector is repaired like other
 * corruption, whereas ERR_IO is fatal. */
static inline int classify_read_error(int rv, struct err *e)
{
	return rv == ERR_IO && e->sys == EIO ? (e->code = ERR_CORRUPT) : rv;
}
/* Frees a checkpoint that will never complete because the disk was stopped. */
void checkpoint_abandon(struct store *s);
void meta_encode(const struct store *s, struct buf *b);

/* retention.c */
int trim_load(struct store *s); /* Call before validating the segment list. */
int retention_state_load(struct store *s, struct err *e); /* Call after loading the segment list. */
/* Removes a pending delete whose files have been unlinked. */
void pending_delete_complete(struct store *s, uint64_t base, uint32_t gen);
void close_deferred_files(struct store *s);

/* tree.c */
/* Adds n leaf hashes to s->tree, and stores the new hashes. */
void tree_append(struct store *s, const uint8_t *leaves, unsigned n);

/* index.c */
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

/* segments.c */
/* Find the segment that contains an offset, or that starts at `base`. Return NULL if there is
 * none. */
struct segment *segment_by_offset(struct store *s, uint64_t offset);
struct segment *segment_by_base(struct store *s, uint64_t base);
void segment_path(const struct store *s, const struct segment *seg, const char *ext, char *path,
		  size_t size);
int segment_open_file(struct store *s, struct segment *seg, struct err *e);
/* Closes the least recently used sealed files beyond SEALED_FILES_MAX. */
void segments_close_idle(struct store *s);
struct segment *segment_new(struct store *s, uint64_t term, uint64_t index, uint64_t time_ms,
			    struct err *e);
int segment_seal(struct store *s, struct segment *seg, struct err *e);

/* Updates the segment's row in T_STORE_SEGMENT. */
void segment_save_row(struct store *s, const struct segment *seg);
int segments_open(struct store *s, uint64_t open_base, uint64_t open_bytes, uint64_t open_raw_bytes,
		  struct err *e);
void segments_close(struct store *s);

/* Reads from a file as store_set_nonblocking() has selected. */
int store_pread(struct store *s, struct disk_file *file, void *p, size_t n, uint64_t off,
		size_t *n_read, struct err *e);

/* Returns a decoded frame, valid until the cache is next used. `next` is the file offset at
 * which the frame ends. */
int segment_read_frame(struct store *s, struct segment *seg, const struct frame_location *location,
		       uint64_t next, const struct cached_frame **out, struct err *e);

/* Evicts the frames of the records [base, end). */
void frame_cache_evict(struct store *s, uint64_t base, uint64_t end);

/* Caches a copy of a new frame if the log has been read recently. A follower's rarely is. */
void frame_cache_put(struct store *s, const struct frame *f, const struct buf *raw);

/* Calls `cb` for each frame before file offset `end`. Unless `chain` is NULL, it holds the
 * chain hash before the first frame, and is verified and advanced with each frame. */
int segment_scan(struct store *s, struct segment *seg, uint64_t end, uint8_t *chain,
		 int (*cb)(void *arg, const struct frame *f, uint32_t off, const struct buf *raw,
			   struct err *e),
		 void *arg, struct err *e);

#endif
