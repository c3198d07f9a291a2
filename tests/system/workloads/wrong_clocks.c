/* The wall clocks of devices are wrong by seconds or by years, and jump when they are set. */
#include "tests/system/world.h"

#include <inttypes.h>
#include <string.h>

#define HOUR_MS 3600000ull
#define RESEND_WINDOW_MS (60 * 24 * 3600000ll)

static struct device_clock {
	struct clock clock;
	int64_t offset_ms;
	bool leapt; /* it has been ahead by more than the resend window */
} clocks[WORLD_DEVICES_MAX];

static struct {
	int64_t too_old_ms; /* the offset from which its sender takes it for too old to resend */
	bool aged;	    /* that offset has been reached */
	uint32_t undecryptable; /* devices of other accounts */
} messages[MESSAGES_MAX + 1];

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
	clocks[d->index].leapt |= clocks[d->index].offset_ms >= RESEND_WINDOW_MS;
	FOR_MESSAGES(m)
		if (m->from == d && clocks[d->index].offset_ms >= messages[m->number].too_old_ms)
			messages[m->number].aged = true;
	trace("%s: its clock is off by %" PRId64 " s", d->name, clocks[d->index].offset_ms / 1000);
	count("device fault: clock set");
}

static void on_open(struct device *d, struct runtime_config *config)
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

static void on_send(struct message *m)
{
	int64_t offset_ms = clocks[m->from->index].offset_ms;

	messages[m->number].too_old_ms = (offset_ms > 0 ? offset_ms : 0) + RESEND_WINDOW_MS;
}

/* A sender cannot distinguish such a leap from a server that lies about the time (decision 65). */
bool is_not_resent_after_leap(const struct device *d, const struct quipu_message *row)
{
	return clocks[d->index].leapt && !strcmp(row->problem, "not-resent");
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	const struct quipu_message *row = event->message;

	if (!row || (row->kind != QUIPU_MESSAGE_UNDECRYPTABLE && !row->problem[0]))
		return;
	FOR_MESSAGES(m) {
		if (row->control && is_not_resent_after_leap(d, row) &&
		    !memcmp(m->mid, row->target.mid, sizeof m->mid)) {
			m->control_lost = true;
			count("exempt: control not resent after a leap");
		}
		if (memcmp(m->mid, row->mid, sizeof m->mid))
			continue;
		if (row->kind == QUIPU_MESSAGE_UNDECRYPTABLE && d->user != m->from->user)
			messages[m->number].undecryptable |= BIT(d);
		if (messages[m->number].aged && !strcmp(m->problem, "not-resent"))
			message_exempt(m,
				       m->predates_restore ? ~devices_of(m->from->user) :
							     messages[m->number].undecryptable,
				       "not resent after a leap of the clock");
	}
}

const struct workload wrong_clocks_workload = {
	.name = "wrong_clocks",
	.percent = 30,
	.step = step,
	.pause_us = 5 * SECONDS,
	.on_event = on_event,
	.on_send = on_send,
	.on_open = on_open,
};
