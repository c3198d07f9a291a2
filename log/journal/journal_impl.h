/* Private declarations of the journal. A "control record" is any record other than a Raft
 * entry: a vote, truncation, checkpoint index or snapshot install. */
#ifndef QUIPU_LOG_JOURNAL_JOURNAL_IMPL_H
#define QUIPU_LOG_JOURNAL_JOURNAL_IMPL_H

#include "base/buf.h"
#include "log/journal/format.h"

#include <stdatomic.h>

#define JOURNAL_FILES_MAX 4096
#define JOURNAL_DIR "journal"

/* The location of an entry. */
struct jlocation {
	uint64_t term, off; /* `off` is the file offset of the record header. */
	uint32_t file, len; /* Index into journal.files; payload size. */
};

/* The index of one shard. locations[head + i] describes entry s.first_index + i, for i < n. */
struct jindex {
	struct journal_shard s; /* Returned by journal_shard(). */
	struct jlocation *locations;
	uint32_t head, n, cap;
	uint64_t hold; /* See journal_hold(). */
	/* The number of the last batch that included the shard, and its summary row there. */
	uint64_t batch;
	uint32_t row;
};

#define JOURNAL_NO_FILE UINT32_MAX

struct jfile {
	struct disk_file *file;
	uint32_t number;      /* The number in the file's name. */
	uint64_t file_seq;    /* 0 if the file holds no data. */
	uint64_t end;	      /* Durable length since the file was last recycled. */
	uint64_t *last_index; /* The highest entry index in this file, per shard. */
};

struct journal {
	struct disk *disk;
	struct clock *clock;
	struct journal_config cfg;
	journal_fatal_cb fatal;
	void *fatal_arg;
	struct jindex shards[SHARDS_MAX];
	uint32_t n_shards; /* Initialized entries of `shards`; see journal_use_shard(). */

	struct jfile files[JOURNAL_FILES_MAX];
	uint32_t n_files;
	uint32_t n_free;      /* Files that can be recycled now. */
	uint64_t pinned_seq;  /* Sequence number of the oldest file that is not free. */
	uint32_t next_number; /* For the name of the next new file. */
	uint64_t next_file_seq, next_batch;
	uint32_t cur;	  /* The file being written, or JOURNAL_NO_FILE. */
	uint64_t cur_off; /* The write position in that file. */

	/* The queued requests (q_) and those in the batch being written (w_). */
	struct journal_req *q_head, **q_tail;
	struct journal_req *w_head;
	uint64_t q_bytes;
	bool writing, failed, closing;
	struct disk_write write;
	struct iovec *iov;
	unsigned iov_cap;
	struct buf scratch; /* Headers and control records of the batch in flight. */
	uint64_t write_start_us;
	uint64_t *entry_offsets; /* File offsets of the entries in that batch. */
	unsigned n_entry_offsets, cap_entry_offsets;
	uint64_t idle_at_us;   /* When to write an empty batch, or UINT64_MAX. */
	uint64_t full_us;      /* When the ring became full, or 0. */
	uint64_t rejected_us;  /* When entries were last rejected for lack of space. */
	uint64_t excess_bytes; /* Bytes by which the ring may exceed max_bytes. */

	/* The background job that adds a file. */
	struct disk_work grow;
	bool growing;
	atomic_bool grow_urgent;	 /* Read by the helper thread. */
	uint64_t grow_left, grown_bytes; /* See journal_set_disk_limits(). */
	bool no_entries;		 /* Reject new entries because of disk pressure. */
	int grow_status;
	struct err grow_err;
	struct disk_file *new_file;
	uint64_t grow_retry_us;

	/* Recycle files up to this sequence number because of corruption; 0 for none. */
	uint64_t recycle_through;

	/* The background job that removes a file. */
	struct disk_work shrink;
	bool shrinking, checkpointed; /* `checkpointed` is cleared by each attempt to shrink. */
	struct jfile removed_file;
	int shrink_status;
	bool unlinked;
	struct err shrink_err;
	uint64_t shrink_retry_us;

	struct journal_stats stats;
};

struct jreq_priv {
	struct journal_req *next;
	struct entry **entries; /* A private copy of the array, holding references. */
	uint64_t bytes;
};
_Static_assert(sizeof(struct jreq_priv) <= sizeof(((struct journal_req *)0)->priv),
	       "struct jreq_priv must fit in journal_req.priv");
static inline struct jreq_priv *jreq_priv(struct journal_req *r)
{
	return (struct jreq_priv *)(void *)r->priv;
}

