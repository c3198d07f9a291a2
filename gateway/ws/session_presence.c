/* What a session hears and says past the log (services/chat/ephemeral.h): signals, who is here,
 * whom it watches.
 *
 * A watch list is asked through every WATCH_MS: no leader keeps who watches whom, so none
 * can lose it.  The client is told what has changed.  Who was here and does not answer any
 * more has gone, or hides: away.
 *
 * Bytes of a signal between gateways: ttl varint, group u64, kind lv, body lv. */
#include "base/cursor.h"
#include "services/account/contact.h"
#include "gateway/auto_accept.h"
#include "gateway/ws/session_impl.h"
#include "base/token_bucket.h"

#include <stdlib.h>
#include <string.h>

#define WATCH_MS 10000
#define WATCH_MAX 200	/* the frame's */
#define WATCH_MISSES 3	/* rounds without an answer */
#define SIGNAL_MAX 1024 /* bytes of a body */
#define SIGNAL_TTL_MAX_S 60
#define SIGNAL_BURST 60
#define SIGNAL_EACH_MS 1000

struct watched {
	uint64_t account;
	uint32_t last;	  /* as the client was told */
	bool known, here; /* told at all, and that it is here */
	uint8_t misses;
};

struct watch {
	unsigned n;
	struct watched at[WATCH_MAX];
};

/* A permit of this device's, or it is dropped: all of this is said again. */
static bool permit(struct session *s)
{
	if (token_bucket_take(&s->signals_ms, session_now(s), SIGNAL_BURST, SIGNAL_EACH_MS)) {
		metric_add_label(M_RATE_LIMITED, "signals", 1);
		return false;
	}
	return true;
}

/* Kinds are names, as in "typing". */
static bool is_name(const uint8_t *p, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if ((p[i] < 'a' || p[i] > 'z') && (p[i] < '0' || p[i] > '9') && p[i] != '-')
			return false;
	return n > 0;
}

/* ---- signals -------------------------------------------------------------------------- */

void people_on_signal(struct session *s, const struct wire *w)
{
	struct ephemeral x = { .kind = EPHEMERAL_SIGNAL,
			       .to = w->u[W_TO],
			       .to_device = (uint32_t)wire_u(w, W_DEV),
			       .from = s->account,
			       .from_device = s->device };
	struct buf b = BUF_INIT;

	if (w->b[W_BODY].n > SIGNAL_MAX || w->u[W_TTL] > SIGNAL_TTL_MAX_S || !x.to ||
	    !is_name(w->b[W_KIND].p, w->b[W_KIND].n)) {
		session_error(s, P_BAD_REQUEST, SESSION_NO_ID, SESSION_NO_ID,
			      "a signal has a name, at most 1,024 bytes, and lives 60 s", NULL);
		return;
	}
	if (!permit(s))
		return;
	buf_varint(&b, w->u[W_TTL]);
	buf_u64(&b, wire_has(w, W_GROUP) ? w->u[W_GROUP] : 0);
	buf_lv(&b, w->b[W_KIND].p, w->b[W_KIND].n);
	buf_lv(&b, w->b[W_BODY].p, w->b[W_BODY].n);
	x.bytes = b.data;
	x.len = (uint32_t)b.len;
	ephemeral_send(node_client(s->env->node), &x);
	buf_release(&b);
}

static void signal_heard(struct session *s, const struct ephemeral *x)
{
	struct cursor c = cursor_of(x->bytes, x->len);
	uint64_t ttl = cursor_varint(&c), group = cursor_u64(&c);
	size_t kind_len, body_len;
	const uint8_t *kind = cursor_lv(&c, 32, &kind_len);
	const uint8_t *body = cursor_lv(&c, SIGNAL_MAX, &body_len);
	struct wire w;

	if (!cursor_done(&c) || ttl > SIGNAL_TTL_MAX_S || !is_name(kind, kind_len))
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
	session_put(s, &w);
}

/* ---- who is here ------------------------------------------------------------------------- */

static void put_presence(struct session *s, const struct watched *p)
{
	struct wire w;

	wire_start(&w, WIRE_PRESENCE);
	wire_set(&w, W_PRESENCE, p->here);
	wire_set(&w, W_FROM, p->account);
	if (p->last)
		wire_set(&w, W_LAST, p->last);
	session_put(s, &w);
}

