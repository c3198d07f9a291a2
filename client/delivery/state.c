/* The state that all parts of the delivery engine share: its transitions, the stored counters and
 * the Lamport clock. */
#include "base/assert.h"
#include "client/delivery/engine_impl.h"

#include <stdio.h>

const char *delivery_state_name(enum delivery_state st)
{
	static const char *const name[] = { "idle", "dial", "hello", "catchup", "live", "stopped" };

	return (unsigned)st < sizeof name / sizeof name[0] ? name[st] : "?";
}

void delivery_emit(struct delivery_engine *eng, const struct delivery_event *ev)
{
	if (eng->cfg.event)
		eng->cfg.event(eng->cfg.arg, ev);
}

#define S(st) (1u << DELIVERY_##st)
static const uint8_t allowed_transitions[] = {
	[DELIVERY_IDLE] = S(DIAL) | S(STOPPED),
	[DELIVERY_DIAL] = S(HELLO) | S(IDLE) | S(STOPPED),
	[DELIVERY_HELLO] = S(CATCHUP) | S(IDLE) | S(STOPPED),
	[DELIVERY_CATCHUP] = S(LIVE) | S(IDLE) | S(STOPPED),
	[DELIVERY_LIVE] = S(IDLE) | S(STOPPED),
	[DELIVERY_STOPPED] = S(IDLE),
};
#undef S

void delivery_set_state(struct delivery_engine *eng, enum delivery_state st, const char *reason)
{
	struct delivery_event ev = { .type = DELIVERY_EV_STATE, .state = st };

	AN(allowed_transitions[eng->state] >> st & 1);
	eng->state = st;
	eng->since_us = delivery_now(eng);
	if (reason != eng->reason)
		snprintf(eng->reason, sizeof eng->reason, "%s", reason ? reason : "");
	ev.reason = eng->reason[0] ? eng->reason : NULL;
	delivery_emit(eng, &ev);
}

void delivery_stop(struct delivery_engine *eng, const char *reason)
{
	if (eng->state == DELIVERY_STOPPED)
		return;
	eng->want_close = eng->has_connection;
	delivery_set_state(eng, DELIVERY_STOPPED, reason);
}

void delivery_store_failed(struct delivery_engine *eng, const struct err *e)
{
	if (eng->err.code == 0)
		eng->err = *e;
	delivery_stop(eng, "store");
}

void delivery_disconnect(struct delivery_engine *eng, unsigned code, const char *reason)
{
	if (eng->want_close)
		return;
	eng->want_close = true;
	eng->send_close_code = code;
	snprintf(eng->reason, sizeof eng->reason, "%s", reason);
}

bool delivery_sync(struct delivery_engine *eng)
{
	struct err e;

	if (eng->err.code)
		return false;
	if (!eng->dirty)
		return true;
	if (eng->cfg.store->ops->sync(eng->cfg.store, &e)) {
		delivery_store_failed(eng, &e);
		return false;
	}
	eng->dirty = false;
	eng->sync_gen++;
	return true;
}

void delivery_observe_timestamps(struct delivery_engine *eng, uint64_t lamport, uint64_t stamp)
{
	uint64_t observed = lamport > stamp ? lamport : stamp;

	if (observed >= eng->meta.lamport && observed < WIRE_U_MAX)
		eng->meta.lamport = observed + 1;
}

void delivery_advance_clock(struct delivery_engine *eng, uint64_t lamport)
{
	delivery_observe_timestamps(eng, lamport, 0);
}

bool delivery_store_meta(struct delivery_engine *eng)
{
	struct err e;

	eng->dirty = true;
	if (eng->cfg.store->ops->meta(eng->cfg.store, &eng->meta, &e) == 0)
		return true;
	delivery_store_failed(eng, &e);
	return false;
}
