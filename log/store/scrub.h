/* One pass over all that a shard's last checkpoint says is on the disk: rows, segments
 * and their indexes, read again and checked against each other.
 *
 *   rows       checksum of each, the digest over all, the meta row
 *   segments   header, frames and their chain, leaves against each frame's root,
 *              footer with the tree's root
 *   the end    chain and root as the meta row has them
 *
 * Nothing is written, but for a bad index, which is removed: readers make it again.
 * scrub_next() on the loop, then scrub_step() on the helper thread, until there is
 * nothing next.  The store stays open for as long. */
#ifndef QUIPU_LOG_STORE_SCRUB_H
#define QUIPU_LOG_STORE_SCRUB_H

#include "log/store/store.h"

struct scrub;

struct scrub *scrub_new(struct store *s);
/* false: the pass is over. */
bool scrub_next(struct scrub *x);
/* So many bytes, about; all rows at once.  ERR_DAMAGED: `e` names file, place, and what
 * is wrong; what cannot be read counts as that. */
int scrub_step(struct scrub *x, uint64_t budget, struct err *e);
void scrub_free(struct scrub *x);

struct scrub_progress {
	uint64_t bytes;	      /* read so far */
	uint64_t records, of; /* checked, and how many there are; of 0: not known yet */
	unsigned indexes;     /* bad ones, removed */
};
void scrub_progress(const struct scrub *x, struct scrub_progress *out);

#endif
