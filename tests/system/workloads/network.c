/* Devices lose their network, with or without noticing it. */
#include "tests/system/world.h"

#define OUTAGE_MAX_US (15 * SECONDS)
#define DETECTION_US (10 * SECONDS) /* the heartbeat alone would take up to 65 s */

static unsigned state_changes[WORLD_DEVICES_MAX];

static void step(void)
{
	struct device *d = &world.devices[random_below(world.n_devices)];

	if (d->user->scripted)
		return;
	d->offline = one_in(2);
	d->silenced = !d->offline && one_in(2);
	trace("%s: %s", d->name, d->offline ? "has no network" : "has a half-open connection");
	count("device fault: %s", d->offline  ? "offline" :
				  d->silenced ? "all packets dropped" :
						"half-open connection");
	if (d->conn && d->offline)
		sim_conn_break(&world.cluster, d->conn);
	else if (d->conn)
		sim_conn_silence(d->conn);
	if (d->offline || d->silenced)
		task_sleep(random_below(OUTAGE_MAX_US));
	d->offline = d->silenced = false;
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	state_changes[d->index] += event->type == QUIPU_EVENT_STATE;
}

/* Checks that a half-open connection is given up soon after a request or a wake-up. The engine is
 * more patient after recent trouble, so the connection must first work for a while. */
static void finish(void)
{
	struct device *d = random_device(NULL);
	unsigned changes, generation;
	bool wake_up = one_in(2);

	if (!d || quipu_state(d->q, NULL) != QUIPU_STATE_ONLINE)
		return;
	changes = state_changes[d->index];
	generation = d->generation;
	quipu_check_connection(d->q); /* measures the round-trip time again */
	task_sleep(DELIVERY_LIVE_RESET_MS * MS);
	if (changes != state_changes[d->index] || generation != d->generation || !d->conn)
		return;
	count("half-open connection timed after a %s", wake_up ? "wake-up" : "request");
	sim_conn_silence(d->conn);
	if (wake_up)
		quipu_check_connection(d->q);
	else
		quipu_watch_presence(d->q, &d->user->id, 1);
	task_sleep(DETECTION_US);
	if (changes == state_changes[d->index] && generation == d->generation)
		violation("%s still uses a half-open connection", d->name);
}

const struct workload network_workload = {
	.name = "network",
	.percent = 50,
	.step = step,
	.pause_us = 2 * SECONDS,
	.finish = finish,
	.on_event = on_event,
};
