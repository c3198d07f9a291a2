/* Sends the retention policy to all shards. See distributor.h. */
#include "consensus/retention/distributor.h"
#include "base/alloc.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/feature.h"
#include "consensus/fsm/policy.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"
#include "log/meta/recovery_marker.h"

#include <stdlib.h>
#include <string.h>

#define CALLS_MAX 16

struct distributor {
	struct node *node;
	uint64_t version, epoch; /* of the current distribution */
	struct buf command;
	uint8_t applied[SHARDS_MAX / 8]; /* bitmap of the shards that have the version */
	uint32_t next_shard;		 /* each tick starts another pass over the others */
	struct policy_call {
		struct shard_call call;
		bool running;
		uint32_t shard; /* 0 for RETAIN_DISTRIBUTED */
		uint64_t version, epoch;
	} calls[CALLS_MAX];
};

static void continue_pass(struct distributor *d);

static void on_result(struct shard_call *call, int status, const struct fsm_result *r)
{
	struct policy_call *c = container_of(call, struct policy_call, call);
	struct distributor *d = call->arg;

	c->running = false;
	if (!status && !r->status && c->version == d->version && c->epoch == d->epoch)
		shard_bitmap_set(d->applied, c->shard);
	continue_pass(d);
}

/* Returns an unused call for `shard`, or NULL if there is none or the shard has one in flight. */
static struct shard_call *take_call(struct distributor *d, uint32_t shard)
{
	struct policy_call *unused = NULL;

	for (struct policy_call *c = d->calls; c < d->calls + CALLS_MAX; c++) {
		if (!c->running)
			unused = c;
		else if (c->shard == shard)
			return NULL;
	}
	if (!unused)
		return NULL;
	*unused = (struct policy_call){
		{ .cb = on_result, .arg = d }, true, shard, d->version, d->epoch
	};
	return &unused->call;
}

static bool has_unused_call(const struct distributor *d)
{
	for (unsigned i = 0; i < CALLS_MAX; i++)
		if (!d->calls[i].running)
			return true;
	return false;
}

static void continue_pass(struct distributor *d)
{
	struct node *n = d->node;

	while (d->next_shard < node_shard_count(n) && has_unused_call(d) && !node_is_stopping(n)) {
		uint32_t shard = d->next_shard++;
		struct shard_call *call = shard_bitmap_test(d->applied, shard) ?
						  NULL :
						  take_call(d, shard);

		if (call)
			shard_client_propose(node_client(n), shard, d->command.data, d->command.len,
					     call);
	}
}

static bool is_complete(const struct distributor *d)
{
	for (uint32_t shard = 1; shard < node_shard_count(d->node); shard++)
		if (!shard_bitmap_test(d->applied, shard))
			return false;
	return true;
}

static void record_completion(struct distributor *d)
{
	struct system_cmd cmd = { SYSTEM_CMD_RETAIN,
				  .retain = { RETAIN_DISTRIBUTED, .version = d->version,
					      .epoch = d->epoch } };
	struct shard_call *call = take_call(d, 0);

	if (call)
		node_propose_system(d->node, 0, &cmd, call);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct distributor *d = arg;
	struct node *n = d->node;
	struct fsm *m = node_leads(n, 0) && !node_is_stopping(n) ? node_local_fsm(n, 0) : NULL;
	struct policy_result policy = m ? policy_status(m) : (struct policy_result){ 0 };

	(void)now_ms;
	if (!policy.version || node_shard_count(n) < fsm_shard_count(m) ||
	    (policy.distributed == policy.version && policy.distributed_epoch == node_epoch(n)))
		return;
	if (d->version != policy.version || d->epoch != node_epoch(n)) {
		d->version = policy.version;
		d->epoch = node_epoch(n);
		d->next_shard = 1;
		memset(d->applied, 0, sizeof d->applied);
		buf_clear(&d->command);
		policy_encode_command(m, &d->command);
	}
	/* A corrupt row reads as a missing one, which would release every hold. */
	if (store_check(m->store, NULL)) {
		d->version = 0;
		d->next_shard = SHARDS_MAX;
		shard_schedule(node_shard(n, 0));
		return;
	}
	if (is_complete(d)) {
		record_completion(d);
		return;
	}
	if (d->next_shard >= node_shard_count(n))
		d->next_shard = 1;
	continue_pass(d);
}

static void on_close(void *arg)
{
	struct distributor *d = arg;

	buf_release(&d->command);
	free(d);
}

void policy_distributor_start(struct node *n)
{
	static const struct subsystem_ops handlers = { .tick = on_tick, .close = on_close };
	struct distributor *d = xcalloc(1, sizeof *d);

	d->node = n;
	node_register(n, &handlers, d);
}
