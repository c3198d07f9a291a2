/* Moves the old part of each shard's log to a bucket (docs/decisions/0112-tiered-storage.md).
 *
 * The retention scan declares an old segment *cold* (RETAIN_COLD). The leader then proposes
 * RETAIN_UPLOAD, uploads and verifies the object, and proposes RETAIN_UPLOADED. It does the same
 * for tiles of leaf hashes, and for a remote segment that must be compacted. Each replica deletes
 * its own files of a segment once it has read from the object. A *sweep* deletes the objects that
 * the state no longer lists.
 *
 * A node runs one of these jobs at a time. Call the functions from the main loop. */
#ifndef QUIPU_CONSENSUS_TIER_TIER_H
#define QUIPU_CONSENSUS_TIER_TIER_H

#include "consensus/runtime/subsystem.h"

#define TIER_MIN_BLOCK_BYTES (1u << 20) /* of a server; simulations vary it */

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct tier *tier_create(struct node *n);

/* Like tier_cache_read() with the node's cache, for a caller that polls. */
int tier_read_object(struct node *n, const struct tier_object *o, void *p, size_t len,
		     uint64_t offset, struct err *e);

/* Returns the Unix time before which a record is old enough for the bucket, or 0 without one. */
uint64_t tier_cutoff_ms(const struct node *n);

/* Like store_deletions_done(), but also requires that the obsolete objects are gone. Starts a sweep
 * to establish that, so the caller must ask again. The local replica must be healthy. */
bool tier_deletions_done(struct node *n, uint32_t shard, uint64_t end);

/* Returns the offset before which this leader has postponed the compaction of remote segments,
 * because an object is lost or damaged. */
uint64_t tier_postponed_end(const struct node *n, uint32_t shard);

/* Reports the outcome of a read from the bucket. `error` is NULL on success. */
enum tier_activity { TIER_READING, TIER_SCANNING, TIER_ACTIVITIES };
void tier_report(struct node *n, enum tier_activity activity, const struct err *error);

#endif
