/* The store of one shard: its log of records in segment files, their Merkle tree and per-key
 * index, and the key-value rows of its state machine. The files are state.mdb and seg/ in
 * shards/SHARD-GENERATION/.
 *
 * A record's key is the account or group whose inbox holds it. A segment is identified by its
 * base, the offset of its first record. Records are appended to the last (open) segment, and all
 * earlier ones are sealed. The oldest ones may be in a bucket instead (tier.h).
 *
 * The store is modified by applying Raft entries. Those are already durable in the journal, so
 * appends are not synced and modified rows stay in memory. A checkpoint, on the disk's helper
 * thread, syncs the segments and then commits the rows and the applied index in one
 * transaction. Opening a store returns it to its last checkpoint, and the caller replays the
 * later entries.
 *
 * Call these functions only from the shard's event loop. */
#ifndef QUIPU_LOG_STORE_STORE_H
#define QUIPU_LOG_STORE_STORE_H

#include "base/clock.h"
#include "log/disk.h"
#include "log/kv/kv.h"
#include "log/record.h"
#include "log/segment/compact.h"
#include "log/store/cache.h"
#include "log/store/tree.h"

#define ROW_TABLES 96
#define STORE_SEGMENT_BYTES_MAX (1u << 30)

struct store;

struct store_config {
	uint8_t cluster_id[16];
	uint32_t shard;
	uint32_t generation; /* Of the shard's directory; 0 means 1. */
	/* A segment is sealed at this uncompressed size, or at one record per 128 such bytes. */
	uint64_t segment_bytes;
	uint64_t dirty_max_bytes; /* store_full() is true above twice this size. */
	struct cache_sizes cache;
	struct store_caches *shared; /* If NULL, the store has its own caches, sized by `cache`. */
};

/* The store's position and hashes. Every checkpoint saves them in the metadata row, which
 * stores the fields before `chain` as they are. */
struct store_meta {
	uint64_t applied_index, applied_term;
	uint64_t clock;	       /* The highest Lamport timestamp assigned. */
	uint64_t next_offset;  /* Of the next record; also the size of the Merkle tree. */
	uint64_t last_time_ms; /* Unix time of the newest record. */
	uint64_t digest;       /* Sum of the row checksums at the last checkpoint. */
	uint64_t conf_index;   /* Index of the last applied Raft configuration. */
	uint8_t chain[32];     /* Hash chain over all frames (log/segment/frame.h). */
	uint8_t root[32];      /* Merkle root when opened; store_root() is current. */
	uint8_t conf[4096];    /* That configuration, opaque to the store. */
	uint32_t conf_len;
};

/* Opens or creates a store. `kv` is normally &kv_lmdb, and kv_arg is passed to its open().
 * Blocks. Returns 0, ERR_VERSION, ERR_CORRUPT (corrupt or unreadable data), or a disk error. */
int store_open(struct store **out, struct disk *disk, const struct kv_ops *kv, void *kv_arg,
	       const struct store_config *cfg, struct err *e);

/* Frees the store without writing anything. No checkpoint may be running, unless the disk has
 * been stopped. */
void store_close(struct store *s);
const struct store_meta *store_meta(const struct store *s);

/* Computes the Merkle root (RFC 6962) over all records, including trimmed ones. */
void store_root(const struct store *s, uint8_t out[32]);

/* ---- Applying entries -------------------------------------------------------------------- */

/* Appends the n records of one Raft entry as a frame, and advances the applied index.
 * n may be 0.
 *
 * The store sets each record's offset. The records must have increasing Lamport timestamps and
 * equal times, and must encode to at most FRAME_RAW_MAX bytes. Returns 0, ERR_CORRUPT (see
 * store_check()), or a write error, which is fatal. */
int store_append(struct store *s, uint64_t term, uint64_t index, struct record *recs, unsigned n,
		 struct err *e);

/* Replaces store_config.segment_bytes. All replicas must seal their segments at the same
 * records. */
void store_set_segment_bytes(struct store *s, uint64_t bytes);

/* Raises the shard's Lamport clock to at least `lamport`. */
void store_raise_clock(struct store *s, uint64_t lamport);
/* Sets the Raft configuration that the entry at `index` established. `conf` is copied. */
void store_set_conf(struct store *s, uint64_t index, const void *conf, uint32_t len);

/* Returns ERR_CORRUPT once a corrupt row has been encountered. Results of row_get() since then
 * are unreliable, and the store rejects appends and checkpoints. */
int store_check(const struct store *s, struct err *e);
/* Reports that a row of `table` is missing although another row refers to it, which means
 * that its key is corrupt. store_check() fails from then on. */
void store_report_missing_row(struct store *s, unsigned table);

/* ---- Merkle proofs (tree.h) -------------------------------------------------------------- */

