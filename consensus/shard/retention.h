/* Retention: who looks at what may go, and who writes segments anew.
 *
 *   look      on a shard's leader, one segment of one shard at a time: the helper
 *             thread reads it in slices, the loop judges each record by the rows,
 *             and what comes of it are commands (cmd.h, RETAIN_*): TRIM when nothing
 *             is alive up to its end, bits and WANT when little is, ROLL when the
 *             open one is old.  The trim point is the cursor: a new leader begins
 *             behind it.  Nothing is lost when a look is given up.
 *   rewrite   on every replica, one at a time for its disk: what WANT asks for.
 *
 * Both share one budget of bytes a second and keep out of the way of checkpoints, since
 * each slice is one piece of the helper thread's work. */
#ifndef QUIPU_CONSENSUS_SHARD_RETENTION_H
#define QUIPU_CONSENSUS_SHARD_RETENTION_H

#include <stdbool.h>
#include <stdint.h>

struct node;
struct shard;

struct retain_config {
	bool enabled;	    /* look and propose; rewriting is never off */
	uint64_t period_ms; /* from a look to the next */
	uint64_t rate;	    /* bytes a second, read and written */
	uint64_t roll_ms;   /* an open segment is sealed at this age */
	uint32_t live;	    /* percent: rewritten when less is alive */
};

void retain_tick(struct node *n, uint64_t now_ms);
/* Its store is about to be closed. */
void retain_shard_gone(struct shard *s);
/* Before its shards close; after a simulated crash no work will come back. */
void retain_close(struct node *n);

/* Stops starting segment scans, so that a test can inspect a stable log. */
void retention_disable(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct retention *retention_create(struct node *n);

#endif
