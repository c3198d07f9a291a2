/* The push notification workload. Devices register endpoints with a simulated provider that
 * fails, delays and loses responses. The devices of workload_keys.c never connect, but
 * occasionally acknowledge their whole inbox.
 *
 * No device may be notified of a record that it has acknowledged, or whose notification the log
 * already records. At the end, each device with unacknowledged records must have been notified of
 * the newest, unless the provider rejected that notification. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "push/state/command.h"
#include "push/state/fsm.h"
#include "services/account/account_fsm.h"
#include "tests/lib/operation.h"
#include "tests/lib/push_sim.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
	TARGETS_MAX = ACCOUNTS_MAX * DEVICES_RUN_MAX + 3 * KEY_WORKLOAD_DEVICES,
	TICK_US = 50000,
	ENDPOINT_LEN = 12
};

enum op { OP_NONE, OP_REGISTER, OP_QUERY_INBOX, OP_ACK };

struct target {
	struct run *run;
	uint64_t account;
	uint32_t device, epoch;
	bool connects; /* the device runs a client engine */
	bool registered;
	uint64_t since;	     /* only records above this inbox number need a notification */
	uint64_t gone_count; /* PUSH_GONE outcomes since the last registration */
	uint64_t cursor;     /* OP_ACK: the inbox number to acknowledge */
	enum op op;
	bool in_flight;
	unsigned node, generation;
	struct buf bytes;
};

#define DELIVERED ((void *)1)
#define REJECTED ((void *)2)

struct push_workload {
	struct push_sim provider;
	struct target targets[TARGETS_MAX];
	unsigned n;
	struct map outcomes; /* notification ID -> DELIVERED or REJECTED */
};

/* ---- provider ----------------------------------------------------------------------- */

static struct target *find_target(struct push_workload *all, const struct push_notification *j)
{
	unsigned i;

	for (i = 0; i < all->n && j->endpoint_len == ENDPOINT_LEN; i++)
		if (all->targets[i].account == get_u64(j->endpoint) &&
		    all->targets[i].device == get_u32(j->endpoint + 8))
			return &all->targets[i];
	return NULL;
}

static bool find_registration(struct fsm *m, const struct target *a, struct push_device *out)
{
	struct push_device all[DEVICES_MAX];
	unsigned n = push_fsm_devices(m, a->account, all);

	while (n--)
		if (all[n].device == a->device) {
			*out = all[n];
			return true;
		}
	return false;
}

/* Returns true if the notification's ID belongs to a record that, according to this replica, is
 * neither acknowledged nor notified. */
static bool is_justified(struct fsm *m, const struct target *a, const struct push_notification *j)
{
	struct push_device s;
	uint8_t id[16];

	if (!find_registration(m, a, &s))
		return false;
	for (uint64_t i = account_inbox_end(m, a->account); i > s.cursor && i > s.notified_seq;
	     i--) {
		push_notification_id(s.salt, a->account, a->device, i, id);
		if (!memcmp(id, j->id, 16))
			return true;
	}
	return false;
}

static void on_push_request(void *arg, unsigned node, const struct push_notification *j)
{
	struct run *r = arg;
	struct target *a = find_target(r->push, j);
	struct node *n = r->cluster.nodes[node].node;

	if (!a) {
		run_fail(r, "a notification was sent to an unregistered endpoint");
		return;
	}
	/* During a move, the node's slot table need not name the shard that has sent it. */
	for (uint32_t shard = 0; shard < node_shard_count(n); shard++)
		if (node_shard(n, shard)->role == RAFT_GROUP_LEADER &&
		    is_justified(&node_shard(n, shard)->fsm, a, j))
			return;
	run_fail(r, "node %u sent device %016" PRIx64 ".%u a redundant notification", node,
		 a->account, a->device);
}

static void on_outcome(void *arg, const struct push_notification *j, enum push_outcome o)
{
	struct run *r = arg;
	struct target *a = find_target(r->push, j);

	if (o == PUSH_GONE && a)
		a->gone_count++;
	if (o == PUSH_REJECTED)
		map_put(&r->push->outcomes, get_u64(j->id), REJECTED);
	if (o != PUSH_SENT)
		return;
	r->coverage.seen[COVER_PUSH]++;
	if (map_put(&r->push->outcomes, get_u64(j->id), DELIVERED) == DELIVERED)
		r->coverage.seen[COVER_PUSH_DUPLICATE]++;
}

