/* The provider-independent part of sending a notification: queueing, credentials, immediate
 * retries and circuit breakers. See push/provider/provider.h for the steps. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/codec/hex.h"
#include "base/crypto/secret.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "push/provider/provider.h"
#include "push/provider/push.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#define DEVICE_BACKOFF_MS 60000 /* backoff for a throttled device without Retry-After */
#define DECRYPTION_LOG_INTERVAL_MS 10000

static const struct push_provider *const providers[PUSH_KINDS] = {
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

void push_request_set_url(struct push_request *req, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	req->url = vformat(fmt, ap);
	va_end(ap);
}

void push_request_add_header(struct push_request *req, const char *fmt, ...)
{
	va_list ap;

	AN(req->n_headers < FETCH_HEADERS_MAX);
	va_start(ap, fmt);
	req->headers[req->n_headers++] = vformat(fmt, ap);
	va_end(ap);
}

void push_request_format_id(const struct push_request *req, char out[33])
{
	hex_encode(out, req->job->id, 16);
}

static void request_clear(struct push_request *req)
{
	while (req->n_headers) {
		char *s = req->headers[--req->n_headers];

		explicit_bzero(s, strlen(s));
		free(s);
	}
	free(req->url);
	req->url = NULL;
	buf_clear(&req->body);
	memset(&req->http, 0, sizeof req->http);
}

bool credential_is_valid(const struct credential *c, uint64_t now)
{
	return c->header && c->issued_ms <= now && now < c->expires_ms;
}

void credential_clear(struct credential *c)
{
	if (c->header)
		explicit_bzero(c->header, strlen(c->header));
	free(c->header);
	*c = (struct credential){ 0 };
}

void credential_set(struct push *p, struct credential *c, char *header, uint64_t now,
		    uint64_t lifetime_ms)
{
	credential_clear(c);
	*c = (struct credential){ header, now, now + lifetime_ms, ++p->last_credential };
}

void provider_result_set(struct provider_result *result, int kind, const char *fmt, ...)
{
	va_list ap;

	result->kind = kind;
	va_start(ap, fmt);
	vsnprintf(result->reason, sizeof result->reason, fmt, ap);
	va_end(ap);
}

/* ---- Completing requests ----------------------------------------------------------------- */

static void release_server(struct push_request *req)
{
	struct push_server *s = req->server;

	if (!s)
		return;
	s->in_flight--;
	req->push->n_unproven -= req->provider == &push_web && !s->responded;
	req->server = NULL;
}

static void request_free(struct push_request *req)
{
	release_server(req);
	list_remove(&req->link);
	request_clear(req);
	secret_release(&req->body);
	secret_release(&req->endpoint);
	free(req->failure);
	req->push->n_jobs--;
	req->job->request = NULL;
	free(req);
}

static void complete_request(struct push_request *req, enum push_outcome outcome,
			     const struct provider_result *result)
{
	struct push_job *job = req->job;
	char label[METRIC_LABEL_LEN];

	snprintf(label, sizeof label, "%s_%s", req->provider->name, push_outcome_name(outcome));
	metric_add_label(M_PUSH_COMPLETED, label, 1);
	/* Only the notification ID is logged. It does not reveal the account or device. */
	log_event(LOG_DEBUG, "push_completed", "id=%08x%08x%08x%08x outcome=%s reason=%s",
		  __builtin_bswap32(get_u32(job->id)), __builtin_bswap32(get_u32(job->id + 4)),
		  __builtin_bswap32(get_u32(job->id + 8)), __builtin_bswap32(get_u32(job->id + 12)),
		  label, log_quote(outcome == PUSH_SENT ? "" : result->reason));
	request_free(req);
	job->done(job, outcome, outcome == PUSH_RETRY ? result->retry_ms : 0,
		  outcome == PUSH_GONE ? result->gone_ms : 0,
		  outcome == PUSH_SENT ? "" : result->reason);
}

static void defer_request(struct push_request *req, uint32_t ms, const char *reason)
{
	struct provider_result result = { .retry_ms = ms };

	provider_result_set(&result, PROVIDER_THROTTLED, "%s", reason);
	complete_request(req, PUSH_RETRY, &result);
}

/* ---- Server health ----------------------------------------------------------------------- */

static void record_success(struct push_request *req)
{
	struct push *p = req->push;
	struct push_server *s = req->server;

	if (s->breaker.open_count && now_ms(p) >= s->breaker.until_ms)
		log_event(LOG_INFO, "push_circuit_closed", "provider=%s server=%s",
			  req->provider->name, log_quote(s->name));
	breaker_record_success(&s->breaker, now_ms(p));
	if (!s->responded && req->provider == &push_web)
		p->n_unproven -= s->in_flight;
	s->responded = true;
}

/* Records a server failure, and delays the job until the circuit breaker admits requests again,
 * plus jitter. */
static void record_failure(struct push_request *req, struct provider_result *result)
{
	struct push *p = req->push;
	struct circuit_breaker *breaker = &req->server->breaker;
	uint64_t now = now_ms(p);
	uint32_t backoff_ms;

	if (breaker_record_failure(breaker, now, result->retry_after_ms, p->rand))
		log_event(LOG_WARN, "push_circuit_opened",
			  "provider=%s server=%s ms=%llu reason=%s", req->provider->name,
			  log_quote(req->server->name),
			  (unsigned long long)(breaker->until_ms - now), log_quote(result->reason));
	backoff_ms = now < breaker->until_ms ? (uint32_t)(breaker->until_ms - now) :
					       BREAKER_BACKOFF_MIN_MS;
	backoff_ms += (uint32_t)rand_below(p->rand, BREAKER_BACKOFF_MIN_MS + backoff_ms / 4);
	if (result->retry_ms < backoff_ms)
		result->retry_ms = backoff_ms;
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void send_request(struct push_request *req);

static void handle_result(struct push_request *req, struct provider_result *result)
{
	if (result->kind == PROVIDER_BAD_CREDENTIAL) {
		if (!req->renewed && req->provider->renew(req)) {
			req->renewed = true;
			send_request(req);
			return;
		}
		result->kind = req->provider->renewal_failure;
	}
	if (result->kind == PROVIDER_RECONNECT) {
		if (!req->reconnected) {
			req->reconnected = true;
			send_request(req);
			return;
		}
		result->kind = PROVIDER_UNAVAILABLE;
	}
	if (result->kind == PROVIDER_AUTH_FAILED && !result->retry_after_ms)
		result->retry_after_ms = PUSH_AUTH_BACKOFF_MS;
	if (result->kind == PROVIDER_THROTTLED && !result->retry_ms)
		result->retry_ms = result->retry_after_ms ? result->retry_after_ms :
							    DEVICE_BACKOFF_MS;
	if (result->kind == PROVIDER_AUTH_FAILED || result->kind == PROVIDER_UNAVAILABLE)
		record_failure(req, result);
	else
		record_success(req);
	complete_request(req,
			 result->kind == PROVIDER_SENT	   ? PUSH_SENT :
			 result->kind == PROVIDER_GONE	   ? PUSH_GONE :
			 result->kind == PROVIDER_REJECTED ? PUSH_REJECTED :
							     PUSH_RETRY,
			 result);
}

/* Classifies a request that received no HTTP response. */
static void classify_transport_error(struct push_request *req, const char *reason,
				     struct provider_result *result)
{
	const struct fetch_req *r = &req->http;

	if (r->address_rejected)
		provider_result_set(result,
				    req->provider == &push_web ? PROVIDER_REJECTED :
								 PROVIDER_AUTH_FAILED,
				    "private address not allowed");
	else if (r->connection_lost)
		provider_result_set(result, PROVIDER_RECONNECT, "connection lost");
	else
		provider_result_set(result, PROVIDER_UNAVAILABLE, "no response");
	log_event(LOG_DEBUG, "push_no_response", "provider=%s server=%s reason=%s",
		  req->provider->name, log_quote(req->server->name), log_quote(reason));
}

static void on_response(struct fetch_req *r, unsigned status, const struct buf *body,
			const char *reason)
{
	struct push_request *req = r->arg;
	struct provider_result result = { .retry_after_ms = r->retry_after_s < UINT32_MAX / 1000 ?
								    r->retry_after_s * 1000 :
								    UINT32_MAX };

	if (status) {
		metric_observe_us(M_PUSH_REQUEST_SECONDS,
				  clock_us(req->push->clock) - req->sent_us);
		req->provider->parse_response(req, status, body, &result);
	} else {
		classify_transport_error(req, reason, &result);
	}
	handle_result(req, &result);
}

static void send_request(struct push_request *req)
{
	struct push *p = req->push;
	const struct credential *c;
	unsigned i;

	list_remove(&req->link);
	request_clear(req);
	c = req->provider->get_credential(req);
	if (!c) {
		list_append(&p->parked, &req->link);
		return;
	}
	list_append(&p->sent, &req->link);
	req->credential = c->serial;
	push_request_add_header(req, "%s", c->header);
	req->provider->build_request(req);
	req->http.url = req->url;
	for (i = 0; i < req->n_headers; i++)
		req->http.headers[i] = req->headers[i];
	req->http.body = req->body.data;
	req->http.body_len = req->body.len;
	req->http.timeout_ms = (uint32_t)p->conf->push.timeout_ms;
	req->http.allow_private = p->conf->push.allow_private_hosts;
	req->http.ca = *p->conf->push.ca ? p->conf->push.ca : NULL;
	req->http.done = on_response;
	req->http.arg = req;
	req->sent_us = clock_us(p->clock);
	/* fetch_send() cannot fail, because its queue is larger than the job limit. */
	static_assert(PUSH_JOBS_MAX < FETCH_QUEUED_MAX,
		      "the fetch queue must hold all jobs and a token request");
	AZ(fetch_send(req->provider == &push_web ? p->fetch_web : p->fetch, &req->http));
}

static void start_request(struct push_request *req)
{
	struct push *p = req->push;
	struct push_server *s = p->keys[req->job->endpoint.kind] ?
					req->provider->select_server(p, &req->job->endpoint) :
					NULL;
	uint32_t wait;

	if (!s) {
		defer_request(req,
			      BREAKER_BACKOFF_MIN_MS +
				      (uint32_t)rand_below(p->rand, 2 * BREAKER_BACKOFF_MIN_MS),
			      p->keys[req->job->endpoint.kind] ? "busy" :
								 "provider no longer configured");
		return;
	}
	wait = breaker_admit(&s->breaker, now_ms(p), p->rand);
	if (wait) {
		defer_request(req, wait, "circuit breaker open");
		return;
	}
	req->server = s;
	s->in_flight++;
	p->n_unproven += req->provider == &push_web && !s->responded;
	send_request(req);
}

/* Starts the queued requests. They move to a local list first because a done() callback may
 * submit or cancel jobs. */
static void on_start_timer(uv_timer_t *timer)
{
	struct push *p = timer->data;
	struct list batch, *l;

	list_init(&batch);
	while ((l = list_pop(&p->queued)) != NULL)
		list_append(&batch, l);
	while ((l = list_pop(&batch)) != NULL) {
		struct push_request *req = container_of(l, struct push_request, link);

		if (req->failure)
			defer_request(req, 0, req->failure);
		else
			start_request(req);
	}
}

static void schedule_start(struct push *p)
{
	uv_timer_start(p->timer, on_start_timer, 0, 0);
}

void push_unpark(struct push *p, const struct push_provider *provider,
		 const struct provider_result *result)
{
	struct list batch, *l;

	list_init(&batch);
	LIST_FOREACH_SAFE(it, &p->parked) {
		if (container_of(it, struct push_request, link)->provider == provider) {
			list_remove(it);
			list_append(&batch, it);
		}
	}
	while ((l = list_pop(&batch)) != NULL) {
		struct push_request *req = container_of(l, struct push_request, link);

		if (result) {
			struct provider_result copy = *result;

			handle_result(req, &copy);
		} else {
			send_request(req);
		}
	}
}

int push_send(struct push *p, struct push_job *job)
{
	struct push_request *req;

	if (!push_has_provider(p, job->endpoint.kind))
		return ERR_NOT_FOUND;
	if (p->n_jobs == PUSH_JOBS_MAX)
		return ERR_FULL;
	req = xcalloc(1, sizeof *req);
	req->push = p;
	req->job = job;
	req->provider = providers[job->endpoint.kind];
	job->request = req;
	list_append(&p->queued, &req->link);
	p->n_jobs++;
	schedule_start(p);
	return 0;
}

static void log_decryption_failure(struct push *p, const char *reason)
{
	if (now_ms(p) < p->next_decryption_log_ms)
		return;
	p->next_decryption_log_ms = now_ms(p) + DECRYPTION_LOG_INTERVAL_MS;
	log_event(LOG_ERROR, "push_decryption_failed", "reason=%s", log_quote(reason));
}

int push_send_stored(struct push *p, struct push_job *job, const uint8_t *stored, size_t n)
{
	struct buf plain = BUF_INIT;
	struct err e = { 0 };
	bool decrypted = !push_endpoint_decrypt(&plain, &p->address_keys, stored, n, &e);
	int rv;

	job->endpoint = (struct push_endpoint){ .kind = push_stored_kind(stored, n) };
	if (decrypted && push_endpoint_decode(&job->endpoint, plain.data, plain.len, &e))
		rv = ERR_NOT_FOUND;
	else
		rv = push_send(p, job);
	if (rv) {
		secret_release(&plain);
		return rv;
	}
	job->request->endpoint = plain;
	if (!decrypted) {
		job->request->failure = xstrdup(e.msg);
		log_decryption_failure(p, e.msg);
	}
	return 0;
}

static void cancel_request(struct push_request *req)
{
	fetch_cancel(&req->http);
	if (req->server)
		breaker_record_cancel(&req->server->breaker);
	request_free(req);
}

void push_cancel(struct push_job *job)
{
	if (job->request)
		cancel_request(job->request);
}

/* ---- Credentials ------------------------------------------------------------------------- */

int push_read_secret(const char *setting, const char *path, struct buf *out, struct err *e)
{
	return secret_read(path, out, e) ? err_wrap(e, "%s", setting) : 0;
}

static void unload_keys(struct push *p, void *keys[PUSH_KINDS])
{
	unsigned i;

	for (i = 0; i < PUSH_KINDS; i++)
		if (providers[i] && keys[i])
			providers[i]->unload(p, keys[i]);
}

static int load_keys(struct push *p, void *keys[PUSH_KINDS], struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; !rv && i < PUSH_KINDS && conf_has_role(p->conf, ROLE_PUSH); i++)
		if (providers[i])
			rv = providers[i]->load(p, &keys[i], e);
	if (rv)
		unload_keys(p, keys);
	return rv;
}

static void server_reset(struct push_server *s)
{
	credential_clear(&s->cred);
	s->breaker = (struct circuit_breaker){ 0 };
}

/* Replaces the address keys, unless there is an error. `keys` are those of the providers. */
static int load_address_keys(struct push *p, void *const keys[PUSH_KINDS], struct err *e)
{
	bool has_provider = keys[PUSH_APNS] || keys[PUSH_FCM] || keys[PUSH_WEB];
	struct push_address_keys loaded;
	int rv = push_address_keys_load(&loaded, p->conf, has_provider, p->rand, e);

	if (!rv)
		p->address_keys = loaded;
	explicit_bzero(&loaded, sizeof loaded);
	return rv;
}

int push_load_address_keys(struct push *p, struct err *e)
{
	p->uses_address_keys = true;
	return load_address_keys(p, p->keys, e);
}

const struct push_address_keys *push_address_keys(const struct push *p)
{
	return &p->address_keys;
}

int push_reload(struct push *p, struct err *e)
{
	void *keys[PUSH_KINDS] = { 0 };
	int rv = load_keys(p, keys, e);

	if (rv)
		return rv;
	if (p->uses_address_keys && load_address_keys(p, keys, e)) {
		unload_keys(p, keys);
		return e->code;
	}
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

		release_server(container_of(l, struct push_request, link));
		list_append(&p->queued, l);
	}
	schedule_start(p);
	return 0;
}

