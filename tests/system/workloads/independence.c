/* Once the faults have ended, a message between friends arrives within seconds, whatever other
 * accounts have done or are doing. */
#include "tests/system/world.h"

#define RECOVERY_US (10 * SECONDS) /* for restarts and elections after the last fault */
#define BURST 36		   /* exceeds the engine's send window */

static struct message *probes[WORLD_DEVICES_MAX];

/* The devices of an account share its rate limit towards a recipient. */
static void check_backlog(const struct message *probe)
{
	FOR_MESSAGES(m)
		expect(m->to != probe->to || m->from->user != probe->from->user ||
			       !device_is_active(m->from) || !m->confirmed || m->withdrawn ||
			       m->delivery != QUIPU_DELIVERY_PENDING,
		       "m%u stays pending on %s, although both accounts are healthy", m->number,
		       m->from->name);
}

static void check_probes(void)
{
	ledger_read_timelines(); /* the event of an outcome is not repeated after a crash */
	FOR_DEVICES(from) {
		const struct message *m = probes[from->index];

		FOR_DEVICES(d)
			expect(!m || !(m->must_reach & BIT(d)) || m->on[d->index].event_us,
			       "m%u from %s does not reach %s, although both accounts are healthy",
			       m ? m->number : 0, from->name, d->name);
		if (m)
			check_backlog(m);
	}
}

static struct user *random_friend(const struct user *u)
{
	struct user *found = NULL;
	unsigned n = 0;

	FOR_USERS(other)
		if (u->friends & BIT(other) && one_in(++n))
			found = other;
	return found;
}

static void calm(void)
{
	struct device *busiest;

	task_sleep(RECOVERY_US);
	/* The first round has no deadline, because devices may still have to notice a dead
	 * connection, wait for a backoff, or send the conversation's backlog. */
	busiest = random_device(&world.users[random_below(2)]);
	FOR_DEVICES(d) {
		struct user *to = device_is_active(d) ? random_friend(d->user) : NULL;

		for (unsigned n = d == busiest ? BURST : 1; to && n && device_await_up(d); n--)
			probes[d->index] = message_send(d, to);
	}
	if (!eventually(check_probes))
		return;
	task_sleep(RECOVERY_US);
	FOR_DEVICES(d)
		if (probes[d->index])
			message_probe(d, probes[d->index]->to);
	task_sleep(PROBE_US);
}

const struct workload independence_workload = {
	.name = "independence",
	.percent = 100,
	.calm = calm,
};
