/* A simulated device: the real client engine with in-memory storage, connected to a random
 * node. The engine's events go to the checker (check.c). */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MIN_TIMER_US 20 /* minimum delay of a device timer */

struct device_timer {
	struct device *d;
	unsigned generation;
	uint64_t at_us;
};

static struct sim *sim_of(struct device *d)
{
	return &d->run->cluster.sim;
}

/* ---- engine events ----------------------------------------------------------------- */

static void on_stopped(struct device *d, const char *reason)
{
	if (reason && strcmp(reason, "closed"))
		run_fail(d->run, "device %" PRIx64 "/%u stopped: %s", d->account, d->device,
			 reason);
}

static void on_event(void *arg, const struct delivery_event *ev)
{
	struct device *d = arg;
	struct run *r = d->run;

	switch (ev->type) {
	case DELIVERY_EV_STATE:
		sim_trace(&r->cluster.sim, "device %u.%u %s %s", d->account_i, d->number,
			  delivery_state_name(ev->state), ev->reason ? ev->reason : "");
		if (ev->state == DELIVERY_STOPPED)
			on_stopped(d, ev->reason);
		break;
	case DELIVERY_EV_RECORD:
		check_record(&r->check, d, ev->record);
		break;
	case DELIVERY_EV_SETTLED:
		check_settled(&r->check, d, ev->settled);
		break;
	case DELIVERY_EV_GAP:
		check_gap(&r->check, d, ev->from, ev->to);
		break;
	case DELIVERY_EV_PAGE:
		check_page(&r->check, d, ev);
		break;
	case DELIVERY_EV_WAITING:
	case DELIVERY_EV_EPHEMERAL:
		break;
	}
}

static void on_durable(void *arg, const struct store_op *op)
{
	check_durable(arg, op);
}

/* ---- connection ---------------------------------------------------------------------- */

static void conn_opened(void *arg, struct sim_conn *c)
{
	struct device *d = arg;

	AN(d->conn == c);
	d->open = true;
	delivery_on_connect(d->client);
	device_pump(d);
}

static void conn_message(void *arg, struct sim_conn *c, const uint8_t *p, size_t n)
{
	struct device *d = arg;

	AN(d->conn == c);
	delivery_on_message(d->client, p, n);
	device_pump(d);
}

static void conn_closed(void *arg, struct sim_conn *c, unsigned code)
{
	struct device *d = arg;

	AN(d->conn == c);
	d->conn = NULL;
	d->open = false;
	delivery_on_closed(d->client, code);
	device_pump(d);
}

static const struct sim_conn_ops conn_ops = { conn_opened, conn_message, conn_closed };

/* ---- timers ------------------------------------------------------------------------------ */

static void on_timer(void *arg);

static void device_arm(struct device *d)
{
	uint64_t now = sim_of(d)->now_us, at = delivery_deadline_us(d->client);
	struct device_timer *w;

	if (!d->run->quiet && d->next_write_us < at)
		at = d->next_write_us;
	if (at == UINT64_MAX)
		return;
	if (at < now + MIN_TIMER_US)
		at = now + MIN_TIMER_US;
	if (d->armed_us <= at)
		return;
	d->armed_us = at;
	w = xmalloc(sizeof *w);
	*w = (struct device_timer){ d, d->generation, at };
	sim_after(sim_of(d), -1, at - now, on_timer, w);
}

static void on_timer(void *arg)
{
	struct device_timer w = *(struct device_timer *)arg;
	struct device *d = w.d;

	free(arg);
	if (!d->client || d->generation != w.generation)
		return;
	if (d->armed_us == w.at_us)
		d->armed_us = UINT64_MAX;
	if (delivery_deadline_us(d->client) <= sim_of(d)->now_us)
		delivery_tick(d->client);
	if (!d->run->quiet && d->next_write_us <= sim_of(d)->now_us)
		message_workload_send(d);
	device_pump(d);
}