void push_workload_node_started(void *arg, unsigned node)
{
	static const struct push_consumer_config cfg = { .grace_ms = 1000,
							 .min_interval_ms = 2000,
							 .low_priority_delay_ms = 4000,
							 .max_attempts = 100000,
							 .settle_ms = 1000,
							 .ack_timeout_ms = 10000,
							 .retry_ms = 100,
							 .retry_max_ms = 2000 };
	struct run *r = arg;

	if (r->push)
		push_consumer_configure(r->cluster.nodes[node].node,
					push_sim_sender(&r->push->provider, node), &cfg);
}

/* ---- device requests ----------------------------------------------------------------- */

static void on_response(struct router_call *call, int status, const struct fsm_result *res)
{
	struct target *a = call->arg;

	router_free(call->router, call);
	a->in_flight = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if (res->status) { /* the account was erased */
		a->op = OP_NONE;
		a->registered = false;
		return;
	}
	if (a->op == OP_REGISTER) {
		/* Records from before the endpoint existed need no notification. */
		if (!a->registered || a->gone_count)
			a->since = push_register_decode(0, res).inbox_end;
		a->registered = true;
		a->gone_count = 0;
	}
	if (a->op == OP_QUERY_INBOX)
		a->cursor = account_get_decode(0, res).inbox_end;
	a->op = a->op == OP_QUERY_INBOX ? OP_ACK : OP_NONE;
}

static void send_request(struct target *a, struct sim_node *sn)
{
	struct router_call *call = router_alloc(&sn->route);
	uint8_t endpoint[ENDPOINT_LEN];

	if (!call)
		return;
	call->id = a->account;
	call->cb = on_response;
	call->arg = a;
	a->in_flight = true;
	a->node = sn->id;
	a->generation = sn->generation;
	if (a->op == OP_QUERY_INBOX) {
		call->cmd = OP_CMD_IN(&a->bytes, account_get, .account = a->account);
	} else if (a->op == OP_ACK) {
		call->cmd = OP_CMD_IN(&a->bytes, inbox_acknowledge, a->account, a->device,
				      a->cursor);
	} else {
		put_u64(endpoint, a->account);
		put_u32(endpoint + 8, a->device);
		call->cmd = OP_CMD_IN(&a->bytes, push_register, { a->account, a->device, a->epoch },
				      { endpoint, ENDPOINT_LEN });
	}
	AZ(router_propose(&sn->route, call));
	sim_cluster_poll(&a->run->cluster, sn->id);
}

static void begin_op(struct target *a)
{
	struct run *r = a->run;
	uint64_t choice = rand_below(&r->rand, 64);

	/* A device whose endpoint was reported gone eventually registers again. */
	if (!a->registered || (choice < 8 && a->gone_count))
		a->op = OP_REGISTER;
	else if (choice < 2 && !a->connects)
		a->op = OP_QUERY_INBOX;
}

