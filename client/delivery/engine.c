/* The connection state machine of the client engine, its timers, and the dispatch of frames.
 * client/delivery/engine.h documents the interface. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/minmax.h"
#include "client/delivery/engine_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define US_PER_MS 1000ull

const char *delivery_state_name(enum delivery_state st)
{
	static const char *const name[] = { "idle", "dial", "hello", "catchup", "live", "stopped" };

	return (unsigned)st < sizeof name / sizeof name[0] ? name[st] : "?";
}

/* ---- states --------------------------------------------------------------- */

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

void delivery_set_state(struct delivery_engine *c, enum delivery_state st, const char *reason)
{
	struct delivery_event ev = { .type = DELIVERY_EV_STATE, .state = st };

	AN(allowed_transitions[c->state] >> st & 1);
	c->state = st;
	c->since_us = delivery_now(c);
	if (reason != c->reason)
		snprintf(c->reason, sizeof c->reason, "%s", reason ? reason : "");
	ev.reason = c->reason[0] ? c->reason : NULL;
	if (c->cfg.event)
		c->cfg.event(c->cfg.arg, &ev);
}

void delivery_stop(struct delivery_engine *c, const char *reason)
{
	if (c->state == DELIVERY_STOPPED)
		return;
	c->want_close = c->has_connection;
	delivery_set_state(c, DELIVERY_STOPPED, reason);
}

void delivery_store_failed(struct delivery_engine *c, const struct err *e)
{
	if (c->err.code == 0)
		c->err = *e;
	delivery_stop(c, "store");
}

void delivery_disconnect(struct delivery_engine *c, unsigned code, const char *reason)
{
	if (c->want_close)
		return;
	c->want_close = true;
	c->send_close_code = code;
	snprintf(c->reason, sizeof c->reason, "%s", reason);
}

bool delivery_sync(struct delivery_engine *c)
{
	struct err e;

	if (c->err.code)
		return false;
	if (!c->dirty)
		return true;
	if (c->cfg.store->ops->sync(c->cfg.store, &e)) {
		delivery_store_failed(c, &e);
		return false;
	}
	c->dirty = false;
	c->sync_gen++;
	return true;
}

void delivery_observe_timestamps(struct delivery_engine *c, uint64_t lamport, uint64_t stamp)
{
	uint64_t observed = lamport > stamp ? lamport : stamp;

	if (observed >= c->lamport && observed < WIRE_U_MAX)
		c->lamport = observed + 1;
}

void delivery_advance_clock(struct delivery_engine *c, uint64_t lamport)
{
	delivery_observe_timestamps(c, lamport, 0);
}

/* ---- opening and closing -------------------------------------------------- */

static void load_entry(void *arg, const struct client_entry *e)
{
	outbox_load(arg, e);
}

/* Stored values go into frames unchanged, and the encoder asserts their ranges. */
static int check_loaded_state(const struct delivery_engine *c, const struct client_meta *m,
			      struct err *e)
{
	if (m->cursor > WIRE_U_MAX || m->lamport > WIRE_U_MAX ||
	    m->counter > SEND_COUNTER_MAX - c->outbox.n - 1)
		return err_set(e, ERR_CORRUPT,
			       "cannot load the device store: its inbox cursor, send counter "
			       "or Lamport clock is out of range");
	if (c->outbox.invalid_id)
		return err_set(e, ERR_CORRUPT,
			       "cannot load the device store: outbox entry %" PRIu64
			       " has a field that is out of range",
			       c->outbox.invalid_id);
	return 0;
}

