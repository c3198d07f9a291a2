/* The provider-independent part of sending a notification: queueing, credentials, immediate
 * retries and circuit breakers. See push/provider/provider.h for the steps. */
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

#define DEVICE_BACKOFF_MS 60000 /* backoff for a throttled device without Retry-After */

static const struct carrier *const providers[PUSH_KINDS] = {
	[PUSH_APNS] = &push_apns,
	[PUSH_FCM] = &push_fcm,
	[PUSH_WEB] = &push_web,
};

static uint64_t now_ms(const struct push *p)
{
	return clock_ms(p->clock);
}

/* ---- Building requests ------------------------------------------------------------------- */

__attribute__((format(printf, 1, 0))) static char *vformat(const char *fmt, va_list ap)
{
	va_list copy;
	char *s;
	int n;

	va_copy(copy, ap);
	n = vsnprintf(NULL, 0, fmt, copy);
	va_end(copy);
	AN(n >= 0);
	s = xmalloc((size_t)n + 1);
	vsnprintf(s, (size_t)n + 1, fmt, ap);
	return s;
}

void trip_url(struct trip *req, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	req->url = vformat(fmt, ap);
	va_end(ap);
}

void trip_field(struct trip *req, const char *fmt, ...)
{
	va_list ap;

	AN(req->n_fields < FETCH_HEADERS_MAX);
	va_start(ap, fmt);
	req->field[req->n_fields++] = vformat(fmt, ap);
	va_end(ap);
}

void trip_id(const struct trip *req, char out[33])
{
	hex_encode(out, req->job->id, 16);
}

