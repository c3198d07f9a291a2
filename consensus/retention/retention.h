/* Retention deletes the records that the application no longer needs. It has two parts.
 *
 * The leader scans one sealed segment at a time and asks the state machine to classify each
 * record. It then proposes a command (consensus/fsm/cmd.h): RETAIN_TRIM if the oldest segment has
 * no live records, or RETAIN_DEAD and RETAIN_COMPACT if a segment has few. It also proposes
 * RETAIN_ROLL to seal an old open segment. A scan has no durable state and can be abandoned at
 * any time.
 *
 * Dead records are kept for readers of the log if they are under a hold or younger than the minimum
 * retention, or if a consumer has yet to read them. A segment with such records gets RETAIN_EXPIRE
 * at the time when it would otherwise be trimmed.
 *
 * With tiered storage, the scan of a segment that is old enough also proposes RETAIN_COLD
 * (consensus/tier/tier.h). A remote segment is scanned only when it may change.
 *
 * An erasure makes the leader scan all segments at once (erasure_pass.h).
 *
 * Every replica compacts the segments that RETAIN_COMPACT names, one at a time per node.
 *
 * Both parts share one I/O rate limit. They run in short slices on the disk's helper thread, so
 * that they do not delay checkpoints. */
#ifndef QUIPU_CONSENSUS_RETENTION_RETENTION_H
#define QUIPU_CONSENSUS_RETENTION_RETENTION_H

#include "consensus/shard/shard.h"

#define RETENTION_MIN_LIVE_PERCENT 30 /* of a server; simulations vary it */

/* Advances the current scan and compaction, or starts new ones. now_ms is monotonic. */
void retention_tick(struct node *n, uint64_t now_ms);

/* Frees the current scan and compaction. Call it before closing the shards, when no slice can
 * complete any more. */
void retention_close(struct node *n);

/* Abandons any compaction of the shard. */
void compaction_task_cancel(struct shard *s);

/* Stops starting segment scans, so that a test can inspect a stable log. */
void retention_disable(struct node *n);

/* Retention status of a replica. */
struct node_retention_info {
	bool enabled, leader;
	uint64_t trimmed;		   /* offset of the first retained record */
	uint64_t records, segments, bytes; /* currently retained; `bytes` are local */
	uint64_t remote_bytes;		   /* of the segments that only the bucket has */
	/* Bytes of record content that the latest segment scans found: all, still needed, and under
	 * a hold. All are 0 on followers. */
	uint64_t content, live, held;
	uint64_t pending_delete;     /* files that await deletion */
	uint64_t pending_compaction; /* segments that await compaction */
	uint64_t freed;		     /* bytes freed since the replica was opened */
	uint64_t ttl_ms, minimum_ms, consumer_hold_ms; /* the policy (fsm/policy.h) */
};
void node_retention_info(struct node *n, uint32_t shard, struct node_retention_info *out);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct retention *retention_create(struct node *n);

#endif
