/* Users write to an account that cannot take messages, because it has no prekeys or has filled its
 * own mailbox. They must see why the messages wait, and must be able to cancel them. */
#include "tests/system/world.h"
#include "base/proto/message_class.h"
#include "services/command.h"

#include <string.h>

#define BURST_MAX 40 /* exceeds the engine's send window */
#define BURSTS_MAX 6

static struct user *stuck;
static unsigned in_flight, overtaken;

static void on_filler_stored(struct router_call *call, int err, const struct fsm_result *res)
{
	/* The fillers exceed the send window, so a change of the leader can make some too old. */
	if (!err && res->status == ST_SETTLED)
		overtaken++;
	else if (err || (res->status && res->status != ST_MAILBOX_FULL))
		violation("cannot fill a mailbox: error %d, status %d", err, err ? 0 : res->status);
	router_free(call->router, call);
	in_flight--;
}

static bool fillers_are_stored(void *arg)
{
	(void)arg;
	return !in_flight;
}

/* Proposes the owner's notes to itself directly, which is much faster than through a session. */
static void fill_mailbox(const struct device *d, uint32_t device)
{
	struct router *router = &world.cluster.nodes[1].route;

	for (uint64_t seq = 1; seq <= MAILBOX_RECORDS_MAX + overtaken; seq++) {
		struct router_call *call = router_alloc(router);

		AN(call);
		call->cmd = (struct cmd){ .type = CMD_SEND,
					  .send = { .to = d->user->id,
						    .from = d->user->id,
						    .device = device,
						    .cls = CLASS_MESSAGE,
						    .seq = 1000 + seq } };
		call->id = d->user->id;
		call->cb = on_filler_stored;
		AZ(router_propose(router, call));
		if (++in_flight < 500 && seq < MAILBOX_RECORDS_MAX)
			continue;
		sim_cluster_poll(&world.cluster, 1);
		AN(task_until(fillers_are_stored, NULL, PATIENCE_US));
	}
}

static bool mailbox_is_full;

static void configure(void)
{
	mailbox_is_full = one_in(4);
	if (!mailbox_is_full)
		return;
	/* Filling it is the most expensive part of any seed. */
	world.config.nodes = world_has(&server_faults_workload) ? world.config.nodes : 1;
	world.config.node.retention.period_ms = 600000;
}

static void setup(void)
{
	struct device *d = account_new_scripted(mailbox_is_full);
	uint32_t device = quipu_account(d->q)->device;

	stuck = d->user;
	count(mailbox_is_full ? "recipients with a full mailbox" : "recipients without prekeys");
	FOR_USERS(u)
		if (!u->scripted)
			account_name_contact(d, u);
	AWAIT(d, quipu_sync);
	device_switch_off(d);
	if (mailbox_is_full)
		fill_mailbox(d, device);
}

static void step(void)
{
	static unsigned bursts;
	struct device *d = random_device(NULL);

	if (!d || bursts++ >= BURSTS_MAX)
		return;
	for (uint64_t n = 1 + random_below(one_in(4) ? BURST_MAX : 3); n && device_is_up(d); n--)
		message_send(d, stuck);
}

/* Every device then has a stuck message while the latency between friends is checked. */
static void calm(void)
{
	FOR_DEVICES(d)
		if (!d->user->scripted && device_is_active(d) && device_await_up(d))
			message_send(d, stuck);
}

static void check_reasons(void)
{
	ledger_read_timelines();
	FOR_MESSAGES(m)
		expect(m->to != stuck || m->delivery != QUIPU_DELIVERY_PENDING ||
			       !m->on[m->from->index].rows || m->withdrawn || m->waiting[0],
		       "%s does not show why m%u waits", m->from->name, m->number);
}

static void finish(void)
{
	if (!eventually(check_reasons))
		return;
	FOR_MESSAGES(m)
		if (m->to == stuck && m->delivery == QUIPU_DELIVERY_PENDING &&
		    device_is_active(m->from) && m->on[m->from->index].rows) {
			count("waiting: %s", m->waiting);
			m->confirmed = true; /* its row exists */
			message_cancel(m);
		}
}

const struct workload stuck_recipients_workload = {
	.name = "stuck_recipients",
	.percent = 35,
	.configure = configure,
	.setup = setup,
	.step = step,
	.pause_us = 4 * SECONDS,
	.steps_in_calm = true,
	.calm = calm,
	.finish = finish,
};
