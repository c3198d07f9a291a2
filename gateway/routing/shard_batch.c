/* Sends one gateway request to each of several shards. The window keeps a single client from
 * filling the router, which also carries all messages. */
#include "gateway/routing/shard_batch.h"

static router_cb on_result;

/* Returns the place of `call` in the window, or NULL. A NULL `call` finds a free place. */
static struct router_call **find_place(struct shard_batch *batch, const struct router_call *call)
{
	for (unsigned i = 0; i < SHARD_BATCH_WINDOW; i++)
		if (batch->calls[i] == call)
			return &batch->calls[i];
	return NULL;
}

static void deliver(struct shard_batch *batch, struct op_call op, int err,
		    const struct fsm_result *res)
{
	if (op.cb)
		operation_complete(op, batch, err, res);
	else
		batch->ops->status(batch, err ? err : res->status);
}

void shard_batch_call(struct shard_batch *batch, struct op_call op)
{
	struct router *router = batch->router;
	struct router_call *call;

	if (clock_ms(router->clock) < batch->deadline_ms && (call = router_alloc(router))) {
		call->shard = batch->shard;
		call->cb = on_result;
		call->arg = batch;
		if (!router_start(router, call, op)) {
			*find_place(batch, NULL) = call;
			return;
		}
		router_free(router, call);
	}
	deliver(batch, op, ERR_UNAVAILABLE, NULL);
}

static void fill_window(struct shard_batch *batch)
{
	while (batch->next_shard < batch->n_shards && find_place(batch, NULL)) {
		batch->shard = batch->next_shard++;
		batch->ops->visit(batch, batch->shard);
	}
	for (unsigned i = 0; i < SHARD_BATCH_WINDOW; i++)
		if (batch->calls[i])
			return;
	batch->ops->done(batch);
}

static void on_result(struct router_call *call, int err, const struct fsm_result *res)
{
	struct shard_batch *batch = call->arg;

	*find_place(batch, call) = NULL;
	batch->shard = call->shard;
	deliver(batch, call->op, err, res);
	router_free(batch->router, call);
	fill_window(batch);
}

void shard_batch_start(struct shard_batch *batch, const struct shard_batch_ops *ops,
		       struct router *router)
{
	*batch =
		(struct shard_batch){ .ops = ops,
				      .router = router,
				      .n_shards = shard_client_shard_count(router->shards),
				      .deadline_ms = clock_ms(router->clock) + router->timeout_ms };
	fill_window(batch);
}

void shard_batch_cancel(struct shard_batch *batch)
{
	unsigned slot;

	for (slot = 0; slot < SHARD_BATCH_WINDOW; slot++) {
		if (batch->calls[slot])
			router_cancel(batch->router, batch->calls[slot]);
		batch->calls[slot] = NULL;
	}
}