int delivery_open(struct delivery_engine **out, const struct delivery_config *cfg, struct err *e)
{
	struct client_meta m;
	struct delivery_engine *c;
	unsigned i;
	int rv;

	if (!cfg->token || !cfg->agent || strlen(cfg->agent) > 64 ||
	    strlen(cfg->token) > DELIVERY_TOKEN_MAX)
		return err_set(e, ERR_INVALID,
			       "cannot start client: it requires a token of at most 2048 "
			       "bytes and an agent name of at most 64 bytes");
	if (cfg->n_gateways > DELIVERY_GATEWAYS_MAX || (cfg->n_gateways == 0 && !cfg->message_mode))
		return err_set(e, ERR_INVALID,
			       "cannot start client: between 1 and %u gateway URLs are required",
			       DELIVERY_GATEWAYS_MAX);
	rv = gateway_urls_check(cfg->gateways, cfg->n_gateways, e);
	if (rv)
		return rv;
	c = xcalloc(1, sizeof *c);
	c->cfg = *cfg;
	c->sync_gen = 1;
	outbox_init(&c->outbox, cfg->account);
	memset(&m, 0, sizeof m);
	rv = cfg->store->ops->load(cfg->store, &m, load_entry, c, e);
	if (!rv)
		rv = check_loaded_state(c, &m, e);
	if (rv) {
		outbox_release(&c->outbox);
		free(c);
		return rv;
	}
	if (m.id > c->outbox.id)
		c->outbox.id = m.id;
	if (m.counter > c->outbox.counter)
		c->outbox.counter = m.counter;
	c->outbox.probe_due = m.probe_due;
	c->lamport = m.lamport;
	c->session_ms = m.session_ms;
	c->inbox.cursor = c->inbox.end = m.cursor;
	c->inbox.epoch = m.epoch;
	c->inbox.has_cursor = m.has_cursor;
	c->inbox.window = cfg->window ? cfg->window : DELIVERY_WINDOW;
	c->token = xstrdup(cfg->token);
	c->agent = xstrdup(cfg->agent);
	for (i = 0; i < cfg->n_gateways; i++)
		c->gateways[i] = xstrdup(cfg->gateways[i]);
	if (cfg->n_gateways)
		c->gateway = (unsigned)rand_below(cfg->rand, cfg->n_gateways);
	c->dial_us = delivery_now(c);
	*out = c;
	return 0;
}

void delivery_free(struct delivery_engine *c)
{
	unsigned i;

	if (!c)
		return;
	outbox_release(&c->outbox);
	delivery_transport_release(c);
	buf_release(&c->ephemeral.list);
	for (i = 0; i < c->cfg.n_gateways; i++)
		free(c->gateways[i]);
	free(c->token);
	free(c->agent);
	free(c);
}

void delivery_close(struct delivery_engine *c)
{
	if (c->state == DELIVERY_STOPPED)
		return;
	if (c->cfg.detect_rollback && !c->outbox.probe_due) {
		c->outbox.probe_due = true;
		if (!delivery_store_meta(c))
			return;
	}
	if (c->has_connection && !c->upgraded)
		c->want_close = true;
	c->closing = c->upgraded;
	delivery_set_state(c, DELIVERY_STOPPED, "closed");
}

void delivery_resume(struct delivery_engine *c)
{
	if (c->err.code)
		return; /* a store failure is permanent */
	c->attempt = 0;
	c->error_backoff = c->has_retry = false;
	c->dial_us = delivery_now(c);
	/* If the old connection is still open, delivery_on_closed() completes the resume. */
	c->resuming = c->state == DELIVERY_STOPPED && c->has_connection;
	if (c->state == DELIVERY_STOPPED && !c->has_connection)
		delivery_set_state(c, DELIVERY_IDLE, NULL);
}

void delivery_set_token(struct delivery_engine *c, const char *token)
{
	AN(strlen(token) <= DELIVERY_TOKEN_MAX);
	free(c->token);
	c->token = xstrdup(token);
	if (c->state == DELIVERY_CATCHUP || c->state == DELIVERY_LIVE)
		c->auth_due = true;
	else if (c->state == DELIVERY_STOPPED && strcmp(c->reason, "token") == 0)
		delivery_resume(c);
}

/* ---- accessors --------------------------------------------------------------------------- */

enum delivery_state delivery_state(const struct delivery_engine *c)
{
	return c->state;
}
const char *delivery_reason(const struct delivery_engine *c)
{
	return c->reason;
}

size_t delivery_outbox_len(const struct delivery_engine *c)
{
	return c->outbox.n;
}
size_t delivery_outbox_unblocked(const struct delivery_engine *c)
{
	return c->outbox.n - c->outbox.n_blocked;
}
uint64_t delivery_cursor(const struct delivery_engine *c)
{
	return c->inbox.cursor;
}
uint64_t delivery_server_time_ms(const struct delivery_engine *c)
{
	return c->welcome_ms ? c->welcome_ms + (delivery_now(c) - c->welcome_us) / US_PER_MS : 0;
}

