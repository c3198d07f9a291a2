/* The state machine of a device's session with the gateway: authentication, frame dispatch, errors
 * and timeouts. session_tick() enforces all timeouts. */
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/messaging/problem.h"
#include "gateway/session/output.h"

#include <inttypes.h>
#include <string.h>

static const struct {
	const char *name, *title;
	unsigned status;
} problems[] = {
	[P_BAD_FRAME] = { "bad-frame", "Malformed frame", 400 },
	[P_UNKNOWN_FRAME] = { "unknown-frame", "Unknown frame type", 400 },
	[P_BAD_REQUEST] = { "bad-request", "Malformed request", 400 },
	[P_TOKEN_MISSING] = { "token-missing", "The token is missing", 401 },
	[P_TOKEN_EXPIRED] = { "token-expired", "The token has expired", 401 },
	[P_TOKEN_INVALID] = { "token-invalid", "The token was rejected", 401 },
	[P_DEVICE_REMOVED] = { "device-removed", "The device was removed", 403 },
	[P_TOO_LARGE] = { "too-large", "The request is too large", 413 },
	[P_TOO_MANY_OPEN] = { "too-many-open", "Too many requests are in flight", 429 },
	[P_INTERNAL] = { "internal", "Internal error", 500 },
	[P_NO_LEADER] = { "no-leader", "The shard has no leader", 503 },
	[P_UNAVAILABLE] = { "unavailable", "The shard leader is unavailable", 503 },
	[P_BUSY] = { "busy", "The server is busy", 503 },
	[P_DRAINING] = { "draining", "The server is shutting down", 503 },
};

void session_init(struct ws_session *s, struct session_env *env, enum wire_format format,
		  const struct session_io *io, void *arg)
{
	uint64_t now_ms = clock_ms(env->clock);

	memset(s, 0, sizeof *s);
	s->env = env;
	s->io = io;
	s->arg = arg;
	s->format = (uint8_t)format;
	s->state = SESSION_OPEN;
	s->activity_ms = now_ms;
	s->state_ms = now_ms + env->hello_timeout_ms;
	s->token_ms = UINT64_MAX;
	list_init(&s->sends.list);
	list_init(&s->pages.list);
}

/* ---- output ------------------------------------------------------------------------------ */

void session_arm_timer(struct ws_session *s, uint64_t deadline_ms)
{
	s->io->arm(s->arg, deadline_ms);
}

static struct wire_problem problem_of(enum session_problem p, const char *detail,
				      const char *outcome)
{
	return (struct wire_problem){ .type = problems[p].name,
				      .title = problems[p].title,
				      .status = problems[p].status,
				      .detail = detail,
				      .outcome = outcome };
}

/* Writes a final error frame in place of `failed`.  Later frames are dropped, because the
 * client must not acknowledge past a record that it did not receive. */
static void report_encode_failure(struct ws_session *s, const struct wire *failed, struct buf *out)
{
	const struct wire_problem p = problem_of(P_INTERNAL, NULL, NULL);
	struct buf problem = BUF_INIT;
	struct wire w;

	log_event(LOG_ERROR, "encode_failed", "account=%016" PRIx64 " frame=%s", s->account,
		  wire_frame_name((unsigned)failed->u[W_T]));
	wire_make_problem(&problem, &p);
	wire_start(&w, WIRE_ERROR);
	wire_put(&w, W_PROBLEM, problem.data, problem.len);
	wire_set(&w, W_CODE, CLOSE_INTERNAL);
	wire_encode(&w, (enum wire_format)s->format, out);
	buf_release(&problem);
	s->encode_failed = true;
	session_arm_timer(s, session_now(s));
}

void session_send_frame(struct ws_session *s, const struct wire *w)
{
	struct buf *out;

	if (s->encode_failed)
		return;
	out = s->io->begin(s->arg);
	if (wire_try_encode(w, (enum wire_format)s->format, out))
		report_encode_failure(s, w, out);
	s->io->end(s->arg);
}

