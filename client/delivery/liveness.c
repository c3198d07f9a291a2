/* Detects that the client's connection to the gateway is dead although neither side has closed it.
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
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/delivery/engine_impl.h"

#define US_PER_MS 1000ull
#define HEARTBEAT_S 60	       /* default; the welcome frame may override it */
#define SLOWEST_BYTES_PER_MS 8 /* 64 kbit/s */
#define DOUBLINGS_MAX 4
#define LATE_TICK_MS 1000

struct liveness {
	uint64_t received_us, sent_us; /* times of the last input and the last frame sent */
	uint64_t heartbeat_us;	       /* idle interval before a ping */
	uint64_t waiting_us;	       /* since when responses are outstanding, or 0 */
	uint64_t ping_us;	       /* time of a ping that no input has followed, or 0 */
	uint64_t last_id;	       /* of the last request sent */
	uint64_t largest_frame;	       /* bytes; 0 if the gateway is known to have all requests */
	uint64_t timed_id, timed_us;   /* the last hello or ping, and when it was sent */
	uint64_t round_trip_us;	       /* of the last one that got a response */
	unsigned timeouts;	       /* doublings of the timeout; kept across connections */
	bool extended;		       /* the current ping's timeout was restarted */
	bool dead;		       /* see delivery_connection_is_dead() */
};

void liveness_open(struct delivery_engine *eng)
{
	eng->liveness = xcalloc(1, sizeof *eng->liveness);
}

void liveness_on_dial(struct delivery_engine *eng)
{
	eng->liveness->dead = false;
}

void liveness_on_upgrade(struct delivery_engine *eng)
{
	*eng->liveness = (struct liveness){ .received_us = delivery_now(eng),
					    .sent_us = delivery_now(eng),
					    .heartbeat_us = HEARTBEAT_S * 1000 * US_PER_MS,
					    .timeouts = eng->liveness->timeouts };
}

static bool is_established(const struct delivery_engine *eng, uint64_t now)
{
	return eng->state == DELIVERY_LIVE &&
	       now - eng->since_us >= DELIVERY_LIVE_RESET_MS * US_PER_MS;
}

static void start_waiting(struct delivery_engine *eng, uint64_t now)
{
	if (eng->liveness->waiting_us)
		return;
	eng->liveness->waiting_us = now;
	if (is_established(eng, now))
		eng->liveness->timeouts = 0;
}

static void start_ping(struct delivery_engine *eng, uint64_t now)
{
	start_waiting(eng, now);
	eng->liveness->ping_us = now;
	eng->ping_due = true;
}

void liveness_on_sent(struct delivery_engine *eng, const struct wire *w, size_t size)
{
	struct liveness *l = eng->liveness;

	l->sent_us = delivery_now(eng);
	if (!wire_has(w, W_ID) || w->u[W_T] == WIRE_PONG)
		return;
	start_waiting(eng, l->sent_us);
	l->last_id = w->u[W_ID];
	l->largest_frame = max_u64(l->largest_frame, size);
	if (w->u[W_T] == WIRE_HELLO || w->u[W_T] == WIRE_PING) {
		l->timed_id = l->last_id;
		l->timed_us = l->sent_us;
	}
}

void liveness_on_input(struct delivery_engine *eng)
{
	eng->liveness->received_us = delivery_now(eng);
	eng->liveness->ping_us = 0;
	eng->liveness->extended = false;
}

void liveness_on_frame(struct delivery_engine *eng, const struct wire *w)
{
	struct liveness *l = eng->liveness;
	uint64_t id = w->u[W_T] == WIRE_PING ? 0 : wire_u(w, W_ID);

	if (w->u[W_T] == WIRE_WELCOME && wire_u(w, W_HEARTBEAT))
		l->heartbeat_us = w->u[W_HEARTBEAT] * 1000 * US_PER_MS;
	if (id && id == l->timed_id)
		l->round_trip_us = min_u64(l->received_us - l->timed_us,
					   DELIVERY_DIAL_MS * US_PER_MS);
	/* Frames arrive in order, so the gateway has also received all earlier requests. */
	if (id == l->last_id)
		l->largest_frame = 0;
	if (!l->largest_frame && eng->state == DELIVERY_LIVE && !inbox_is_fetching(eng) &&
	    !outbox_in_flight(eng))
		l->waiting_us = 0;
}

static uint64_t timeout_us(const struct liveness *l)
{
	uint64_t ms = DELIVERY_PONG_MS + l->largest_frame / SLOWEST_BYTES_PER_MS;

	return (ms * US_PER_MS + 2 * l->round_trip_us) << l->timeouts;
}

uint64_t liveness_deadline_us(const struct delivery_engine *eng)
{
	const struct liveness *l = eng->liveness;
	uint64_t heartbeat_us = min_u64(l->received_us, l->sent_us) + l->heartbeat_us;

	if (l->ping_us)
		return l->ping_us + timeout_us(l);
	if (!l->waiting_us)
		return heartbeat_us;
	return min_u64(heartbeat_us,
		       max_u64(l->waiting_us, l->received_us) + DELIVERY_PROBE_MS * US_PER_MS);
}

void liveness_tick(struct delivery_engine *eng)
{
	struct liveness *l = eng->liveness;
	uint64_t now = delivery_now(eng), deadline = liveness_deadline_us(eng);

	if (now < deadline)
		return;
	if (!l->ping_us) {
		start_ping(eng, now);
	} else if (now >= deadline + LATE_TICK_MS * US_PER_MS && !l->extended) {
		/* This process was not running, so the response may be waiting to be read. */
		l->extended = true;
		l->ping_us = now;
	} else {
		l->timeouts += l->timeouts < DOUBLINGS_MAX;
		l->dead = true;
		delivery_disconnect(eng, 1000, "ping timed out");
	}
}

void delivery_check_connection(struct delivery_engine *eng)
{
	bool in_session = eng->state == DELIVERY_CATCHUP || eng->state == DELIVERY_LIVE;

	if (in_session && !eng->liveness->ping_us)
		start_ping(eng, delivery_now(eng));
}

bool delivery_connection_is_dead(const struct delivery_engine *eng)
{
	return eng->liveness->dead;
}
