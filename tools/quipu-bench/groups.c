/* `quipu-bench groups`: measures fan-out in one large group, from a send until the last member
 * has received its copy.
 *
 * The default runs have 1 and 64 messages in flight, with all members connected. With `--only
 * append` only the senders are connected, which isolates the cost of appending the copies. The
 * other members connect at the end to verify their inboxes.
 *
 * The `appended` latency is the difference between the timestamps of the group's record and of
 * its last copy. It has millisecond resolution and compares the clocks of two nodes. */
#include "base/alloc.h"
#include "tools/quipu-bench/commands.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/setup.h"
#include "tools/quipu-bench/generator/users.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MEMBERS 1024
#define SENDERS 8
#define LIVE_MS 60000
#define DRAIN_MS 30000
#define IN_FLIGHT_MAX 1024

/* Fan-out progress of one message. */
struct group_message {
	uint64_t start_us, time_ms; /* time_ms is the group record's time; 0 until acked */
	uint64_t last_ms;	    /* time of the latest copy so far */
	unsigned copies;
};

struct group_load {
	const struct options *o;
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	unsigned n, connected, in_flight_limit, in_flight;
	uint32_t bytes;
	uint64_t next_tag, sent, acked, copies, done;
	struct groupstate state;
	struct group_message *messages; /* indexed by tag % IN_FLIGHT_MAX */
	uint8_t *pool;
	bool stop, measure, catching_up;     /* catching_up: offline members have connected */
	uint64_t window_copies, window_done; /* counted only while `measure` is set */
	struct hist ack, appended, last_member;
};

static int create_group(struct group_load *l, struct err *e)
{
	struct user owner = l->users[0];
	struct setup_signer identity;
	struct setup_client client;
	int rv;

	owner.token = l->devices[0].token;
	setup_open(&client, l->fleet.names[0], NULL);
	rv = setup_identity(&client, &owner, &identity, e);
	if (!rv)
		rv = setup_group(&client, &owner, &identity, l->users + 1, l->n - 1, &l->state, e);
	setup_close(&client);
	return rv;
}

/* ---- Sending and receiving --------------------------------------------------------------- */

static void send_message(struct group_load *l, struct fleet_device *dev)
{
	struct group_message *msg = &l->messages[l->next_tag % IN_FLIGHT_MAX];

	*msg = (struct group_message){ .start_us = bench_now_us() };
	l->in_flight++;
	l->sent++;
	dev->gepoch = l->state.epoch;
	dev->last_to_seq = device_send(dev, l->state.group, dev->last_to_seq,
				       bench_body(l->pool, l->next_tag), l->bytes, l->next_tag);
	l->next_tag++;
}

static void send_more(struct group_load *l)
{
	unsigned i;

	for (i = 0; i < SENDERS && i < l->n && l->in_flight < l->in_flight_limit && !l->stop; i++) {
		struct fleet_device *dev =
			&l->devices[(l->next_tag + i) % (l->n < SENDERS ? l->n : SENDERS)];

		if (device_can_send(dev) && l->next_tag < l->done + IN_FLIGHT_MAX)
			send_message(l, dev);
	}
}

static void complete_if_delivered(struct group_load *l, struct group_message *msg)
{
	if (!msg->time_ms || msg->copies < l->connected)
		return;
	if (l->measure) {
		l->window_done++;
		hist_add(&l->last_member, l->fleet.now_us - msg->start_us);
		hist_add(&l->appended,
			 msg->last_ms > msg->time_ms ? (msg->last_ms - msg->time_ms) * 1000 : 0);
	}
	l->in_flight--;
	l->done++;
	send_more(l);
}

static void on_ack(struct fleet_device *dev, struct pending_send *s, const struct wire *w)
{
	struct group_load *l = dev->fleet->arg;
	struct group_message *msg = &l->messages[s->tag % IN_FLIGHT_MAX];

	l->acked++;
	if (!w)
		return;
	if (l->measure)
		hist_add(&l->ack, dev->fleet->now_us - s->start_us);
	msg->time_ms = w->u[W_TIME];
	complete_if_delivered(l, msg);
}

