/* Sends one request to each of several shards through the router, a few at a time. */
#ifndef QUIPU_GATEWAY_ROUTING_SHARD_BATCH_H
#define QUIPU_GATEWAY_ROUTING_SHARD_BATCH_H

#include "gateway/routing/router.h"

#define SHARD_BATCH_WINDOW 16 /* requests in flight */

struct shard_batch;

/* A command if cmd.type is set, and otherwise a query. */
struct shard_request {
	struct cmd cmd;
	struct buf body; /* holds cmd.bytes; the batch frees it */
	struct query query;
};

struct shard_batch_ops {
	/* Fills in a zeroed request. Returns false to skip the shard. */
	bool (*prepare)(struct shard_batch *batch, uint32_t shard, struct shard_request *request);
	/* Receives the outcome for a shard that was not skipped, as a router_cb does. `err` is also
	 * ERR_UNAVAILABLE if the router is full or other shards have used up its timeout.
	 * Must not cancel the batch. */
	void (*result)(struct shard_batch *batch, uint32_t shard, int err,
		       const struct result *res);
	/* Runs last, possibly before shard_batch_start() returns. May free or restart the batch. */
	void (*done)(struct shard_batch *batch);
};

/* The caller embeds this structure in its own state. The fields are private. */
struct shard_batch {
	const struct shard_batch_ops *ops;
	struct router *router;
	struct router_call *calls[SHARD_BATCH_WINDOW];
	uint64_t deadline_ms;
	uint32_t next_shard, n_shards;
};

/* Starts visiting the shards that exist now, in ascending order. `ops` is not copied. */
void shard_batch_start(struct shard_batch *batch, const struct shard_batch_ops *ops,
		       struct router *router);

/* Cancels the requests in flight without any callback. Does nothing to a batch that is zeroed or
 * done. */
void shard_batch_cancel(struct shard_batch *batch);

#endif