static void put_problem(struct ws_session *s, const struct wire_problem *p, uint64_t id,
			uint64_t seq, unsigned code, uint64_t retry_ms)
{
	struct buf *scratch = &s->env->scratch;
	struct wire w;

	buf_clear(scratch);
	wire_make_problem(scratch, p);
	wire_start(&w, WIRE_ERROR);
	wire_put(&w, W_PROBLEM, scratch->data, scratch->len);
	if (id != SESSION_NO_ID)
		wire_set(&w, W_ID, id);
	if (seq != SESSION_NO_ID)
		wire_set(&w, W_SEQ, seq);
	if (code)
		wire_set(&w, W_CODE, code);
	if (retry_ms)
		wire_set(&w, W_RETRY_MS, retry_ms);
	session_send_frame(s, &w);
}

static void count_send_error(const struct wire_problem *p)
{
	metric_add_label(M_SENDS_REJECTED, p->type, 1);
	metric_add(problem_is_failure(p->status, p->type) ? M_WS_SENDS_FAILED : M_WS_SENDS_REJECTED,
		   1);
}

void session_error(struct ws_session *s, enum session_problem p, uint64_t id, uint64_t seq,
		   const char *detail, const char *outcome)
{
	struct wire_problem wp = problem_of(p, detail, outcome);

	if (seq != SESSION_NO_ID)
		count_send_error(&wp);
	put_problem(s, &wp, id, seq, 0, 0);
}

void session_error_result(struct ws_session *s, const struct fsm_result *res, uint64_t id,
			  uint64_t seq)
{
	struct shard_problem f;

	shard_problem_init(&f, res);
	if (seq != SESSION_NO_ID)
		count_send_error(&f.problem);
	put_problem(s, &f.problem, id, seq, 0,
		    res->status == ST_DISK_FULL ? DISK_FULL_RETRY_MS : 0);
}

void session_error_rate(struct ws_session *s, const char *bucket, uint64_t wait_ms, uint64_t id,
			uint64_t seq)
{
	const struct wire_problem p = { .type = status_problem(ST_RATE),
					.title = status_title(ST_RATE),
					.status = (unsigned)status_http(ST_RATE),
					.bucket = bucket,
					.outcome = "none" };

	count_send_error(&p);
	metric_add_label(M_RATE_LIMITED, bucket, 1);
	put_problem(s, &p, id, seq, 0, wait_ms);
}

void session_error_status(struct ws_session *s, int status, uint64_t id, uint64_t seq)
{
	session_error_result(s, &(struct fsm_result){ .status = status }, id, seq);
}

/* ---- closing ----------------------------------------------------------------------------- */

/* Cancels all subscriptions and calls, so that no callback refers to the session afterwards. */
void session_release(struct ws_session *s)
{
	if (s->state == SESSION_CLOSED)
		return;
	if (s->state != SESSION_OPEN)
		metric_set(M_SESSIONS, --s->env->live);
	s->state = SESSION_CLOSED;
	session_inbox_stop(s);
	session_flush_cursor(s);
	session_cancel_sends(s);
	session_cancel_syncs(s);
	session_presence_stop(s);
}

static const char *protocol_error_label(unsigned code)
{
	switch (code) {
	case 1002:
		return "1002";
	case 1007:
		return "1007";
	case 1009:
		return "1009";
	case CLOSE_BAD_FRAME:
		return "4400";
	}
	return NULL;
}

void session_close(struct ws_session *s, unsigned code, const char *reason)
{
	if (s->state == SESSION_CLOSED)
		return;
	if (protocol_error_label(code))
		metric_add_label(M_FRAMES_REJECTED, protocol_error_label(code), 1);
	session_release(s);
	s->io->close(s->arg, code, reason);
}

void session_fail(struct ws_session *s, enum session_problem p, uint64_t id, unsigned code,
		  const char *detail)
{
	struct wire_problem wp = problem_of(p, detail, NULL);

	if (s->state == SESSION_CLOSED)
		return;
	put_problem(s, &wp, id, SESSION_NO_ID, code, 0);
	session_close(s, code, wp.type);
}

