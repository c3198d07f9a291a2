/* The part of a shard's store that is in a bucket. See docs/decisions/0112-tiered-storage.md.
 *
 * The replicated state lists the objects (log/tier/object.h). A replica keeps its own files of a
 * segment until it has read the object from the bucket; the segment is then *remote*. The remote
 * segments are a prefix of the log.
 *
 * Rows of T_STORE_TIER, with big-endian integers in their keys:
 *
 *   key                value
 *   "state"            struct tier_state
 *   kind u8, base u64  struct tier_object
 *   255, 0, number u64 a zero byte: the upload with this number is obsolete */
#ifndef QUIPU_LOG_STORE_TIER_H
#define QUIPU_LOG_STORE_TIER_H

#include "log/store/store.h"
#include "log/tier/cache.h"

#define TIER_KEY_LEN 9
#define TIER_TILE_MAX 65536 /* leaves */

struct tier_state {
	uint64_t cold_end; /* See store_set_cold_end(). */
	uint64_t home;	   /* See tier_directory(). It is 0 before the first upload. */
	uint64_t number;   /* Of the latest upload. */
	uint64_t marker;   /* The number of the first committed one, or 0. See tier_marker. */
	/* That upload, unless it has been committed or cancelled. The kind is then 0. */
	uint64_t open_kind, open_base;
	uint64_t tile, tiles_end; /* The leaves per tile, and the end of the last tile. */
	uint64_t n_objects;
	uint64_t n_garbage; /* Counts the uploads that have become obsolete. */
};

struct tier_state store_tier_state(struct store *s);
struct tier_marker store_tier_marker(struct store *s);

/* Returns false if there is no such object. */
bool store_get_object(struct store *s, enum tier_kind kind, uint64_t base, struct tier_object *out);

/* Visits the objects until `cb`, which must not access rows, returns false. Fails like
 * row_walk(). */
int store_walk_objects(struct store *s, bool (*cb)(void *arg, const struct tier_object *o),
		       void *arg, struct err *e);

/* Appends the numbers of all obsolete uploads to `out`, as ascending u64. Fails like row_walk(). */
int store_list_obsolete(struct store *s, struct buf *out, struct err *e);

/* ---- Replicated state, changed only by applying entries ---------------------------------- */

/* Declares that applying an entry no longer reads the records before `end`, so that their segments
 * may be uploaded. Returns false unless `end` is the end of a later sealed segment. */
bool store_set_cold_end(struct store *s, uint64_t end);

/* Returns false if store_key_oldest() will read no cold segment. */
bool store_key_may_be_cold(struct store *s, uint64_t key);

/* Assigns a number to the upload of `o`, and cancels the previous upload. `home` is used if the
 * shard has none. Returns false if the object is not needed. */
bool store_begin_upload(struct store *s, const struct tier_object *o, uint64_t now_ms,
			uint64_t home);

/* Adds the object, which replaces an earlier one or the stored hashes of a tile. Returns false if
 * its upload has been cancelled. */
bool store_commit_upload(struct store *s, const struct tier_object *o);

/* Moves the shard to another directory of the bucket, to which the caller copies the objects. */
void store_set_tier_home(struct store *s, uint64_t home);

/* ---- This replica ------------------------------------------------------------------------ */

/* Reads of remote data use `cache` and can return ERR_AGAIN. While it is NULL, as it must be while
 * entries are applied, they return ERR_UNAVAILABLE. */
void store_set_tier_cache(struct store *s, struct tier_cache *cache);

/* Describes the next object to upload: a cold segment whose object is missing or not compacted, or
 * else a tile whose last record precedes the Unix time before_ms. Remote segments before offset
 * remote_from are skipped. Returns false if there is none. */
bool store_next_upload(struct store *s, uint64_t before_ms, uint64_t remote_from,
		       struct tier_object *out);

/* Appends the content of a tile that has not been committed. Pruned hashes are zero. */
void store_read_tile(struct store *s, const struct tier_object *o, struct buf *out);

/* Returns a compaction of the remote segment at `base` in the directory `dir`, or NULL if the
 * segment is local. The caller owns it. */
struct compaction *store_remote_compaction(struct store *s, uint64_t base, const char *dir);

/* Writes the index file of a local segment again. Blocks. Returns 0 or the error of a read or
 * write. */
int store_rewrite_index(struct store *s, uint64_t base, struct err *e);

/* Returns the object of the oldest local segment, if that can replace the files. */
bool store_next_eviction(struct store *s, struct tier_object *out);

/* Makes that segment remote, if its object is still `o`. The next checkpoint deletes its files. */
void store_evict(struct store *s, const struct tier_object *o);

/* ---- For the other files of the store ---------------------------------------------------- */

struct segment;

/* Deletes an object from the state, and cancels its upload. */
void tier_drop(struct store *s, enum tier_kind kind, uint64_t base);
void tier_cancel_upload(struct store *s, enum tier_kind kind, uint64_t base);

/* Like store_get_object() for an object that must exist. Returns 0 or ERR_CORRUPT. */
int tier_find_object(struct store *s, enum tier_kind kind, uint64_t base, struct tier_object *out,
		     struct err *e);

/* Reads from an object as tier_cache_read() does. */
int tier_read(struct store *s, const struct tier_object *o, void *p, size_t n, uint64_t offset,
	      struct err *e);

/* Copies the size and generation of its object to a remote segment. */
void tier_describe_segment(struct segment *seg, const struct tier_object *o);

#endif
