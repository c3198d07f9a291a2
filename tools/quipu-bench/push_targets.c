/* Of each: its account, its device, its place, and a message that nobody fetches. */
#include "tools/quipu-bench/push_targets.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/conf.h"
#include "base/logf.h"
#include "consensus/node.h"
#include "consensus/node_admin.h"
#include "push/command.h"
#include "log/meta/node_meta.h"
#include "push/push.h"
#include "services/client.h"
#include "tools/lib/service_list.h"
#include "tools/quipu-bench/fleet.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#define AT_ONCE 8192
#define TOPIC "org.example.quipu"
#define STALL_US 60000000ull

enum { ACCOUNT, DEVICE, PLACE, MESSAGE };

struct making {
	uv_loop_t loop;
	uv_prepare_t prepare;
	uv_timer_t timer;
	struct conf conf;
	struct disk *disk;
	struct node *node;
	size_t n, next, made, told, refused;
	uint64_t moved_us;
	void (*progress)(void *arg, size_t made);
	void *arg;
	struct one {
		struct service_call call;
		struct making *of;
		uint64_t no, account;
		uint32_t device, epoch;
		int step;
		bool again;
	} one[AT_ONCE];
};

void sleeper_token(char out[SLEEPER_TOKEN], uint64_t i)
{
	snprintf(out, SLEEPER_TOKEN, "%064" PRIx64, i);
}

uint64_t sleeper_no(const char *token)
{
	char *end;
	uint64_t i = strtoull(token, &end, 16);

	return end - token == SLEEPER_TOKEN - 1 ? i : UINT64_MAX;
}

static void propose(struct one *x);

static void begin(struct one *x)
{
	struct making *m = x->of;

	if (m->next == m->n)
		return;
	x->no = m->next++;
	x->account = (x->no + 1) * 0x9e3779b97f4a7c15u >> 1 | 1;
	x->step = ACCOUNT;
	propose(x);
}

/* Until the node leads and knows what is asked, it refuses; then the same again, soon. */
static void on_done(struct service_call *c, int status, const struct result *r)
{
	struct one *x = c->arg;
	struct making *m = x->of;

	if (status || (r->status && r->status != ST_EXISTS)) {
		x->again = true;
		m->refused++;
		return;
	}
	m->moved_us = bench_now_us();
	if (x->step == DEVICE) {
		x->device = r->device;
		x->epoch = r->epoch;
	}
	if (x->step++ < MESSAGE) {
		propose(x);
		return;
	}
	m->made++;
	begin(x);
}

static void place(struct one *x, struct cmd *c, struct buf *b, struct buf *out)
{
	char token[SLEEPER_TOKEN];
	const struct push_place p = { .kind = PUSH_APNS,
				      .topic = TOPIC,
				      .topic_len = sizeof TOPIC - 1,
				      .token = token,
				      .token_len = SLEEPER_TOKEN - 1 };

	sleeper_token(token, x->no);
	push_place_put(b, &p);
	sleeper_place_cmd(c, x->account, x->device, x->epoch, b->data, (uint32_t)b->len, out);
}

static void propose(struct one *x)
{
	struct making *m = x->of;
	struct buf b = BUF_INIT, out = BUF_INIT;
	struct cmd c = { .account = x->account };

	switch (x->step) {
	case ACCOUNT:
		c.type = CMD_ACCOUNT_ADD;
		break;
	case DEVICE:
		c.type = CMD_DEVICE_ADD;
		break;
	case PLACE:
		place(x, &c, &b, &out);
		break;
	case MESSAGE: /* from somebody else each time: a sender has a pace */
		c.type = CMD_SEND;
		c.send = (struct cmd_send){ .to = x->account,
					    .from = x->account ^ 2,
					    .device = 1,
					    .cls = 1,
					    .seq = 1,
					    .body = (const uint8_t *)"hello",
					    .body_len = 5 };
		memcpy(c.send.mid, &x->account, sizeof x->account);
		break;
	}
	x->call = (struct service_call){ .cb = on_done, .arg = x };
	service_propose(node_client(m->node), node_shard_of(m->node, x->account), &c, &x->call);
	buf_release(&b);
	buf_release(&out);
}

/* ---- its node ------------------------------------------------------------------------- */

static void on_fatal(void *arg, const struct err *e)
{
	(void)arg;
	fprintf(stderr, "quipu-bench: %s\n", e->msg);
	_Exit(3);
}

static void on_timer(uv_timer_t *t)
{
	struct making *m = t->data;
	unsigned i;

	node_tick(m->node);
	for (i = 0; i < AT_ONCE && m->refused; i++) {
		if (!m->one[i].again)
			continue;
		m->one[i].again = false;
		m->refused--;
		propose(&m->one[i]);
	}
	if (m->progress && m->made >= m->told + 50000) {
		m->told = m->made;
		m->progress(m->arg, m->made);
	}
}