uint64_t delivery_lamport(const struct delivery_engine *c)
{
	return c->lamport;
}
uint64_t delivery_inbox_stamp(const struct delivery_engine *c)
{
	return c->inbox.stamp;
}
uint64_t delivery_inbox_end(const struct delivery_engine *c)
{
	return c->inbox.end;
}
const struct err *delivery_error(const struct delivery_engine *c)
{
	return &c->err;
}

/* ---- connecting -------------------------------------------------------------------------- */

const char *delivery_wants_dial(struct delivery_engine *c)
{
	if (c->state != DELIVERY_IDLE || c->has_connection || delivery_now(c) < c->dial_us)
		return NULL;
	c->has_connection = true;
	c->connected = c->upgraded = c->want_close = c->close_sent = c->closing = false;
	c->draining = c->hello_due = c->auth_due = false;
	c->ping_due = c->pong_due = false;
	c->liveness.dead = false;
	c->code = 0;
	c->send_close_code = 1000;
	c->first_id = c->id;
	delivery_set_state(c, DELIVERY_DIAL, NULL);
	return c->cfg.n_gateways ? c->gateways[c->gateway] : "";
}

bool delivery_wants_close(const struct delivery_engine *c)
{
	return c->has_connection && c->want_close;
}

bool delivery_has_connection(const struct delivery_engine *c)
{
	return c->has_connection;
}

void delivery_upgraded(struct delivery_engine *c)
{
	c->upgraded = true;
	c->hello_due = true;
	liveness_on_upgrade(c);
	delivery_set_state(c, DELIVERY_HELLO, NULL);
}

void delivery_on_connect(struct delivery_engine *c)
{
	AN(c->has_connection && !c->connected);
	c->connected = true;
	if (c->state != DELIVERY_DIAL)
		return; /* the application called delivery_close() meanwhile */
	c->since_us = delivery_now(c);
	if (c->cfg.message_mode)
		delivery_upgraded(c);
	else
		delivery_transport_start(c);
}

/* Reacts to a WebSocket close code as specified in docs/reference/protocol.md. */
void delivery_on_close_code(struct delivery_engine *c, unsigned code)
{
	c->code = code;
	if (c->state == DELIVERY_STOPPED)
		return;
	if (code == 4401) /* the access token was rejected */
		delivery_stop(c, "token");
	else if (code == 4403)
		delivery_stop(c, "device-removed");
	else if (code == 4409 && c->state == DELIVERY_HELLO && c->hello_has_time)
		c->takes_over = true;
	else if (code == 4409) /* the device opened another session */
		delivery_stop(c, "elsewhere");
	else if (code == 1008 || code == 1011) /* policy violation, internal error */
		c->error_backoff = true;
}

/* Exponential backoff with full jitter. A delay requested by the gateway takes precedence. */
static uint64_t backoff_ms(struct delivery_engine *c)
{
	uint64_t cap = backoff_delay(DELIVERY_BACKOFF_MIN_MS, DELIVERY_BACKOFF_MAX_MS, c->attempt);
	uint64_t wait;

	c->attempt++;
	wait = rand_below(c->cfg.rand, cap + 1);
	if (c->error_backoff)
		wait += DELIVERY_ERROR_BACKOFF_MS;
	if (c->has_retry)
		wait = c->retry_ms < DELIVERY_BACKOFF_MAX_MS ? c->retry_ms :
							       DELIVERY_BACKOFF_MAX_MS;
	c->has_retry = c->error_backoff = false;
	return wait;
}

void delivery_on_closed(struct delivery_engine *c, unsigned code)
{
	uint64_t now = delivery_now(c);
	char reason[sizeof c->reason];

	AN(c->has_connection);
	if (c->state == DELIVERY_LIVE && now - c->since_us >= DELIVERY_LIVE_RESET_MS * US_PER_MS)
		c->attempt = 0;
	if (code && !c->code)
		delivery_on_close_code(c, code);
	c->has_connection = c->connected = c->upgraded = c->want_close = c->closing = false;
	outbox_disconnected(c);
	inbox_disconnected(c);
	delivery_transport_release(c);
	if (c->state == DELIVERY_STOPPED) {
		if (c->resuming && !c->err.code)
			delivery_set_state(c, DELIVERY_IDLE, NULL);
		c->resuming = false;
		return;
	}
	if (c->reason[0])
		snprintf(reason, sizeof reason, "%s", c->reason);
	else if (c->code)
		snprintf(reason, sizeof reason, "close %u", c->code);
	else
		snprintf(reason, sizeof reason, "connection lost");
	c->dial_us = now + backoff_ms(c) * US_PER_MS;
	if (c->cfg.n_gateways)
		c->gateway = (c->gateway + 1) % c->cfg.n_gateways;
	delivery_set_state(c, DELIVERY_IDLE, reason);
}

