/* The hooks of libquipu's account module, which drive its background work. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/account/account.h"
#include "client/account/device_info.h"

#include <stdlib.h>

static void open_module(struct quipu *q)
{
	q->account_module = xcalloc(1, sizeof *q->account_module);
}

static void close_module(struct quipu *q)
{
	registration_discard(q->account_module);
	link_discard(q->account_module);
	free(q->account_module);
}

static void poll_module(struct quipu *q)
{
	monitor_poll(q);
	if (!runtime_wants_connection(q) || !runtime_caught_up(q))
		return;
	device_info_poll(q);
	devices_poll(q);
	snapshot_poll(q);
	settings_poll(q);
}

static uint64_t deadline_us(struct quipu *q)
{
	if (!runtime_wants_connection(q) || !runtime_caught_up(q))
		return monitor_deadline_us(q);
	return min_u64(
		min_u64(q->account_module->snapshot.check_us, q->account_module->devices.check_us),
		min_u64(monitor_deadline_us(q), settings_deadline_us(q)));
}

static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	monitor_restart(q, d->grant ? "" : registration_number(q->account_module));
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_RESIGNED)
		monitor_change_number(q, "");
	if (ev->type != SESSIONS_EV_RESTORED)
		return;
	monitor_on_new_log(q);
	settings_on_restore(q);
	snapshot_on_restore(q);
}

/* Other users cannot write to this device until its keys are published. */
static bool is_busy(struct quipu *q)
{
	const struct session_manager *m = q->sessions;
	unsigned status;

	return q->account_module->snapshot.running || q->account_module->monitor.running ||
	       runtime_is_replaying(q) || q->account_module->settings.fetching ||
	       monitor_deadline_us(q) <= clock_us(q->clock) || q->account_module->devices.running ||
	       (m && !sessions_published(m) && !sessions_unlisted(m) &&
		!sessions_publish_failures(m, &status));
}

const struct runtime_module account_module = {
	.open = open_module,
	.close = close_module,
	.poll = poll_module,
	.deadline_us = deadline_us,
	.on_new_device = on_new_device,
	.on_sessions = on_sessions,
	.on_replay = settings_on_replay,
	.busy = is_busy,
};
