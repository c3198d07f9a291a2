/* The connection state machine of the delivery engine, its timers, and the dispatch of frames.
 * client/delivery/engine.h documents the interface. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/minmax.h"
#include "client/delivery/link_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define US_PER_MS 1000ull

/* ---- states --------------------------------------------------------------- */

/* ---- opening and closing -------------------------------------------------- */

/* Safe to call even if the transport was never started. */
static void release_transport(struct delivery_engine *eng)
{
	upgrade_release(&eng->link->upgrade);
	ws_reader_release(&eng->link->ws);
	buf_release(&eng->link->out);
	buf_release(&eng->link->msg);
}

int delivery_open(struct delivery_engine **out, const struct delivery_config *cfg, struct err *e)
{
	struct delivery_engine *eng;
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
	eng = xcalloc(1, sizeof *eng);
	eng->cfg = *cfg;
	eng->sync_gen = 1;
	outbox_open(eng);
	rv = outbox_load(eng, e);
	if (rv) {
		outbox_free(eng->outbox);
		free(eng);
		return rv;
	}
	inbox_open(eng);
	ephemeral_open(eng);
	liveness_open(eng);
	eng->link = xcalloc(1, sizeof *eng->link);
	eng->link->token = xstrdup(cfg->token);
	eng->link->agent = xstrdup(cfg->agent);
	for (i = 0; i < cfg->n_gateways; i++)
		eng->link->gateways[i] = xstrdup(cfg->gateways[i]);
	if (cfg->n_gateways)
		eng->link->gateway = (unsigned)rand_below(cfg->rand, cfg->n_gateways);
	eng->link->dial_us = delivery_now(eng);
	*out = eng;
	return 0;
}

void delivery_free(struct delivery_engine *eng)
{
	unsigned i;

	if (!eng)
		return;
	outbox_free(eng->outbox);
	release_transport(eng);
	ephemeral_free(eng);
	for (i = 0; i < eng->cfg.n_gateways; i++)
		free(eng->link->gateways[i]);
	free(eng->link->token);
	free(eng->link->agent);
	free(eng->link);
	free(eng->inbox);
	free(eng->liveness);
	free(eng);
}

void delivery_close(struct delivery_engine *eng)
{
	if (eng->state == DELIVERY_STOPPED)
		return;
	if (eng->cfg.detect_rollback && !eng->meta.probe_due) {
		eng->meta.probe_due = true;
		if (!delivery_store_meta(eng))
			return;
	}
	if (eng->has_connection && !eng->link->upgraded)
		eng->want_close = true;
	eng->closing = eng->link->upgraded;
	delivery_set_state(eng, DELIVERY_STOPPED, "closed");
}

void delivery_resume(struct delivery_engine *eng)
{
	if (eng->err.code)
		return; /* a store failure is permanent */
	eng->link->attempt = 0;
	eng->link->error_backoff = eng->link->has_retry = false;
	eng->link->dial_us = delivery_now(eng);
	/* If the old connection is still open, delivery_on_closed() completes the resume. */
	eng->link->resuming = eng->state == DELIVERY_STOPPED && eng->has_connection;
	if (eng->state == DELIVERY_STOPPED && !eng->has_connection)
		delivery_set_state(eng, DELIVERY_IDLE, NULL);
}

void delivery_set_token(struct delivery_engine *eng, const char *token)
{
	AN(strlen(token) <= DELIVERY_TOKEN_MAX);
	free(eng->link->token);
	eng->link->token = xstrdup(token);
	if (eng->state == DELIVERY_CATCHUP || eng->state == DELIVERY_LIVE)
		eng->link->auth_due = true;
	else if (eng->state == DELIVERY_STOPPED && strcmp(eng->reason, "token") == 0)
		delivery_resume(eng);
}

/* ---- accessors --------------------------------------------------------------------------- */

enum delivery_state delivery_state(const struct delivery_engine *eng)
{
	return eng->state;
}
const char *delivery_reason(const struct delivery_engine *eng)
{
	return eng->reason;
}

uint64_t delivery_cursor(const struct delivery_engine *eng)
{
	return eng->meta.cursor;
}
uint64_t delivery_server_time_ms(const struct delivery_engine *eng)
{
	return eng->link->welcome_ms ?
		       eng->link->welcome_ms +
			       (delivery_now(eng) - eng->link->welcome_us) / US_PER_MS :
		       0;
}

uint32_t delivery_epoch(const struct delivery_engine *eng)
{
	return eng->meta.epoch;
}

uint64_t delivery_lamport(const struct delivery_engine *eng)
{
	return eng->meta.lamport;
}
const struct err *delivery_error(const struct delivery_engine *eng)
{
	return &eng->err;
}

