/* Detects a connection that is dead although neither side has closed it.
 *
 * The engine is waiting from the time it sends a request until the gateway has responded to all
 * requests. After DELIVERY_PROBE_MS without input while waiting, it pings. The gateway does not
 * involve a shard in its response, so a slow commit is not mistaken for a dead connection. Any
 * input shows that the connection works. If there is none before the ping times out, the engine
 * abandons the connection. An engine that is not waiting pings only once per heartbeat interval.
 *
 * The timeout grows with the round-trip time, and with the size of a frame that may still be ahead
 * of the ping. For links that are slower than these estimates, it doubles each time it expires, as
 * TCP's retransmission timer does (RFC 6298, 5.5), so that the work eventually gets through. */
#include "base/minmax.h"
#include "client/delivery/engine_impl.h"

#define US_PER_MS 1000ull
#define HEARTBEAT_S 60	       /* default; the welcome frame may override it */
#define SLOWEST_BYTES_PER_MS 8 /* 64 kbit/s */
#define DOUBLINGS_MAX 4
#define LATE_TICK_MS 1000

void liveness_on_upgrade(struct delivery_engine *c)
{
	c->liveness = (struct liveness){ .received_us = delivery_now(c),
					 .sent_us = delivery_now(c),
					 .heartbeat_us = HEARTBEAT_S * 1000 * US_PER_MS,
					 .timeouts = c->liveness.timeouts };
}

static bool is_established(const struct delivery_engine *c, uint64_t now)
{
	return c->state == DELIVERY_LIVE && now - c->since_us >= DELIVERY_LIVE_RESET_MS * US_PER_MS;
}

static void start_waiting(struct delivery_engine *c, uint64_t now)
{
	if (c->liveness.waiting_us)
		return;
	c->liveness.waiting_us = now;
	if (is_established(c, now))
		c->liveness.timeouts = 0;
}

static void start_ping(struct delivery_engine *c, uint64_t now)
{
	start_waiting(c, now);
	c->liveness.ping_us = now;
	c->ping_due = true;
}

void liveness_on_sent(struct delivery_engine *c, const struct wire *w, size_t size)
{
	struct liveness *l = &c->liveness;

	l->sent_us = delivery_now(c);
	if (!wire_has(w, W_ID) || w->u[W_T] == WIRE_PONG)
		return;
	start_waiting(c, l->sent_us);
	l->last_id = w->u[W_ID];
	l->largest_frame = max_u64(l->largest_frame, size);
	if (w->u[W_T] == WIRE_HELLO || w->u[W_T] == WIRE_PING) {
		l->timed_id = l->last_id;
		l->timed_us = l->sent_us;
	}
}

void liveness_on_input(struct delivery_engine *c)
{
	c->liveness.received_us = delivery_now(c);
	c->liveness.ping_us = 0;
	c->liveness.extended = false;
}

void liveness_on_frame(struct delivery_engine *c, const struct wire *w)
{
	struct liveness *l = &c->liveness;
	uint64_t id = w->u[W_T] == WIRE_PING ? 0 : wire_u(w, W_ID);

	if (w->u[W_T] == WIRE_WELCOME && wire_u(w, W_HEARTBEAT))
		l->heartbeat_us = w->u[W_HEARTBEAT] * 1000 * US_PER_MS;
	if (id && id == l->timed_id)
		l->round_trip_us = min_u64(l->received_us - l->timed_us,
					   DELIVERY_DIAL_MS * US_PER_MS);
	/* Frames arrive in order, so the gateway has also received all earlier requests. */
	if (id == l->last_id)
		l->largest_frame = 0;
	if (!l->largest_frame && c->state == DELIVERY_LIVE && !c->inbox.n_fetch &&
	    !outbox_in_flight(c))
		l->waiting_us = 0;
}

static uint64_t timeout_us(const struct liveness *l)
{
	uint64_t ms = DELIVERY_PONG_MS + l->largest_frame / SLOWEST_BYTES_PER_MS;

	return (ms * US_PER_MS + 2 * l->round_trip_us) << l->timeouts;
}

uint64_t liveness_deadline_us(const struct delivery_engine *c)
{
	const struct liveness *l = &c->liveness;
	uint64_t heartbeat_us = min_u64(l->received_us, l->sent_us) + l->heartbeat_us;

	if (l->ping_us)
		return l->ping_us + timeout_us(l);
	if (!l->waiting_us)
		return heartbeat_us;
	return min_u64(heartbeat_us,
		       max_u64(l->waiting_us, l->received_us) + DELIVERY_PROBE_MS * US_PER_MS);
}

void liveness_tick(struct delivery_engine *c)
{
	struct liveness *l = &c->liveness;
	uint64_t now = delivery_now(c), deadline = liveness_deadline_us(c);

	if (now < deadline)
		return;
	if (!l->ping_us) {
		start_ping(c, now);
	} else if (now >= deadline + LATE_TICK_MS * US_PER_MS && !l->extended) {
		/* This process was not running, so the response may be waiting to be read. */
		l->extended = true;
		l->ping_us = now;
	} else {
		l->timeouts += l->timeouts < DOUBLINGS_MAX;
		l->dead = true;
		delivery_disconnect(c, 1000, "ping timed out");
	}
}

void delivery_check_connection(struct delivery_engine *c)
{
	bool in_session = c->state == DELIVERY_CATCHUP || c->state == DELIVERY_LIVE;

	if (in_session && !c->liveness.ping_us)
		start_ping(c, delivery_now(c));
}

bool delivery_connection_is_dead(const struct delivery_engine *c)
{
	return c->liveness.dead;
}
