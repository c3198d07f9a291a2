/* The marker of an unsafe recovery, in which an operator forces nodes to continue after a
 * majority is permanently lost (decision 0019). It is mirrored in the files `recovery.meta` and
 * `recovery.meta.2`.
 *
 * The plan is recorded before any change is made, so rerunning the command completes an
 * interrupted recovery. The server does not start until the recovery is complete. The marker
 * then causes a warning until an operator acknowledges it. */
#ifndef QUIPU_LOG_META_RECOVERY_MARKER_H
#define QUIPU_LOG_META_RECOVERY_MARKER_H

#include "base/cluster/node_set.h"
#include "log/disk.h"
#include "log/journal/journal.h"

#define RECOVERY_MARKER_SIZE 1536u
#define SHARD_BITMAP_BYTES (SHARDS_MAX / 8) /* Size of a shard bitmap. */

enum recovery_phase {
	RECOVERY_NONE = 0,	   /* No marker exists. */
	RECOVERY_STARTED = 1,	   /* Planned, but not completed. */
	RECOVERY_DONE = 2,	   /* Completed. */
	RECOVERY_ACKNOWLEDGED = 3, /* Acknowledged by an operator. */
};

struct recovery_marker {
	uint64_t seq; /* Incremented by each save; the newer copy wins. */
	uint8_t cluster_id[16];
	uint64_t node_id;
	enum recovery_phase phase;
	uint32_t epoch;		   /* The new cluster epoch. */
	uint64_t time_ms;	   /* Unix time of the recovery. */
	struct node_set dead;	   /* The lost nodes. */
	struct node_set survivors; /* The nodes that took part. */
	struct node_set marked;	   /* Lost nodes already marked as gone in the node table. */
	/* Shard bitmaps. kept: this node's replica becomes the only member of the Raft group.
	 * discarded: another survivor has a longer log. */
	uint8_t kept[SHARD_BITMAP_BYTES], discarded[SHARD_BITMAP_BYTES];
};
static_assert(sizeof(struct recovery_marker) == 1456, "the struct is stored as it is");

static inline bool shard_bitmap_test(const uint8_t *bits, uint32_t shard)
{
	return bits[shard / 8] >> shard % 8 & 1;
}
static inline void shard_bitmap_set(uint8_t *bits, uint32_t shard)
{
	bits[shard / 8] = (uint8_t)(bits[shard / 8] | 1u << shard % 8);
}
/* Returns the number of shards in a bitmap. */
unsigned shard_bitmap_count(const uint8_t *bits);

extern const struct mirrored_format recovery_marker_format;

void recovery_marker_encode(const struct recovery_marker *r, uint8_t out[RECOVERY_MARKER_SIZE]);

/* Returns 0, ERR_FORMAT, ERR_CHECKSUM, or ERR_VERSION. */
int recovery_marker_decode(struct recovery_marker *r, const uint8_t *p, size_t n, struct err *e);

/* Loads the marker and repairs an invalid or outdated copy. The caller sets node_id and
 * cluster_id. If no marker exists, the phase is RECOVERY_NONE.
 *
 * Returns 0, ERR_CONFIG (different node or cluster), ERR_VERSION, ERR_CORRUPT (no valid copy),
 * or a disk error. */
int recovery_marker_open(struct disk *disk, struct recovery_marker *r, struct err *e);

/* Increments r->seq and durably writes both copies. Blocks. */
int recovery_marker_save(struct disk *disk, struct recovery_marker *r, struct err *e);

#endif
