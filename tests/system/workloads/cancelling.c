/* Users cancel pending messages, both long after queueing them and while they are in flight. */
#include "tests/system/world.h"

static struct message *random_pending(void)
{
	struct message *found = NULL;
	unsigned n = 0;

	FOR_MESSAGES(m)
		if (m->delivery == QUIPU_DELIVERY_PENDING && device_is_active(m->from) &&
		    one_in(++n))
			found = m;
	return found;
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct message *m = one_in(2) ? random_pending() : NULL;

	if (!m && d) {
		m = message_send(d, random_user(d->user));
		task_sleep(random_below(2 * world.config.conn_max_us));
	}
	if (m)
		message_cancel(m);
}

const struct workload cancelling_workload = {
	.name = "cancelling",
	.percent = 35,
	.step = step,
	.pause_us = 1500 * MS,
};