void session_abort(struct ws_session *s, unsigned code, const char *reason)
{
	if (code == CLOSE_BAD_FRAME) /* the framing is intact, so an error frame can be sent */
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, code, reason);
	else
		session_close(s, code, reason);
}

void session_close_if_drained(struct ws_session *s)
{
	if (s->state == SESSION_DRAINING && s->sends.count == 0)
		session_close(s, s->drain_code, "draining");
}

void session_drain(struct ws_session *s, uint64_t retry_ms)
{
	struct wire w;

	if (s->state == SESSION_DRAINING || s->state == SESSION_CLOSED)
		return;
	wire_start(&w, WIRE_GOODBYE);
	wire_set(&w, W_CODE, CLOSE_RESTART);
	wire_puts(&w, W_REASON, "draining");
	wire_set(&w, W_RETRY_MS, retry_ms);
	session_send_frame(s, &w);
	if (s->state == SESSION_OPEN) {
		session_close(s, CLOSE_RESTART, "draining");
		return;
	}
	s->state = SESSION_DRAINING;
	s->drain_code = CLOSE_RESTART;
	s->state_ms = session_now(s) + SESSION_DRAIN_MS;
	session_inbox_stop(s);
	session_arm_timer(s, s->state_ms);
	session_close_if_drained(s);
}

/* ---- tokens -------------------------------------------------------------------------- */

static bool verify_token(struct ws_session *s, const struct wire *w, struct token_claims *claims)
{
	static const enum session_problem names[] = {
		[TOKEN_MISSING] = P_TOKEN_MISSING,
		[TOKEN_EXPIRED] = P_TOKEN_EXPIRED,
		[TOKEN_INVALID] = P_TOKEN_INVALID,
	};
	const char *reason = NULL;
	enum token_status v;

	v = s->env->verify(s->env->verify_arg, (const char *)w->b[W_TOKEN].p, w->b[W_TOKEN].n,
			   clock_wall_ms(s->env->clock) / 1000, claims, &reason);
	if (v == TOKEN_OK)
		return true;
	metric_add_label(M_TOKENS_REJECTED, token_problem(v), 1);
	session_fail(s, names[v], w->u[W_ID], CLOSE_TOKEN, reason);
	return false;
}

/* Converts the expiry to monotonic time, so that a later jump of the wall clock does not close
 * the session. */
static void set_token_deadline(struct ws_session *s, const struct token_claims *claims)
{
	uint64_t wall_s = clock_wall_ms(s->env->clock) / 1000;
	uint64_t until_s = claims->expires_s + SESSION_TOKEN_GRACE_S;

	s->token_ms = session_now(s) + (until_s > wall_s ? (until_s - wall_s) * 1000 : 0);
	s->notice_ms = claims->expires_s > wall_s + SESSION_TOKEN_NOTICE_S ?
			       session_now(s) +
				       (claims->expires_s - wall_s - SESSION_TOKEN_NOTICE_S) *
					       1000 :
			       0;
	session_arm_timer(s, s->notice_ms ? s->notice_ms : s->token_ms);
}

/* Warns the client so that it can renew its token without reconnecting. */
static void notify_token_expiry(struct ws_session *s, uint64_t now_ms)
{
	struct wire w;

	if (!s->notice_ms || now_ms < s->notice_ms)
		return;
	s->notice_ms = 0;
	if (s->state != SESSION_CATCHING_UP && s->state != SESSION_LIVE)
		return;
	wire_start(&w, WIRE_NOTICE);
	wire_puts(&w, W_KIND, "token-expiring");
	session_send_frame(s, &w);
}