/* Deletes some of the leaf hashes of trimmed records that were appended before the Unix time
 * before_ms. Call it only when applying an entry. */
void store_prune_leaves(struct store *s, uint64_t before_ms);

/* Returns the offset before which it has deleted leaf hashes. */
uint64_t store_pruned_leaves(struct store *s);

/* Exempts a record's leaf hash from that. Call it only when applying an entry. */
void store_keep_leaf(struct store *s, uint64_t offset);

/* Returns a reader of the stored hashes, for tree_read(). */
struct tree_reader store_tree_reader(struct store *s);

/* Returns the error of the latest reader if it has missed a hash that is in the bucket, or 0. */
int store_tree_status(const struct store *s);

/* ---- Retention: replicated state, changed only by applying entries ----------------------- */

#define DEAD_BLOCK 65536u /* Records per block of a dead-record bitmap. */

/* Permanently deletes the records before `offset`. Reads stop returning them immediately, and
 * the files of fully trimmed sealed segments are removed after the next checkpoint. [base, end)
 * is the segment that the leader is dropping; its compaction state is deleted too. */
void store_trim(struct store *s, uint64_t base, uint64_t end, uint64_t offset);

/* Returns the offset of the first retained record. */
uint64_t store_trim_offset(const struct store *s);

/* Makes reads by key treat the records before `offset` as trimmed. Reads by offset still return
 * them. `offset` is the end of a frame, and greater than store_inbox_start(). */
void store_set_inbox_start(struct store *s, uint64_t offset);

/* Returns the first offset that reads by key return. It is at least the trim offset. */
uint64_t store_inbox_start(const struct store *s);

/* Seals the open segment, unless it is empty. Returns 0 or a write error. */
int store_roll(struct store *s, struct err *e);

/* Stores one block of the bitmap of records to redact in generation `gen` of the segment at
 * `base`. `gen` is store_target_generation() + 1, and `len` is 1 to DEAD_BLOCK / 8 bytes. */
void store_mark_dead(struct store *s, uint64_t base, uint32_t gen, uint32_t block,
		     const uint8_t *bits, uint32_t len);

/* Requests compaction of segment [base, end) to generation `gen`, once its bitmap is complete.
 * Each replica compacts in the background. */
void store_request_compaction(struct store *s, uint64_t base, uint64_t end, uint32_t gen);

/* Returns the generation that was last requested for the segment at `base`, or 0 if none. */
uint32_t store_target_generation(struct store *s, uint64_t base);

/* ---- Retention: this replica's files ----------------------------------------------------- */

/* Creates a compaction for the first segment that needs one. Returns NULL if there is none or a
 * checkpoint is running. The caller owns the compaction. It may outlive the store, but can be
 * committed only to this one. */
struct compaction *store_compaction_begin(struct store *s);

/* Switches to the compacted file; the next checkpoint makes that durable. Returns false,
 * discarding the output, if the compaction has become obsolete. */
bool store_compaction_commit(struct store *s, struct compaction *c);

/* Excludes the segment of a failed compaction from further attempts until the store is
 * reopened. Returns false if the segment was trimmed or the compaction superseded meanwhile. */
bool store_compaction_skip(struct store *s, const struct compaction *c);

/* Returns the number of segment files that the next checkpoint will delete; 0 during a hold. */
uint32_t store_pending_deletes(const struct store *s);

/* Returns the number of segment files that the last checkpoint failed to delete. */
uint32_t store_failed_deletes(const struct store *s);

/* Returns true if the files and the listed objects have no record before `end` that a trim or a
 * requested compaction has deleted, and the obsolete files are gone too. */
bool store_deletions_done(struct store *s, uint64_t end);

/* Deletes the segment files that the state does not list, such as the output of a compaction that a
 * crash has interrupted. No erasure would reach their payloads. A file stays if it starts at an
 * untrimmed offset at which no segment starts: the journal normally rewrites it, and otherwise it
 * may be the only copy. Call it before the first append. Blocks, and returns 0 or a disk error. */
int store_delete_strays(struct store *s, struct err *e);

/* Returns 0, ERR_EXISTS with the path of such a file if any remains, or a disk error. Blocks. */
int store_check_strays(struct store *s, struct err *e);

/* Acquires or releases a counted hold that prevents file deletion, for example while a snapshot
 * is sent. */
void store_hold(struct store *s, bool on);

struct store_segment {
	uint64_t base, end;			/* Record offsets [base, end). */
	uint64_t bytes;				/* File size without the footer. */
	uint64_t time_ms;			/* Unix time of the last record, if it is sealed. */
	uint32_t generation, target_generation; /* Compaction is due if the target is higher. */
	bool sealed;
	bool remote;  /* Only the bucket has it. */
	bool durable; /* Sealed, and synced by a completed checkpoint. */
};
/* Return the number of segments, and the description or path of the i-th oldest. */
uint32_t store_segments(const struct store *s);
void store_segment_info(const struct store *s, uint32_t i, struct store_segment *out);
void store_segment_path(const struct store *s, uint32_t i, char *path, size_t size);

