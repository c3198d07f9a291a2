/* The way of a job (push/provider/provider.h), whoever carries it. */
#include "push/push.h"
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/codec/hex.h"
#include "base/logf.h"
#include "base/metric.h"
#include "base/crypto/secret.h"
#include "push/provider/provider.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#define DEVICE_REST_MS 60000 /* a device that got too many, where nobody says more */

static const struct carrier *const carriers[PUSH_KINDS] = {
	[PUSH_APNS] = &push_apns,
	[PUSH_FCM] = &push_fcm,
	[PUSH_WEB] = &push_web,
};

static uint64_t now_ms(const struct push *p)
{
	return clock_ms(p->clock);
}

/* ---- requests --------------------------------------------------------------------- */

__attribute__((format(printf, 1, 0))) static char *vformat(const char *fmt, va_list ap)
{
	va_list again;
	char *s;
	int n;

	va_copy(again, ap);
	n = vsnprintf(NULL, 0, fmt, again);
	va_end(again);
	AN(n >= 0);
	s = xmalloc((size_t)n + 1);
	vsnprintf(s, (size_t)n + 1, fmt, ap);
	return s;
}

void trip_url(struct trip *t, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	t->url = vformat(fmt, ap);
	va_end(ap);
}

void trip_field(struct trip *t, const char *fmt, ...)
{
	va_list ap;

	AN(t->n_fields < FETCH_HEADERS_MAX);
	va_start(ap, fmt);
	t->field[t->n_fields++] = vformat(fmt, ap);
	va_end(ap);
}

void trip_id(const struct trip *t, char out[33])
{
	hex_encode(out, t->job->id, 16);
}

static void request_clear(struct trip *t)
{
	while (t->n_fields) {
		char *s = t->field[--t->n_fields];

		explicit_bzero(s, strlen(s));
		free(s);
	}
	free(t->url);
	t->url = NULL;
	buf_clear(&t->body);
	memset(&t->req, 0, sizeof t->req);
}

bool credential_good(const struct credential *c, uint64_t now)
{
	return c->field && c->made_ms <= now && now < c->until_ms;
}

void credential_clear(struct credential *c)
{
	if (c->field)
		explicit_bzero(c->field, strlen(c->field));
	free(c->field);
	*c = (struct credential){ 0 };
}

void credential_set(struct push *p, struct credential *c, char *field, uint64_t now,
		    uint64_t lives_ms)
{
	credential_clear(c);
	*c = (struct credential){ field, now, now + lives_ms, ++p->last_credential };
}

void verdict_why(struct verdict *v, int is, const char *fmt, ...)
{
	va_list ap;

	v->is = is;
	va_start(ap, fmt);
	vsnprintf(v->why, sizeof v->why, fmt, ap);
	va_end(ap);
}

/* ---- the end of a trip ------------------------------------------------------------- */

static void leave_server(struct trip *t)
{
	struct server *s = t->server;

	if (!s)
		return;
	s->open--;
	t->push->n_strangers -= t->carrier == &push_web && !s->proven;
	t->server = NULL;
}

static void trip_free(struct trip *t)
{
	leave_server(t);
	list_remove(&t->link);
	request_clear(t);
	secret_release(&t->body);
	t->push->n_jobs--;
	t->job->priv[0] = NULL;
	free(t);
}

static void finish(struct trip *t, enum push_outcome o, const struct verdict *v)
{
	static const char *const names[] = { "sent", "gone", "refused", "later" };
	struct push_job *j = t->job;
	char label[METRIC_LABEL_LEN];

	snprintf(label, sizeof label, "%s_%s", t->carrier->name, names[o]);
	metric_add_label(M_PUSH_COMPLETED, label, 1);
	/* The id is what a device can name; nothing else says whose it is. */
	log_event(LOG_DEBUG, "push_completed", "id=%08x%08x%08x%08x outcome=%s why=%s",
		  __builtin_bswap32(get_u32(j->id)), __builtin_bswap32(get_u32(j->id + 4)),
		  __builtin_bswap32(get_u32(j->id + 8)), __builtin_bswap32(get_u32(j->id + 12)),
		  label, log_quote(o == PUSH_SENT ? "" : v->why));
	trip_free(t);
	j->done(j, o, o == PUSH_LATER ? v->retry_ms : 0, o == PUSH_GONE ? v->gone_ms : 0,
		o == PUSH_SENT ? "" : v->why);
}