bool session_check_device(struct ws_session *s, const struct account_get_response *r)
{
	if (r->status || r->epoch > s->epoch) {
		session_fail(s, P_DEVICE_REMOVED, SESSION_NO_ID, CLOSE_REMOVED, NULL);
		return false;
	}
	if (r->epoch < s->epoch) {
		/* The token is authentic, but the shard has never reached its epoch. */
		session_fail(s, P_TOKEN_INVALID, SESSION_NO_ID, CLOSE_TOKEN,
			     "the token's device epoch does not match the device");
		return false;
	}
	return true;
}

/* ---- frames ---------------------------------------------------------------------------- */

static void on_hello(struct ws_session *s, const struct wire *w)
{
	struct token_claims claims;
	uint64_t now_ms = session_now(s);

	if (!wire_u(w, W_WINDOW)) {
		session_fail(s, P_BAD_FRAME, w->u[W_ID], CLOSE_BAD_FRAME, "window must not be 0");
		return;
	}
	if (!verify_token(s, w, &claims))
		return;
	s->hello_received = true;
	s->account = claims.account;
	s->device = claims.device;
	s->epoch = claims.epoch;
	s->hello_id = w->u[W_ID];
	s->state_ms = now_ms + s->env->router->timeout_ms; /* deadline for `welcome` */
	set_token_deadline(s, &claims);
	session_inbox_start(s, w);
}

static void on_auth(struct ws_session *s, const struct wire *w)
{
	struct token_claims claims;
	struct wire ok;

	if (!verify_token(s, w, &claims))
		return;
	if (claims.account != s->account || claims.device != s->device ||
	    claims.epoch != s->epoch) {
		session_fail(s, P_TOKEN_INVALID, w->u[W_ID], CLOSE_TOKEN,
			     "the token belongs to another device");
		return;
	}
	set_token_deadline(s, &claims);
	wire_start(&ok, WIRE_OK);
	wire_set(&ok, W_ID, w->u[W_ID]);
	session_send_frame(s, &ok);
}

static void on_ping(struct ws_session *s, const struct wire *w)
{
	struct wire pong;

	wire_start(&pong, WIRE_PONG);
	wire_set(&pong, W_ID, w->u[W_ID]);
	session_send_frame(s, &pong);
}

static uint64_t request_id(const struct wire *w)
{
	return wire_has(w, W_ID) ? w->u[W_ID] : SESSION_NO_ID;
}

static void on_frame(struct ws_session *s, const struct wire *w)
{
	bool draining = s->state == SESSION_DRAINING;

	switch (w->u[W_T]) {
	case WIRE_SEND:
		session_on_send(s, w);
		break;
	case WIRE_RECV:
		session_on_recv(s, w);
		break;
	case WIRE_PING:
		on_ping(s, w);
		break;
	case WIRE_PONG:
		break;
	case WIRE_SYNC:
		if (draining)
			session_error(s, P_DRAINING, w->u[W_ID], SESSION_NO_ID, NULL, NULL);
		else
			session_on_sync(s, w);
		break;
	case WIRE_CREDIT:
		if (!draining)
			session_on_credit(s, w);
		break;
	case WIRE_AUTH:
		on_auth(s, w);
		break;
	case WIRE_HELLO:
		session_fail(s, P_BAD_FRAME, w->u[W_ID], CLOSE_BAD_FRAME,
			     "hello may be sent only once");
		break;
	case WIRE_SIGNAL:
		if (!draining)
			session_on_signal(s, w);
		break;
	case WIRE_PRESENCE:
		if (!draining)
			session_on_presence(s, w);
		break;
	case WIRE_WATCH:
		if (draining)
			session_error(s, P_DRAINING, w->u[W_ID], SESSION_NO_ID, NULL, NULL);
		else
			session_on_watch(s, w);
		break;
	default: /* a known frame type that only the server sends */
		session_error(s, P_UNKNOWN_FRAME, request_id(w), SESSION_NO_ID,
			      wire_frame_name((unsigned)w->u[W_T]), NULL);
	}
}

