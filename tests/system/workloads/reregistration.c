/* A user registers the same number on a new device, which replaces all earlier ones. */
#include "tests/system/world.h"

#include <string.h>

#define REGISTRATIONS_MAX 2

/* When each user last finished registering again, or UINT64_MAX meanwhile. */
static uint64_t registered_us[USERS_MAX];

static void step(void)
{
	static unsigned n;
	struct user *u = n < REGISTRATIONS_MAX && world.n_devices < WORLD_DEVICES_MAX ?
				 account_pick_expendable() :
				 NULL;
	uint32_t old = u ? devices_of(u) : 0;

	if (!u)
		return;
	n++;
	count("numbers registered again");
	FOR_DEVICES(d)
		if (old & BIT(d))
			device_retire(d);
	registered_us[u->index] = UINT64_MAX;
	u->reregistering = true;
	CALL_WORKLOADS(on_reregistering, u);
	account_register(device_new(u));
	u->reregistering = false;
	registered_us[u->index] = now_us();
	FOR_DEVICES(d)
		if (old & BIT(d))
			device_switch_off(d);
	u->busy = false;
}

/* The account has no device between the removal of the old ones and the new device list. */
static bool explains(const struct message *m)
{
	return m->to && m->queued_us < registered_us[m->to->index] &&
	       !strcmp(m->problem, "no-keys");
}

const struct workload reregistration_workload = {
	.name = "reregistration",
	.percent = 25,
	.step = step,
	.pause_us = 6 * SECONDS,
	.explains = explains,
};
