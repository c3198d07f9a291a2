/* The wall clocks of devices are wrong by seconds or by years, and jump when they are set. */
#include "tests/system/world.h"

#include <inttypes.h>

#define HOUR_MS 3600000ull

static struct device_clock {
	struct clock clock;
	int64_t offset_ms;
} clocks[WORLD_DEVICES_MAX];

static uint64_t mono_us(struct clock *clock)
{
	(void)clock;
	return clock_us(&world.cluster.sim.clock);
}

static uint64_t wall_ms(struct clock *clock)
{
	return clock_wall_ms(&world.cluster.sim.clock) +
	       (uint64_t)container_of(clock, struct device_clock, clock)->offset_ms;
}

static void set_clock(const struct device *d)
{
	int64_t error_ms = (int64_t)random_below(
		PICK(1, 1, 60000, 24 * HOUR_MS, 24 * HOUR_MS, 1000 * 24 * HOUR_MS));

	if (d->user->scripted)
		return;
	clocks[d->index].offset_ms = one_in(2) ? error_ms : -error_ms;
	trace("%s: its clock is off by %" PRId64 " s", d->name, clocks[d->index].offset_ms / 1000);
	count("device fault: clock set");
}

static void on_open(struct device *d, struct core_config *config)
{
	config->clock = &clocks[d->index].clock;
	if (!config->clock->wall_ms)
		set_clock(d);
	*config->clock = (struct clock){ .mono_us = mono_us, .wall_ms = wall_ms };
}

static void step(void)
{
	set_clock(&world.devices[random_below(world.n_devices)]);
}

const struct workload wrong_clocks_workload = {
	.name = "wrong_clocks",
	.percent = 30,
	.step = step,
	.pause_us = 5 * SECONDS,
	.on_open = on_open,
};
