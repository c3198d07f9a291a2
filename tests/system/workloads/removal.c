/* A linked device is removed by the primary device, or logs out. Sometimes it is linked again,
 * which keeps its history and its queued messages. */
#include "tests/system/world.h"

static bool has_stopped(void *arg)
{
	struct device *d = arg;

	return device_is_up(d) && quipu_state(d->q, NULL) == QUIPU_STATE_STOPPED;
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *u = d ? d->user : NULL;

	if (!d || d == u->primary || u->busy)
		return;
	u->busy = true;
	device_retire(d);
	count("devices removed");
	if (one_in(3) && !AWAIT(d, quipu_logout))
		count("devices logged out");
	account_remove_leftovers(u);
	if (!task_until(has_stopped, d, PATIENCE_US))
		violation("%s does not notice that it was removed", d->name);
	if (one_in(2) && account_link(d))
		count("removed devices linked again");
	else
		device_switch_off(d);
	u->busy = false;
}

const struct workload removal_workload = {
	.name = "removal",
	.percent = 35,
	.step = step,
	.pause_us = 4 * SECONDS,
};