static void later(struct trip *t, uint32_t ms, const char *why)
{
	struct verdict v = { .retry_ms = ms };

	verdict_why(&v, V_LATER, "%s", why);
	finish(t, PUSH_LATER, &v);
}

/* ---- a server's health ------------------------------------------------------------- */

static void server_well(struct trip *t)
{
	struct push *p = t->push;
	struct server *s = t->server;

	if (s->gate.rests && now_ms(p) >= s->gate.until_ms)
		log_event(LOG_INFO, "push_circuit_closed", "carrier=%s server=%s", t->carrier->name,
			  log_quote(s->name));
	gate_well(&s->gate, now_ms(p));
	if (!s->proven && t->carrier == &push_web)
		p->n_strangers -= s->open;
	s->proven = true;
}

/* The job's time is the server's, and some more, so that not all come at once. */
static void server_ill(struct trip *t, struct verdict *v)
{
	struct push *p = t->push;
	struct gate *g = &t->server->gate;
	uint64_t now = now_ms(p);
	uint32_t rest;

	if (gate_ill(g, now, v->said_ms, p->rand))
		log_event(LOG_WARN, "push_circuit_opened", "carrier=%s server=%s ms=%llu why=%s",
			  t->carrier->name, log_quote(t->server->name),
			  (unsigned long long)(g->until_ms - now), log_quote(v->why));
	rest = now < g->until_ms ? (uint32_t)(g->until_ms - now) : GATE_FIRST_MS;
	rest += (uint32_t)rand_below(p->rand, GATE_FIRST_MS + rest / 4);
	if (v->retry_ms < rest)
		v->retry_ms = rest;
}

/* ---- the trip ----------------------------------------------------------------------- */

static void go(struct trip *t);

static void settle(struct trip *t, struct verdict *v)
{
	if (v->is == V_KEY) {
		if (!t->renewed && t->carrier->renew(t)) {
			t->renewed = true;
			go(t);
			return;
		}
		v->is = t->carrier->stale;
	}
	if (v->is == V_AGAIN) {
		if (!t->again) {
			t->again = true;
			go(t);
			return;
		}
		v->is = V_ILL;
	}
	if (v->is == V_LOCKED && !v->said_ms)
		v->said_ms = PUSH_LOCKED_MS;
	if (v->is == V_LATER && !v->retry_ms)
		v->retry_ms = v->said_ms ? v->said_ms : DEVICE_REST_MS;
	if (v->is == V_LOCKED || v->is == V_ILL)
		server_ill(t, v);
	else
		server_well(t);
	finish(t,
	       v->is == V_SENT	  ? PUSH_SENT :
	       v->is == V_GONE	  ? PUSH_GONE :
	       v->is == V_REFUSED ? PUSH_REFUSED :
				    PUSH_LATER,
	       v);
}

/* There was no answer. */
static void silent(struct trip *t, const char *why, struct verdict *v)
{
	const struct fetch_req *r = &t->req;

	if (r->refused)
		verdict_why(v, t->carrier == &push_web ? V_REFUSED : V_LOCKED, "inside address");
	else if (r->broken)
		verdict_why(v, V_AGAIN, "connection broke");
	else
		verdict_why(v, V_ILL, "no answer");
	log_event(LOG_DEBUG, "push_no_response", "carrier=%s server=%s why=%s", t->carrier->name,
		  log_quote(t->server->name), log_quote(why));
}

static void on_answer(struct fetch_req *r, unsigned status, const struct buf *answer,
		      const char *why)
{
	struct trip *t = r->arg;
	struct verdict v = { .said_ms = r->retry_after_s < UINT32_MAX / 1000 ?
						r->retry_after_s * 1000 :
						UINT32_MAX };

	if (status) {
		metric_observe_us(M_PUSH_REQUEST_SECONDS, clock_us(t->push->clock) - t->sent_us);
		t->carrier->read(t, status, answer, &v);
	} else {
		silent(t, why, &v);
	}
	settle(t, &v);
}

