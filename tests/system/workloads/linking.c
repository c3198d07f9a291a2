/* Users link further devices, before and during the faults. A link that fails can leave a device
 * on the account's list that never publishes its prekeys. */
#include "tests/system/world.h"

#define LINKS_MAX 4
#define DEVICES_PER_USER 3

struct device *linking_add_device(struct user *u)
{
	static unsigned n_links;
	struct device *d;

	if (u->busy || u->erased || __builtin_popcount(devices_of(u)) >= DEVICES_PER_USER ||
	    n_links == LINKS_MAX || !(d = device_new(u)))
		return NULL;
	n_links++;
	u->busy = true;
	if (world.phase == PHASE_STORM && one_in(5))
		d->withheld = "PUT /v1/keys";
	if (account_link(d)) {
		count("devices linked");
	} else if (world.phase == PHASE_SETUP) {
		violation("%s cannot be linked, although there are no faults", d->name);
	} else {
		count("links that failed");
		device_switch_off(d);
		if (one_in(2))
			account_remove_leftovers(u);
		d = NULL;
	}
	u->busy = false;
	return d;
}

static void link_device(void)
{
	linking_add_device(random_user(NULL));
}

static void setup(void)
{
	for (uint64_t n = random_below(3); n; n--)
		link_device();
}

/* A device does not request a blocked account's undecryptable message, so it may get it only long
 * after it has sent its history. */
static bool was_held_by_block(const struct message *m, const struct device *d)
{
	return d->user->blocked & BIT(m->from->user) &&
	       m->on[d->linked_by->index].event_us > d->joined_us;
}

/* The primary device sends its history to a device that it has linked. convergence.c checks the
 * messages that arrived there undecryptable. */
static void check(void)
{
	FOR_DEVICES(d) {
		const struct device *source = d->linked_by;

		if (!source || !device_is_active(d) || !device_is_active(source))
			continue;
		FOR_MESSAGES(m)
			expect(!m->on[source->index].rows || !m->on[source->index].has_text ||
				       m->on[d->index].rows || m->on[d->index].placeholder ||
				       m->delivery < QUIPU_DELIVERY_SENT ||
				       m->queued_us > d->joined_us || m->overtakable ||
				       was_held_by_block(m, d),
			       "%s lacks m%u from the history of %s", d->name, m->number,
			       source->name);
	}
}

const struct workload linking_workload = {
	.name = "linking",
	.percent = 70,
	.setup = setup,
	.step = link_device,
	.pause_us = 8 * SECONDS,
	.check = check,
};