static void on_tick(void *arg)
{
	struct run *r = arg;
	unsigned i;

	if (r->over)
		return;
	for (i = 0; i < r->push->n; i++) {
		struct target *a = &r->push->targets[i];
		struct sim_node *sn = &r->cluster.nodes[a->node];

		if (a->in_flight && sn->node && sn->generation == a->generation)
			continue;
		a->in_flight = false;
		if (a->op == OP_NONE && !r->quiet)
			begin_op(a);
		sn = &r->cluster.nodes[1 + rand_below(&r->rand, r->cluster.cfg.nodes)];
		if (a->op != OP_NONE && sn->node && !sn->stopping)
			send_request(a, sn);
	}
	sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

/* ---- workload interface -------------------------------------------------------------- */

static void add_target(struct run *r, uint64_t account, uint32_t device, uint32_t epoch,
		       bool connects)
{
	struct target *a = &r->push->targets[r->push->n++];

	AN(r->push->n <= TARGETS_MAX);
	*a = (struct target){ .run = r,
			      .account = account,
			      .device = device,
			      .epoch = epoch,
			      .connects = connects,
			      .node = 1 };
}

void push_workload_start(struct run *r)
{
	struct push_workload *all;
	unsigned i, k;

	if (!r->keys || !r->p.push)
		return;
	all = r->push = xcalloc(1, sizeof *all);
	map_init(&all->outcomes);
	push_sim_init(&all->provider, &r->cluster.sim, r->p.cluster.seed * 7 + 3);
	all->provider.delay_max_us = r->p.push_delay_max_us;
	all->provider.retry_permille = 100;
	all->provider.lost_response_permille = 100;
	all->provider.rejected_permille = 20;
	all->provider.gone_permille = 20;
	all->provider.on_request = on_push_request;
	all->provider.outcome = on_outcome;
	all->provider.arg = r;
	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			add_target(r, r->ids[i], r->devices[i][k]->device, r->devices[i][k]->epoch,
				   true);
	for (i = 0; key_workload_account(r, i); i++)
		for (k = 1; k <= KEY_WORKLOAD_DEVICES; k++)
			add_target(r, key_workload_account(r, i), k, 1, false);
	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (r->cluster.nodes[i].node)
			push_workload_node_started(r, i);
	sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

void push_workload_heal(struct run *r)
{
	struct push_sim *c = r->push ? &r->push->provider : NULL;

	if (c)
		c->retry_permille = c->lost_response_permille = c->rejected_permille =
			c->gone_permille = 0;
}

uint64_t push_workload_request_count(const struct run *r)
{
	return r->push ? r->push->provider.n_requests : 0;
}

/* Returns true if all devices are idle and no shard has a push backlog. */
bool push_workload_converged(struct run *r)
{
	struct node *n = r->cluster.nodes[1].node;
	uint64_t progress, end, retrying;
	uint32_t i;
	unsigned k;

	for (k = 0; r->push && k < r->push->n; k++)
		if (r->push->targets[k].op != OP_NONE)
			return false;
	for (i = 0; r->push && i < node_shard_count(n); i++)
		if (run_replica_healthy(r, 1, i) &&
		    push_fsm_backlog(&node_shard(n, i)->fsm, &progress, &end, &retrying))
			return false;
	return true;
}

struct newest {
	struct run *run;
	uint64_t inbox_number[TARGETS_MAX];
};

static bool track_newest(void *arg, const struct record *rec)
{
	struct newest *n = arg;
	struct push_workload *all = n->run->push;
	unsigned i;

	for (i = 0; push_priority_of(rec) && i < all->n; i++)
		if (all->targets[i].account == rec->key && rec->n > all->targets[i].since &&
		    rec->n > n->inbox_number[i])
			n->inbox_number[i] = rec->n;
	return true;
}

static void check_target(struct run *r, const struct target *a, uint64_t newest)
{
	struct node *n = r->cluster.nodes[1].node;
	uint32_t shard = node_shard_of(n, a->account);
	struct fsm *m = &node_shard(n, shard)->fsm;
	struct push_device s;
	uint64_t cursor;
	uint8_t id[16];

	if (!a->registered || !run_replica_healthy(r, 1, shard) || a->account == r->erased)
		return;
	if (!find_registration(m, a, &s)) {
		if (!a->gone_count && !key_workload_dropped(r, a->account, a->device))
			run_fail(r, "device %016" PRIx64 ".%u has lost its endpoint", a->account,
				 a->device);
		return;
	}
	cursor = account_device_cursor(m, a->account, a->device);
	if (cursor >= newest)
		return;
	push_notification_id(s.salt, a->account, a->device, s.notified_seq, id);
	if (s.notified_seq < newest || !map_get(&r->push->outcomes, get_u64(id)))
		run_fail(r,
			 "device %016" PRIx64 ".%u missed a notification: notified %" PRIu64
			 " (%s), acknowledged %" PRIu64 ", newest %" PRIu64,
			 a->account, a->device, s.notified_seq,
			 map_get(&r->push->outcomes, get_u64(id)) ? "sent" : "never sent", cursor,
			 newest);
	r->coverage.seen[COVER_STILL_OFFLINE]++;
}

void push_workload_check_end(struct run *r)
{
	struct newest newest = { .run = r };
	struct node *n = r->cluster.nodes[1].node;
	struct err e;
	uint32_t i;

	if (!r->push)
		return;
	for (i = 0; i < node_shard_count(n); i++)
		if (run_replica_healthy(r, 1, i) &&
		    bucket_sim_read_log(&r->cluster.bucket, node_shard(n, i)->store, track_newest,
					&newest, &e))
			run_fail(r, "shard %u cannot be read: %s", i, e.msg);
	for (i = 0; i < r->push->n; i++)
		check_target(r, &r->push->targets[i], newest.inbox_number[i]);
}

void push_workload_release(struct run *r)
{
	unsigned i;

	for (i = 0; r->push && i < r->push->n; i++)
		buf_release(&r->push->targets[i].bytes);
	if (r->push)
		map_release(&r->push->outcomes);
	free(r->push);
}
