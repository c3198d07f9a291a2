/* The store scrubber, which re-reads a shard's last checkpoint to detect corruption. It
 * verifies the row checksums and digest; each segment's header, frames, hash chain, Merkle
 * roots and footer; and the final hashes against the metadata row. It modifies nothing, except
 * that it deletes an invalid index file, which readers can rebuild.
 *
 * Alternate scrub_next() on the event loop with scrub_step() on the helper thread. The store
 * must stay open until scrub_free(). */
#ifndef QUIPU_LOG_STORE_SCRUB_H
#define QUIPU_LOG_STORE_SCRUB_H

#include "log/store/store.h"

struct scrub;

struct scrub *scrub_new(struct store *s);

/* Selects the data for the next step. Returns false when the pass is complete. */
bool scrub_next(struct scrub *sc);

/* Verifies about `budget` bytes of a segment; the first step verifies all rows instead. Returns
 * ERR_CORRUPT, with the file and position in `e`, for corrupt or unreadable data. */
int scrub_step(struct scrub *sc, uint64_t budget, struct err *e);
void scrub_free(struct scrub *sc);

struct scrub_progress {
	uint64_t bytes;			 /* Bytes read so far. */
	uint64_t records, total_records; /* Records verified, and their total (0 until known). */
	unsigned deleted_indexes;	 /* Invalid index files that were deleted. */
};
void scrub_progress(const struct scrub *sc, struct scrub_progress *out);

#endif
