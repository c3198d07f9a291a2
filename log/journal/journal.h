/* The journal: the write-ahead log that holds the Raft entries and votes of all shards on a
 * node. See docs/reference/disk-format.md for the format.
 *
 * Queued requests are written together as a commit batch with one fdatasync (group commit). A
 * batch is written only after the previous one is durable.
 *
 * The files form a ring: the oldest is overwritten (recycled) and gets a new sequence number. A
 * shard "pins" a file, preventing its reuse, while the file holds entries above the shard's
 * checkpoint index (its durable applied index). Part of the last file is reserved for the small
 * records that unpin a file, so that a full ring can recover.
 *
 * A shard's files are in a directory whose name includes a generation number. An "install" record
 * atomically switches the shard to a new generation: a received snapshot, a repaired copy, or
 * nothing if the replica was removed.
 *
 * During recovery, an invalid batch with no valid batch after it is a torn write and is
 * discarded. Any other invalid batch is corruption, and the shards that it may affect are
 * marked faulty.
 *
 * A recycled file keeps its old bytes beyond the write position. A "purge" destroys all that was
 * written before some moment: it recycles the files of that time, and zeroes those bytes.
 *
 * Unless noted otherwise, call these functions only from the disk's event loop. */
#ifndef QUIPU_LOG_JOURNAL_JOURNAL_H
#define QUIPU_LOG_JOURNAL_JOURNAL_H

#include "base/clock.h"
#include "base/cluster/limits.h"
#include "log/disk.h"
#include "log/entry.h"

#define JOURNAL_REQ_ENTRIES_MAX 1024 /* Maximum entries per request. */

struct journal;

struct journal_config {
	/* The number of shards. A lost batch makes them faulty even if no record mentions them. */
	uint32_t shards;
	uint8_t cluster_id[16];
	uint64_t node_id;
	uint64_t file_size; /* In bytes; a multiple of 4096. */
	/* Total size of all files. To break a deadlock, a ring that stays full for several
	 * seconds may temporarily grow to about twice this size. */
	uint64_t max_bytes;
	uint64_t queue_bytes;	 /* Limit on queued bytes. */
	uint64_t purge_delay_us; /* See journal_request_purge(). */
};

/* The durable state of one shard. Entries [first_index, last_index] can be read; the range is
 * empty if last_index == first_index - 1. */
struct journal_shard {
	bool present; /* The journal has state for this shard. */
	bool faulty;  /* Corrupt: the replica must not vote, acknowledge or lead. */
	char fault_reason[160];
	uint64_t term, vote; /* 0 if none was recorded. */
	uint64_t first_index, last_index;
	uint64_t last_term;			    /* Term of the entry at last_index. */
	uint64_t checkpoint_index, checkpoint_term; /* The last recorded checkpoint. */
	uint32_t generation; /* Of the shard's directory; 0 before any install. */
};

/* A write request for one shard. It may combine a vote, a truncation, entries and a checkpoint
 * index, which are written in that order within one batch. An install may be combined only with
 * a vote.
 *
 * The caller keeps the struct valid until `cb`, which runs once, after the fdatasync and never
 * from inside journal_submit(). The journal copies the `entries` array and takes its own
 * references. */
struct journal_req {
	uint32_t shard;
	bool has_vote;
	uint64_t term, vote;
	uint64_t truncate_from;	      /* Discard entries from this index on; 0 for none. */
	struct entry *const *entries; /* Indexes must be consecutive. */
	unsigned n_entries;
	bool has_checkpoint;
	uint64_t checkpoint_index, checkpoint_term;
	/* A non-zero install_generation switches the shard to that directory generation, which
	 * holds a snapshot at install_index and install_term. All earlier entries, including
	 * queued ones, are discarded, and the log resumes at install_index + 1. An index of 0
	 * records that the replica was removed; only its vote is kept.
	 *
	 * With install_keeps_log (a repair), no entries are discarded. The log must then
	 * contain install_index or start immediately after it. */
	uint32_t install_generation;
	bool install_keeps_log;
	uint64_t install_index, install_term;
	void (*cb)(struct journal_req *r);
	void *arg;
	void *priv[6]; /* Private to the journal. */
};

/* Called once, after a write or sync has failed. The owner must terminate the process. */
typedef void (*journal_fatal_cb)(void *arg, const struct err *e);