/* index.c: updated in log order, both by the writer and by recovery. */
/* Returns the location of an entry, or NULL if the index is out of range. */
struct jlocation *jindex_lookup(const struct jindex *x, uint64_t index);
void jindex_append(struct jindex *x, uint64_t index, const struct jlocation *p);
void jindex_truncate(struct jindex *x, uint64_t from);
void jindex_drop_below(struct jindex *x, uint64_t index);

/* Updates the locations after a file has moved within journal.files. */
void jindex_renumber_file(struct jindex *x, uint32_t from, uint32_t to);
void jindex_vote(struct jindex *x, uint64_t term, uint64_t vote);

/* Initializes the indexes up to that of `shard`, and returns the latter. */
struct jindex *journal_use_shard(struct journal *j, uint32_t shard);

/* Stops all further writes and calls the fatal error callback, once. */
void journal_fail(struct journal *j, const struct err *e);

/* ring.c */
/* Discards the shard's entries from index `from` on, so that they no longer pin files. */
void journal_apply_truncate(struct journal *j, uint32_t shard, uint64_t from);

/* Replaces all entries of the shard with a snapshot at `index`. */
void journal_apply_install(struct journal *j, uint32_t shard, uint32_t generation, uint64_t index,
			   uint64_t term);

/* Switches the shard to a repaired directory whose state is at `index`, keeping its entries. */
void journal_apply_repair(struct journal *j, uint32_t shard, uint32_t generation, uint64_t index,
			  uint64_t term);

/* Returns the next file in recycling order (unused files first), or JOURNAL_NO_FILE if there is
 * only the current file. */
uint32_t jring_oldest(const struct journal *j);

/* Like jring_oldest(), but returns JOURNAL_NO_FILE unless that file can be overwritten now. */
uint32_t jring_next(const struct journal *j);

/* Recomputes n_free. Call it after any change that can pin or unpin a file. */
void jring_count_free(struct journal *j);

/* Recycles `file` and makes it current. */
void jring_switch_file(struct journal *j, uint32_t file);
bool jring_may_grow(const struct journal *j);

/* Adds a file in the background, if the limits allow. `urgent` makes that faster, also if it has
 * already started, at the expense of the latency of appends. */
void jring_grow(struct journal *j, bool urgent);

/* Removes the oldest file if the ring is oversized and at least half free. No write may be in
 * flight. */
void jring_shrink(struct journal *j);

/* Switches to the next file early if a corrupt file needs recycling. Returns true if it
 * switched. No write may be in flight. */
bool jring_recycle_corrupt(struct journal *j);

/* Lets a ring that has been full for too long exceed max_bytes. Called on every tick. */
void jring_grow_if_stuck(struct journal *j, uint64_t now_us);

/* Creates the first file of a new journal. Blocks. */
int jring_create_first(struct journal *j, struct err *e);

/* Returns an upper bound on the size of a request's records. */
uint64_t jqueue_bytes(struct journal_req *r);

/* Drops the shard's queued entries and truncations, which a snapshot install supersedes. The
 * install may need the space that they are waiting for. */
void jqueue_discard_entries(struct journal *j, uint32_t shard);

/* Returns true for a lone barrier: a leader's no-op entry, which has only its type byte. */
bool jqueue_is_barrier(struct entry *const *entries, unsigned n);

/* Returns an upper bound on the record bytes of the next batch. The queue must not be empty. */
uint64_t jqueue_batch_bytes(const struct journal *j);

/* Moves requests from the head of the queue to w_head, up to `space` bytes or the batch limit,
 * but always at least one. Returns their size in bytes. */
uint64_t jqueue_take(struct journal *j, uint64_t space, unsigned *records, unsigned *n_control);

/* Like jqueue_take(), but for a full ring: selects the requests that may use the reserved space
 * because they help to free a file.
 *
 * Votes and checkpoint records may overtake any request. The following may overtake only
 * requests of other shards: barriers, with which a new leader commits its log; truncations; and
 * entries of a shard that pins the oldest file, whose older entries may be able to commit only
 * together with them. */
uint64_t jqueue_take_priority(struct journal *j, unsigned *records, unsigned *n_control);

/* Returns true if entries are queued for a shard that pins the oldest file. */
bool jqueue_has_pinning_shard(const struct journal *j);

/* Returns true if the shard of `r` pins the oldest file and its entries fit in the reserved
 * space. */
bool jqueue_fits_reserve(const struct journal *j, const struct journal_req *r);

/* Recovers the in-memory state from the files (scan.c). Fails like journal_open(). */
int journal_scan(struct journal *j, struct err *e);

#endif
