/* Fuzzes calls and subscriptions between nodes, on a simulated cluster of three nodes and one
 * shard. The input is a script of real requests, forged peer messages, partitions and delays.
 * Raft messages are not forged, because Raft trusts its voters.
 *
 * No node may exit, each request that is not cancelled must complete exactly once, and a
 * subscription must receive no callback after it ends. */
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/client/rpc.h"
#include "consensus/client/subscription_client.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_info.h"
#include "consensus/node_peers.h"
#include "consensus/placement/membership_change.h"
#include "consensus/replica/consistency.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/transport/message_type.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
size_t fuzz_prefix_step = 7; /* each input starts a cluster; see replay.c */

enum { CALLS_MAX = 16, SUBS_MAX = 4, STEPS_MAX = 64 };
enum { HISTORY_LEN = 552 };
enum { MSG_FIRST = 16, MSG_LAST = 24, CHANGES_FIRST = 40, CHANGES_LAST = 47 };
enum { CHANGES_MAX = 8 };

struct tracked_call {
	struct service_call call;
	unsigned node; /* 0 if the slot is unused */
	unsigned responses;
	bool cancelled;
};

struct tracked_sub {
	struct shard_subscription sub;
	unsigned node;
	bool active;
};

struct tracked_change {
	struct node_change_call call;
	unsigned responses;
};

struct tracked_verify {
	struct node_verify call;
	unsigned responses;
};

struct script {
	struct sim_cluster cluster;
	struct tracked_call calls[CALLS_MAX];
	struct tracked_sub subs[SUBS_MAX];
	struct tracked_change changes[CHANGES_MAX];
	struct tracked_verify verifies[CHANGES_MAX];
	unsigned n_calls, n_subs, n_changes, n_verifies, leader;
	uint64_t now_us;
	uint64_t ids[NODE_ID_LIMIT]; /* ID of each node's latest call or subscription */
};

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void on_result(struct service_call *c, int status, const struct fsm_result *r)
{
	struct tracked_call *x = c->arg;

	AN(!status == !!r);
	AZ(x->cancelled);
	AN(++x->responses == 1);
}

static void on_start(struct shard_subscription *s, const struct fsm_result *r)
{
	AN(((struct tracked_sub *)s->arg)->active && r);
}

static void on_record(struct shard_subscription *s, const struct record *r)
{
	AN(((struct tracked_sub *)s->arg)->active && r);
}

static void on_flush(struct shard_subscription *s)
{
	AN(((struct tracked_sub *)s->arg)->active);
}

static void on_end(struct shard_subscription *s, int reason)
{
	struct tracked_sub *x = s->arg;

	AN(reason && x->active);
	x->active = false;
}

static void run_for(struct script *s, uint64_t us)
{
	unsigned i;

	/* Track the target time here, because the simulated clock advances only with events. */
	s->now_us += us;
	for (i = 1; i <= 3; i++)
		sim_cluster_poll(&s->cluster, i);
	while (s->cluster.sim.n && s->cluster.sim.heap[0].at_us <= s->now_us)
		if (!sim_cluster_step(&s->cluster))
			break;
	if (s->cluster.failure[0])
		WRONG(s->cluster.failure);
}

static bool is_leader(const struct script *s, unsigned node)
{
	struct node *n = s->cluster.nodes[node].node;

	return n && node_shard(n, 0)->role == RAFT_GROUP_LEADER;
}

static void start(struct script *s)
{
	struct sim_cluster_config cfg = { .seed = 1, .nodes = 3 };
	struct node_config *n = &cfg.node;
	unsigned i, tries;

	memset(s, 0, sizeof *s);
	cfg.net.delay_min_us = cfg.net.delay_max_us = 100;
	sim_cluster_config_small(&cfg);
	n->shards = 1;
	n->election_ms = 50;
	n->heartbeat_ms = 10;
	sim_cluster_init(&s->cluster, &cfg);
	for (i = 1; i <= 3; i++)
		AN(sim_cluster_start(&s->cluster, i));
	for (tries = 0; !s->leader && tries < 200; tries++) {
		run_for(s, 10000);
		for (i = 1; i <= 3; i++)
			if (is_leader(s, i) && node_ready(s->cluster.nodes[i].node))
				s->leader = i;
	}
	AN(s->leader);
	s->now_us = s->cluster.sim.now_us;
	run_for(s, 50000);
}

/* ---- steps -------------------------------------------------------------------------- */

/* Selects the leader or one of its followers. */
static unsigned select_node(const struct script *s, uint8_t which)
{
	return which & 1 ? s->leader : s->leader % 3 + 1;
}

