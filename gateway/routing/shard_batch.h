/* Sends one request to each of several shards through the router, a few at a time. */
#ifndef QUIPU_GATEWAY_ROUTING_SHARD_BATCH_H
#define QUIPU_GATEWAY_ROUTING_SHARD_BATCH_H

#include "gateway/routing/router.h"

#define SHARD_BATCH_WINDOW 16 /* requests in flight */

struct shard_batch;

struct shard_batch_ops {
	/* Calls shard_batch_call() once, or not at all to skip the shard. */
	void (*visit)(struct shard_batch *batch, uint32_t shard);
	/* Optional. Receives the status of an operation that has no callback. */
	void (*status)(struct shard_batch *batch, int status);
	/* Runs last, possibly before shard_batch_start() returns. May free or restart the batch. */
	void (*done)(struct shard_batch *batch);
};

/* The caller embeds this structure in its own state. */
struct shard_batch {
	uint32_t shard; /* during a callback: the shard that has responded */

	/* Private. */
	const struct shard_batch_ops *ops;
	struct router *router;
	struct router_call *calls[SHARD_BATCH_WINDOW];
	uint64_t deadline_ms;
	uint32_t next_shard, n_shards;
};

/* Starts visiting the shards that exist now, in ascending order. `ops` is not copied. */
void shard_batch_start(struct shard_batch *batch, const struct shard_batch_ops *ops,
		       struct router *router);

/* Sends an operation to the shard that is being visited. Its callback receives `batch`, and must
 * not cancel it. It runs at once, with ERR_UNAVAILABLE, if the router is full or other shards have
 * used up its timeout. */
void shard_batch_call(struct shard_batch *batch, struct op_call op);

/* Cancels the requests in flight without any callback. Does nothing to a batch that is zeroed or
 * done. */
void shard_batch_cancel(struct shard_batch *batch);

#endif
