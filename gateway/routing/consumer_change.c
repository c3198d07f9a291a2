/* Changes a consumer of the log in all shards, in up to three phases: lock, change and unlock. */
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

static void on_status(struct shard_batch *batch, int status)
{
	struct consumer_change *change = to_change(batch);

	if (status == ST_OK) {
		change->found = true;
	} else if (status != ST_NOT_FOUND && !has_failed(change)) {
		change->err = status < 0 ? status : 0;
		change->status = status < 0 ? 0 : status;
		change->failed_shard = batch->shard;
	}
}

static void on_locked(void *batch, const struct consumer_lock_response *res)
{
	struct consumer_change *change = to_change(batch);

	change->locked = !res->status;
	if (change->locked)
		change->fence = res->fence;
	on_status(batch, res->status);
}

static void seek(struct consumer_change *c, uint64_t offset)
{
	struct consumer_commit_offset_request commit = { c->id, c->fence, .offset = offset };
	struct consumer_skip_request skip = { c->id, offset };

	if (offset != CONSUMER_NO_OFFSET)
		shard_batch_call(&c->batch, c->id.auditor[0] ?
						    consumer_commit_offset(&commit, NULL) :
						    consumer_skip(&skip, NULL));
}

static void visit_shard(struct shard_batch *batch, uint32_t shard)
{
	struct consumer_change *c = to_change(batch);
	bool deleting = c->action == CONSUMER_DELETE;
	struct consumer_lock_request lock = { c->id, c->fence, .if_empty = deleting };
	struct consumer_renew_request unlock = { c->id, .fence = c->fence };
	struct consumer_set_paused_request pause = { c->id, c->action == CONSUMER_PAUSE };
	struct consumer_delete_request deletion = { c->id, c->fence };

	if (c->phase != CHANGE_SHARDS && shard != c->home)
		return;
	if (c->phase == CHANGE_LOCK)
		shard_batch_call(batch, consumer_lock(&lock, on_locked));
	else if (c->phase == CHANGE_UNLOCK && (!deleting || has_failed(c)))
		shard_batch_call(batch, consumer_renew(&unlock, NULL));
	else if (c->action == CONSUMER_SEEK)
		seek(c, c->offsets[shard]);
	else if (!deleting)
		shard_batch_call(batch, consumer_set_paused(&pause, NULL));
	/* The home shard's row holds the lock, so it is deleted last. */
	else if (shard != c->home || c->phase == CHANGE_UNLOCK)
		shard_batch_call(batch, consumer_delete(&deletion, NULL));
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

static const struct shard_batch_ops change_ops = { visit_shard, on_status, on_phase_done };

void consumer_change_start(struct consumer_change *change, struct router *router)
{
	bool locks = change->id.auditor[0] &&
		     (change->action == CONSUMER_SEEK || change->action == CONSUMER_DELETE);

	change->err = change->status = 0;
	change->locked = change->found = false;
	change->home = consumer_home_shard(&change->id,
					   shard_client_initial_shard_count(router->shards));
	change->phase = locks ? CHANGE_LOCK : CHANGE_SHARDS;
	shard_batch_start(&change->batch, &change_ops, router);
}