bool push_has_provider(const struct push *p, enum push_kind kind)
{
	return (unsigned)kind < PUSH_KINDS && p->keys[kind];
}

struct push_providers push_local_providers(const struct push *p)
{
	struct push_providers local = { 0 };

	for (enum push_kind kind = PUSH_APNS; kind <= PUSH_WEB; kind++)
		local.kinds |= (uint8_t)(push_has_provider(p, kind) << kind);
	push_web_key(p, local.web_key);
	return local;
}

struct push_providers push_available_providers(const struct push *p)
{
	struct push_providers local = push_local_providers(p);

	return local.kinds ? local : p->remote;
}

void push_set_remote_providers(struct push *p, const struct push_providers *remote)
{
	p->remote = *remote;
}

static bool is_backing_off(const struct push *p, const struct push_server *s)
{
	return s->breaker.open_count && now_ms(p) < s->breaker.until_ms;
}

bool push_is_backing_off(const struct push *p, enum push_kind kind)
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
	list_init(&p->queued);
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
	struct list *l;

	while ((l = list_pop(requests)))
		cancel_request(container_of(l, struct push_request, link));
}

static void server_free(struct push_server *s)
{
	credential_clear(&s->cred);
	free(s->name);
	s->name = NULL;
}

void push_close(struct push *p)
{
	if (!p)
		return;
	cancel_all(&p->queued);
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
	explicit_bzero(&p->address_keys, sizeof p->address_keys);
	free(p);
}
