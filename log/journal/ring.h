/* The journal's ring of files, and the index of their contents. Private to log/journal/. */
#ifndef QUIPU_LOG_JOURNAL_RING_H
#define QUIPU_LOG_JOURNAL_RING_H

#include "log/journal/index.h"

#define JOURNAL_FILES_MAX 4096
#define JOURNAL_DIR "journal"
#define JOURNAL_NO_FILE UINT32_MAX

struct jfile {
	struct disk_file *file;
	uint32_t number;      /* The number in the file's name. */
	uint64_t file_seq;    /* 0 if the file holds no data. */
	uint64_t end;	      /* Durable length since the file was last recycled. */
	uint64_t *last_index; /* The highest entry index in this file, per shard. */
	uint64_t closed_us;   /* When the file was last current, or when the journal was opened. */
	/* The bytes from `end` to stale_end may remain from earlier uses of the file, whose
	 * sequence numbers are at least stale_seq. */
	uint64_t stale_end, stale_seq;
};

struct jring {
	struct disk *disk;
	struct clock *clock;
	struct journal_config cfg;
	/* Runs once a file has been added, removed or zeroed. `fatal` is NULL on success. */
	void (*resized)(struct jring *ring, const struct err *fatal);
	bool failed; /* Nothing more may be written. */

	struct jindex shards[SHARDS_MAX];
	uint32_t n_shards; /* Initialized entries of `shards`; see jring_use_shard(). */

	struct jfile files[JOURNAL_FILES_MAX];
	uint32_t n_files;
	uint32_t next_number; /* For the name of the next new file. */
	uint64_t next_file_seq, next_batch;
	uint32_t cur;	  /* The file being written, or JOURNAL_NO_FILE. */
	uint64_t cur_off; /* The write position in that file. */
	/* Recycle files up to this sequence number because of corruption; 0 for none. */
	uint64_t recycle_through;

	/* See journal_keep_recent(). All zeros if there is no such hold. */
	struct jring_keep {
		uint64_t from_seq;	    /* Files from this sequence number on are retained. */
		uint64_t next_seq, next_us; /* The next from_seq, and when it was current. */
		uint64_t until_us;
	} keep;

	struct jring_space *space; /* Private to ring.c. */
};

/* Completes a zeroed ring in which the caller has set the first four members. */
void jring_init(struct jring *ring);
void jring_release(struct jring *ring);

/* Initializes the indexes up to that of `shard`, and returns the latter. */
struct jindex *jring_use_shard(struct jring *ring, uint32_t shard);

/* Discards the shard's entries from index `from` on, so that they no longer pin files. */
void jring_apply_truncate(struct jring *ring, uint32_t shard, uint64_t from);

/* Replaces all entries of the shard with a snapshot at `index`. */
void jring_apply_install(struct jring *ring, uint32_t shard, uint32_t generation, uint64_t index,
			 uint64_t term);

/* Switches the shard to a repaired directory whose state is at `index`, keeping its entries. */
void jring_apply_repair(struct jring *ring, uint32_t shard, uint32_t generation, uint64_t index,
			uint64_t term);

/* Returns the next file in recycling order (unused files first), or JOURNAL_NO_FILE if there is
 * only the current file. */
uint32_t jring_oldest(const struct jring *ring);

/* Like jring_oldest(), but returns JOURNAL_NO_FILE unless that file can be overwritten now. */
uint32_t jring_next(const struct jring *ring);

/* Recomputes n_free. Call it after any change that can pin or unpin a file. */
void jring_count_free(struct jring *ring);

/* Recycles `file` and makes it current. */
void jring_switch_file(struct jring *ring, uint32_t file);
bool jring_may_grow(const struct jring *ring);

/* Adds a file in the background, if the limits allow. `urgent` makes that faster, also if it has
 * already started, at the expense of the latency of appends. */
void jring_grow(struct jring *ring, bool urgent);

/* Removes the oldest file if the ring is oversized and at least half free. No write may be in
 * flight. */
void jring_shrink(struct jring *ring);

/* Switches to the next file early if a corrupt file needs recycling. Returns true if it
 * switched. No write may be in flight. */
bool jring_recycle_corrupt(struct jring *ring);

/* If a purge is due, starts to zero stale bytes, or else selects the next file for recycling. */
void jring_continue_purge(struct jring *ring);

/* Like jring_recycle_corrupt(), for the file that jring_continue_purge() has selected. */
bool jring_recycle_for_purge(struct jring *ring);

/* Lets a ring that has been full for too long exceed max_bytes. Called on every tick. */
void jring_grow_if_stuck(struct jring *ring, bool full, uint64_t now_us);

/* Creates the first file of a new journal. Blocks. */
int jring_create_first(struct jring *ring, struct err *e);

/* Advances the checkpoint index of the shard, which may free files. */
void jring_apply_checkpoint(struct jring *ring, uint32_t shard, uint64_t index, uint64_t term);

/* Returns true while a file is being added, removed or zeroed. */
bool jring_is_resizing(const struct jring *ring);

/* These implement the functions of the same names in journal.h. */
bool jring_recycle_pending(const struct jring *ring);
uint64_t jring_request_purge(struct jring *ring);
bool jring_is_purged(const struct jring *ring, uint64_t mark);
bool jring_nearly_full(const struct jring *ring);
uint32_t jring_pinned_by(const struct jring *ring);
uint64_t jring_grown_bytes(const struct jring *ring);
void jring_set_disk_limits(struct jring *ring, uint64_t grow_bytes);

#endif
