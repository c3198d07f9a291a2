/* Creates push targets, which are offline devices with a pending notification, through an
 * in-process node. Each target takes four commands, which add an account, a device, a push
 * endpoint and an undelivered message. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node.h"
#include "consensus/node_info.h"
#include "log/meta/node_meta.h"
#include "push/provider/address_key.h"
#include "push/provider/push.h"
#include "push/state/command.h"
#include "services/client.h"
#include "tests/harness/server/push_targets.h"
#include "tests/lib/operation.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipud/service_list.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#define IN_FLIGHT_MAX 8192
#define TOPIC "org.example.quipu"
#define STALL_US 60000000ull

enum { ACCOUNT, DEVICE, ENDPOINT, MESSAGE };

struct populator {
	struct push_address_keys keys;
	uv_loop_t loop;
	uv_prepare_t prepare;
	uv_timer_t timer;
	struct conf conf;
	struct disk *disk;
	struct node *node;
	size_t n, next, created, reported, n_retries;
	uint64_t progress_us;
	void (*progress)(void *arg, size_t created);
	void *arg;
	struct target_job {
		struct service_call call;
		struct populator *owner;
		uint64_t index, account;
		uint32_t device, epoch;
		int step;
		bool retry;
	} jobs[IN_FLIGHT_MAX];
};

void push_target_token(char out[PUSH_TARGET_TOKEN_SIZE], uint64_t i)
{
	snprintf(out, PUSH_TARGET_TOKEN_SIZE, "%064" PRIx64, i);
}

uint64_t push_target_index(const char *token)
{
	char *end;
	uint64_t i = strtoull(token, &end, 16);

	return end - token == PUSH_TARGET_TOKEN_SIZE - 1 ? i : UINT64_MAX;
}

static void propose_step(struct target_job *job);

static void start_next_target(struct target_job *job)
{
	struct populator *pop = job->owner;

	if (pop->next == pop->n)
		return;
	job->index = pop->next++;
	job->account = (job->index + 1) * 0x9e3779b97f4a7c15u >> 1 | 1;
	job->step = ACCOUNT;
	propose_step(job);
}

/* The node rejects proposals until it is ready to lead the shard. on_timer() retries them. */
static void on_done(struct service_call *c, int status, const struct fsm_result *r)
{
	struct target_job *job = c->arg;
	struct populator *pop = job->owner;

	if (status || (r->status && r->status != ST_EXISTS)) {
		job->retry = true;
		pop->n_retries++;
		return;
	}
	pop->progress_us = bench_now_us();
	if (job->step == DEVICE) {
		job->device = device_add_decode(0, r).device;
		job->epoch = device_add_decode(0, r).epoch;
	}
	if (job->step++ < MESSAGE) {
		propose_step(job);
		return;
	}
	pop->created++;
	start_next_target(job);
}

static void build_endpoint_command(struct target_job *job, struct cmd *c, struct buf *b,
				   struct buf *out)
{
	char token[PUSH_TARGET_TOKEN_SIZE];
	const struct push_endpoint p = { .kind = PUSH_APNS,
					 .topic = TOPIC,
					 .topic_len = sizeof TOPIC - 1,
					 .token = token,
					 .token_len = PUSH_TARGET_TOKEN_SIZE - 1 };

	push_target_token(token, job->index);
	push_endpoint_encrypt(b, &job->owner->keys, &p, job->account, job->device, &rand_real);
	*c = OP_CMD_IN(out, push_register, { job->account, job->device, job->epoch }, buf_bytes(b));
}

static void propose_step(struct target_job *job)
{
	struct populator *pop = job->owner;
	struct buf b = BUF_INIT, out = BUF_INIT;
	struct cmd c = { .account = job->account };

	switch (job->step) {
	case ACCOUNT:
		c = OP_CMD_IN(&out, account_add, job->account);
		break;
	case DEVICE:
		c = OP_CMD_IN(&out, device_add, job->account);
		break;
	case ENDPOINT:
		build_endpoint_command(job, &c, &b, &out);
		break;
	case MESSAGE: /* use a different sender each time to avoid the send limit */
		c.type = CMD_SEND;
		c.send = (struct cmd_send){ .to = job->account,
					    .from = job->account ^ 2,
					    .device = 1,
					    .cls = CLASS_MESSAGE,
					    .seq = 1,
					    .body = (const uint8_t *)"hello",
					    .body_len = 5 };
		memcpy(c.send.mid, &job->account, sizeof job->account);
		break;
	}
	job->call = (struct service_call){ .cb = on_done, .arg = job };
	service_propose(node_client(pop->node), node_shard_of(pop->node, job->account), &c,
			&job->call);
	buf_release(&b);
	buf_release(&out);
}

/* ---- The in-process node ----------------------------------------------------------------- */

static void on_fatal(void *arg, const struct err *e)
{
	(void)arg;
	fprintf(stderr, "quipu-harness: %s\n", e->msg);
	_Exit(3);
}

