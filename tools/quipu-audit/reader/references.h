/* Compares the copies in the log with their originals, which are usually in other shards. A copy is
 * a record with RECORD_HAS_SOURCE or RECORD_MOVED.
 *
 * The shards can be read in any order. Temporary files take 16 bytes for each record and 32 for
 * each copy, so memory use does not depend on the size of the log. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_REFERENCES_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_REFERENCES_H

#include "base/crypto/tlog.h"
#include "base/err.h"
#include "log/record.h"

/* references_settle() forgets the originals once there are more than this many. */
#define REFERENCES_ORIGINALS_MAX (1ull << 26)

struct references;

struct reference {
	uint64_t offset, original_offset;
	uint32_t original_shard; /* As the copy states it, so the shard may not exist. */
	uint16_t shard;
	bool moved;
	uint64_t fingerprint; /* Private. */
};

struct references *references_new(void);
/* Accepts NULL. */
void references_free(struct references *refs);

/* Takes a verified record and its leaf hash. If the shard has had a record with that offset, the
 * new one replaces it and all later ones as originals. Returns 0 or an I/O error. */
int references_add(struct references *refs, uint32_t shard, const struct record *r,
		   const tlog_hash leaf, struct err *e);

/* Receives a copy that differs from its original, or if `found` is false, whose original has not
 * been added. Returns true to have the copy compared again by the next references_settle(). */
typedef bool unmatched_reference_fn(void *arg, const struct reference *copy, bool found);

/* Compares the copies that were added, and forgets them. Returns 0 or an I/O error. */
int references_settle(struct references *refs, unmatched_reference_fn *unmatched, void *arg,
		      struct err *e);

#endif
