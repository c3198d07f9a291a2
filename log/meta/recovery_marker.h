/* recovered and recovered.2: an operator had a node go on without a majority that was
 * lost for good (docs/decisions/0019).  There is none on any other node.
 *
 * The file says what is to be done before anything of it is, so that a recovery that
 * was broken off is brought to its end by the same command; a server does not start on
 * a folder whose recovery has only begun.  Afterwards it says what was done, until an
 * operator has taken note.  Two copies, the one of the higher sequence counts. */
#ifndef QUIPU_LOG_META_RECOVERY_MARKER_H
#define QUIPU_LOG_META_RECOVERY_MARKER_H

#include "log/disk.h"
#include "log/journal/journal.h"

#include <stdbool.h>

#define RECOVERED_SIZE 512u
#define RECOVERED_VERSION 1
#define RECOVERED_BITS (JOURNAL_SHARDS_MAX / 8) /* bytes */

enum recovered_phase {
	RECOVERED_NONE = 0,  /* never: no file */
	RECOVERED_BEGUN = 1, /* what follows is to be done; nobody starts on it */
	RECOVERED_DONE = 2,  /* it is */
	RECOVERED_NOTED = 3, /* and an operator has taken note of it */
};

struct recovered {
	uint64_t seq;
	uint64_t node_id;
	uint8_t cluster_id[16];
	enum recovered_phase phase;
	uint32_t epoch;	    /* of the history from here on */
	uint64_t dead;	    /* nodes that were given up, bits by id */
	uint64_t survivors; /* whose folders were given, bits by id */
	uint64_t marked;    /* of the dead: the table of nodes says so */
	uint64_t time_ms;   /* wall clock */
	/* Bits by shard: this node's replica is the group's only one from here on;
	 * this node's gives way to a longer log of another survivor. */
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
unsigned recovered_count(const uint8_t *bits);

extern const struct twin_kind recovered_twin;

void recovered_encode(const struct recovered *r, uint8_t out[RECOVERED_SIZE]);
/* ERR_FORMAT, ERR_CHECKSUM, ERR_VERSION (newer: touch nothing) */
int recovered_decode(struct recovered *r, const uint8_t *p, size_t n, struct err *e);
/* node_id and cluster_id are the caller's, the rest is filled; without a file the phase
 * is RECOVERED_NONE.  A bad or older copy is written anew.  ERR_CONFIG: another node's;
 * ERR_VERSION; ERR_DAMAGED: no copy is good; ERR_NOSPACE, ERR_IO. */
int recovered_open(struct disk *disk, struct recovered *r, struct err *e);
/* Both copies with the next sequence, durable on return. */
int recovered_save(struct disk *disk, struct recovered *r, struct err *e);

#endif
