/* Suspends readers of the log whose data is not in memory, so that the event loop does not wait for
 * the device or the bucket. Use it only from the node's event loop.
 *
 *   cold_read_begin(&r, store);
 *   rv = store_read(store, ...);
 *   if (cold_read_end(&r, store, rv))
 *           return;    r.resume() runs when the read is worth repeating */
#ifndef QUIPU_CONSENSUS_RUNTIME_COLD_READ_H
#define QUIPU_CONSENSUS_RUNTIME_COLD_READ_H

#include "base/list.h"
#include "log/store/tier.h"

struct node;

/* The state of one reader. */
struct cold_read {
	struct list link; /* not empty while the reader is suspended */
	struct node *node;
	void (*resume)(struct cold_read *r);
	unsigned attempts; /* consecutive reads that were suspended for the device */
	/* The block that the reader awaits from the bucket, and the monotonic time at which its
	 * consecutive waits for the bucket began. Both are 0 otherwise. */
	uint64_t block_id, remote_since_ms;
};

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct cold_read_queue *cold_read_queue_create(struct node *n);

void cold_read_init(struct cold_read *r, struct node *n, void (*resume)(struct cold_read *r));

/* Enclose the reads of one attempt. cold_read_end() returns true, and suspends the reader, if
 * `status` is ERR_AGAIN. After many failed attempts the next one blocks, so that a reader makes
 * progress even if its data is always evicted first. */
void cold_read_begin(struct cold_read *r, struct store *store);
bool cold_read_end(struct cold_read *r, struct store *store, int status);

/* Lets the enclosed reads use `cache`. A reader waits for the bucket for as long as it takes. */
void cold_read_set_cache(struct node *n, struct tier_cache *cache);
/* Resumes the readers that await a block, or all that await the bucket if block_id is 0. */
void cold_read_resume_remote(struct node *n, uint64_t block_id);

/* For a reader that calls the disk's try_pread() itself: whether it may, and how it reports. */
bool cold_read_may_suspend(const struct cold_read *r);
bool cold_read_suspend(struct cold_read *r, int status);

static inline bool cold_read_is_suspended(const struct cold_read *r)
{
	return !list_empty(&r->link);
}

/* Prevents resume(). Call it before freeing a reader that may be suspended. */
static inline void cold_read_cancel(struct cold_read *r)
{
	list_remove(&r->link);
}

/* Cancels all readers, so that node_close() can free them in any order. */
void cold_read_cancel_all(struct node *n);

#endif