static void on_prepare(uv_prepare_t *p)
{
	struct making *m = p->data;
	uint64_t due, now;

	node_turn(m->node);
	due = node_deadline_us(m->node);
	now = clock_us(&clock_real);
	uv_update_time(&m->loop);
	uv_timer_start(&m->timer, on_timer, due <= now ? 0 : (due - now + 999) / 1000, 0);
}

static int open_node(struct making *m, struct err *e)
{
	const struct conf *c = &m->conf;
	struct node_config nc = {
		.id = c->node.id,
		.members = { c->node.id },
		.n_members = 1,
		.addresses = { c->n_peers ? c->peer[0].addr : "" },
		.election_ms = (unsigned)c->raft.election_ms,
		.heartbeat_ms = (unsigned)c->raft.heartbeat_ms,
		.journal = { .node_id = c->node.id,
			     .file_size = c->journal.file_size,
			     .max_bytes = c->journal.max,
			     .queue_bytes = c->journal.queue },
		.store = { .segment_bytes = c->store.segment_size,
			   .dirty_max_bytes = c->store.dirty_max,
			   .tail_cache_bytes = c->store.tail_cache,
			   .row_cache_max = (uint32_t)c->store.row_cache },
		.checkpoint_bytes = c->checkpoint.bytes,
		.checkpoint_age_ms = c->checkpoint.age_s * 1000,
		.batch_bytes = (uint32_t)c->batch.bytes,
		.batch_records = (uint32_t)c->batch.records,
		.batch_inflight = (uint32_t)c->batch.inflight,
		.feature_auto = true,
	};
	const struct node_env env = { .disk = m->disk,
				      .fsm = &services_fsm,
				      .fsm_arg = quipu_services,
				      .kv = &kv_lmdb,
				      .clock = &clock_real,
				      .rand = &rand_real,
				      .fatal = on_fatal };
	bool made;
	int rv;

	conf_cluster_id(c, nc.cluster_id);
	memcpy(nc.journal.cluster_id, nc.cluster_id, 16);
	memcpy(nc.store.cluster_id, nc.cluster_id, 16);
	nc.meta.node_id = c->node.id;
	memcpy(nc.meta.cluster_id, nc.cluster_id, 16);
	rv = nodemeta_open(m->disk, &nc.meta, &rand_real, &made, e);
	if (rv)
		return rv;
	if (made || !nc.meta.shards)
		return err_set(e, ERR_CONFIG, "%s: start that node once, then stop it",
			       c->node.data);
	nc.shards = nc.meta.shards;
	memcpy(nc.disk_id, nc.meta.disk_id, 16);
	return node_open(&m->node, &nc, &env, e);
}

static void on_stopped(void *arg)
{
	struct making *m = arg;

	uv_stop(&m->loop);
}

static int run(struct making *m, struct err *e)
{
	unsigned i;

	uv_prepare_init(&m->loop, &m->prepare);
	uv_timer_init(&m->loop, &m->timer);
	m->prepare.data = m->timer.data = m;
	uv_prepare_start(&m->prepare, on_prepare);
	m->moved_us = bench_now_us();
	for (i = 0; i < AT_ONCE; i++) {
		m->one[i].of = m;
		begin(&m->one[i]);
	}
	while (m->made < m->n && bench_now_us() < m->moved_us + STALL_US)
		uv_run(&m->loop, UV_RUN_ONCE);
	if (m->made < m->n)
		return err_set(e, ERR_TIMEOUT, "the node takes no more devices");
	node_stop(m->node, on_stopped, m);
	uv_run(&m->loop, UV_RUN_DEFAULT);
	uv_prepare_stop(&m->prepare);
	uv_timer_stop(&m->timer);
	return 0;
}

int sleepers_make(const char *conf, size_t n, void (*progress)(void *arg, size_t made), void *arg,
		  struct err *e)
{
	struct making *m = xcalloc(1, sizeof *m);
	int rv;

	m->n = n;
	m->progress = progress;
	m->arg = arg;
	log_set_level(LOG_WARN);
	AZ(uv_loop_init(&m->loop));
	rv = conf_load(&m->conf, conf, e);
	if (!rv)
		rv = disk_uv_open(&m->disk, &m->loop, m->conf.node.data, e);
	if (!rv)
		rv = m->disk->ops->lock(m->disk, "lock", e);
	if (!rv)
		rv = open_node(m, e);
	if (!rv)
		rv = run(m, e);
	if (m->node)
		node_close(m->node);
	if (m->disk)
		disk_uv_close(m->disk);
	free(m);
	return rv;
}