/* ---- connecting -------------------------------------------------------------------------- */

const char *delivery_wants_dial(struct delivery_engine *eng)
{
	if (eng->state != DELIVERY_IDLE || eng->has_connection ||
	    delivery_now(eng) < eng->link->dial_us)
		return NULL;
	eng->has_connection = true;
	eng->link->connected = eng->link->upgraded = eng->want_close = eng->link->close_sent =
		eng->closing = false;
	eng->draining = eng->link->hello_due = eng->link->auth_due = false;
	eng->ping_due = eng->link->pong_due = false;
	liveness_on_dial(eng);
	eng->link->code = 0;
	eng->send_close_code = 1000;
	eng->first_id = eng->id;
	delivery_set_state(eng, DELIVERY_DIAL, NULL);
	return eng->cfg.n_gateways ? eng->link->gateways[eng->link->gateway] : "";
}

bool delivery_wants_close(const struct delivery_engine *eng)
{
	return eng->has_connection && eng->want_close;
}

bool delivery_has_connection(const struct delivery_engine *eng)
{
	return eng->has_connection;
}

void delivery_upgraded(struct delivery_engine *eng)
{
	eng->link->upgraded = true;
	eng->link->hello_due = true;
	liveness_on_upgrade(eng);
	delivery_set_state(eng, DELIVERY_HELLO, NULL);
}

/* Reacts to a WebSocket close code as specified in docs/reference/protocol.md. */
void delivery_on_close_code(struct delivery_engine *eng, unsigned code)
{
	eng->link->code = code;
	if (eng->state == DELIVERY_STOPPED)
		return;
	if (code == 4401) /* the access token was rejected */
		delivery_stop(eng, "token");
	else if (code == 4403)
		delivery_stop(eng, "device-removed");
	else if (code == 4409 && eng->state == DELIVERY_HELLO && eng->link->hello_has_time)
		eng->link->takes_over = true;
	else if (code == 4409) /* the device opened another session */
		delivery_stop(eng, "elsewhere");
	else if (code == 1008 || code == 1011) /* policy violation, internal error */
		eng->link->error_backoff = true;
}

/* Exponential backoff with full jitter. A delay requested by the gateway takes precedence. */
static uint64_t backoff_ms(struct delivery_engine *eng)
{
	uint64_t cap = backoff_delay(DELIVERY_BACKOFF_MIN_MS, DELIVERY_BACKOFF_MAX_MS,
				     eng->link->attempt);
	uint64_t wait;

	eng->link->attempt++;
	wait = rand_below(eng->cfg.rand, cap + 1);
	if (eng->link->error_backoff)
		wait += DELIVERY_ERROR_BACKOFF_MS;
	if (eng->link->has_retry)
		wait = eng->link->retry_ms < DELIVERY_BACKOFF_MAX_MS ? eng->link->retry_ms :
								       DELIVERY_BACKOFF_MAX_MS;
	eng->link->has_retry = eng->link->error_backoff = false;
	return wait;
}

/* After all gateways but one have been skipped, the link may just be slow. */
static bool may_skip_gateway(const struct delivery_engine *eng)
{
	return eng->state == DELIVERY_DIAL && !eng->link->connected &&
	       eng->link->skipped + 1 < eng->cfg.n_gateways;
}

static uint64_t dial_deadline_us(const struct delivery_engine *eng)
{
	return eng->since_us +
	       (may_skip_gateway(eng) ? GATEWAY_SKIP_MS : DELIVERY_DIAL_MS) * US_PER_MS;
}

void delivery_on_closed(struct delivery_engine *eng, unsigned code)
{
	uint64_t now = delivery_now(eng);
	bool skips = may_skip_gateway(eng) && now >= dial_deadline_us(eng);
	char reason[sizeof eng->reason];

	AN(eng->has_connection);
	if (eng->state == DELIVERY_LIVE &&
	    now - eng->since_us >= DELIVERY_LIVE_RESET_MS * US_PER_MS)
		eng->link->attempt = 0;
	if (code && !eng->link->code)
		delivery_on_close_code(eng, code);
	eng->has_connection = eng->link->connected = eng->link->upgraded = eng->want_close =
		eng->closing = false;
	outbox_disconnected(eng);
	inbox_disconnected(eng);
	release_transport(eng);
	if (eng->state == DELIVERY_STOPPED) {
		if (eng->link->resuming && !eng->err.code)
			delivery_set_state(eng, DELIVERY_IDLE, NULL);
		eng->link->resuming = false;
		return;
	}
	if (eng->reason[0])
		snprintf(reason, sizeof reason, "%s", eng->reason);
	else if (eng->link->code == 4404)
		snprintf(reason, sizeof reason, "device-lost");
	else if (eng->link->code)
		snprintf(reason, sizeof reason, "close %u", eng->link->code);
	else
		snprintf(reason, sizeof reason, "connection lost");
	eng->link->skipped += skips;
	eng->link->dial_us = now + (skips ? 0 : backoff_ms(eng) * US_PER_MS);
	if (eng->cfg.n_gateways)
		eng->link->gateway = (eng->link->gateway + 1) % eng->cfg.n_gateways;
	delivery_set_state(eng, DELIVERY_IDLE, reason);
}