/* Opens or creates the directory journal/ and recovers its contents. Blocks. Returns 0,
 * ERR_VERSION (newer format; nothing is modified), ERR_CORRUPT (all file headers are corrupt),
 * ERR_CONFIG (different cluster or node ID), ERR_NOSPACE or ERR_IO. */
int journal_open(struct journal **out, struct disk *disk, struct clock *clock,
		 const struct journal_config *cfg, journal_fatal_cb fatal, void *fatal_arg,
		 struct err *e);

/* Frees the journal and drops queued requests without calling them back. No write may be in
 * flight, unless the disk has been stopped. */
void journal_close(struct journal *j);

const struct journal_shard *journal_shard(const struct journal *j, uint32_t shard);

/* Reads and verifies an entry, blocking on the disk. The caller owns the reference in *out.
 * Returns 0, ERR_NOT_FOUND if the index is out of range, ERR_CORRUPT, or a read error. */
int journal_read(struct journal *j, uint32_t shard, uint64_t index, struct entry **out,
		 struct err *e);

/* Returns the term of an entry from memory, or 0 if the index is out of range. */
uint64_t journal_term(const struct journal *j, uint32_t shard, uint64_t index);

/* Queues a request. Returns 0, or ERR_FULL without a callback if the queue or the ring is full.
 *
 * Requests that may be needed to free space are exempt: those without entries, and barriers (a
 * new leader's no-op entry), are always accepted. Entries of a shard that pins the oldest file
 * may use part of the space that is reserved for these requests. */
int journal_submit(struct journal *j, struct journal_req *r);

/* Returns the recommended limit on entry bytes per request, which keeps one request from
 * consuming the reserved space. A request with a single entry may exceed it. */
uint64_t journal_request_max(const struct journal *j);

/* Starts writing the queued requests, unless a write is in flight. Call it at the end of each
 * event loop iteration. */
void journal_flush(struct journal *j);

/* Retries stalled writes, and writes an empty batch after 100 ms of idleness. Returns the next
 * deadline in monotonic microseconds, or UINT64_MAX. */
uint64_t journal_tick(struct journal *j, uint64_t now_us);

/* Returns true if no request is queued or in flight and no file is being created, removed or
 * zeroed. */
bool journal_idle(const struct journal *j);

/* Returns true if queued requests do not fit and no operation in progress will free space.
 * Meaningful after journal_tick(). */
bool journal_stalled(const struct journal *j);

/* Returns true if less than an eighth of the ring is free, in which case new client writes
 * should be rejected. The remainder is for replication and for the entries that a new leader
 * needs to commit its log; a ring full of uncommitted entries could never be recycled. */
bool journal_nearly_full(const struct journal *j);

/* Returns a shard that should checkpoint because it pins the oldest file that is not free, or
 * UINT32_MAX. A shard is reported only if the ring is 3/4 used or the file needs recycling
 * because of corruption or a purge. */
uint32_t journal_pinned_by(const struct journal *j);

/* Retains entries from `index` on for a lagging follower, while the ring is within 3/4 of
 * max_bytes. UINT64_MAX releases the hold. */
void journal_hold(struct journal *j, uint32_t shard, uint64_t index);

#define JOURNAL_KEEP_MIN_US 60000000ull
#define JOURNAL_KEEP_LEASE_US 600000000ull

/* Retains the entries of all shards for a backup, within the same limit. They are kept from the
 * previous call on, and for at least JOURNAL_KEEP_MIN_US after they were written. The hold ends
 * JOURNAL_KEEP_LEASE_US after the last call. `now_us` is monotonic. */
void journal_keep_recent(struct journal *j, uint64_t now_us);

/* Requests the destruction of all that has been written so far, and returns a nonzero mark for
 * journal_is_purged(). Requests and marks do not survive journal_close().
 *
 * A purge starts purge_delay_us after the request or, if that is later, after the end of the
 * previous purge. A busy ring has overwritten most of its bytes by then. The purge waits for
 * checkpoints, for journal_keep_recent(), and for the repair of faulty shards. journal_hold()
 * protects a file from it for purge_delay_us after the file's last write. */
uint64_t journal_request_purge(struct journal *j);

/* Returns true if no file has a byte that was written before the mark, even after a power cut. */
bool journal_is_purged(const struct journal *j, uint64_t mark);

/* Recycles one file or zeroes up to 2 MiB, if a purge is due. Call it periodically. */
void journal_continue_purge(struct journal *j);

