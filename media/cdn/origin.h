/* Mirrors the media store to a second store, the origin of a CDN.
 *
 * This is a consumer (consensus/client/consumer.h). The leader of a shard uploads its objects when
 * they become final, and deletes them from the origin after they have been deleted from the
 * main store. Both operations are idempotent, so a new leader can repeat them.
 *
 * A failed job is retried with exponential backoff and does not block others. After
 * max_attempts, an upload is recorded as stuck until an operator requeues it. If all jobs fail,
 * the origin is considered down: the limit is suspended, and one job at a time probes for
 * recovery.
 *
 * The orphan scan (media/gc.h) deletes any copy that a deposed leader leaves behind. */
#ifndef QUIPU_MEDIA_CDN_ORIGIN_H
#define QUIPU_MEDIA_CDN_ORIGIN_H

#include "base/clock.h"
#include "media/store/store.h"

#define ORIGIN_JOBS_MAX 4096   /* jobs in memory per node; the rest stay in the queues */
#define ORIGIN_IN_FLIGHT_MAX 8 /* concurrent transfers per node */
#define ORIGIN_RETRY_MS 5000   /* first backoff; it doubles with each attempt */
#define ORIGIN_RETRY_MAX_MS 300000

struct io_workers;
struct node;
struct origin;

struct origin_config {
	struct node *node;
	struct clock *clock;
	struct media_store *from;   /* the main store */
	struct io_workers *workers; /* for staging; see object_copy.h */
	/* The origin. If it is NULL, uploads stay queued and queued deletions are discarded. */
	struct media_store *to;
	unsigned max_attempts;
	uint64_t retry_ms, retry_max_ms; /* 0 selects the default */
};

struct origin_info {
	uint64_t uploads, deletions, stuck; /* totals of the shards that this node leads */
	uint64_t lag_ms;		    /* age of the oldest pending upload in memory */
	unsigned jobs;			    /* in memory */
	unsigned retrying, in_flight;	    /* of those: awaiting a retry, and running */
	bool backing_off;		    /* the origin is considered down */
	uint64_t uploaded, removed;	    /* since startup */
	char last_error[160];		    /* the latest failure, while any retry is pending */
};

/* Starts the consumer. `cfg` is copied; the objects that it points to are borrowed. */
struct origin *origin_new(const struct origin_config *cfg);

/* Cancels all transfers and frees the consumer. The node may already be closed. */
void origin_free(struct origin *o);

/* Reports the consumer's backlog and health. */
void origin_info(struct origin *o, struct origin_info *out);

#endif
