/* Devices have places where they can be woken, and carriers that fail, answer late, or lose
 * their answer.  Those of who writes to groups never connect: now and then one comes by
 * itself and acknowledges what there is.
 *
 * Nobody is woken for what it had acknowledged, nor again for what the log says it was
 * woken for; the same number always has the same id.  In the end each device with records
 * that wake, and did not get them, was woken for the newest one, or is a dead letter. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_core.h"
#include "push/command.h"
#include "push/fsm.h"
#include "services/account/account_fsm.h"
#include "tests/lib/push_sim.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
	NAPPERS_MAX = ACCOUNTS_MAX * DEVICES_RUN_MAX + 3 * HOLDER_DEVICES,
	TICK_US = 50000,
	PLACE = 12
};

enum doing { RESTS, REGISTERS, LOOKS, COMES };

struct napper {
	struct run *run;
	uint64_t account;
	uint32_t device, epoch;
	bool connects; /* it has a client */
	bool placed;
	uint64_t since;	    /* numbers above it are the carriers' */
	uint64_t told_gone; /* how often, since it was placed */
	uint64_t cursor;    /* COMES */
	enum doing doing;
	bool asked;
	unsigned node, life;
	struct buf bytes;
};

#define DELIVERED ((void *)1)
#define REFUSED ((void *)2)

struct sleepers {
	struct carrier carrier;
	struct napper of[NAPPERS_MAX];
	unsigned n;
	struct map ids; /* of wake-ups: what became of them */
};

/* ---- carriers ----------------------------------------------------------------------- */

static struct napper *napper_of(struct sleepers *all, const struct push_notification *j)
{
	unsigned i;

	for (i = 0; i < all->n && j->endpoint_len == PLACE; i++)
		if (all->of[i].account == get_u64(j->endpoint) &&
		    all->of[i].device == get_u32(j->endpoint + 8))
			return &all->of[i];
	return NULL;
}

static bool sleeper_find(struct fsm *m, const struct napper *a, struct push_device *out)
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

static void on_asked(void *arg, unsigned node, const struct push_notification *j)
{
	struct run *r = arg;
	struct napper *a = napper_of(r->sleepers, j);
	struct node *n = r->world.nodes[node].node;
	struct push_device s;
	struct fsm *m;
	uint64_t i, end;
	uint32_t shard;
	uint8_t id[16];

	if (!a) {
		run_fail(r, "a place that nobody registered is asked to be woken");
		return;
	}
	shard = node_shard_of(n, a->account);
	m = &node_shard(n, shard)->fsm;
	if (!sleeper_find(m, a, &s)) {
		run_fail(r, "device %016" PRIx64 ".%u is woken and has no place", a->account,
			 a->device);
		return;
	}
	end = account_inbox_end(m, a->account);
	for (i = end; i > (s.cursor > s.notified_seq ? s.cursor : s.notified_seq);
	     i--) { /* mostly the last */
		push_notification_id(s.salt, shard, a->account, a->device, i, id);
		if (!memcmp(id, j->id, 16))
			return;
	}
	run_fail(r,
		 "device %016" PRIx64 ".%u is woken for what it got, or was woken for: "
		 "acknowledged %" PRIu64 ", woken %" PRIu64 ", end %" PRIu64,
		 a->account, a->device, s.cursor, s.notified_seq, end);
}

static void on_outcome(void *arg, const struct push_notification *j, enum push_outcome o)
{
	struct run *r = arg;
	struct napper *a = napper_of(r->sleepers, j);

	if (o == PUSH_GONE && a)
		a->told_gone++;
	if (o == PUSH_REJECTED)
		map_put(&r->sleepers->ids, get_u64(j->id), REFUSED);
	if (o != PUSH_SENT)
		return;
	r->coverage.seen[COVER_WOKEN]++;
	if (map_put(&r->sleepers->ids, get_u64(j->id), DELIVERED) == DELIVERED)
		r->coverage.seen[COVER_WOKEN_AGAIN]++;
}

void sleepers_node(void *arg, unsigned node)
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

	if (r->sleepers)
		push_consumer_configure(r->world.nodes[node].node,
					carrier_out(&r->sleepers->carrier, node), &cfg);
}