static void go(struct trip *t)
{
	struct push *p = t->push;
	const struct credential *c;
	unsigned i;

	list_remove(&t->link);
	request_clear(t);
	c = t->carrier->ready(t);
	if (!c) {
		list_append(&p->parked, &t->link);
		return;
	}
	list_append(&p->sent, &t->link);
	t->credential = c->no;
	trip_field(t, "%s", c->field);
	t->carrier->write(t);
	t->req.url = t->url;
	for (i = 0; i < t->n_fields; i++)
		t->req.headers[i] = t->field[i];
	t->req.body = t->body.data;
	t->req.body_len = t->body.len;
	t->req.timeout_ms = (uint32_t)p->conf->push.timeout_ms;
	t->req.near = p->conf->push.allow_private_hosts;
	t->req.ca = *p->conf->push.ca ? p->conf->push.ca : NULL;
	t->req.done = on_answer;
	t->req.arg = t;
	t->sent_us = clock_us(p->clock);
	/* All jobs together are less than what it lets wait. */
	_Static_assert(PUSH_JOBS_MAX < FETCH_WAIT_MAX, "and one for a credential");
	AZ(fetch_send(t->carrier == &push_web ? p->fetch_web : p->fetch, &t->req));
}

static void begin(struct trip *t)
{
	struct push *p = t->push;
	struct server *s = p->keys[t->job->place.kind] ? t->carrier->server(p, &t->job->place) :
							 NULL;
	uint32_t wait;

	if (!s) {
		later(t, GATE_FIRST_MS + (uint32_t)rand_below(p->rand, 2 * GATE_FIRST_MS),
		      p->keys[t->job->place.kind] ? "busy" : "no carrier any more");
		return;
	}
	wait = gate_enter(&s->gate, now_ms(p), p->rand);
	if (wait) {
		later(t, wait, "server rests");
		return;
	}
	t->server = s;
	s->open++;
	p->n_strangers += t->carrier == &push_web && !s->proven;
	go(t);
}

/* done() may give new jobs and take back others: what is fresh now is a list of its
 * own. */
static void on_turn(uv_timer_t *timer)
{
	struct push *p = timer->data;
	struct list now, *l;

	list_init(&now);
	while ((l = list_pop(&p->fresh)) != NULL)
		list_append(&now, l);
	while ((l = list_pop(&now)) != NULL)
		begin(container_of(l, struct trip, link));
}

static void turn(struct push *p)
{
	uv_timer_start(p->timer, on_turn, 0, 0);
}

void push_unpark(struct push *p, const struct carrier *c, const struct verdict *v)
{
	struct list now, *l;

	list_init(&now);
	LIST_FOREACH_SAFE(it, &p->parked) {
		if (container_of(it, struct trip, link)->carrier == c) {
			list_remove(it);
			list_append(&now, it);
		}
	}
	while ((l = list_pop(&now)) != NULL) {
		struct trip *t = container_of(l, struct trip, link);

		if (v) {
			struct verdict own = *v;

			settle(t, &own);
		} else {
			go(t);
		}
	}
}

int push_send(struct push *p, struct push_job *j)
{
	struct trip *t;

	if (!push_has(p, j->place.kind))
		return ERR_NOT_FOUND;
	if (p->n_jobs == PUSH_JOBS_MAX)
		return ERR_FULL;
	t = xcalloc(1, sizeof *t);
	t->push = p;
	t->job = j;
	t->carrier = carriers[j->place.kind];
	j->priv[0] = t;
	list_append(&p->fresh, &t->link);
	p->n_jobs++;
	turn(p);
	return 0;
}

void push_cancel(struct push_job *j)
{
	struct trip *t = j->priv[0];

	if (!t)
		return;
	fetch_cancel(&t->req);
	if (t->server)
		gate_left(&t->server->gate);
	trip_free(t);
}

/* ---- credentials ----------------------------------------------------------------------- */

int push_secret(const char *setting, const char *path, struct buf *out, struct err *e)
{
	return secret_read(path, out, e) ? err_wrap(e, "%s", setting) : 0;
}