static void start_call(struct script *s, struct cursor *c)
{
	uint8_t bits = cursor_u8(c);
	struct tracked_call *x;
	struct node *n;
	struct cmd cmd;

	if (s->n_calls == CALLS_MAX)
		return;
	x = &s->calls[s->n_calls++];
	x->node = select_node(s, bits);
	x->call.cb = on_result;
	x->call.arg = x;
	n = s->cluster.nodes[x->node].node;
	if (bits & 2)
		cmd = bits & 4 ? OP_CMD(inbox_read, 7, .from = 1, .limit = 10, .max_bytes = 1000) :
				 OP_CMD(account_get, 7, .from = 1);
	else
		cmd = bits & 4 ? OP_CMD(device_add, 7) : OP_CMD(account_add, 7);
	service_propose(node_client(n), 0, &cmd, &x->call);
	if (rpc_request_id(&x->call.raw))
		s->ids[x->node] = rpc_request_id(&x->call.raw);
}

static void on_changed(struct node_change_call *c, int status, const char *reason)
{
	struct tracked_change *x = c->arg;

	AN(reason && (status || !reason[0]));
	AN(++x->responses == 1);
}

/* Requests a leadership transfer or a membership change, which may be invalid. */
static void start_change(struct script *s, struct cursor *c)
{
	uint8_t bits = cursor_u8(c);
	struct node *n = s->cluster.nodes[select_node(s, bits)].node;
	struct tracked_change *x;

	if (s->n_changes == CHANGES_MAX)
		return;
	x = &s->changes[s->n_changes++];
	x->call = (struct node_change_call){ .cb = on_changed, .arg = x };
	if (bits & 2)
		node_transfer_to(n, 0, bits >> 4, &x->call);
	else
		node_change(n, bits & 4, (enum raft_group_change_op)(bits >> 6), bits >> 3 & 7,
			    false, &x->call);
}

static void on_verified(struct node_verify *v, int status, const struct consistency_result *r)
{
	struct tracked_verify *x = v->arg;

	AN(r && status <= 0);
	AN(++x->responses == 1);
}

static void start_verify(struct script *s, struct cursor *c)
{
	uint8_t bits = cursor_u8(c);
	struct tracked_verify *x;

	if (s->n_verifies == CHANGES_MAX)
		return;
	x = &s->verifies[s->n_verifies++];
	x->call = (struct node_verify){ .cb = on_verified, .arg = x };
	node_verify(s->cluster.nodes[select_node(s, bits)].node, bits >> 4 & 1, &x->call);
}

static void cancel(struct script *s, struct cursor *c)
{
	uint8_t i = cursor_u8(c);
	struct tracked_call *x = &s->calls[i % CALLS_MAX];

	if (!x->node || x->responses || x->cancelled)
		return;
	x->cancelled = true;
	service_cancel(node_client(s->cluster.nodes[x->node].node), &x->call);
}

static void subscribe(struct script *s, struct cursor *c)
{
	uint8_t bits = cursor_u8(c);
	struct tracked_sub *x;

	if (s->n_subs == SUBS_MAX)
		return;
	x = &s->subs[s->n_subs++];
	x->node = select_node(s, bits);
	x->active = true;
	x->sub = (struct shard_subscription){ .key = 7,
					      .reader = 1,
					      .window = 8,
					      .start = on_start,
					      .record = on_record,
					      .flush = on_flush,
					      .end = on_end,
					      .arg = x };
	shard_client_subscribe(node_client(s->cluster.nodes[x->node].node), 0, &x->sub);
	if (subscription_client_id(&x->sub))
		s->ids[x->node] = subscription_client_id(&x->sub);
}

static void unsubscribe(struct script *s, struct cursor *c)
{
	uint8_t bits = cursor_u8(c);
	struct tracked_sub *x = &s->subs[bits % SUBS_MAX];
	struct node *n = s->cluster.nodes[x->node].node;

	if (!x->active)
		return;
	if (bits & 128) {
		x->active = false;
		shard_client_unsubscribe(node_client(n), &x->sub);
	} else {
		shard_client_credit(node_client(n), &x->sub, bits, bits & 31);
		shard_client_pause(node_client(n), &x->sub, bits & 64);
	}
}

/* Delivers a forged peer message. It consists of a type, usually the ID of a request that is open
 * at the receiver or a small number, and bytes from the script. */
