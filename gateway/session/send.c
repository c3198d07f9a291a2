/* Processes a client's `send` frame in a gateway session, from validation to the ack.
 *
 * A direct message has up to two parts. Part 0 goes to the recipient's inbox. If the sender has
 * other devices, part 1 then puts a copy into the sender's inbox. Both parts carry the client's
 * seq, so the shards deduplicate any retry. The inbox subscription keeps the device count current.
 * Without one, the count is cached for SESSION_INFO_MS and refreshed in parallel with part 0. A
 * group message is a single append to the group's shard, whose fan-out includes the sender.
 *
 * The shard enforces the order per recipient: `after` names the previous send, and a send that
 * overtakes it gets ST_GAP. That send is parked until its predecessor completes, and all parked
 * sends for the recipient are then retried together, in order. With independent retries, a busy
 * device would never catch up, because each new send would again arrive too early. */
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "base/server/metric.h"
#include "gateway/messaging/auto_accept.h"
#include "gateway/messaging/message.h"
#include "gateway/messaging/send_validation.h"
#include "gateway/session/output.h"
#include "services/account/quota.h"
#include "services/chat/group.h"

#include <string.h>

/* Stored in router_call.priv. */
struct pending_send {
	struct list link; /* session->sends.list */
	uint64_t id;	  /* request ID of the frame */
	uint64_t start_us;
	struct send_position position; /* result of part 0 */
	struct trace_span span;
	uint32_t bytes;	  /* counted in session->sends.bytes */
	uint8_t part;	  /* 0 or 1 */
	uint8_t gaps;	  /* retries after ST_GAP */
	bool needs_copy;  /* has a part 1 if the sender has other devices */
	bool awaits_info; /* waiting for the device count (on_account_loaded) */
	bool parked;	  /* waiting for its predecessor */
};

static struct pending_send *send_of(struct router_call *c)
{
	return ROUTER_STATE(c, pending_send);
}

static struct router_call *call_of(struct list *l)
{
	struct pending_send *send = container_of(l, struct pending_send, link);

	return (struct router_call *)(void *)((char *)send - offsetof(struct router_call, priv));
}

/* ---- completion -------------------------------------------------------------------------- */

static void untrack_send(struct ws_session *s, struct router_call *c)
{
	struct pending_send *send = send_of(c);

	list_remove(&send->link);
	s->sends.count--;
	s->sends.n_parked -= send->parked;
	s->sends.bytes -= send->bytes;
}

void session_cancel_sends(struct ws_session *s)
{
	if (s->sends.info_call)
		router_cancel(s->env->router, s->sends.info_call);
	s->sends.info_call = NULL;
	while (!list_empty(&s->sends.list)) {
		struct router_call *c = call_of(s->sends.list.next);
		struct trace_span span = send_of(c)->span;

		untrack_send(s, c);
		router_cancel(s->env->router, c);
		TRACE_END(&span, SPAN_WEBSOCKET_SEND, .error = "aborted");
	}
}

static void finish_send(struct ws_session *s, struct router_call *c)
{
	untrack_send(s, c);
	router_free(s->env->router, c);
	session_close_if_drained(s);
}

static void acknowledge_send(struct ws_session *s, struct router_call *c, uint64_t n)
{
	const struct pending_send *send = send_of(c);
	struct wire w;

	send_build_ack(&w, send->id, c->cmd.send.seq, &send->position, n);
	session_send_frame(s, &w);
	metric_add(M_ACKS, 1);
	metric_add(M_WS_SENDS_OK, 1);
	if (send->position.dup)
		metric_add(M_DUP_ACKS, 1);
	if (c->cmd.send.cls != CLASS_RECEIPT) /* its deferral would hide the messages' latency */
		metric_observe_us(M_ACK_SECONDS, clock_us(s->env->clock) - send->start_us);
	TRACE_END(&send_of(c)->span, SPAN_WEBSOCKET_SEND);
	finish_send(s, c);
}

/* Retries the parked sends to `to` once their predecessor has succeeded or failed. */
static void retry_parked(struct ws_session *s, uint64_t to)
{
	if (!s->sends.n_parked)
		return;
	LIST_FOREACH(l, &s->sends.list) {
		struct router_call *c = call_of(l);

		if (!send_of(c)->parked || c->cmd.send.to != to)
			continue;
		send_of(c)->parked = false;
		s->sends.n_parked--;
		router_retry_now(s->env->router, c);
	}
}