static void unload(struct push *p, void *keys[PUSH_KINDS])
{
	unsigned i;

	for (i = 0; i < PUSH_KINDS; i++)
		if (keys[i])
			carriers[i]->unload(p, keys[i]);
}

static int load(struct push *p, void *keys[PUSH_KINDS], struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; !rv && i < PUSH_KINDS; i++)
		if (carriers[i])
			rv = carriers[i]->load(p, &keys[i], e);
	if (rv)
		unload(p, keys);
	return rv;
}

static void server_reset(struct server *s)
{
	credential_clear(&s->cred);
	s->gate = (struct gate){ 0 };
}

int push_reload(struct push *p, struct err *e)
{
	void *keys[PUSH_KINDS] = { 0 };
	int rv = load(p, keys, e);

	if (rv)
		return rv;
	unload(p, p->keys);
	memcpy(p->keys, keys, sizeof keys);
	server_reset(&p->apple[0]);
	server_reset(&p->apple[1]);
	server_reset(&p->google);
	MAP_FOREACH(slot, &p->web)
		server_reset(slot->val);
	/* What waited for an old credential begins anew. */
	while (!list_empty(&p->parked)) {
		struct list *l = list_pop(&p->parked);

		leave_server(container_of(l, struct trip, link));
		list_append(&p->fresh, l);
	}
	turn(p);
	return 0;
}

bool push_has(const struct push *p, enum push_kind kind)
{
	return (unsigned)kind < PUSH_KINDS && p->keys[kind];
}

static bool rests(const struct push *p, const struct server *s)
{
	return s->gate.rests && now_ms(p) < s->gate.until_ms;
}

bool push_rests(const struct push *p, enum push_kind kind)
{
	unsigned n = 0, all = 0;

	switch (kind) {
	case PUSH_APNS:
		return rests(p, &p->apple[0]) || rests(p, &p->apple[1]);
	case PUSH_FCM:
		return rests(p, &p->google);
	case PUSH_WEB:
		MAP_FOREACH(slot, &p->web) {
			all++;
			n += rests(p, slot->val);
		}
		return n > all / 2;
	}
	return false;
}

/* ---- life -------------------------------------------------------------------------------- */

int push_open(struct push **out, void *loop, const struct conf *conf, struct clock *clock,
	      struct rand *rand, struct err *e)
{
	struct push *p = xcalloc(1, sizeof *p);
	uv_timer_t *timer;
	int rv;

	p->conf = conf;
	p->clock = clock;
	p->rand = rand;
	list_init(&p->fresh);
	list_init(&p->parked);
	list_init(&p->sent);
	map_init(&p->web);
	rv = load(p, p->keys, e);
	if (!rv) {
		rv = fetch_open(&p->fetch, loop, e);
		if (!rv)
			rv = fetch_open(&p->fetch_web, loop, e);
		if (rv)
			unload(p, p->keys);
	}
	if (rv) {
		fetch_close(p->fetch);
		free(p);
		return rv;
	}
	timer = xcalloc(1, sizeof *timer);
	AZ(uv_timer_init(loop, timer));
	timer->data = p;
	p->timer = timer;
	*out = p;
	return 0;
}

static void on_closed(uv_handle_t *h)
{
	free(h);
}

static void cancel_all(struct list *trips)
{
	while (!list_empty(trips))
		push_cancel(container_of(trips->next, struct trip, link)->job);
}

static void server_free(struct server *s)
{
	credential_clear(&s->cred);
	free(s->name);
	s->name = NULL;
}

void push_close(struct push *p)
{
	if (!p)
		return;
	cancel_all(&p->fresh);
	cancel_all(&p->parked);
	cancel_all(&p->sent);
	unload(p, p->keys);
	MAP_FOREACH(slot, &p->web) {
		server_free(slot->val);
		free(slot->val);
	}
	map_release(&p->web);
	server_free(&p->apple[0]);
	server_free(&p->apple[1]);
	server_free(&p->google);
	fetch_close(p->fetch);
	fetch_close(p->fetch_web);
	uv_close(p->timer, on_closed);
	free(p);
}