/* Applies disk pressure limits: the ring may grow by at most grow_bytes, and unless
 * accept_entries is set, journal_submit() rejects entries other than barriers. Initially there
 * are no limits. */
void journal_set_disk_limits(struct journal *j, uint64_t grow_bytes, bool accept_entries);

/* Returns the bytes by which the ring has grown since journal_set_disk_limits(). */
uint64_t journal_grown_bytes(const struct journal *j);

/* Returns the number of bytes written since the journal was opened. */
uint64_t journal_position(const struct journal *j);

/* Return the number of the last durable batch, and that of the last one with requests since
 * journal_open(), or 0. Recovery can mistake a corrupt empty batch at the end for a torn write. */
uint64_t journal_last_batch(const struct journal *j);
uint64_t journal_last_request_batch(const struct journal *j);

/* Times are monotonic, and 0 if there is no such batch. */
struct journal_timing {
	uint64_t started_us;		   /* Of the batch that is being written. */
	uint64_t completed_us, elapsed_us; /* Of the latest durable batch. */
	bool waits_for_space;		   /* Requests are queued, but none can be written. */
};
struct journal_timing journal_timing(const struct journal *j);

/* Makes the next journal_tick() write an empty batch if the journal is idle, which measures the
 * disk. */
void journal_probe(struct journal *j);

struct journal_stats {
	uint64_t batches, requests, entries, bytes, syncs;
	uint64_t files, files_used, queued_bytes;
	uint64_t torn_tails;   /* Incomplete final writes that recovery discarded. */
	uint64_t sync_us_last; /* Write plus sync latency of the latest batch. */
	uint64_t sync_end_us;  /* Monotonic time at which that batch completed. */
};
void journal_stats(const struct journal *j, struct journal_stats *out);

/* The state of a scrub pass, which re-reads the durable journal from oldest file to newest.
 *
 * After journal_check_begin(), repeat journal_check_next() on the loop, journal_check_read() on
 * the helper thread, and journal_check_result() on the loop. */
struct journal_check {
	struct disk_file *file;
	uint32_t number;	/* The number in the file's name. */
	uint64_t file_seq;	/* The file's sequence number. */
	uint64_t offset, end;	/* Read position and durable length, in bytes. */
	uint64_t next_batch;	/* The expected number of the next batch. */
	uint64_t last_file_seq; /* The last file of this pass. */
	uint64_t bytes;		/* Total bytes verified. */
	struct err error;	/* Its code is 0 if the last read was valid. */
};
void journal_check_begin(const struct journal *j, struct journal_check *c);

/* Selects the next range to read. Returns false when the pass is complete. */
bool journal_check_next(const struct journal *j, struct journal_check *c);

/* Reads and verifies about `budget` bytes. */
void journal_check_read(struct journal_check *c, const struct disk *disk, uint64_t budget);

/* Returns true if the last read found corruption, which c->error describes. The in-memory state
 * is still correct, so the file and all older ones are scheduled for recycling. */
bool journal_check_result(struct journal *j, struct journal_check *c);

/* Recycles the next file that is scheduled because of corruption, unless it is pinned. Call it
 * periodically. */
void journal_recycle_corrupt(struct journal *j);
bool journal_recycle_pending(const struct journal *j); /* True while such a file remains. */

/* A file, batch, record or corrupt region found by journal_walk(). `corruption` is NULL or
 * describes the problem at this offset. */
struct journal_walk_event {
	const char *file;
	uint64_t offset;
	enum { JW_FILE, JW_BATCH, JW_RECORD, JW_CORRUPTION } kind;
	uint64_t file_seq, batch;
	uint32_t shard;
	uint8_t type; /* An enum journal_record_type. */
	uint64_t term, index;
	const uint8_t *payload;
	uint32_t len;
	const char *corruption;
};

/* Reports the contents of the journal files in `dir` in file name order, for offline
 * inspection. Never writes, and continues past corruption. Returns 0 or the error from reading
 * a file. */
int journal_walk(struct disk *disk, const char *dir,
		 void (*cb)(void *arg, const struct journal_walk_event *ev), void *arg,
		 struct err *e);

enum journal_record_type {
	JR_ENTRY = 1,
	JR_VOTE = 2,
	JR_TRUNCATE = 3,
	JR_CHECKPOINT = 4,
	JR_INSTALL = 5,
	JR_SIGNED = 6, /* Reserved. */
	JR_REPAIR = 7, /* An install that keeps the entries. */
};

#endif
