/* A device is switched off for days, while others write to its account. Within the TTL it must
 * receive everything. After the TTL, it must get the missed messages from the account's other
 * devices. If none has a message, it must show a gap, and the sender must be told.
 *
 * The device may have just been linked. linking.c then checks that it gets the history. */
#include "tests/system/world.h"

#include <string.h>

#define TTL_US (30 * DAYS)
#define RETENTION_US (3 * MINUTES) /* lets the shards seal, scan and trim their segments */

static struct device *absent;
/* The numbers of the first message that was sent during the absence, and after the TTL. */
static unsigned first_missable, first_kept;
static bool within_ttl;
static uint64_t gap_end, earlier_gap_end; /* the last inbox number that is shown as missing */

static void configure(void)
{
	world.config.node.retention.period_ms = 20000;
}

static void write_to(struct user *u, unsigned n)
{
	while (n--) {
		struct device *d = random_device(NULL);

		if (d && d->user->friends & BIT(u))
			message_send(d, u);
		else if (d && d->user == u)
			CALL(d, quipu_set_pinned, random_user(u)->id, one_in(2));
	}
}

static void note_gap(struct device *d, const struct quipu_message *row)
{
	(void)d;
	if (row->kind == QUIPU_MESSAGE_GAP && row->gap_end > gap_end)
		gap_end = row->gap_end;
}

static struct device *choose_device(void)
{
	struct user *u = &world.users[random_below(2)];
	struct device *d = world_has(&linking_workload) && one_in(2) ? linking_add_device(u) : NULL;

	if (!d)
		return random_device(u);
	count("absences of a new device");
	return d;
}

static void finish(void)
{
	uint64_t away_us = PICK(DAYS, 20 * DAYS, 31 * DAYS, 45 * DAYS);
	unsigned first = world.n_messages;

	if (!eventually(ledger_check))
		return;
	absent = choose_device();
	device_each_message(absent, note_gap);
	earlier_gap_end = gap_end;
	device_switch_off(absent);
	write_to(absent->user, 12);
	task_sleep(20 * SECONDS);
	trace("%llu days pass", away_us / DAYS);
	count(away_us > TTL_US ? "absences beyond the TTL" : "absences within the TTL");
	sim_skip(&world.cluster.sim, away_us);
	within_ttl = away_us <= TTL_US;
	if (!within_ttl) {
		first_missable = first + 1;
		first_kept = world.n_messages + 1;
		ledger_exempt_device(absent, "the device was away beyond the TTL");
	}
	task_sleep(RETENTION_US);
	write_to(absent->user, 8);
	task_sleep(random_below(10 * SECONDS));
	device_start(absent);
}

static void check(void)
{
	if (!absent || !device_is_up(absent))
		return;
	device_each_message(absent, note_gap);
	if (within_ttl) {
		expect(gap_end == earlier_gap_end, "%s shows a gap after an absence within the TTL",
		       absent->name);
		return;
	}
	FOR_MESSAGES(m) {
		bool held = false;

		if (m->number < first_missable || m->number >= first_kept ||
		    m->to != absent->user || m->on[absent->index].rows ||
		    m->delivery < QUIPU_DELIVERY_SENT)
			continue;
		FOR_DEVICES(d)
			held |= d->user == absent->user && device_is_active(d) &&
				m->on[d->index].rows;
		expect(!held, "%s does not get m%u from its other devices", absent->name,
		       m->number);
		expect(gap_end > earlier_gap_end, "%s has missed m%u, and shows no gap",
		       absent->name, m->number);
		expect(held || !device_is_active(m->from) || !strcmp(m->problem, "unconfirmed"),
		       "m%u has expired on the server, and %s is not told", m->number,
		       m->from->name);
	}
}

const struct workload absence_workload = {
	.name = "absence",
	.percent = 20,
	.configure = configure,
	.finish = finish,
	.check = check,
};