/* ---- messages from the gateway -------------------------------------------- */

static void on_welcome(struct delivery_engine *eng, const struct wire *w)
{
	if (eng->state != DELIVERY_HELLO || eng->link->hello_due) {
		delivery_disconnect(eng, 1002, "unexpected welcome frame");
		return;
	}
	eng->link->welcome_ms = wire_u(w, W_TIME);
	eng->link->welcome_us = delivery_now(eng);
	inbox_on_welcome(eng, w);
	ephemeral_on_welcome(eng);
	if (eng->state == DELIVERY_HELLO)
		delivery_set_state(eng, DELIVERY_CATCHUP, NULL);
}

static void on_goodbye(struct delivery_engine *eng, const struct wire *w)
{
	eng->draining = true;
	eng->link->drain_us = delivery_now(eng) + DELIVERY_DRAIN_MS * US_PER_MS;
	eng->link->has_retry = wire_has(w, W_RETRY_MS);
	eng->link->retry_ms = wire_u(w, W_RETRY_MS);
	snprintf(eng->reason, sizeof eng->reason, "goodbye %u", (unsigned)wire_u(w, W_CODE));
}

/* An error that matches no pending request applies to the entire session. */
static void on_error(struct delivery_engine *eng, const struct wire *w)
{
	char name[32];

	if (outbox_on_error(eng, w) || inbox_on_error(eng, w))
		return;
	if (!wire_has(w, W_CODE))
		return;
	wire_problem_name(w, name, sizeof name, NULL);
	delivery_on_close_code(eng, (unsigned)w->u[W_CODE]);
	delivery_disconnect(eng, 1000, name);
}

static void dispatch_frame(struct delivery_engine *eng, const struct wire *w)
{
	bool in_session = eng->state == DELIVERY_CATCHUP || eng->state == DELIVERY_LIVE;

	switch (w->u[W_T]) {
	case WIRE_WELCOME:
		on_welcome(eng, w);
		break;
	case WIRE_ACK:
		outbox_on_ack(eng, w);
		break;
	case WIRE_ERROR:
		on_error(eng, w);
		break;
	case WIRE_DELIVER:
		if (in_session)
			inbox_on_deliver(eng, w);
		break;
	case WIRE_PAGE:
		if (in_session)
			inbox_on_page(eng, w);
		break;
	case WIRE_CAUGHT_UP:
		if (eng->state == DELIVERY_CATCHUP)
			delivery_set_state(eng, DELIVERY_LIVE, NULL);
		break;
	case WIRE_PING:
		eng->link->pong_due = true;
		eng->link->pong_id = wire_u(w, W_ID);
		break;
	case WIRE_GOODBYE:
		if (in_session)
			on_goodbye(eng, w);
		break;
	case WIRE_PRESENCE:
	case WIRE_SIGNAL:
		if (in_session)
			ephemeral_on_frame(eng, w);
		break;
	default: /* other frames only show that the connection is alive */
		break;
	}
}

void delivery_handle_message(struct delivery_engine *eng, const void *p, size_t n)
{
	struct err e;
	int rv;

	if (!eng->link->upgraded || eng->want_close)
		return;
	liveness_on_input(eng);
	rv = wire_decode(&eng->w, WIRE_CBOR, WIRE_SERVER, p, n, NULL, &e);
	if (rv == ERR_NOT_FOUND)
		return; /* ignore frame types of newer protocol versions */
	/* While closing, process only acknowledgements. */
	if (rv == 0 && eng->state == DELIVERY_STOPPED && eng->w.u[W_T] != WIRE_ACK)
		return;
	if (rv) {
		delivery_disconnect(eng, 1002, "malformed frame");
		return;
	}
	dispatch_frame(eng, &eng->w);
	liveness_on_frame(eng, &eng->w);
}

void delivery_on_message(struct delivery_engine *eng, const void *p, size_t n)
{
	AN(eng->cfg.message_mode);
	delivery_handle_message(eng, p, n);
}

/* ---- messages to the gateway ---------------------------------------------- */

/* The server keeps the device's session with the latest time, so that time must increase even if
 * the clock goes back. The sync also covers the cursor, which `hello` acknowledges. */