/* ---- what they do -------------------------------------------------------------------- */

static void on_answer(struct router_call *call, int status, const struct result *res)
{
	struct napper *a = call->arg;

	router_free(call->router, call);
	a->asked = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if (res->status) { /* its account was erased */
		a->doing = RESTS;
		a->placed = false;
		return;
	}
	if (a->doing == REGISTERS) {
		/* Who had no place has nothing that waits for it. */
		if (!a->placed || a->told_gone)
			a->since = res->n;
		a->placed = true;
		a->told_gone = 0;
	}
	a->cursor = res->inbox_end;
	a->doing = a->doing == LOOKS ? COMES : RESTS;
}

static void ask(struct napper *a, struct world_node *wn)
{
	struct router_call *call = router_alloc(&wn->route);
	uint8_t place[PLACE];

	if (!call)
		return;
	call->id = a->account;
	call->cb = on_answer;
	call->arg = a;
	a->asked = true;
	a->node = wn->id;
	a->life = wn->life;
	if (a->doing == LOOKS) {
		memset(&call->query, 0, sizeof call->query);
		call->query.type = QUERY_ACCOUNT;
		call->query.account = a->account;
		router_query(&wn->route, call);
	} else if (a->doing == COMES) {
		call->cmd = (struct cmd){ .type = CMD_CURSOR,
					  .account = a->account,
					  .device = a->device,
					  .cursor = a->cursor };
		AZ(router_propose(&wn->route, call));
	} else {
		put_u64(place, a->account);
		put_u32(place + 8, a->device);
		push_register_cmd(&call->cmd, a->account, a->device, a->epoch, place, PLACE,
				  &a->bytes);
		AZ(router_propose(&wn->route, call));
	}
	world_poke(&a->run->world, wn->id);
}

static void begin(struct napper *a)
{
	struct run *r = a->run;
	uint64_t dice = rand_below(&r->rand, 64);

	/* Who was told to be gone finds out when it comes. */
	if (!a->placed || (dice < 8 && a->told_gone))
		a->doing = REGISTERS;
	else if (dice < 2 && !a->connects)
		a->doing = LOOKS;
}

