/* A send, from frame to ack (protocol.md 6):
 *
 *	send -> checks of form and limits -> part 0 to the recipient's shard
 *	     -> other devices? part 1, the own copy, to the sender's -> ack
 *
 * To a group it is one append in the group's home shard, and the fan-out from there
 * reaches the sender's own account too.
 *
 * Both parts have the client's seq, so whatever is tried again, here or by the
 * client, meets the shard's dedupe and the pair converges.  Whether there are
 * other devices is known from the subscription's start and asked anew when that
 * is older than SESSION_INFO_MS, beside part 0, so nobody waits for it.
 *
 * Order per destination is the shard's: `after` names the send before, and one
 * that overtook it after a change of leader gets ST_GAP.  It then stands aside until
 * its predecessor has its outcome, and all that stand aside for one destination
 * come back together, in order.  (Tried again one by one, they would never catch
 * up: the next send of a busy device always comes too early.) */
#include "services/chat/group.h"
#include "gateway/message.h"
#include "gateway/auto_accept.h"
#include "gateway/send_validation.h"
#include "gateway/ws/session_impl.h"
#include "services/account/quota.h"

#include <string.h>

/* In route_call.priv. */
struct send {
	struct list link; /* session->sends */
	uint64_t id, start_us;
	struct send_position at; /* of part 0 */
	uint32_t bytes;		 /* counted in session->send_bytes */
	uint8_t part, gaps;
	bool own, waits; /* waits: for on_info() */
	bool aside;	 /* for its predecessor */
};
_Static_assert(sizeof(struct send) <= sizeof(((struct route_call *)0)->priv),
	       "a send fits into its call");

static struct send *send_of(struct route_call *c)
{
	return (struct send *)(void *)c->priv;
}

static struct route_call *call_of(struct list *l)
{
	struct send *x = container_of(l, struct send, link);

	return (struct route_call *)(void *)((char *)x - offsetof(struct route_call, priv));
}

/* ---- ends ---------------------------------------------------------------------------- */

static void forget(struct session *s, struct route_call *c)
{
	struct send *x = send_of(c);

	list_remove(&x->link);
	s->n_sends--;
	s->n_aside -= x->aside;
	s->send_bytes -= x->bytes;
}

void send_cancel_all(struct session *s)
{
	while (!list_empty(&s->sends)) {
		struct route_call *c = call_of(s->sends.next);

		forget(s, c);
		route_cancel(s->env->route, c);
	}
}

static void done(struct session *s, struct route_call *c)
{
	forget(s, c);
	route_put(s->env->route, c);
	session_answered(s);
}

static void ack(struct session *s, struct route_call *c, uint64_t n)
{
	const struct send *x = send_of(c);
	struct wire w;

	send_build_ack(&w, x->id, c->cmd.send.seq, &x->at, n);
	session_put(s, &w);
	metric_add(M_ACKS, 1);
	if (x->at.dup)
		metric_add(M_DUP_ACKS, 1);
	metric_observe_us(M_ACK_SECONDS, clock_us(s->env->clock) - x->start_us);
	done(s, c);
}

/* The send in front of them has its outcome, good or bad. */
static void call_back(struct session *s, uint64_t to)
{
	if (!s->n_aside)
		return;
	LIST_FOREACH(l, &s->sends) {
		struct route_call *c = call_of(l);

		if (!send_of(c)->aside || c->cmd.send.to != to)
			continue;
		send_of(c)->aside = false;
		s->n_aside--;
		route_now(s->env->route, c);
	}
}

static void refuse(struct session *s, struct route_call *c, const struct result *res)
{
	uint64_t to = c->cmd.send.to;

	if (res->status == ST_RATE)
		session_error_rate(s, send_limit_name(res->device), (uint32_t)res->n,
				   send_of(c)->id, c->cmd.send.seq);
	else
		session_error_result(s, res, send_of(c)->id, c->cmd.send.seq);
	done(s, c);
	call_back(s, to);
}

/* No answer.  After part 0 was acked the message is there, and only its copy may
 * not be: that is unknown too, and a repetition mends it. */
static void no_answer(struct session *s, struct route_call *c, int err)
{
	const struct send *x = send_of(c);
	bool none = err == ERR_UNAVAILABLE && x->part == 0 && !x->waits;
	uint64_t to = c->cmd.send.to;

	if (err == ERR_FORMAT)
		session_error(s, P_INTERNAL, x->id, c->cmd.send.seq, NULL, NULL);
	else
		session_error(s, P_UNAVAILABLE, x->id, c->cmd.send.seq, NULL,
			      none ? "none" : "unknown");
	done(s, c);
	call_back(s, to);
}

/* ---- part 1 -------------------------------------------------------------------------- */

static void own_copy(struct session *s, struct route_call *c)
{
	struct send *x = send_of(c);

	x->waits = false;
	if (s->n_devices < 2) {
		ack(s, c, 0);
		return;
	}
	x->part = 1;
	x->gaps = 0;
	send_build_own_copy(c, &x->at);
	AZ(route_propose(s->env->route, c)); /* its bytes are kept already */
}

/* At the time of a send's arrival. */
static bool info_is_old(const struct session *s, uint64_t at_us)
{
	return at_us / 1000 > s->info_ms + SESSION_INFO_MS;
}

