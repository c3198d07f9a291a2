/* The marker of an unsafe recovery, in which an operator forces nodes to continue after a
 * majority is permanently lost (decision 0019). It is mirrored in the files `recovered` and
 * `recovered.2`.
 *
 * The plan is recorded before any change is made, so rerunning the command completes an
 * interrupted recovery. The server does not start until the recovery is complete. The marker
 * then causes a warning until an operator acknowledges it. */
#ifndef QUIPU_LOG_META_RECOVERY_MARKER_H
#define QUIPU_LOG_META_RECOVERY_MARKER_H

#include "log/disk.h"
#include "log/journal/journal.h"

#include <stdbool.h>

#define RECOVERED_SIZE 512u
#define RECOVERED_VERSION 1
#define RECOVERED_BITS (SHARDS_MAX / 8) /* Size of a shard bitmap. */

enum recovered_phase {
	RECOVERED_NONE = 0,  /* No marker exists. */
	RECOVERED_BEGUN = 1, /* Planned, but not completed. */
	RECOVERED_DONE = 2,  /* Completed. */
	RECOVERED_NOTED = 3, /* Acknowledged by an operator. */
};

struct recovered {
	uint64_t seq;
	uint64_t node_id;
	uint8_t cluster_id[16];
	enum recovered_phase phase;
	uint32_t epoch;	    /* The new cluster epoch. */
	uint64_t dead;	    /* Bitmap of the lost node IDs. */
	uint64_t survivors; /* Bitmap of the nodes that took part. */
	uint64_t marked;    /* Lost nodes already marked in the cluster's node table. */
	uint64_t time_ms;   /* Unix time of the recovery. */
	/* Shard bitmaps. kept: this node's replica becomes the only member of the Raft group.
	 * discarded: another survivor has a longer log. */
	uint8_t takes[RECOVERED_BITS], yields[RECOVERED_BITS];
};

static inline bool recovered_bit(const uint8_t *bits, uint32_t shard)
{
	return bits[shard / 8] >> shard % 8 & 1;
}
static inline void recovered_bit_set(uint8_t *bits, uint32_t shard)
{
	bits[shard / 8] = (uint8_t)(bits[shard / 8] | 1u << shard % 8);
}
/* Returns the number of shards in a bitmap. */
unsigned recovered_count(const uint8_t *bits);

extern const struct twin_kind recovered_twin;

void recovered_encode(const struct recovered *r, uint8_t out[RECOVERED_SIZE]);

/* Returns 0, ERR_FORMAT, ERR_CHECKSUM, or ERR_VERSION for a newer format. */
int recovered_decode(struct recovered *r, const uint8_t *p, size_t n, struct err *e);

/* Loads the marker and repairs an invalid or outdated copy. The caller sets node_id and
 * cluster_id. If no marker exists, the phase is RECOVERY_NONE.
 *
 * Returns 0, ERR_CONFIG (different node or cluster), ERR_VERSION, ERR_DAMAGED (no valid copy),
 * or a disk error. */
int recovered_open(struct disk *disk, struct recovered *r, struct err *e);

/* Increments r->seq and durably writes both copies. Blocks. */
int recovered_save(struct disk *disk, struct recovered *r, struct err *e);

#endif