static void reject_send(struct ws_session *s, struct router_call *c, const struct fsm_result *res)
{
	const struct send_result sent = send_result_decode(0, res);
	uint64_t to = c->cmd.send.to;

	TRACE_END(&send_of(c)->span, SPAN_WEBSOCKET_SEND, .text = { status_problem(res->status) });
	if (res->status == ST_RATE)
		session_error_rate(s, send_limit_name(sent.limit), (uint32_t)sent.retry_ms,
				   send_of(c)->id, c->cmd.send.seq);
	else
		session_error_result(s, res, send_of(c)->id, c->cmd.send.seq);
	finish_send(s, c);
	retry_parked(s, to);
}

/* Reports a failed call. If part 0 has succeeded, the outcome is reported as unknown, so that
 * the client's retry adds the missing copy. */
static void fail_send(struct ws_session *s, struct router_call *c, int err)
{
	const struct pending_send *send = send_of(c);
	bool not_applied = err == ERR_UNAVAILABLE && send->part == 0 && !send->awaits_info;
	uint64_t to = c->cmd.send.to;

	TRACE_END(&send_of(c)->span, SPAN_WEBSOCKET_SEND, .error = trace_error(err));
	if (err == ERR_FORMAT)
		session_error(s, P_INTERNAL, send->id, c->cmd.send.seq, NULL, NULL);
	else
		session_error(s, P_UNAVAILABLE, send->id, c->cmd.send.seq, NULL,
			      not_applied ? "none" : "unknown");
	finish_send(s, c);
	retry_parked(s, to);
}

/* ---- part 1: the sender's copy ----------------------------------------------------------- */

static void propose_own_copy(struct ws_session *s, struct router_call *c)
{
	struct pending_send *send = send_of(c);

	send->awaits_info = false;
	if (s->sends.n_devices < 2) {
		acknowledge_send(s, c, 0);
		return;
	}
	send->part = 1;
	send->gaps = 0;
	send_build_own_copy(c, &send->position);
	AZ(router_propose(s->env->router, c)); /* the call already owns its bytes */
}

/* True if the cached device count was too old when the send arrived. Keys for other devices
 * show that a count of one may predate their linking, however recent it is. */
static bool info_is_stale(const struct ws_session *s, struct router_call *c)
{
	const struct cmd_send *m = &c->cmd.send;
	bool has_own_keys = c->body.len > (size_t)m->body_len + m->headers_len;

	if (has_own_keys && s->sends.n_devices < 2)
		return send_of(c)->start_us / 1000 >= s->sends.info_ms;
	if (s->inbox.started && s->inbox.has_other_devices == (s->sends.n_devices > 1))
		return false;
	return send_of(c)->start_us / 1000 > s->sends.info_ms + SESSION_INFO_MS;
}

void session_set_device_count(struct ws_session *s, uint32_t n_devices)
{
	s->sends.n_devices = n_devices;
	s->sends.info_ms = session_now(s);
}

static void on_account_loaded(void *arg, const struct account_get_response *res)
{
	struct ws_session *s = arg;
	int err = res->status < 0 ? res->status : 0;

	s->sends.info_call = NULL;
	if (!err && !session_check_device(s, res))
		return;
	if (!err)
		session_set_device_count(s, res->n_devices);
	LIST_FOREACH_SAFE(l, &s->sends.list) {
		struct router_call *call = call_of(l);

		if (!send_of(call)->awaits_info)
			continue;
		if (err)
			fail_send(s, call, err);
		else
			propose_own_copy(s, call);
		if (s->state == SESSION_CLOSED)
			return;
	}
}

static void load_account(struct ws_session *s)
{
	struct account_get_request req = { .account = s->account, .device = s->device };
	struct router_call *c;

	if (s->sends.info_call)
		return;
	c = router_alloc(s->env->router);
	if (!c)
		return;
	c->arg = s;
	s->sends.info_call = c;
	AZ(router_start(s->env->router, c, account_get(&req, on_account_loaded)));
}

/* ---- part 0: the recipient's record ------------------------------------------------------ */

static bool predecessor_in_flight(struct ws_session *s, const struct cmd_send *m)
{
	LIST_FOREACH(l, &s->sends.list) {
		const struct cmd_send *o = &call_of(l)->cmd.send;

		if (o->seq == m->after && o->to == m->to && o->part == 0)
			return true;
	}
	return false;
}