static bool begin_session(struct delivery_engine *eng)
{
	eng->meta.session_ms = min_u64(
		max_u64(eng->meta.session_ms + 1, clock_wall_ms(eng->cfg.clock)), WIRE_U_MAX);
	return delivery_store_meta(eng) && delivery_sync(eng);
}

static void build_hello(struct delivery_engine *eng)
{
	struct wire *w = &eng->w;

	wire_start(w, WIRE_HELLO);
	wire_set(w, W_ID, ++eng->id);
	wire_puts(w, W_TOKEN, eng->link->token);
	wire_puts(w, W_AGENT, eng->link->agent);
	eng->link->hello_has_time = !eng->link->takes_over;
	eng->link->takes_over = false;
	if (eng->link->hello_has_time)
		wire_set(w, W_TIME, eng->meta.session_ms);
	wire_set(w, W_WINDOW, eng->cfg.window ? eng->cfg.window : DELIVERY_WINDOW);
	if (eng->meta.has_cursor) {
		wire_set(w, W_EPOCH, eng->meta.epoch);
		wire_set(w, W_CURSOR, inbox_to_server(eng, eng->meta.cursor));
	}
}

static void build_id_frame(struct delivery_engine *eng, enum wire_frame t, uint64_t id)
{
	wire_start(&eng->w, t);
	wire_set(&eng->w, W_ID, id);
}

/* Builds the pending frame of highest priority in eng->w. Returns false if there is none. */
static bool next_frame(struct delivery_engine *eng)
{
	if (eng->link->hello_due) {
		if (eng->state != DELIVERY_HELLO || !begin_session(eng))
			return false;
		eng->link->hello_due = false;
		build_hello(eng);
		return true;
	}
	if (eng->state == DELIVERY_HELLO)
		return false;
	if (eng->link->pong_due && !eng->closing) {
		eng->link->pong_due = false;
		build_id_frame(eng, WIRE_PONG, eng->link->pong_id);
		return true;
	}
	if (eng->link->auth_due && !eng->closing && !eng->draining) {
		eng->link->auth_due = false;
		build_id_frame(eng, WIRE_AUTH, ++eng->id);
		wire_puts(&eng->w, W_TOKEN, eng->link->token);
		return true;
	}
	if (eng->ping_due && !eng->closing) {
		eng->ping_due = false;
		build_id_frame(eng, WIRE_PING, ++eng->id);
		return true;
	}
	if (inbox_next(eng))
		return true;
	return !eng->closing && !eng->draining && (outbox_next(eng) || ephemeral_next(eng));
}

bool delivery_next_message(struct delivery_engine *eng, struct buf *out)
{
	size_t start = out->len;

	if (!eng->link->upgraded || eng->want_close)
		return false;
	if (eng->state == DELIVERY_STOPPED && !eng->closing)
		return false;
	if (next_frame(eng)) {
		wire_encode(&eng->w, WIRE_CBOR, out);
		liveness_on_sent(eng, &eng->w, out->len - start);
		return true;
	}
	/* All pending frames have been sent. */
	if (eng->closing || (eng->draining && outbox_in_flight(eng) == 0))
		eng->want_close = true;
	return false;
}

/* ---- timers ------------------------------------------------------------------------------ */

uint64_t delivery_deadline_us(const struct delivery_engine *eng)
{
	uint64_t deadline;

	if (eng->state == DELIVERY_STOPPED)
		return UINT64_MAX;
	if (eng->state == DELIVERY_IDLE)
		return eng->link->dial_us;
	if (eng->want_close)
		return UINT64_MAX;
	if (eng->state < DELIVERY_CATCHUP)
		return dial_deadline_us(eng);
	deadline = liveness_deadline_us(eng);
	if (eng->draining)
		deadline = min_u64(deadline, eng->link->drain_us);
	deadline = min_u64(deadline, inbox_deadline_us(eng));
	return min_u64(deadline, outbox_deadline(eng));
}

void delivery_tick(struct delivery_engine *eng)
{
	uint64_t now = delivery_now(eng);

	if (eng->state == DELIVERY_STOPPED || eng->state == DELIVERY_IDLE || eng->want_close)
		return;
	if (eng->state < DELIVERY_CATCHUP) {
		if (now >= dial_deadline_us(eng))
			delivery_disconnect(eng, 1000,
					    eng->state == DELIVERY_HELLO ? "welcome timed out" :
					    eng->link->connected	 ? "upgrade timed out" :
									   "connect timed out");
		return;
	}
	if (eng->draining && now >= eng->link->drain_us)
		delivery_disconnect(eng, 1000, "goodbye");
	liveness_tick(eng);
	outbox_tick(eng);
}