void device_pump(struct device *d)
{
	struct sim_cluster *w = &d->run->cluster;
	struct buf out = BUF_INIT;

	while (d->client) {
		if (delivery_wants_close(d->client)) {
			if (d->conn)
				sim_conn_close(d->conn, false);
			d->conn = NULL;
			d->open = false;
			delivery_on_closed(d->client, 0);
			continue;
		}
		if (delivery_wants_dial(d->client)) {
			AN(!d->conn);
			/* Chance alone could keep choosing a node that stays isolated. */
			d->dials += d->run->quiet ? 1 :
						    (unsigned)rand_below(&d->rand, w->cfg.nodes);
			d->conn = sim_conn_open(w, 1 + d->dials % w->cfg.nodes, &conn_ops, d);
			continue;
		}
		buf_clear(&out);
		if (d->open && delivery_next_message(d->client, &out)) {
			sim_conn_send(d->conn, out.data, out.len);
			continue;
		}
		if (!delivery_wants_close(d->client))
			break;
	}
	buf_release(&out);
	if (d->client)
		device_arm(d);
}

/* ---- lifecycle ------------------------------------------------------------------------- */

struct device *device_new(struct run *r, unsigned account_i, unsigned number)
{
	struct device *d = xcalloc(1, sizeof *d);

	d->run = r;
	d->account_i = account_i;
	d->number = number;
	d->account = r->ids[account_i];
	rand_seeded(&d->rand, r->p.cluster.seed * 1000003 + account_i * 17 + number);
	store_mem_init(&d->store);
	d->store.durable = on_durable;
	d->store.arg = d;
	return d;
}

void device_start(struct device *d)
{
	struct delivery_config cfg = {
		.account = d->account,
		.device = d->device,
		.agent = "quipu-sim",
		.window = d->run->p.window,
		.message_mode = true,
		.clock = &sim_of(d)->clock,
		.rand = &d->rand,
		.store = &d->store.store,
		.event = on_event,
		.arg = d,
	};
	struct err e = { 0 };
	char token[64];

	AN(!d->client);
	sim_cluster_token(token, d->account, d->device, d->epoch);
	cfg.token = token;
	d->generation++;
	d->armed_us = UINT64_MAX;
	d->seen_lamport = d->seen_durable;
	d->last_n = d->store.state.meta.cursor;
	if (delivery_open(&d->client, &cfg, &e)) {
		run_fail(d->run, "cannot open device %u.%u: %s", d->account_i, d->number, e.msg);
		return;
	}
	d->next_write_us = sim_of(d)->now_us +
			   rand_below(&d->run->rand, d->run->p.write_mean_us * 2);
	device_pump(d);
}

static void on_restart(void *arg)
{
	struct device *d = arg;

	if (!d->client && !d->run->over)
		device_start(d);
}

void device_crash(struct device *d)
{
	size_t surviving_ops;

	if (!d->client)
		return;
	sim_trace(sim_of(d), "device %u.%u crashes", d->account_i, d->number);
	if (d->conn)
		sim_conn_close(d->conn, rand_below(&d->run->rand, 2));
	d->conn = NULL;
	d->open = false;
	delivery_free(d->client);
	d->client = NULL;
	d->generation++;
	d->crashes++;
	surviving_ops = rand_below(&d->run->rand, d->store.n_pending + 1);
	store_mem_crash(&d->store, surviving_ops);
	check_crashed(&d->run->check, d);
	sim_after(sim_of(d), -1, rand_below(&d->run->rand, 2000000), on_restart, d);
}

void device_free(struct device *d)
{
	if (d->client)
		delivery_free(d->client);
	store_mem_release(&d->store);
	free(d->inbox);
	free(d);
}

bool device_settled(const struct device *d)
{
	return d->client && delivery_state(d->client) == DELIVERY_LIVE &&
	       !delivery_outbox_len(d->client);
}