/* ---- State rows -------------------------------------------------------------------------- */

/* Returns the value of a state row, or NULL if it does not exist. `table` is below ROW_TABLES,
 * keys are at most 64 bytes, and values at most 60 KiB. If the row exists and `len` is not NULL,
 * *len is set to the size of the value.
 *
 * The pointer is valid until the next call that accesses a row of any store with the same caches.
 * The caller may modify the value in place, and must then call row_dirty(). */
void *row_get(struct store *s, unsigned table, const void *key, unsigned klen, uint32_t *len);
/* Creates or resizes a row, marks it dirty and returns its value. Existing bytes are kept and
 * new bytes are zero. */
void *row_put(struct store *s, unsigned table, const void *key, unsigned klen, uint32_t len);
void row_dirty(struct store *s, void *value);
void row_del(struct store *s, unsigned table, const void *key, unsigned klen);
/* Replaces the value of a row with a copy of `value`, which must not point into a row. */
void row_set(struct store *s, unsigned table, const void *key, unsigned klen, const void *value,
	     size_t len);

/* row_get(), row_put() and row_del() for a row whose key is `id` as a big-endian u64. */
void *row_get_id(struct store *s, unsigned table, uint64_t id, uint32_t *len);
void *row_put_id(struct store *s, unsigned table, uint64_t id, uint32_t len);
void row_del_id(struct store *s, unsigned table, uint64_t id);

/* Calls `cb`, which must not access rows, in every later row_put(), row_dirty() and row_del() of an
 * existing row. The calls do not depend on the state of the cache. NULL removes the observer. */
typedef void row_observer_fn(void *arg, unsigned table, const void *key, unsigned klen);
void store_observe_rows(struct store *s, row_observer_fn *cb, void *arg);

/* Visits the rows of a table in key order, including uncheckpointed changes, until `cb` returns
 * false. It sorts the table's modified rows, so avoid it when applying entries. Returns 0,
 * ERR_CORRUPT or a read error. */
int row_walk(struct store *s, unsigned table,
	     bool (*cb)(void *arg, const void *key, unsigned klen, const void *val, uint32_t len),
	     void *arg, struct err *e);

/* Like row_walk(), but starts at the first key that is not less than `from`. */
int row_walk_from(struct store *s, unsigned table, const void *from, unsigned flen,
		  bool (*cb)(void *arg, const void *key, unsigned klen, const void *val,
			     uint32_t len),
		  void *arg, struct err *e);

/* ---- Checkpoints ------------------------------------------------------------------------- */

/* Returns true if too many rows await a checkpoint, so the shard should reject new writes as
 * busy. */
bool store_full(const struct store *s);
bool store_checkpoint_running(const struct store *s);
uint64_t store_dirty_bytes(const struct store *s);

/* Starts a checkpoint. Returns 0, ERR_BUSY if one is running, or ERR_CORRUPT (see
 * store_check()).
 *
 * done() runs on the event loop. Status 0 means that the state up to `index` is durable. After
 * ERR_NOSPACE the changes remain in memory and the caller may retry. Any other error is fatal. */
int store_checkpoint(struct store *s,
		     void (*done)(void *arg, int status, uint64_t index, uint64_t term,
				  const struct err *e),
		     void *arg);

/* ---- Reading records --------------------------------------------------------------------- */

/* While this is on, a read that would wait for the device starts to load its data and returns
 * ERR_AGAIN, possibly after it has passed some records to its callback. Retry it from the disk's
 * after_loads(). It must be off while entries are applied. Rows are always read synchronously. */
void store_set_nonblocking(struct store *s, bool on);

#define STORE_READ_COST_MAX (1u << 20)
/* Returns the total cost of all reads since the store was opened, in bytes: frames loaded
 * from disk and records returned by key. A caller limits its work by comparing the value before
 * and after its reads. */
uint64_t store_read_cost(const struct store *s);

/* Returns the records that a read has just failed on, or an empty range if they are unknown.
 * `status` is the ERR_CORRUPT of a read by offset or by account, or an ERR_AGAIN in a wait for the
 * bucket. In that case, `e` receives the cause, and the store must still have its tier cache. */
struct offset_range store_explain_failure(struct store *s, int status, struct err *e);