static void on_tick(void *arg)
{
	struct run *r = arg;
	unsigned i;

	if (r->over)
		return;
	for (i = 0; i < r->sleepers->n; i++) {
		struct napper *a = &r->sleepers->of[i];
		struct world_node *wn = &r->world.nodes[a->node];

		if (a->asked && wn->node && wn->life == a->life)
			continue;
		a->asked = false;
		if (a->doing == RESTS && !r->quiet)
			begin(a);
		wn = &r->world.nodes[1 + rand_below(&r->rand, r->world.cfg.nodes)];
		if (a->doing != RESTS && wn->node && !wn->stopping &&
		    feature_level(wn->node) >= FEATURE_MAX)
			ask(a, wn);
	}
	sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

/* ---- for the run --------------------------------------------------------------------- */

static void napper_add(struct run *r, uint64_t account, uint32_t device, uint32_t epoch,
		       bool connects)
{
	struct napper *a = &r->sleepers->of[r->sleepers->n++];

	AN(r->sleepers->n <= NAPPERS_MAX);
	*a = (struct napper){ .run = r,
			      .account = account,
			      .device = device,
			      .epoch = epoch,
			      .connects = connects,
			      .node = 1 };
}

void sleepers_start(struct run *r)
{
	struct sleepers *all;
	unsigned i, k;

	if (!r->holders || !r->p.sleepers)
		return;
	all = r->sleepers = xcalloc(1, sizeof *all);
	map_init(&all->ids);
	carrier_init(&all->carrier, &r->world.sim, r->p.world.seed * 7 + 3);
	all->carrier.delay_max_us = r->p.carrier_us;
	all->carrier.later = 100;
	all->carrier.lost = 100;
	all->carrier.refused = 20;
	all->carrier.gone = 20;
	all->carrier.asked = on_asked;
	all->carrier.outcome = on_outcome;
	all->carrier.arg = r;
	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			napper_add(r, r->ids[i], r->devices[i][k]->device, r->devices[i][k]->epoch,
				   true);
	for (i = 0; holders_account(r, i); i++)
		for (k = 1; k <= HOLDER_DEVICES; k++)
			napper_add(r, holders_account(r, i), k, 1, false);
	for (i = 1; i <= r->world.cfg.nodes; i++)
		if (r->world.nodes[i].node)
			sleepers_node(r, i);
	sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

void sleepers_heal(struct run *r)
{
	struct carrier *c = r->sleepers ? &r->sleepers->carrier : NULL;

	if (c)
		c->later = c->lost = c->refused = c->gone = 0;
}

uint64_t sleepers_woken(const struct run *r)
{
	return r->sleepers ? r->sleepers->carrier.n_asked : 0;
}

/* The log says of all that they were woken. */
bool sleepers_level(struct run *r)
{
	struct node *n = r->world.nodes[1].node;
	uint64_t mark, end, late;
	uint32_t i;
	unsigned k;

	for (k = 0; r->sleepers && k < r->sleepers->n; k++)
		if (r->sleepers->of[k].doing != RESTS)
			return false;
	for (i = 0; r->sleepers && i < node_shard_count(n); i++)
		if (run_sound(r, 1, i) &&
		    push_fsm_backlog(&node_shard(n, i)->fsm, &mark, &end, &late))
			return false;
	return true;
}

struct newest {
	struct run *run;
	uint64_t of[NAPPERS_MAX];
};

static bool look(void *arg, const struct record *rec)
{
	struct newest *n = arg;
	struct sleepers *all = n->run->sleepers;
	unsigned i;

	for (i = 0; push_priority_of(rec) && i < all->n; i++)
		if (all->of[i].account == rec->key && rec->n > all->of[i].since)
			n->of[i] = rec->n;
	return true;
}

static void napper_end(struct run *r, const struct napper *a, uint64_t newest)
{
	struct node *n = r->world.nodes[1].node;
	uint32_t shard = node_shard_of(n, a->account);
	struct fsm *m = &node_shard(n, shard)->fsm;
	struct push_device s;
	struct result res = { 0 };
	uint8_t id[16];

	if (!a->placed || !run_sound(r, 1, shard) || a->account == r->erased)
		return;
	if (!sleeper_find(m, a, &s)) {
		if (!a->told_gone)
			run_fail(r, "device %016" PRIx64 ".%u has lost its place", a->account,
				 a->device);
		return;
	}
	account_device_active(m, a->account, a->device, &res);
	if (res.cursor >= newest)
		return;
	push_notification_id(s.salt, shard, a->account, a->device, s.notified_seq, id);
	if (s.notified_seq < newest || !map_get(&r->sleepers->ids, get_u64(id)))
		run_fail(r,
			 "device %016" PRIx64 ".%u sleeps: woken for %" PRIu64
			 " (%s), acknowledged %" PRIu64 ", newest %" PRIu64,
			 a->account, a->device, s.notified_seq,
			 map_get(&r->sleepers->ids, get_u64(id)) ? "true" : "never", res.cursor,
			 newest);
	r->coverage.seen[COVER_ASLEEP]++;
}

void sleepers_end(struct run *r)
{
	struct newest newest = { .run = r };
	struct node *n = r->world.nodes[1].node;
	struct err e;
	uint32_t i;

	if (!r->sleepers)
		return;
	for (i = 0; i < node_shard_count(n); i++)
		if (run_sound(r, 1, i) &&
		    store_read(node_shard(n, i)->store, store_trim_offset(node_shard(n, i)->store),
			       UINT32_MAX, look, &newest, &e))
			run_fail(r, "shard %u cannot be read: %s", i, e.msg);
	for (i = 0; i < r->sleepers->n; i++)
		napper_end(r, &r->sleepers->of[i], newest.of[i]);
}

void sleepers_release(struct run *r)
{
	unsigned i;

	for (i = 0; r->sleepers && i < r->sleepers->n; i++)
		buf_release(&r->sleepers->of[i].bytes);
	if (r->sleepers)
		map_release(&r->sleepers->ids);
	free(r->sleepers);
}