static void presence_heard(struct session *s, const struct ephemeral *x)
{
	struct cursor c = cursor_of(x->bytes, x->len);
	bool here = cursor_u8(&c);
	uint32_t last = cursor_u32(&c);
	unsigned i;

	if (!cursor_done(&c) || !s->watch)
		return;
	for (i = 0; i < s->watch->n; i++) {
		struct watched *p = &s->watch->at[i];

		if (p->account != x->from)
			continue;
		p->misses = 0;
		if (p->known && p->here == here && p->last == last)
			continue;
		p->known = true;
		p->here = here;
		p->last = last;
		put_presence(s, p);
	}
}

void presence_on_datagram(struct node_sub *sub, const uint8_t *data, size_t len)
{
	struct session *s = sub->arg;
	struct ephemeral signal;

	if (s->state != SESSION_CATCHING_UP && s->state != SESSION_LIVE)
		return;
	if (!ephemeral_decode(&signal, data, len))
		return;
	if (signal.kind == EPHEMERAL_SIGNAL)
		signal_heard(s, &signal);
	else if (signal.kind == EPHEMERAL_PRESENCE)
		presence_heard(s, &signal);
}

/* ---- watching ------------------------------------------------------------------------------ */

static void ask(struct session *s)
{
	unsigned i;

	for (i = 0; i < s->watch->n; i++) {
		struct watched *p = &s->watch->at[i];
		struct ephemeral x = { .kind = EPHEMERAL_PRESENCE_REQUEST,
				       .to = p->account,
				       .from = s->account,
				       .from_device = s->device };

		if (p->here && p->misses++ == WATCH_MISSES) {
			p->here = false;
			p->last = 0;
			put_presence(s, p);
		}
		ephemeral_send(node_client(s->env->node), &x);
	}
	s->watch_ms = session_now(s) + WATCH_MS;
	session_sooner(s, s->watch_ms);
}

void people_on_watch(struct session *s, const struct wire *w)
{
	struct wire_iter it;
	struct watch *list;
	struct wire ok;
	uint64_t account;

	if (!permit(s)) {
		session_error(s, P_TOO_MANY_OPEN, w->u[W_ID], SESSION_NO_ID,
			      "watch lists change too often", NULL);
		return;
	}
	free(s->watch);
	s->watch = NULL;
	s->watch_ms = 0;
	wire_start(&ok, WIRE_OK);
	wire_set(&ok, W_ID, w->u[W_ID]);
	session_put(s, &ok);
	list = xcalloc(1, sizeof *list);
	wire_iter_init(&it, w, W_ACCOUNTS);
	while (list->n < WATCH_MAX && wire_iter_id(&it, &account))
		if (account && account != s->account)
			list->at[list->n++].account = account;
	if (!list->n) {
		free(list);
		return;
	}
	s->watch = xrealloc(list, offsetof(struct watch, at) + list->n * sizeof list->at[0]);
	ask(s);
}

void people_tick(struct session *s, uint64_t now_ms)
{
	if (s->watch_ms && now_ms >= s->watch_ms)
		ask(s);
}

/* ---- its own app ----------------------------------------------------------------------------- */

/* When it was here last is the shard's to keep: whoever leads it then can tell. */
static void seen(struct session *s)
{
	struct contact x = { .op = CONTACT_SEEN, .epoch = s->epoch };

	s->here = false;
	if (s->env->met)
		met_tell(s->env->met, s->env->route, s->account, s->device, &x);
}

void people_on_presence(struct session *s, const struct wire *w)
{
	bool here = w->u[W_PRESENCE];

	if (s->here == here || (here && !permit(s)))
		return;
	if (s->here)
		seen(s);
	s->here = here;
	if (s->started)
		ephemeral_set_online(node_client(s->env->node), &s->sub, here);
}

void people_started(struct session *s)
{
	if (s->here)
		ephemeral_set_online(node_client(s->env->node), &s->sub, true);
}

void people_stop(struct session *s)
{
	if (s->here)
		seen(s);
	free(s->watch);
	s->watch = NULL;
	s->watch_ms = 0;
}
