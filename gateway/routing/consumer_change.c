/* Changes a consumer in all shards, in up to three phases: lock, change and unlock. */
#include "gateway/routing/consumer_change.h"

static const struct shard_batch_ops change_ops;

static struct consumer_change *to_change(struct shard_batch *batch)
{
	return container_of(batch, struct consumer_change, batch);
}

static bool has_failed(const struct consumer_change *change)
{
	return change->err || change->status;
}

static bool prepare(struct shard_batch *batch, uint32_t shard, struct shard_request *request)
{
	const struct consumer_change *change = to_change(batch);
	bool deleting = change->cmd.op == CONSUMER_DELETE, home = shard == change->home;
	struct consumer_cmd cmd = change->cmd;

	if (change->phase != CHANGE_SHARDS && !home)
		return false;
	switch (change->phase) {
	case CHANGE_LOCK:
		cmd.op = deleting ? CONSUMER_LOCK_EMPTY : CONSUMER_LOCK;
		break;
	case CHANGE_SHARDS:
		if (cmd.op == CONSUMER_COMMIT)
			cmd.offset = change->offsets[shard];
		/* The home shard's row holds the lock, so it is deleted last. */
		if (cmd.offset == CONSUMER_NO_OFFSET || (deleting && home))
			return false;
		break;
	case CHANGE_UNLOCK:
		cmd.op = deleting && !has_failed(change) ? CONSUMER_DELETE : CONSUMER_RENEW;
		break;
	}
	consumer_cmd_encode(&request->cmd, &request->body, &cmd);
	return true;
}

static void on_result(struct shard_batch *batch, uint32_t shard, int err, const struct result *res)
{
	struct consumer_change *change = to_change(batch);

	if (!err && res->status == ST_OK) {
		change->found = true;
		if (change->phase == CHANGE_LOCK) {
			change->locked = true;
			change->cmd.fence = res->n;
		}
	} else if ((err || res->status != ST_NOT_FOUND) && !has_failed(change)) {
		change->err = err;
		change->status = err ? 0 : res->status;
		change->failed_shard = shard;
	}
}

static void on_phase_done(struct shard_batch *batch)
{
	struct consumer_change *change = to_change(batch);

	if (change->phase == CHANGE_LOCK ? !has_failed(change) :
					   change->phase == CHANGE_SHARDS && change->locked) {
		change->phase++;
		shard_batch_start(batch, &change_ops, batch->router);
		return;
	}
	if (!change->found && !has_failed(change))
		change->status = ST_NOT_FOUND;
	change->done(change);
}

static const struct shard_batch_ops change_ops = { prepare, on_result, on_phase_done };

void consumer_change_start(struct consumer_change *change, struct router *router)
{
	bool locks = change->cmd.id.auditor[0] &&
		     (change->cmd.op == CONSUMER_COMMIT || change->cmd.op == CONSUMER_DELETE);

	change->err = change->status = 0;
	change->locked = change->found = false;
	change->home = consumer_home_shard(&change->cmd.id,
					   shard_client_initial_shard_count(router->shards));
	change->phase = locks ? CHANGE_LOCK : CHANGE_SHARDS;
	shard_batch_start(&change->batch, &change_ops, router);
}