/* ---- messages from the gateway -------------------------------------------- */

static void on_welcome(struct delivery_engine *c, const struct wire *w)
{
	if (c->state != DELIVERY_HELLO || c->hello_due) {
		delivery_disconnect(c, 1002, "unexpected welcome frame");
		return;
	}
	c->welcome_ms = wire_u(w, W_TIME);
	c->welcome_us = delivery_now(c);
	inbox_on_welcome(c, w);
	ephemeral_on_welcome(c);
	if (c->state == DELIVERY_HELLO)
		delivery_set_state(c, DELIVERY_CATCHUP, NULL);
}

static void on_goodbye(struct delivery_engine *c, const struct wire *w)
{
	c->draining = true;
	c->drain_us = delivery_now(c) + DELIVERY_DRAIN_MS * US_PER_MS;
	c->has_retry = wire_has(w, W_RETRY_MS);
	c->retry_ms = wire_u(w, W_RETRY_MS);
	snprintf(c->reason, sizeof c->reason, "goodbye %u", (unsigned)wire_u(w, W_CODE));
}

/* An error that matches no pending request applies to the entire session. */
static void on_error(struct delivery_engine *c, const struct wire *w)
{
	char name[32];

	if (outbox_on_error(c, w) || inbox_on_error(c, w))
		return;
	if (!wire_has(w, W_CODE))
		return;
	wire_problem_name(w, name, sizeof name, NULL);
	delivery_on_close_code(c, (unsigned)w->u[W_CODE]);
	delivery_disconnect(c, 1000, name);
}

static void dispatch_frame(struct delivery_engine *c, const struct wire *w)
{
	bool in_session = c->state == DELIVERY_CATCHUP || c->state == DELIVERY_LIVE;

	switch (w->u[W_T]) {
	case WIRE_WELCOME:
		on_welcome(c, w);
		break;
	case WIRE_ACK:
		outbox_on_ack(c, w);
		break;
	case WIRE_ERROR:
		on_error(c, w);
		break;
	case WIRE_DELIVER:
		if (in_session)
			inbox_on_deliver(c, w);
		break;
	case WIRE_PAGE:
		if (in_session)
			inbox_on_page(c, w);
		break;
	case WIRE_CAUGHT_UP:
		if (c->state == DELIVERY_CATCHUP)
			delivery_set_state(c, DELIVERY_LIVE, NULL);
		break;
	case WIRE_PING:
		c->pong_due = true;
		c->pong_id = wire_u(w, W_ID);
		break;
	case WIRE_GOODBYE:
		if (in_session)
			on_goodbye(c, w);
		break;
	case WIRE_PRESENCE:
	case WIRE_SIGNAL:
		if (in_session)
			ephemeral_on_frame(c, w);
		break;
	default: /* other frames only show that the connection is alive */
		break;
	}
}

void delivery_handle_message(struct delivery_engine *c, const void *p, size_t n)
{
	struct err e;
	int rv;

	if (!c->upgraded || c->want_close)
		return;
	liveness_on_input(c);
	rv = wire_decode(&c->w, WIRE_CBOR, WIRE_SERVER, p, n, NULL, &e);
	if (rv == ERR_NOT_FOUND)
		return; /* ignore frame types of newer protocol versions */
	/* While closing, process only acknowledgements. */
	if (rv == 0 && c->state == DELIVERY_STOPPED && c->w.u[W_T] != WIRE_ACK)
		return;
	if (rv) {
		delivery_disconnect(c, 1002, "malformed frame");
		return;
	}
	dispatch_frame(c, &c->w);
	liveness_on_frame(c, &c->w);
}

void delivery_on_message(struct delivery_engine *c, const void *p, size_t n)
{
	AN(c->cfg.message_mode);
	delivery_handle_message(c, p, n);
}

/* ---- messages to the gateway ---------------------------------------------- */

/* The server keeps the device's session with the latest time, so that time must increase even if
 * the clock goes back. The sync also covers the cursor, which `hello` acknowledges. */
