/* The file progress.meta, with which a disk that went back in time is detected (decision 0081). It
 * records the starts of this node, how far each peer's journal had got, and which entries are
 * committed. It is mirrored in progress.meta.2. The fields are in docs/reference/disk-format.md. */
#ifndef QUIPU_LOG_META_PROGRESS_META_H
#define QUIPU_LOG_META_PROGRESS_META_H

#include "base/buf.h"
#include "base/cluster/limits.h"
#include "base/cursor.h"
#include "log/disk.h"

#define PROGRESS_STARTS_MAX 32

/* The latest starts of a node. A position is the number of a journal batch. */
struct disk_history {
	uint64_t generation; /* Grows each time that the node has handled a reversion. */
	uint64_t starts;     /* Their number; 0 if none has been recorded. */
	struct {
		uint64_t nonce;	      /* Random. */
		uint64_t position;    /* At which the previous start's journal ended. */
	} start[PROGRESS_STARTS_MAX]; /* Newest first. */
};

/* A point that a peer's disk is known to have reached. */
struct disk_point {
	uint8_t disk_id[16];
	uint64_t generation;
	uint64_t start, nonce; /* The number of the start, or 0 if nothing is known. */
	uint64_t position;
};

struct progress_meta {
	uint64_t seq; /* The copy with the higher value wins. */
	struct disk_history history;
	struct disk_point peers[NODE_ID_LIMIT];
	struct {
		uint64_t index, term;
	} committed[SHARDS_MAX];
	/* The last index and the current term when a reversion last affected the shard. */
	struct {
		uint64_t index, term;
	} suspect[SHARDS_MAX];
};

extern const struct mirrored_format progress_meta_format;

/* Returns true if a disk with this history, whose journal is at `position`, has reached `point`. */
bool disk_history_contains(const struct disk_history *h, uint64_t position,
			   const struct disk_point *point);

/* Adds a start, and forgets the oldest one if necessary. */
void disk_history_add_start(struct disk_history *h, uint64_t nonce, uint64_t position);

/* The encoding of a history in the file and in peer messages. An error sets c->bad. */
void disk_history_put(struct buf *out, const struct disk_history *h);
void disk_history_get(struct disk_history *h, struct cursor *c);

/* Replaces the contents of `out` with the file. */
void progress_meta_encode(const struct progress_meta *m, struct buf *out);

/* Returns 0, ERR_FORMAT, ERR_CHECKSUM or ERR_VERSION. */
int progress_meta_decode(struct progress_meta *m, const uint8_t *p, size_t n, struct err *e);

/* Loads the file. If no copy is valid, *m is empty, and the peers then treat the disk as reverted.
 * Returns 0, ERR_VERSION or a disk error. */
int progress_meta_load(struct disk *disk, struct progress_meta *m, struct err *e);

#endif