void session_on_message(struct ws_session *s, const uint8_t *p, size_t n)
{
	struct wire w;
	struct err e;
	int rv;

	if (s->state == SESSION_CLOSED || s->encode_failed)
		return;
	s->env->now_us = clock_us(s->env->clock);
	s->activity_ms = s->env->now_us / 1000;
	rv = wire_decode(&w, (enum wire_format)s->format, WIRE_CLIENT, p, n, &s->env->scratch, &e);
	if (rv && rv != ERR_NOT_FOUND)
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, CLOSE_BAD_FRAME, e.msg);
	else if (s->state == SESSION_OPEN && (rv || s->hello_received || w.u[W_T] != WIRE_HELLO))
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, CLOSE_BAD_FRAME,
			     s->hello_received ? "no frame may be sent between hello and welcome" :
						 "the first frame must be hello");
	else if (rv)
		session_error(s, P_UNKNOWN_FRAME, request_id(&w), SESSION_NO_ID, NULL, NULL);
	else if (s->state == SESSION_OPEN)
		on_hello(s, &w);
	else
		on_frame(s, &w);
}

void session_on_activity(struct ws_session *s)
{
	s->activity_ms = session_now(s);
}

/* ---- timers ------------------------------------------------------------------------------ */

/* A client may be silent for 2.5 heartbeat intervals. */
static uint64_t heartbeat_deadline_ms(const struct ws_session *s)
{
	return s->activity_ms + s->env->heartbeat_s * 2500ull;
}

/* A deadline `b` of 0 is inactive. */
static uint64_t earliest(uint64_t a, uint64_t b)
{
	return b && b < a ? b : a;
}

uint64_t session_deadline_ms(const struct ws_session *s)
{
	uint64_t ms = UINT64_MAX;

	if (s->state == SESSION_CLOSED)
		return ms;
	if (s->encode_failed)
		return s->activity_ms; /* already due */
	if (s->state == SESSION_OPEN || s->state == SESSION_DRAINING)
		ms = s->state_ms;
	if (s->state != SESSION_OPEN)
		ms = earliest(ms, heartbeat_deadline_ms(s));
	ms = earliest(ms, s->token_ms);
	ms = earliest(ms, s->inbox.stall_ms);
	ms = earliest(ms, s->inbox.resub_ms);
	ms = earliest(ms, s->watch.round_ms);
	ms = earliest(ms, s->notice_ms);
	return s->inbox.cursor_call ? ms : earliest(ms, s->inbox.cursor_ms);
}

void session_tick(struct ws_session *s)
{
	uint64_t now_ms = session_now(s);

	if (s->state == SESSION_CLOSED)
		return;
	if (s->encode_failed) {
		session_close(s, CLOSE_INTERNAL, "internal");
		return;
	}
	if (s->state == SESSION_OPEN && now_ms >= s->state_ms) {
		if (s->hello_received)
			session_fail(s, P_NO_LEADER, s->hello_id, CLOSE_OVERLOADED, NULL);
		else
			session_close(s, CLOSE_NO_HELLO, "hello timeout");
		return;
	}
	if (s->state == SESSION_DRAINING && now_ms >= s->state_ms) {
		session_close(s, s->drain_code, "draining");
		return;
	}
	if (now_ms >= s->token_ms) {
		session_fail(s, P_TOKEN_EXPIRED, SESSION_NO_ID, CLOSE_TOKEN, NULL);
		return;
	}
	if (s->state != SESSION_OPEN && now_ms >= heartbeat_deadline_ms(s)) {
		session_close(s, CLOSE_GOING_AWAY, "heartbeat timeout");
		return;
	}
	if (s->inbox.stall_ms && now_ms >= s->inbox.stall_ms) {
		session_close(s, CLOSE_OVERLOADED, "stalled");
		return;
	}
	if (s->inbox.resub_ms && now_ms >= s->inbox.resub_ms)
		session_resubscribe(s);
	notify_token_expiry(s, now_ms);
	session_watch_tick(s, now_ms);
	session_cursor_tick(s, now_ms);
}
