/* Sends one request to each of several shards. The window keeps a single client from filling the
 * router, which also carries all messages. */
#include "gateway/routing/shard_batch.h"

enum { PRIV_SHARD, PRIV_SLOT }; /* indexes into router_call.priv */

static router_cb on_result;

/* Returns the call in flight, or NULL if the router cannot take the request. */
static struct router_call *send_request(struct shard_batch *batch, uint32_t shard,
					const struct shard_request *request)
{
	struct router *router = batch->router;
	struct router_call *call;

	if (clock_ms(router->clock) >= batch->deadline_ms || !(call = router_alloc(router)))
		return NULL;
	if (router_append_body(router, call, request->body.data, request->body.len)) {
		router_free(router, call);
		return NULL;
	}
	call->shard = shard;
	call->cb = on_result;
	call->arg = batch;
	call->priv[PRIV_SHARD] = shard;
	call->cmd = request->cmd;
	call->cmd.bytes = call->body.data;
	call->query = request->query;
	if (call->cmd.type)
		AZ(router_propose(router, call));
	else
		router_query(router, call);
	return call;
}

/* Returns the call in flight, or NULL if the shard was skipped or has failed. */
static struct router_call *start_call(struct shard_batch *batch, uint32_t shard)
{
	struct shard_request request = { 0 };
	struct router_call *call = NULL;

	if (batch->ops->prepare(batch, shard, &request)) {
		call = send_request(batch, shard, &request);
		if (!call)
			batch->ops->result(batch, shard, ERR_UNAVAILABLE, NULL);
	}
	buf_release(&request.body);
	return call;
}

static void fill_window(struct shard_batch *batch)
{
	bool in_flight = false;
	unsigned slot;

	for (slot = 0; slot < SHARD_BATCH_WINDOW; slot++) {
		while (!batch->calls[slot] && batch->next_shard < batch->n_shards)
			batch->calls[slot] = start_call(batch, batch->next_shard++);
		if (batch->calls[slot]) {
			batch->calls[slot]->priv[PRIV_SLOT] = slot;
			in_flight = true;
		}
	}
	if (!in_flight)
		batch->ops->done(batch);
}

static void on_result(struct router_call *call, int err, const struct result *res)
{
	struct shard_batch *batch = call->arg;

	batch->calls[call->priv[PRIV_SLOT]] = NULL;
	batch->ops->result(batch, (uint32_t)call->priv[PRIV_SHARD], err, res);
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
