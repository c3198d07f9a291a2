/* A gateway session's signals and presence, which bypass the log (services/chat/ephemeral.h).
 *
 * watch.c keeps track of the presence of other accounts.
 *
 * Between gateways, a signal is encoded as: varint ttl, u64 group, length-prefixed kind,
 * length-prefixed body. */
#include "base/cursor.h"
#include "base/server/metric.h"
#include "base/token_bucket.h"
#include "gateway/messaging/auto_accept.h"
#include "gateway/session/output.h"
#include "services/contact/contact.h"

#define SIGNAL_MAX 1024 /* bytes of a body */
#define SIGNAL_TTL_MAX_S 60
#define SIGNAL_BURST 60
#define SIGNAL_REFILL_MS 1000

/* Applies the session's rate limit. Dropping a signal is harmless, because clients repeat them. */
static bool admit_signal(struct ws_session *s)
{
	if (token_bucket_take(&s->presence.signals_ms, session_now(s), SIGNAL_BURST,
			      SIGNAL_REFILL_MS)) {
		metric_add_label(M_RATE_LIMITED, "signals", 1);
		return false;
	}
	return true;
}

/* A kind consists of lowercase letters, digits and hyphens, as in "typing". */
static bool is_valid_kind(const uint8_t *p, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if ((p[i] < 'a' || p[i] > 'z') && (p[i] < '0' || p[i] > '9') && p[i] != '-')
			return false;
	return n > 0;
}

/* ---- signals -------------------------------------------------------------------------- */

void session_on_signal(struct ws_session *s, const struct wire *w)
{
	struct ephemeral x = { .kind = EPHEMERAL_SIGNAL,
			       .to = w->u[W_TO],
			       .to_device = (uint32_t)wire_u(w, W_DEV),
			       .from = s->account,
			       .from_device = s->device };
	struct buf b = BUF_INIT;

	if (w->b[W_BODY].n > SIGNAL_MAX || w->u[W_TTL] > SIGNAL_TTL_MAX_S || !x.to ||
	    !is_valid_kind(w->b[W_KIND].p, w->b[W_KIND].n)) {
		session_error(s, P_BAD_REQUEST, SESSION_NO_ID, SESSION_NO_ID,
			      "a signal requires a recipient, a valid kind, a body of at "
			      "most 1024 bytes and a ttl of at most 60 s",
			      NULL);
		return;
	}
	if (!admit_signal(s))
		return;
	buf_varint(&b, w->u[W_TTL]);
	buf_u64(&b, wire_has(w, W_GROUP) ? w->u[W_GROUP] : 0);
	buf_lv(&b, w->b[W_KIND].p, w->b[W_KIND].n);
	buf_lv(&b, w->b[W_BODY].p, w->b[W_BODY].n);
	x.bytes = b.data;
	x.len = (uint32_t)b.len;
	ephemeral_send(s->env->shards, &x);
	buf_release(&b);
}

static void deliver_signal(struct ws_session *s, const struct ephemeral *x)
{
	struct cursor c = cursor_of(x->bytes, x->len);
	uint64_t ttl = cursor_varint(&c), group = cursor_u64(&c);
	size_t kind_len, body_len;
	const uint8_t *kind = cursor_lv(&c, 32, &kind_len);
	const uint8_t *body = cursor_lv(&c, SIGNAL_MAX, &body_len);
	struct wire w;

	if (!cursor_done(&c) || ttl > SIGNAL_TTL_MAX_S || !is_valid_kind(kind, kind_len))
		return;
	wire_start(&w, WIRE_SIGNAL);
	wire_set(&w, W_TO, s->account);
	wire_put(&w, W_KIND, kind, (uint32_t)kind_len);
	wire_put(&w, W_BODY, body, (uint32_t)body_len);
	wire_set(&w, W_TTL, ttl);
	wire_set(&w, W_FROM, x->from);
	wire_set(&w, W_DEV, x->from_device);
	if (group)
		wire_set(&w, W_GROUP, group);
	session_send_frame(s, &w);
}

void presence_on_datagram(struct shard_subscription *sub, const uint8_t *data, size_t len)
{
	struct ws_session *s = sub->arg;
	struct ephemeral signal;

	if (s->state != SESSION_CATCHING_UP && s->state != SESSION_LIVE)
		return;
	if (s->inbox.paused || !ephemeral_decode(&signal, data, len))
		return;
	if (signal.kind == EPHEMERAL_SIGNAL)
		deliver_signal(s, &signal);
	else if (signal.kind == EPHEMERAL_PRESENCE)
		session_watch_update(s, &signal);
}

void session_on_watch(struct ws_session *s, const struct wire *w)
{
	struct wire ok;

	if (!admit_signal(s)) {
		session_error(s, P_TOO_MANY_OPEN, w->u[W_ID], SESSION_NO_ID,
			      "the watch list is being changed too often", NULL);
		return;
	}
	wire_start(&ok, WIRE_OK);
	wire_set(&ok, W_ID, w->u[W_ID]);
	session_send_frame(s, &ok);
	session_watch_replace(s, w);
}

/* ---- presence of this device ------------------------------------------------------------- */

/* The last-seen time goes through the log, so that it survives a leader change. */
static void go_offline(struct ws_session *s)
{
	struct caller caller = { s->account, s->device, s->epoch };

	s->presence.online = false;
	if (s->env->auto_accept)
		auto_accept_mark_seen(s->env->auto_accept, s->env->router, caller);
}

void session_on_presence(struct ws_session *s, const struct wire *w)
{
	bool online = w->u[W_PRESENCE];

	if (s->presence.online == online || (online && !admit_signal(s)))
		return;
	if (s->presence.online)
		go_offline(s);
	s->presence.online = online;
	if (s->inbox.started)
		ephemeral_set_online(s->env->shards, &s->inbox.sub, online);
}

void session_presence_start(struct ws_session *s)
{
	if (s->presence.online)
		ephemeral_set_online(s->env->shards, &s->inbox.sub, true);
	session_watch_resume(s);
}

void session_presence_stop(struct ws_session *s)
{
	if (s->presence.online)
		go_offline(s);
	session_watch_stop(s);
}
