/* Lists the records of a remote segment (log/store/tier.h) for the retention scan. This runs on a
 * thread of its own, so that a slow bucket does not delay the scans of local segments. */
#ifndef QUIPU_CONSENSUS_RETENTION_REMOTE_SCAN_H
#define QUIPU_CONSENSUS_RETENTION_REMOTE_SCAN_H

#include "consensus/retention/erasure_pass.h"
#include "log/segment/scan.h"
#include "log/tier/object.h"

struct node;

struct remote_scan {
	struct disk_work work;
	struct node *node;
	struct bucket *bucket;
	struct tier_object object;
	uint64_t *keys; /* of the erasure pass, or NULL */
	size_t n_keys;
	uint32_t shard;
	uint64_t pass_number; /* for the caller */

	/* The outcome, once `done` is set. */
	bool done, skipped; /* The segment has none of the keys. */
	int status;
	struct err err;
	struct buf summaries; /* an array of struct record_summary */
};

/* Starts to read `o`, for `pass` unless that is NULL. The node must have a bucket. */
struct remote_scan *remote_scan_start(struct node *n, uint32_t shard, const struct tier_object *o,
				      const struct erasure_pass *pass);

/* The scan must be done, or the bucket's thread stopped. Accepts NULL. */
void remote_scan_free(struct remote_scan *scan);

#endif
