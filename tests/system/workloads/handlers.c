/* Applications pass messages to a worker, and acknowledge them only when it is done. The worker's
 * queue is lost when the application ends, so those messages must be delivered again. */
#include "tests/system/world.h"

static struct job {
	unsigned generation; /* of the device when the event came; 0 if none did */
	bool handled, acknowledged;
} jobs[WORLD_DEVICES_MAX][MESSAGES_MAX];
/* The last event, and the generation that received it. */
static struct {
	uint64_t cursor;
	unsigned generation;
} last[WORLD_DEVICES_MAX];

static struct job *job_of(const struct device *d, const struct message *m)
{
	return &jobs[d->index][m - world.messages];
}

/* Within a callback, the acknowledgement is not durable on return. */
static void work(struct device *d, bool in_callback)
{
	bool durable;

	if (!device_is_up(d) || last[d->index].generation != d->generation)
		return;
	FOR_MESSAGES(m)
		job_of(d, m)->handled |= job_of(d, m)->generation == d->generation;
	durable = !CALL(d, quipu_acknowledge, last[d->index].cursor) && !in_callback;
	FOR_MESSAGES(m)
		job_of(d, m)->acknowledged |= durable && job_of(d, m)->generation == d->generation;
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	struct message *m = event->type == QUIPU_EVENT_MESSAGE ? message_of(event->message) : NULL;

	if (!m)
		return;
	if (job_of(d, m)->acknowledged)
		violation("%s got m%u again after acknowledging it", d->name, m->number);
	if (job_of(d, m)->generation)
		count("unacknowledged events repeated");
	job_of(d, m)->generation = last[d->index].generation = d->generation;
	last[d->index].cursor = event->cursor;
	if (world.phase == PHASE_FINISH)
		work(d, true);
}

static void step(void)
{
	work(&world.devices[random_below(world.n_devices)], false);
}

static void finish(void)
{
	FOR_DEVICES(d)
		work(d, false);
}

static void check(void)
{
	FOR_DEVICES(d) {
		FOR_MESSAGES(m) {
			const struct job *job = job_of(d, m);

			expect(job->handled || !job->generation || !m->on[d->index].rows ||
				       m->withdrawn || !device_is_active(d),
			       "%s has lost the unacknowledged event for m%u", d->name, m->number);
		}
	}
}

const struct workload handlers_workload = {
	.name = "handlers",
	.percent = 40,
	.step = step,
	.pause_us = 1 * SECONDS,
	.finish = finish,
	.check = check,
	.on_event = on_event,
};