static void forge_message(struct script *s, struct cursor *c, bool changes)
{
	uint8_t bits = cursor_u8(c), type = cursor_u8(c), len = cursor_u8(c);
	unsigned to = select_node(s, bits);
	uint64_t from = bits & 2 ? s->leader : to % 3 + 1;
	struct buf m = BUF_INIT;
	const uint8_t *p;

	if (len > cursor_left(c))
		len = (uint8_t)cursor_left(c);
	p = cursor_bytes(c, len);
	if (type == 255) {
		/* Cap the feature level, because a node rightly exits on an unsupported one. */
		buf_u8(&m, MSG_FEATURES);
		buf_put(&m, p, len);
		if (len >= 12 && get_u32(m.data + 9) > FEATURE_MAX)
			put_u32(m.data + 9, FEATURE_MAX);
		if (from != to)
			node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
		buf_release(&m);
		return;
	}
	/* Repair and consistency check messages. */
	if (type >= 244 && type < 250) {
		const struct shard *at = node_shard(s->cluster.nodes[to].node, 0);

		buf_u8(&m, (uint8_t)(MSG_REPAIR_REQUEST + type - 244));
		if (bits & 8)
			buf_u32(&m, 0); /* shard */
		if (bits & 4)
			buf_u64(&m, bits & 16 ?
					    consistency_last_started(s->cluster.nodes[to].node) :
					    consistency_last_reported(at));
		buf_put(&m, p, len);
		if (from != to)
			node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
		buf_release(&m);
		return;
	}
	if (type >= 240 && type < 244) { /* ephemeral signals */
		buf_u8(&m, (uint8_t)(MSG_DATAGRAM + type % 3));
		if (type % 3)
			buf_u64(&m, s->ids[to]);
		else
			buf_u32(&m, 0); /* shard */
		buf_put(&m, p, len);
		if (from != to)
			node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
		buf_release(&m);
		return;
	}
	/* Addresses, time synchronization and, from 250, node table and replica report messages. */
	if (type >= 236) {
		buf_u8(&m, (uint8_t)(type < 238 ? MSG_ADDRESS_REQUEST + type % 2 :
				     type < 240 ? MSG_TIME_REQUEST + type % 2 :
						  MSG_NODE_TABLE_EPOCH + type % 5));
		buf_put(&m, p, len);
		if (from != to)
			node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
		buf_release(&m);
		return;
	}
	if (type >= 206 && type < 211) { /* reverted disks */
		buf_u8(&m, (uint8_t)(MSG_DISK_HISTORY + type - 206));
		buf_put(&m, p, len);
		/* A history is longer than a script's message. */
		if (m.data[0] == MSG_DISK_HISTORY)
			memset(buf_extend(&m, HISTORY_LEN - len), 0, HISTORY_LEN - len);
		if (from != to)
			node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
		buf_release(&m);
		return;
	}
	if (type >= 200 && type < 206) { /* quiescence; links, health and proxying */
		buf_u8(&m,
		       (uint8_t)(type < 203 ? MSG_QUIESCE + type - 200 : MSG_LINKS + type - 203));
		buf_put(&m, p, len);
		if (from != to)
			node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
		buf_release(&m);
		return;
	}
	buf_u8(&m, changes ? (uint8_t)(CHANGES_FIRST + type % (CHANGES_LAST - CHANGES_FIRST + 1)) :
			     (uint8_t)(MSG_FIRST + type % (MSG_LAST - MSG_FIRST + 2)));
	if (!(bits & 16))
		buf_u64(&m, bits & 4 ? s->ids[to] : bits >> 5);
	if (bits & 8)
		buf_u32(&m, 0); /* shard, or status */
	buf_put(&m, p, len);
	if (from != to)
		node_dispatch_message(s->cluster.nodes[to].node, from, m.data, m.len);
	buf_release(&m);
}

/* Cuts or restores the connection between two nodes. */
static void set_partition(struct script *s, struct cursor *c)
{
	uint8_t bits = cursor_u8(c);
	unsigned a = bits % 3 + 1, b = a % 3 + 1;

	net_sim_cut(s->cluster.net, a, b, bits & 4);
	net_sim_cut(s->cluster.net, b, a, bits & 4);
}

static void finish(struct script *s)
{
	unsigned i;

	net_sim_heal_all(s->cluster.net);
	run_for(s, 20000000);
	for (i = 0; i < s->n_calls; i++)
		AN(s->calls[i].cancelled || s->calls[i].responses == 1);
	for (i = 0; i < s->n_changes; i++)
		AN(s->changes[i].responses == 1);
	for (i = 0; i < s->n_verifies; i++)
		AN(s->verifies[i].responses == 1);
	for (i = 0; i < s->n_subs; i++)
		if (s->subs[i].active)
			shard_client_unsubscribe(
				node_client(s->cluster.nodes[s->subs[i].node].node),
				&s->subs[i].sub);
	sim_cluster_release(&s->cluster);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct script s;
	struct cursor c = cursor_of(data, size);
	unsigned steps;

	log_set_sink(no_log, NULL);
	start(&s);
	for (steps = 0; steps < STEPS_MAX && cursor_left(&c); steps++) {
		uint8_t op = cursor_u8(&c);

		if (op >= 192) {
			if (op == 253)
				start_verify(&s, &c);
			else if (op & 1)
				start_change(&s, &c);
			else
				forge_message(&s, &c, true);
			run_for(&s, 200);
			continue;
		}
		switch (op % 8) {
		case 0:
			start_call(&s, &c);
			break;
		case 1:
			cancel(&s, &c);
			break;
		case 2:
			subscribe(&s, &c);
			break;
		case 3:
			unsubscribe(&s, &c);
			break;
		case 4:
			set_partition(&s, &c);
			break;
		case 5:
			run_for(&s, (uint64_t)(op >> 3) * 10000);
			break;
		default:
			forge_message(&s, &c, false);
			break;
		}
		if (op & 64)
			run_for(&s, 200);
	}
	finish(&s);
	return 0;
}