static void on_part_done(struct router_call *c, int status, const struct fsm_result *res)
{
	const struct send_result sent = send_result_decode(status, res);
	struct ws_session *s = c->arg;
	struct pending_send *send = send_of(c);

	if (sent.status < 0) {
		fail_send(s, c, sent.status);
		return;
	}
	if (sent.status == ST_GAP && send->part == 0) {
		if (predecessor_in_flight(s, &c->cmd.send)) {
			send->parked = true; /* the router still enforces the deadline */
			s->sends.n_parked++;
			return;
		}
		if (send->gaps++ < SEND_GAP_RETRIES && router_retry(s->env->router, c))
			return;
	}
	if (sent.status != ST_OK) {
		reject_send(s, c, res);
		return;
	}
	if (send->part) {
		acknowledge_send(s, c, sent.n);
		return;
	}
	retry_parked(s, c->cmd.send.to);
	send->position = send_position_of(&sent);
	if (!send->needs_copy) {
		acknowledge_send(s, c, c->cmd.send.to == s->account ? sent.n : 0);
	} else if (info_is_stale(s, c)) {
		send->awaits_info = true;
		load_account(s);
		if (!s->sends.info_call) /* the router is full, so the client must retry */
			fail_send(s, c, ERR_UNKNOWN_OUTCOME);
	} else {
		propose_own_copy(s, c);
	}
}

/* ---- frame handling ---------------------------------------------------------------------- */

static int start_send(struct ws_session *s, const struct wire *w)
{
	struct router_call *c = router_alloc(s->env->router);
	struct pending_send *send;
	bool accepts;
	int rv;

	if (!c)
		return ERR_FULL;
	send = send_of(c);
	memset(send, 0, sizeof *send);
	rv = send_build_command(c, w, (struct caller){ s->account, s->device, s->epoch });
	if (rv) {
		router_free(s->env->router, c);
		return rv;
	}
	trace_sample(&send->span, NULL);
	router_trace(c, &send->span);
	send->id = w->u[W_ID];
	send->start_us = s->env->now_us;
	c->payer = s->account;
	send->bytes = (uint32_t)c->body.len;
	send->needs_copy = send_needs_own_copy(&c->cmd.send);
	accepts = send_accepts_recipient(&c->cmd.send);
	if (c->cmd.send.cls == CLASS_RECEIPT)
		router_defer(c, DEFER_FULLY);
	c->cb = on_part_done;
	c->arg = s;
	list_append(&s->sends.list, &send->link);
	s->sends.count++;
	s->sends.bytes += send->bytes;
	AZ(router_propose(s->env->router, c));
	if (s->env->auto_accept && accepts)
		auto_accept_recipient(s->env->auto_accept, s->env->router, s->account, s->device,
				      s->epoch, w->u[W_TO]);
	if (send->needs_copy && info_is_stale(s, c))
		load_account(s);
	return 0;
}

void session_on_send(struct ws_session *s, const struct wire *w)
{
	uint64_t id = w->u[W_ID], seq = w->u[W_SEQ], wait_ms;
	size_t n = wire_has(w, W_BODY) ? w->b[W_BODY].n : 0;
	const char *error;

	metric_add(M_SENDS, 1);
	if (s->state == SESSION_DRAINING) {
		session_error(s, P_DRAINING, id, seq, NULL, "none");
		return;
	}
	error = send_validate(w, s->account);
	if (error) {
		session_error(s, P_BAD_REQUEST, id, seq, error, NULL);
		return;
	}
	if (s->sends.count >= SESSION_SENDS_MAX || s->sends.bytes + n > SESSION_SEND_BYTES_MAX) {
		session_error(s, P_TOO_MANY_OPEN, id, seq, NULL, "none");
		return;
	}
	wait_ms = usage_rate_wait_ms(&s->env->router->writes, s->account, s->env->now_us / 1000);
	if (wait_ms) {
		session_error_rate(s, WRITE_RATE_BUCKET, wait_ms, id, seq);
		return;
	}
	switch (start_send(s, w)) {
	case 0:
		break;
	case ERR_TOO_LARGE:
		session_error(s, P_TOO_LARGE, id, seq, "the per-device keys exceed the size limit",
			      NULL);
		break;
	default:
		session_error(s, P_BUSY, id, seq, NULL, "none");
	}
}