static void on_deliver(struct fleet_device *dev, const struct wire *w)
{
	struct group_load *l = dev->fleet->arg;
	struct group_message *msg;
	uint64_t tag;

	if (!fleet_parse_tag(&l->fleet, w->b[W_MID], &tag))
		return; /* a group change, not a benchmark message */
	msg = &l->messages[tag % IN_FLIGHT_MAX];
	l->copies++;
	if (l->catching_up)
		return;
	l->window_copies += l->measure;
	msg->copies++;
	if (w->u[W_TIME] > msg->last_ms)
		msg->last_ms = w->u[W_TIME];
	complete_if_delivered(l, msg);
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static int connect_members(struct group_load *l, struct err *e)
{
	unsigned i;

	for (i = 0; i < l->connected; i++)
		if (l->devices[i].state == DEVICE_OFF)
			device_connect(&l->devices[i]);
	if (!fleet_wait_live(&l->fleet, l->connected, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %u members connected: %s", l->fleet.live,
			       l->connected, l->fleet.stats.last_error);
	return 0;
}

static int prepare(struct group_load *l, struct err *e)
{
	unsigned i;
	int rv = fleet_init(&l->fleet, l->o->gateways, l->o->window, e);

	if (!rv)
		rv = servers_open(&l->servers, l->o, e);
	if (rv)
		return rv;
	l->fleet.on_ack = on_ack;
	l->fleet.on_deliver = on_deliver;
	l->fleet.arg = l;
	l->users = xcalloc(l->n, sizeof *l->users);
	rv = users_create(l->o, l->users, l->n, e);
	if (rv)
		return rv;
	l->devices = xcalloc(l->n, sizeof *l->devices);
	l->messages = xcalloc(IN_FLIGHT_MAX, sizeof *l->messages);
	l->pool = bench_pool(l->bytes, 1);
	for (i = 0; i < l->n; i++) {
		device_init(&l->devices[i], &l->fleet, l->users[i].account, l->users[i].device,
			    l->users[i].token, i);
		l->users[i].token = NULL;
	}
	rv = create_group(l, e);
	if (rv)
		return rv;
	return connect_members(l, e);
}

static void poll_for(struct group_load *l, uint64_t ms, bool until_done)
{
	uint64_t end = bench_now_us() + ms * 1000;

	while (bench_now_us() < end && !(until_done && l->done == l->sent))
		fleet_poll(&l->fleet, 10);
}

static int run(struct group_load *l, unsigned inflight)
{
	struct report r;
	struct err e = { 0 };
	double s;
	uint64_t t0;

	report_init(&r, l->o, "groups");
	report_u64(&r, "members", l->n);
	report_u64(&r, "connected", l->connected);
	report_u64(&r, "in_flight", inflight);
	report_u64(&r, "body_bytes", l->bytes);
	l->in_flight_limit = inflight;
	l->stop = false;
	hist_clear(&l->ack);
	hist_clear(&l->appended);
	hist_clear(&l->last_member);
	l->window_copies = l->window_done = 0;
	send_more(l);
	poll_for(l, 1000, false);
	servers_reset_counters(&l->servers);
	t0 = bench_now_us();
	l->measure = true;
	poll_for(l, l->o->seconds * 1000ull, false);
	l->measure = false;
	s = (double)(bench_now_us() - t0) / 1e6;
	servers_sample(&l->servers);
	l->stop = true;
	poll_for(l, DRAIN_MS, true);
	if (l->connected < l->n) {
		l->window_copies = l->window_done * l->n;
		l->catching_up = true;
		l->connected = l->n;
		if (connect_members(l, &e))
			report_fail(&r, "%s", e.msg);
		t0 = bench_now_us();
		while (l->copies < l->sent * l->n && bench_now_us() < t0 + DRAIN_MS * 1000ull)
			fleet_poll(&l->fleet, 10);
	}
	report_real(&r, "seconds", s);
	report_real(&r, "messages_per_s", (double)l->window_done / s);
	report_real(&r, "copies_per_s", (double)l->window_copies / s);
	report_hist(&r, "ack", &l->ack);
	report_hist(&r, "appended", &l->appended);
	report_hist(&r, "last_member", &l->last_member);
	report_environment(&r, &l->servers, l->window_copies);
	if (l->done != l->sent || l->copies != l->sent * l->n || l->fleet.stats.rejected)
		report_fail(&r,
			    "fan-out is incomplete: %" PRIu64 " messages sent, %" PRIu64
			    " fully delivered, %" PRIu64 " copies, %" PRIu64 " rejected: %s",
			    l->sent, l->done, l->copies, l->fleet.stats.rejected,
			    l->fleet.stats.last_error);
	if (l->fleet.stats.gaps)
		report_fail(&r, "%" PRIu64 " gaps in inbox sequence numbers", l->fleet.stats.gaps);
	return report_end(&r);
}

int bench_groups(const struct options *o)
{
	struct group_load *l = xcalloc(1, sizeof *l);
	struct err e = { 0 };
	unsigned i;
	int rv;

	l->o = o;
	l->n = o->connections ? o->connections : MEMBERS;
	if (l->n > GROUPSTATE_MEMBERS_MAX)
		l->n = GROUPSTATE_MEMBERS_MAX;
	l->connected = o->only && !strcmp(o->only, "append") && l->n > SENDERS ? SENDERS : l->n;
	l->bytes = o->bytes ? o->bytes : 256;
	if (prepare(l, &e)) {
		struct report r;

		report_init(&r, o, "groups");
		report_fail(&r, "%s", e.msg);
		rv = report_end(&r);
	} else {
		rv = o->inflight || l->connected < l->n ? 0 : run(l, 1);
		rv |= run(l, o->inflight ? o->inflight : 64);
	}
	for (i = 0; l->devices && i < l->n; i++)
		device_release(&l->devices[i]);
	if (l->users)
		users_free(l->users, l->n);
	fleet_release(&l->fleet);
	servers_close(&l->servers);
	free(l->devices);
	free(l->messages);
	free(l->pool);
	free(l);
	return rv;
}
