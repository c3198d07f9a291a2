/* A linked device is removed by the primary device, or logs out. Sometimes it is linked again,
 * which keeps its history and its queued messages. The remaining devices must agree on a state key
 * that it did not have. */
#include "tests/system/world.h"

static struct buf stolen_keys;

static bool has_stopped(void *arg)
{
	struct device *d = arg;

	return device_is_up(d) && quipu_state(d->q, NULL) == QUIPU_STATE_STOPPED;
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *u = d ? d->user : NULL;

	if (!d || d == u->primary || u->busy || !d->q->sessions)
		return;
	u->busy = true;
	sessions_state_key(d->q->sessions, buf_extend(&stolen_keys, PRIM_KEY));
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

static void check(void)
{
	FOR_DEVICES(d) {
		const struct device *primary = d->user->primary;
		uint8_t key[PRIM_KEY], expected[PRIM_KEY];

		if (!stolen_keys.len || !device_is_active(d) || !device_is_up(d) ||
		    !d->q->sessions || !device_is_up(primary) || !primary->q->sessions)
			continue;
		sessions_state_key(d->q->sessions, key);
		sessions_state_key(primary->q->sessions, expected);
		expect(!memcmp(key, expected, sizeof key), "%s lacks the state key", d->name);
		expect(!memmem(stolen_keys.data, stolen_keys.len, key, sizeof key),
		       "a removed device knows the state key of %s", d->name);
	}
}

const struct workload removal_workload = {
	.name = "removal",
	.percent = 35,
	.step = step,
	.pause_us = 4 * SECONDS,
	.check = check,
};
