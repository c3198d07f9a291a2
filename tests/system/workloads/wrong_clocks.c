/* The wall clocks of devices are wrong by seconds or by years, and jump when they are set. */
#include "tests/system/world.h"

#include <inttypes.h>
#include <string.h>

#define HOUR_MS 3600000ull
#define RESEND_WINDOW_MS (60 * 24 * 3600000ll)

static struct device_clock {
	struct clock clock;
	int64_t offset_ms;
	uint64_t leap_us; /* when it was last set beyond the resend window */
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
	if (clocks[d->index].offset_ms > RESEND_WINDOW_MS)
		clocks[d->index].leap_us = now_us();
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

/* A sender cannot distinguish such a leap from a server that lies about the time (decision 65). */
static void on_event(struct device *d, const struct quipu_event *event)
{
	static uint32_t undecryptable[MESSAGES_MAX + 1]; /* devices of other accounts */
	const struct quipu_message *row = event->message;

	if (!row || (row->kind != QUIPU_MESSAGE_UNDECRYPTABLE && !row->problem[0]))
		return;
	FOR_MESSAGES(m) {
		if (memcmp(m->mid, row->mid, sizeof m->mid))
			continue;
		if (row->kind == QUIPU_MESSAGE_UNDECRYPTABLE && d->user != m->from->user)
			undecryptable[m->number] |= BIT(d);
		if (m->queued_us < clocks[m->from->index].leap_us &&
		    !strcmp(m->problem, "not-resent"))
			message_exempt(m, undecryptable[m->number],
				       "not resent after a leap of the clock");
	}
}

const struct workload wrong_clocks_workload = {
	.name = "wrong_clocks",
	.percent = 30,
	.step = step,
	.pause_us = 5 * SECONDS,
	.on_event = on_event,
	.on_open = on_open,
};