static bool begin_session(struct delivery_engine *c)
{
	c->session_ms = min_u64(max_u64(c->session_ms + 1, clock_wall_ms(c->cfg.clock)),
				WIRE_U_MAX);
	return delivery_store_meta(c) && delivery_sync(c);
}

static void build_hello(struct delivery_engine *c)
{
	struct wire *w = &c->w;

	wire_start(w, WIRE_HELLO);
	wire_set(w, W_ID, ++c->id);
	wire_puts(w, W_TOKEN, c->token);
	wire_puts(w, W_AGENT, c->agent);
	c->hello_has_time = !c->takes_over;
	c->takes_over = false;
	if (c->hello_has_time)
		wire_set(w, W_TIME, c->session_ms);
	wire_set(w, W_WINDOW, c->cfg.window ? c->cfg.window : DELIVERY_WINDOW);
	if (c->inbox.has_cursor) {
		wire_set(w, W_EPOCH, c->inbox.epoch);
		wire_set(w, W_CURSOR, c->inbox.cursor);
	}
}

static void build_id_frame(struct delivery_engine *c, enum wire_frame t, uint64_t id)
{
	wire_start(&c->w, t);
	wire_set(&c->w, W_ID, id);
}

/* Builds the pending frame of highest priority in c->w. Returns false if there is none. */
static bool next_frame(struct delivery_engine *c)
{
	if (c->hello_due) {
		if (c->state != DELIVERY_HELLO || !begin_session(c))
			return false;
		c->hello_due = false;
		build_hello(c);
		return true;
	}
	if (c->state == DELIVERY_HELLO)
		return false;
	if (c->pong_due && !c->closing) {
		c->pong_due = false;
		build_id_frame(c, WIRE_PONG, c->pong_id);
		return true;
	}
	if (c->auth_due && !c->closing && !c->draining) {
		c->auth_due = false;
		build_id_frame(c, WIRE_AUTH, ++c->id);
		wire_puts(&c->w, W_TOKEN, c->token);
		return true;
	}
	if (c->ping_due && !c->closing) {
		c->ping_due = false;
		build_id_frame(c, WIRE_PING, ++c->id);
		return true;
	}
	if (inbox_next(c))
		return true;
	return !c->closing && !c->draining && (outbox_next(c) || ephemeral_next(c));
}

bool delivery_next_message(struct delivery_engine *c, struct buf *out)
{
	size_t start = out->len;

	if (!c->upgraded || c->want_close)
		return false;
	if (c->state == DELIVERY_STOPPED && !c->closing)
		return false;
	if (next_frame(c)) {
		wire_encode(&c->w, WIRE_CBOR, out);
		liveness_on_sent(c, &c->w, out->len - start);
		return true;
	}
	/* All pending frames have been sent. */
	if (c->closing || (c->draining && outbox_in_flight(c) == 0))
		c->want_close = true;
	return false;
}

/* ---- timers ------------------------------------------------------------------------------ */

static uint64_t earliest(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

uint64_t delivery_deadline_us(const struct delivery_engine *c)
{
	uint64_t deadline;

	if (c->state == DELIVERY_STOPPED)
		return UINT64_MAX;
	if (c->state == DELIVERY_IDLE)
		return c->dial_us;
	if (c->want_close)
		return UINT64_MAX;
	if (c->state < DELIVERY_CATCHUP)
		return c->since_us + DELIVERY_DIAL_MS * US_PER_MS;
	deadline = liveness_deadline_us(c);
	if (c->draining)
		deadline = earliest(deadline, c->drain_us);
	if (c->inbox.ack_due_us)
		deadline = earliest(deadline, c->inbox.ack_due_us);
	return earliest(deadline, outbox_deadline(c));
}

void delivery_tick(struct delivery_engine *c)
{
	uint64_t now = delivery_now(c);

	if (c->state == DELIVERY_STOPPED || c->state == DELIVERY_IDLE || c->want_close)
		return;
	if (c->state < DELIVERY_CATCHUP) {
		if (now >= c->since_us + DELIVERY_DIAL_MS * US_PER_MS)
			delivery_disconnect(c, 1000,
					    c->state == DELIVERY_HELLO ? "welcome timed out" :
					    c->connected	       ? "upgrade timed out" :
									 "connect timed out");
		return;
	}
	if (c->draining && now >= c->drain_us)
		delivery_disconnect(c, 1000, "goodbye");
	liveness_tick(c);
	outbox_tick(c);
}