static void on_info(struct route_call *c, int status, const struct result *res)
{
	struct session *s = c->arg;

	s->info_call = NULL;
	if (status == 0 && !session_check_device(s, res)) {
		route_put(c->route, c);
		return;
	}
	if (status == 0) {
		s->n_devices = res->n_devices;
		s->info_ms = session_now(s);
	}
	route_put(c->route, c);
	LIST_FOREACH_SAFE(l, &s->sends) {
		struct route_call *x = call_of(l);

		if (!send_of(x)->waits)
			continue;
		if (status)
			no_answer(s, x, status);
		else
			own_copy(s, x);
		if (s->state == SESSION_CLOSED)
			return;
	}
}

static void ask_info(struct session *s)
{
	struct route_call *c;

	if (s->info_call)
		return;
	c = route_get(s->env->route);
	if (!c)
		return;
	memset(&c->query, 0, sizeof c->query);
	c->id = s->account;
	c->cb = on_info;
	c->arg = s;
	c->query.type = QUERY_ACCOUNT;
	c->query.account = s->account;
	c->query.device = s->device;
	s->info_call = c;
	route_query(s->env->route, c);
}

/* ---- part 0 -------------------------------------------------------------------------- */

static bool predecessor_open(struct session *s, const struct cmd_send *m)
{
	LIST_FOREACH(l, &s->sends) {
		const struct cmd_send *o = &call_of(l)->cmd.send;

		if (o->seq == m->after && o->to == m->to && o->part == 0)
			return true;
	}
	return false;
}

static void on_part(struct route_call *c, int status, const struct result *res)
{
	struct session *s = c->arg;
	struct send *x = send_of(c);

	if (status) {
		no_answer(s, c, status);
		return;
	}
	if (res->status == ST_GAP && x->part == 0) {
		if (predecessor_open(s, &c->cmd.send)) {
			x->aside = true; /* its deadline is kept by the route */
			s->n_aside++;
			return;
		}
		if (x->gaps++ < SEND_GAP_RETRIES && route_again(s->env->route, c))
			return;
	}
	if (res->status != ST_OK) {
		refuse(s, c, res);
		return;
	}
	if (x->part) {
		ack(s, c, res->n);
		return;
	}
	call_back(s, c->cmd.send.to);
	x->at = send_position_of(res);
	if (!x->own) {
		ack(s, c, c->cmd.send.to == s->account ? res->n : 0);
	} else if (info_is_old(s, x->start_us)) {
		x->waits = true;
		ask_info(s);
		if (!s->info_call) /* no room for a call: the client repeats */
			no_answer(s, c, ERR_UNKNOWN_OUTCOME);
	} else {
		own_copy(s, c);
	}
}

/* ---- the frame -------------------------------------------------------------------------- */

static int start(struct session *s, const struct wire *w)
{
	struct route_call *c = route_get(s->env->route);
	uint64_t cls = w->u[W_CLASS];
	struct send *x;
	int rv;

	if (!c)
		return ERR_FULL;
	x = send_of(c);
	memset(x, 0, sizeof *x);
	rv = send_build_command(c, w, s->account, s->device);
	if (rv) {
		route_put(s->env->route, c);
		return rv;
	}
	x->id = w->u[W_ID];
	x->start_us = s->env->now_us;
	c->payer = s->account;
	x->bytes = (uint32_t)c->body.len;
	x->own = send_needs_own_copy(&c->cmd.send);
	c->cb = on_part;
	c->arg = s;
	list_append(&s->sends, &x->link);
	s->n_sends++;
	s->send_bytes += x->bytes;
	AZ(route_propose(s->env->route, c));
	if (s->env->met && (cls == 1 || cls == 3 || cls == 5) && !chat_is(w->u[W_TO]))
		met_send(s->env->met, s->env->route, s->account, s->device, s->epoch, w->u[W_TO]);
	if (x->own && info_is_old(s, x->start_us))
		ask_info(s);
	return 0;
}

void send_on_frame(struct session *s, const struct wire *w)
{
	uint64_t id = w->u[W_ID], seq = w->u[W_SEQ], wait_ms;
	size_t n = wire_has(w, W_BODY) ? w->b[W_BODY].n : 0;
	const char *wrong;

	metric_add(M_SENDS, 1);
	if (s->state == SESSION_DRAINING) {
		session_error(s, P_DRAINING, id, seq, NULL, "none");
		return;
	}
	wrong = send_form(w, s->account);
	if (wrong) {
		session_error(s, P_BAD_REQUEST, id, seq, wrong, NULL);
		return;
	}
	if (s->n_sends >= SESSION_SENDS_MAX || s->send_bytes + n > SESSION_SEND_BYTES_MAX) {
		session_error(s, P_TOO_MANY_OPEN, id, seq, NULL, "none");
		return;
	}
	wait_ms = usage_rate_wait_ms(&s->env->route->writes, s->account, s->env->now_us / 1000);
	if (wait_ms) {
		session_error_rate(s, WRITE_RATE_BUCKET, wait_ms, id, seq);
		return;
	}
	switch (start(s, w)) {
	case 0:
		break;
	case ERR_TOO_LARGE:
		session_error(s, P_TOO_LARGE, id, seq, "keys", NULL);
		break;
	default:
		session_error(s, P_BUSY, id, seq, NULL, "none");
	}
}