static void on_timer(uv_timer_t *t)
{
	struct populator *pop = t->data;
	unsigned i;

	node_tick(pop->node);
	for (i = 0; i < IN_FLIGHT_MAX && pop->n_retries; i++) {
		if (!pop->jobs[i].retry)
			continue;
		pop->jobs[i].retry = false;
		pop->n_retries--;
		propose_step(&pop->jobs[i]);
	}
	if (pop->progress && pop->created >= pop->reported + 50000) {
		pop->reported = pop->created;
		pop->progress(pop->arg, pop->created);
	}
}

static void on_prepare(uv_prepare_t *p)
{
	struct populator *pop = p->data;
	uint64_t due, now;

	node_poll(pop->node);
	due = node_deadline_us(pop->node);
	now = clock_us(&clock_real);
	uv_update_time(&pop->loop);
	uv_timer_start(&pop->timer, on_timer, due <= now ? 0 : (due - now + 999) / 1000, 0);
}

static int open_node(struct populator *pop, struct err *e)
{
	const struct conf *c = &pop->conf;
	struct node_config nc = {
		.id = c->node.id,
		.bootstrap_nodes = { c->node.id },
		.n_bootstrap_nodes = 1,
		.addresses = { c->n_peers ? c->peer[0].addr : "" },
		.election_ms = (unsigned)c->raft.election_timeout_ms,
		.heartbeat_ms = (unsigned)c->raft.heartbeat_interval_ms,
		.journal = { .node_id = c->node.id,
			     .file_size = c->journal.file_size,
			     .max_bytes = c->journal.max,
			     .queue_bytes = c->journal.queue },
		.store = { .segment_bytes = c->store.segment_size,
			   .dirty_max_bytes = c->store.dirty_max,
			   .cache = { c->cache.rows, c->cache.log, c->cache.index } },
		.checkpoint_bytes = c->checkpoint.applied_size,
		.checkpoint_age_ms = c->checkpoint.age_s * 1000,
		.batch_bytes = NODE_BATCH_BYTES,
		.batch_records = BATCH_COMMANDS_MAX,
		.batch_inflight = NODE_BATCHES_IN_FLIGHT,
		.feature_auto = true,
	};
	const struct node_env env = { .disk = pop->disk,
				      .fsm = &services_fsm,
				      .fsm_arg = quipu_services,
				      .kv = &kv_lmdb,
				      .clock = &clock_real,
				      .rand = &rand_real,
				      .fatal = on_fatal };
	bool created;
	int rv;

	conf_cluster_id(c, nc.cluster_id);
	memcpy(nc.journal.cluster_id, nc.cluster_id, 16);
	memcpy(nc.store.cluster_id, nc.cluster_id, 16);
	nc.meta.node_id = c->node.id;
	memcpy(nc.meta.cluster_id, nc.cluster_id, 16);
	rv = nodemeta_open(pop->disk, &nc.meta, &rand_real, &created, e);
	if (rv)
		return rv;
	if (created || !nc.meta.shards)
		return err_set(e, ERR_CONFIG,
			       "data directory %s is not initialized: start the node once, then "
			       "stop it",
			       c->node.data);
	if (push_address_keys_load(&pop->keys, c, true, &rand_real, e))
		return e->code;
	nc.shards = nc.meta.shards;
	memcpy(nc.disk_id, nc.meta.disk_id, 16);
	return node_open(&pop->node, &nc, &env, e);
}

static void on_stopped(void *arg)
{
	struct populator *pop = arg;

	uv_stop(&pop->loop);
}

static int run(struct populator *pop, struct err *e)
{
	unsigned i;

	uv_prepare_init(&pop->loop, &pop->prepare);
	uv_timer_init(&pop->loop, &pop->timer);
	pop->prepare.data = pop->timer.data = pop;
	uv_prepare_start(&pop->prepare, on_prepare);
	pop->progress_us = bench_now_us();
	for (i = 0; i < IN_FLIGHT_MAX; i++) {
		pop->jobs[i].owner = pop;
		start_next_target(&pop->jobs[i]);
	}
	while (pop->created < pop->n && bench_now_us() < pop->progress_us + STALL_US)
		uv_run(&pop->loop, UV_RUN_ONCE);
	if (pop->created < pop->n)
		return err_set(e, ERR_TIMEOUT, "cannot create push targets: the node has stalled");
	node_stop(pop->node, on_stopped, pop);
	uv_run(&pop->loop, UV_RUN_DEFAULT);
	uv_prepare_stop(&pop->prepare);
	uv_timer_stop(&pop->timer);
	return 0;
}

int push_targets_create(const char *conf, size_t n, void (*on_progress)(void *arg, size_t created),
			void *arg, struct err *e)
{
	struct populator *pop = xcalloc(1, sizeof *pop);
	int rv;

	pop->n = n;
	pop->progress = on_progress;
	pop->arg = arg;
	log_set_level(LOG_WARN);
	AZ(uv_loop_init(&pop->loop));
	rv = conf_load(&pop->conf, conf, e);
	if (!rv)
		rv = disk_uv_open(&pop->disk, &pop->loop, pop->conf.node.data, e);
	if (!rv)
		rv = pop->disk->ops->lock(pop->disk, "lock", e);
	if (!rv)
		rv = open_node(pop, e);
	if (!rv)
		rv = run(pop, e);
	if (pop->node)
		node_close(pop->node);
	if (pop->disk)
		disk_uv_close(pop->disk);
	free(pop);
	return rv;
}