/* Passes the records of `key` to `cb` in order, starting at inbox sequence number `from`. A
 * record is valid only during the callback. A record with RECORD_MOVED has the offset, Lamport
 * timestamp and time of its first append.
 *
 * The read stops when `cb` returns false, after `limit` records, at max_bytes of payloads and
 * headers, or at a cost of STORE_READ_COST_MAX. The last two limits allow at least one record.
 *
 * Returns 0, ERR_CORRUPT, a read error, or ERR_TRUNCATED if `from` was trimmed. *oldest is then
 * the first retained sequence number, or the next to be assigned if none is retained. */
int store_read_key(struct store *s, uint64_t key, uint64_t from, unsigned limit, size_t max_bytes,
		   bool (*cb)(void *arg, const struct record *r), void *arg, uint64_t *oldest,
		   struct err *e);

/* Like store_read_key(), but reads backwards from before - 1, or from the newest record if
 * `before` is 0. It may return ERR_TRUNCATED after passing some records to `cb`. */
int store_read_key_back(struct store *s, uint64_t key, uint64_t before, unsigned limit,
			size_t max_bytes, bool (*cb)(void *arg, const struct record *r), void *arg,
			uint64_t *oldest, struct err *e);

/* Passes up to `limit` records to `cb` in offset order, until it returns false or the log ends.
 * Returns 0, ERR_TRUNCATED, ERR_CORRUPT or a read error. */
int store_read(struct store *s, uint64_t from_offset, unsigned limit,
	       bool (*cb)(void *arg, const struct record *r), void *arg, struct err *e);

/* Appends records from [from, end) to `out` as record_encode() does, and sets *count.
 * This is for bulk reads: it does one disk read, decodes little and bypasses the frame cache. It
 * stops at the end of a segment or near max_bytes, but appends at least one record if from < end.
 * `end` must not exceed the size of the log. Returns as store_read() does. */
int store_read_encoded(struct store *s, uint64_t from, uint64_t end, size_t max_bytes,
		       struct buf *out, uint32_t *count, struct err *e);

/* Passes to `cb`, in offset order, the retained records from *next up to `end` that are in the
 * inbox of `account`, that it has sent (without their copies), or that are a RECORD_TRIM. Unlike a
 * read by key, this includes expired records and those of a key that has moved away.
 *
 * The search advances *next, which must be at least the trim offset. It stops after one segment, at
 * a cost of STORE_READ_COST_MAX, or when `cb` returns false. `end` must not exceed the size of the
 * log. Returns as store_read() does, but ERR_AGAIN only if *next is unchanged. */
int store_search_account(struct store *s, uint64_t account, uint64_t *next, uint64_t end,
			 bool (*cb)(void *arg, const struct record *r), void *arg, struct err *e);

/* Returns the last inbox sequence number of `key`, or 0 if it has no records. Reads no segment. */
uint64_t store_key_last(struct store *s, uint64_t key);

/* Assigns the next inbox sequence number of `key`. The caller must pass a record with that number
 * to the next store_append(). */
uint64_t store_key_assign(struct store *s, uint64_t key);

/* Like store_key_last(), but includes the numbers that have been assigned since the last append. */
uint64_t store_key_assigned(struct store *s, uint64_t key);

/* Returns true if none of the records of `key` is retained. Reads no segment. */
bool store_key_is_empty(struct store *s, uint64_t key);

/* Starts the inbox of `key` at sequence number `first` (at least 1), unless the key has a row in
 * T_STORE_INBOX_INDEX. Lower numbers read as trimmed. Any records from before that row was deleted
 * must be in sealed segments. Call it only when applying an entry. */
void store_start_key(struct store *s, uint64_t key, uint64_t first);

/* Sets *oldest to the first retained sequence number of `key` if that is greater than `from`,
 * and otherwise to some number not greater than `from`. It is 1 if nothing was trimmed. */
int store_key_oldest(struct store *s, uint64_t key, uint64_t from, uint64_t *oldest, struct err *e);

/* Like store_key_oldest(), but never waits for the bucket. *oldest is 1 if that would be necessary.
 * The answer is exact after store_read_key() has returned ERR_TRUNCATED for the same `from`. */
int store_key_oldest_local(struct store *s, uint64_t key, uint64_t from, uint64_t *oldest,
			   struct err *e);

struct store_stats {
	uint64_t segments, frames, records, raw_bytes;
	uint64_t dirty_bytes, cached_rows;
	uint64_t read_cost; /* See store_read_cost(). */
	/* Since the store was opened: */
	uint64_t compacted_segments, freed_bytes;
};
void store_stats(const struct store *s, struct store_stats *out);

/* Hashes of the applied state, equal on all healthy replicas at the same index. store_roots()
 * hashes all dirty rows. */
struct store_roots {
	uint64_t index, leaves;	     /* The applied Raft index; the number of records. */
	uint8_t root[32], chain[32]; /* Merkle root and chain hash of the records. */
	uint64_t digest;	     /* Sum of the row checksums. */
};
void store_roots(const struct store *s, struct store_roots *out);

#endif