static void request_clear(struct trip *req)
{
	while (req->n_fields) {
		char *s = req->field[--req->n_fields];

		explicit_bzero(s, strlen(s));
		free(s);
	}
	free(req->url);
	req->url = NULL;
	buf_clear(&req->body);
	memset(&req->req, 0, sizeof req->req);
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

void credential_set(struct push *p, struct credential *c, char *header, uint64_t now,
		    uint64_t lifetime_ms)
{
	credential_clear(c);
	*c = (struct credential){ header, now, now + lifetime_ms, ++p->last_credential };
}

void verdict_why(struct verdict *result, int kind, const char *fmt, ...)
{
	va_list ap;

	result->is = kind;
	va_start(ap, fmt);
	vsnprintf(result->why, sizeof result->why, fmt, ap);
	va_end(ap);
}

/* ---- Completing requests ----------------------------------------------------------------- */

static void release_server(struct trip *req)
{
	struct server *s = req->server;

	if (!s)
		return;
	s->open--;
	req->push->n_strangers -= req->carrier == &push_web && !s->proven;
	req->server = NULL;
}

static void request_free(struct trip *req)
{
	release_server(req);
	list_remove(&req->link);
	request_clear(req);
	secret_release(&req->body);
	req->push->n_jobs--;
	req->job->priv[0] = NULL;
	free(req);
}

static void complete_request(struct trip *req, enum push_outcome outcome,
			     const struct verdict *result)
{
	static const char *const names[] = { "sent", "gone", "rejected", "retry" };
	struct push_job *job = req->job;
	char label[METRIC_LABEL_LEN];

	snprintf(label, sizeof label, "%s_%s", req->carrier->name, names[outcome]);
	metric_add_label(M_PUSH_COMPLETED, label, 1);
	/* Only the notification ID is logged. It does not reveal the account or device. */
	log_event(LOG_DEBUG, "push_completed", "id=%08x%08x%08x%08x outcome=%s reason=%s",
		  __builtin_bswap32(get_u32(job->id)), __builtin_bswap32(get_u32(job->id + 4)),
		  __builtin_bswap32(get_u32(job->id + 8)), __builtin_bswap32(get_u32(job->id + 12)),
		  label, log_quote(outcome == PUSH_SENT ? "" : result->why));
	request_free(req);
	job->done(job, outcome, outcome == PUSH_LATER ? result->retry_ms : 0,
		  outcome == PUSH_GONE ? result->gone_ms : 0,
		  outcome == PUSH_SENT ? "" : result->why);
}

static void defer_request(struct trip *req, uint32_t ms, const char *reason)
{
	struct verdict result = { .retry_ms = ms };

	verdict_why(&result, V_LATER, "%s", reason);
	complete_request(req, PUSH_LATER, &result);
}

/* ---- Server health ----------------------------------------------------------------------- */

static void record_success(struct trip *req)
{
	struct push *p = req->push;
	struct server *s = req->server;

	if (s->gate.rests && now_ms(p) >= s->gate.until_ms)
		log_event(LOG_INFO, "push_circuit_closed", "provider=%s server=%s",
			  req->carrier->name, log_quote(s->name));
	gate_well(&s->gate, now_ms(p));
	if (!s->proven && req->carrier == &push_web)
		p->n_strangers -= s->open;
	s->proven = true;
}

/* Records a server failure, and delays the job until the circuit breaker admits requests again,
 * plus jitter. */
static void record_failure(struct trip *req, struct verdict *result)
{
	struct push *p = req->push;
	struct gate *breaker = &req->server->gate;
	uint64_t now = now_ms(p);
	uint32_t backoff_ms;

	if (gate_ill(breaker, now, result->said_ms, p->rand))
		log_event(LOG_WARN, "push_circuit_opened",
			  "provider=%s server=%s ms=%llu reason=%s", req->carrier->name,
			  log_quote(req->server->name),
			  (unsigned long long)(breaker->until_ms - now), log_quote(result->why));
	backoff_ms = now < breaker->until_ms ? (uint32_t)(breaker->until_ms - now) : GATE_FIRST_MS;
	backoff_ms += (uint32_t)rand_below(p->rand, GATE_FIRST_MS + backoff_ms / 4);
	if (result->retry_ms < backoff_ms)
		result->retry_ms = backoff_ms;
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void send_request(struct trip *req);

static void handle_result(struct trip *req, struct verdict *result)
{
	if (result->is == V_KEY) {
		if (!req->renewed && req->carrier->renew(req)) {
			req->renewed = true;
			send_request(req);
			return;
		}
		result->is = req->carrier->stale;
	}
	if (result->is == V_AGAIN) {
		if (!req->again) {
			req->again = true;
			send_request(req);
			return;
		}
		result->is = V_ILL;
	}
	if (result->is == V_LOCKED && !result->said_ms)
		result->said_ms = PUSH_LOCKED_MS;
	if (result->is == V_LATER && !result->retry_ms)
		result->retry_ms = result->said_ms ? result->said_ms : DEVICE_BACKOFF_MS;
	if (result->is == V_LOCKED || result->is == V_ILL)
		record_failure(req, result);
	else
		record_success(req);
	complete_request(req,
			 result->is == V_SENT	 ? PUSH_SENT :
			 result->is == V_GONE	 ? PUSH_GONE :
			 result->is == V_REFUSED ? PUSH_REFUSED :
						   PUSH_LATER,
			 result);
}

/* Classifies a request that received no HTTP response. */
static void classify_transport_error(struct trip *req, const char *reason, struct verdict *result)
{
	const struct fetch_req *r = &req->req;

	if (r->refused)
		verdict_why(result, req->carrier == &push_web ? V_REFUSED : V_LOCKED,
			    "private address not allowed");
	else if (r->broken)
		verdict_why(result, V_AGAIN, "connection lost");
	else
		verdict_why(result, V_ILL, "no response");
	log_event(LOG_DEBUG, "push_no_response", "provider=%s server=%s reason=%s",
		  req->carrier->name, log_quote(req->server->name), log_quote(reason));
}

static void on_response(struct fetch_req *r, unsigned status, const struct buf *body,
			const char *reason)
{
	struct trip *req = r->arg;
	struct verdict result = { .said_ms = r->retry_after_s < UINT32_MAX / 1000 ?
						     r->retry_after_s * 1000 :
						     UINT32_MAX };

	if (status) {
		metric_observe_us(M_PUSH_REQUEST_SECONDS,
				  clock_us(req->push->clock) - req->sent_us);
		req->carrier->read(req, status, body, &result);
	} else {
		classify_transport_error(req, reason, &result);
	}
	handle_result(req, &result);
}

static void send_request(struct trip *req)
{
	struct push *p = req->push;
	const struct credential *c;
	unsigned i;

	list_remove(&req->link);
	request_clear(req);
	c = req->carrier->ready(req);
	if (!c) {
		list_append(&p->parked, &req->link);
		return;
	}
	list_append(&p->sent, &req->link);
	req->credential = c->no;
	trip_field(req, "%s", c->field);
	req->carrier->write(req);
	req->req.url = req->url;
	for (i = 0; i < req->n_fields; i++)
		req->req.headers[i] = req->field[i];
	req->req.body = req->body.data;
	req->req.body_len = req->body.len;
	req->req.timeout_ms = (uint32_t)p->conf->push.timeout_ms;
	req->req.near = p->conf->push.allow_private_hosts;
	req->req.ca = *p->conf->push.ca ? p->conf->push.ca : NULL;
	req->req.done = on_response;
	req->req.arg = req;
	req->sent_us = clock_us(p->clock);
	/* fetch_send() cannot fail, because its queue is larger than the job limit. */
	_Static_assert(PUSH_JOBS_MAX < FETCH_WAIT_MAX,
		       "the queue holds all jobs and a token request");
	AZ(fetch_send(req->carrier == &push_web ? p->fetch_web : p->fetch, &req->req));
}

static void start_request(struct trip *req)
{
	struct push *p = req->push;
	struct server *s = p->keys[req->job->place.kind] ?
				   req->carrier->server(p, &req->job->place) :
				   NULL;
	uint32_t wait;

	if (!s) {
		defer_request(req, GATE_FIRST_MS + (uint32_t)rand_below(p->rand, 2 * GATE_FIRST_MS),
			      p->keys[req->job->place.kind] ? "busy" :
							      "provider no longer configured");
		return;
	}
	wait = gate_enter(&s->gate, now_ms(p), p->rand);
	if (wait) {
		defer_request(req, wait, "circuit breaker open");
		return;
	}
	req->server = s;
	s->open++;
	p->n_strangers += req->carrier == &push_web && !s->proven;
	send_request(req);
}

/* Starts the queued requests. They move to a local list first because a done() callback may
 * submit or cancel jobs. */
static void on_start_timer(uv_timer_t *timer)
{
	struct push *p = timer->data;
	struct list batch, *l;

	list_init(&batch);
	while ((l = list_pop(&p->fresh)) != NULL)
		list_append(&batch, l);
	while ((l = list_pop(&batch)) != NULL)
		start_request(container_of(l, struct trip, link));
}

static void schedule_start(struct push *p)
{
	uv_timer_start(p->timer, on_start_timer, 0, 0);
}

void push_unpark(struct push *p, const struct carrier *c, const struct verdict *result)
{
	struct list batch, *l;

	list_init(&batch);
	LIST_FOREACH_SAFE(it, &p->parked) {
		if (container_of(it, struct trip, link)->carrier == c) {
			list_remove(it);
			list_append(&batch, it);
		}
	}
	while ((l = list_pop(&batch)) != NULL) {
		struct trip *req = container_of(l, struct trip, link);

		if (result) {
			struct verdict copy = *result;

			handle_result(req, &copy);
		} else {
			send_request(req);
		}
	}
}

int push_send(struct push *p, struct push_job *job)
{
	struct trip *req;

	if (!push_has(p, job->place.kind))
		return ERR_NOT_FOUND;
	if (p->n_jobs == PUSH_JOBS_MAX)
		return ERR_FULL;
	req = xcalloc(1, sizeof *req);
	req->push = p;
	req->job = job;
	req->carrier = providers[job->place.kind];
	job->priv[0] = req;
	list_append(&p->fresh, &req->link);
	p->n_jobs++;
	schedule_start(p);
	return 0;
}

void push_cancel(struct push_job *job)
{
	struct trip *req = job->priv[0];

	if (!req)
		return;
	fetch_cancel(&req->req);
	if (req->server)
		gate_left(&req->server->gate);
	request_free(req);
}

/* ---- Credentials ------------------------------------------------------------------------- */

int push_secret(const char *setting, const char *path, struct buf *out, struct err *e)
{
	return secret_read(path, out, e) ? err_wrap(e, "%s", setting) : 0;
}

static void unload_keys(struct push *p, void *keys[PUSH_KINDS])
{
	unsigned i;

	for (i = 0; i < PUSH_KINDS; i++)
		if (keys[i])
			providers[i]->unload(p, keys[i]);
}

static int load_keys(struct push *p, void *keys[PUSH_KINDS], struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; !rv && i < PUSH_KINDS; i++)
		if (providers[i])
			rv = providers[i]->load(p, &keys[i], e);
	if (rv)
		unload_keys(p, keys);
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
	int rv = load_keys(p, keys, e);

	if (rv)
		return rv;
	unload_keys(p, p->keys);
	memcpy(p->keys, keys, sizeof keys);
	server_reset(&p->apple[0]);
	server_reset(&p->apple[1]);
	server_reset(&p->google);
	MAP_FOREACH(slot, &p->web)
		server_reset(slot->val);
	/* Restart the requests that were waiting for a credential from the old keys. */
	while (!list_empty(&p->parked)) {
		struct list *l = list_pop(&p->parked);

		release_server(container_of(l, struct trip, link));
		list_append(&p->fresh, l);
	}
	schedule_start(p);
	return 0;
}

bool push_has(const struct push *p, enum push_kind kind)
{
	return (unsigned)kind < PUSH_KINDS && p->keys[kind];
}

static bool is_backing_off(const struct push *p, const struct server *s)
{
	return s->gate.rests && now_ms(p) < s->gate.until_ms;
}

bool push_rests(const struct push *p, enum push_kind kind)
{
	unsigned n = 0, all = 0;

	switch (kind) {
	case PUSH_APNS:
		return is_backing_off(p, &p->apple[0]) || is_backing_off(p, &p->apple[1]);
	case PUSH_FCM:
		return is_backing_off(p, &p->google);
	case PUSH_WEB:
		MAP_FOREACH(slot, &p->web) {
			all++;
			n += is_backing_off(p, slot->val);
		}
		return n > all / 2;
	}
	return false;
}

/* ---- Opening and closing ----------------------------------------------------------------- */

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
	rv = load_keys(p, p->keys, e);
	if (!rv) {
		rv = fetch_open(&p->fetch, loop, e);
		if (!rv)
			rv = fetch_open(&p->fetch_web, loop, e);
		if (rv)
			unload_keys(p, p->keys);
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

static void cancel_all(struct list *requests)
{
	while (!list_empty(requests))
		push_cancel(container_of(requests->next, struct trip, link)->job);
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
	unload_keys(p, p->keys);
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
