/* Devices are killed or lose power, at once or at one of their next writes. */
#include "tests/system/world.h"

static void step(void)
{
	/* The newest device is often in the middle of its registration or link. */
	struct device *d =
		&world.devices[one_in(4) ? world.n_devices - 1 : random_below(world.n_devices)];
	bool power_failure = one_in(2);

	if (!device_is_up(d) || d->user->scripted)
		return;
	count(power_failure ? "device fault: power failure" : "device fault: kill");
	if (one_in(4))
		sqlite_sim_crash(d->disk, power_failure);
	else
		sqlite_sim_crash_at(d->disk, 1 + random_below(PICK(20, 100, 500)), power_failure);
}

const struct workload crashes_workload = {
	.name = "crashes",
	.percent = 60,
	.step = step,
	.pause_us = 1500 * MS,
};
