/* Performs the native client's REST requests with libcurl. When an attempt completes,
 * on_completed() follows a redirect, signs a challenge, fails over, or completes the request.
 *
 * The callbacks of a stream run inside libcurl, where transfers cannot be added or removed. They
 * may nevertheless start and cancel requests, because both take effect in on_scheduled(). */
#include "client/uv/rest.h"
#include "base/alloc.h"
#include "base/clock.h"
#include "base/proto/signed_request.h"
#include "client/uv/http_pool.h"

#include <stdlib.h>
#include <string.h>

#define UNRESPONSIVE_MS 2500 /* a request that is canceled after this long counts as a failure */

/* The state that client_rest_share() shares. */
struct server {
	uv_loop_t *loop;
	struct http_pool *pool; /* NULL until the first request */
	char **gateways, *ca;
	unsigned n_gateways, preferred; /* `preferred` is the index to try first */
	bool failed;	       /* the last attempt failed, so idle connections may be dead */
	uint64_t discarded_ms; /* connections from before this time may be dead; 0 if none */
	unsigned refs;
};

struct client_rest {
	struct server *server;
	struct call *call;
	bool closing;
	void (*closed)(void *arg);
	void *arg;
};

struct call {
	struct client_rest *r;
	struct http_transfer transfer;
	struct curl_slist *headers;
	struct client_request request; /* owns its strings and body */
	struct client_response response;
	bool streaming;
	struct client_stream stream;
	uint64_t body_remaining; /* bytes of the streamed request body still to send */
	unsigned gateway, tried; /* the current index, and the number that have failed */
	unsigned skipped;	 /* attempts that GATEWAY_SKIP_MS has ended */
	uint64_t started_ms;	 /* of the current attempt */
	bool may_skip;		 /* the current attempt must connect within GATEWAY_SKIP_MS */
	unsigned challenges;	 /* signed so far */
	struct buf signature;	 /* storage for request.signature */
	struct gateway_url url;	 /* of the gateway or of the redirect target */
	char *redirect_path;	 /* NULL unless following a redirect */
	bool redirect_disabled;	 /* the redirect target failed */
	void (*done)(void *arg, const struct client_response *response, const char *error);
	void *arg;
};

/* ---- Cleanup ----------------------------------------------------------------------------- */

static void free_secret(const void *p, size_t n)
{
	if (p)
		explicit_bzero((void *)(uintptr_t)p, n);
	free((void *)(uintptr_t)p);
}

static void free_string(const char *s)
{
	free_secret(s, s ? strlen(s) : 0);
}

static void end_attempt(struct call *c)
{
	struct curl_slist *h;

	http_transfer_end(&c->transfer);
	for (h = c->headers; h; h = h->next)
		explicit_bzero(h->data, strlen(h->data));
	curl_slist_free_all(c->headers);
	c->headers = NULL;
}

static void free_call(struct call *c)
{
	client_response_release(&c->response);
	free_string(c->request.method);
	free_string(c->request.path);
	free_string(c->request.token);
	free_string(c->request.idempotency_key);
	free_string(c->request.headers);
	free_secret(c->request.body, c->request.body_len);
	free(c->redirect_path);
	buf_release(&c->signature);
	free(c);
}

static void release_server(struct server *s)
{
	unsigned i;

	if (--s->refs)
		return;
	http_pool_release(s->pool);
	for (i = 0; i < s->n_gateways; i++)
		free(s->gateways[i]);
	free(s->gateways);
	free(s->ca);
	free(s);
}

static void free_client(struct client_rest *r)
{
	void (*closed)(void *) = r->closed;
	void *arg = r->arg;

	release_server(r->server);
	free(r);
	if (closed)
		closed(arg);
}

/* ---- One attempt ------------------------------------------------------------------------- */

static size_t on_header(char *p, size_t size, size_t n, void *arg)
{
	struct call *c = arg;
	struct err e;

	if (!client_response_add_header(&c->response, p, size * n, &e))
		return size * n;
	http_transfer_set_error(&c->transfer, e.msg);
	return CURL_WRITEFUNC_ERROR;
}

static size_t on_body(char *p, size_t size, size_t n, void *arg)
{
	struct call *c = arg;
	struct err e;

	if (c->r->closing)
		return CURL_WRITEFUNC_ERROR;
	if (!client_response_add_body(&c->response, p, size * n, &e))
		return size * n;
	http_transfer_set_error(&c->transfer, e.msg);
	return CURL_WRITEFUNC_ERROR;
}

static size_t read_body(char *p, size_t size, size_t n, void *arg)
{
	struct call *c = arg;

	n = size * n < c->body_remaining ? size * n : (size_t)c->body_remaining;
	if (c->r->closing || (n && !c->stream.read_body(c->stream.arg, p, n))) {
		http_transfer_set_error(&c->transfer, "cannot read the request body");
		return CURL_READFUNC_ABORT;
	}
	c->body_remaining -= n;
	return n;
}

/* Takes over `line`. */
static void add_header(struct call *c, char *line)
{
	c->headers = curl_slist_append(c->headers, line);
	AN(c->headers);
	free_string(line);
}

static void set_headers(struct call *c)
{
	const struct client_request *q = &c->request;
	const char *p = q->headers ? q->headers : "Accept: application/json";

	while (*p) {
		size_t n = strcspn(p, "\r\n");

		add_header(c, xasprintf("%.*s", (int)n, p));
		p += n + strspn(p + n, "\r\n");
	}
	if (q->token && !c->redirect_path)
		add_header(c, xasprintf("Authorization: Bearer %s", q->token));
	if (q->signature && !c->redirect_path)
		add_header(c, xasprintf(SIGNATURE_HEADER ": %s", q->signature));
	if (q->idempotency_key)
		add_header(c, xasprintf("Idempotency-Key: %s", q->idempotency_key));
	/* A header without a value only removes libcurl's default. */
	add_header(c,
		   xasprintf("Content-Type:%s", q->body && !q->headers ? " application/json" : ""));
	add_header(c, xstrdup("Expect:"));
	curl_easy_setopt(c->transfer.easy, CURLOPT_HTTPHEADER, c->headers);
}

static void set_method_and_body(struct call *c)
{
	const struct client_request *q = &c->request;
	CURL *easy = c->transfer.easy;

	if (c->stream.read_body) {
		c->body_remaining = q->body_len;
		curl_easy_setopt(easy, CURLOPT_UPLOAD, 1L);
		curl_easy_setopt(easy, CURLOPT_INFILESIZE_LARGE, (curl_off_t)q->body_len);
		curl_easy_setopt(easy, CURLOPT_UPLOAD_BUFFERSIZE, (long)REST_STREAM_CHUNK);
		curl_easy_setopt(easy, CURLOPT_READFUNCTION, read_body);
		curl_easy_setopt(easy, CURLOPT_READDATA, c);
	} else if (q->body || q->method[0] == 'P') {
		/* Some proxies require a Content-Length in every POST, PUT and PATCH. */
		curl_easy_setopt(easy, CURLOPT_POSTFIELDSIZE, q->body ? (long)q->body_len : 0L);
		curl_easy_setopt(easy, CURLOPT_POSTFIELDS, q->body ? q->body : "");
	}
	if (strcmp(q->method, "HEAD") == 0)
		curl_easy_setopt(easy, CURLOPT_NOBODY, 1L);
	else
		curl_easy_setopt(easy, CURLOPT_CUSTOMREQUEST, q->method);
}

/* libcurl cannot empty its pool, but it closes a connection instead of reusing it if its age in
 * whole seconds exceeds a limit. A limit of 0 means none. */
static void limit_connection_age(struct call *c)
{
	uint64_t discarded_ms = c->r->server->discarded_ms;
	long age_s = (long)((c->started_ms - discarded_ms) / 1000);

	if (!discarded_ms || age_s > HTTP_CONNECTION_LIFETIME_S)
		return;
	if (age_s < 2)
		curl_easy_setopt(c->transfer.easy, CURLOPT_FRESH_CONNECT, 1L);
	else
		curl_easy_setopt(c->transfer.easy, CURLOPT_MAXLIFETIME_CONN, age_s - 1);
}

static void start_attempt(struct call *c)
{
	struct server *s = c->r->server;
	CURL *easy;

	client_response_release(&c->response);
	client_response_init(&c->response);
	c->response.on_body = c->stream.on_body;
	c->response.arg = c->stream.arg;
	if (!c->redirect_path)
		AZ(gateway_url_parse(&c->url, s->gateways[c->gateway], NULL));
	http_transfer_prepare(&c->transfer, &c->url,
			      c->redirect_path ? c->redirect_path : c->request.path, s->ca,
			      c->redirect_path);
	easy = c->transfer.easy;
	set_headers(c);
	set_method_and_body(c);
	curl_easy_setopt(easy, CURLOPT_HEADERFUNCTION, on_header);
	curl_easy_setopt(easy, CURLOPT_HEADERDATA, c);
	curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_body);
	curl_easy_setopt(easy, CURLOPT_WRITEDATA, c);
	c->started_ms = clock_ms(&clock_real);
	curl_easy_setopt(easy, CURLOPT_FRESH_CONNECT, (long)s->failed);
	limit_connection_age(c);
	c->may_skip = !c->streaming && !c->redirect_path &&
		      c->skipped + c->tried + 1 < s->n_gateways;
	if (c->may_skip)
		curl_easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, (long)GATEWAY_SKIP_MS);
	if (c->streaming) {
		/* A separate connection keeps a large transfer from delaying other requests. */
		curl_easy_setopt(easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
		curl_easy_setopt(easy, CURLOPT_BUFFERSIZE, (long)REST_STREAM_CHUNK);
		curl_easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, (long)REST_IDLE_MS);
		curl_easy_setopt(easy, CURLOPT_LOW_SPEED_LIMIT, 1L);
		curl_easy_setopt(easy, CURLOPT_LOW_SPEED_TIME, (long)REST_IDLE_MS / 1000);
	} else {
		curl_easy_setopt(easy, CURLOPT_ACCEPT_ENCODING, "");
		curl_easy_setopt(easy, CURLOPT_TIMEOUT_MS, (long)REST_CALL_MS);
	}
	http_transfer_start(&c->transfer);
}

/* ---- Further attempts -------------------------------------------------------------------- */

/* If the response is an acceptable redirect, records its target and returns true. A redirect
 * from HTTPS to HTTP is not acceptable. */
static bool follow_redirect(struct call *c)
{
	const char *to, *path;
	size_t n, i, host;
	char *origin;
	bool valid;

	if (c->redirect_path || c->redirect_disabled || strcmp(c->request.method, "GET") ||
	    c->response.status < 301 || c->response.status > 308)
		return false;
	to = client_response_header(&c->response, "Location", &n);
	host = to && n > 8 && !strncmp(to, "https://", 8)		? 8 :
	       to && n > 7 && !strncmp(to, "http://", 7) && !c->url.tls ? 7 :
									  0;
	for (i = 0; host && i < n; i++)
		if (to[i] <= ' ' || to[i] > '~' || to[i] == '#')
			return false;
	path = host ? memchr(to + host, '/', n - host) : NULL;
	if (!path)
		return false;
	origin = xasprintf("%.*s", (int)(path - to), to);
	valid = gateway_url_parse(&c->url, origin, NULL) == 0;
	free(origin);
	if (valid)
		c->redirect_path = xasprintf("%.*s", (int)(to + n - path), path);
	return valid;
}

/* If the redirect target failed before sending any data, prepares a retry at the gateway. */
static bool fall_back_to_gateway(struct call *c, bool ok)
{
	char *path;

	if (!c->redirect_path || c->response.streamed || (ok && c->response.status / 100 == 2))
		return false;
	path = xasprintf("%s%sdirect=1", c->request.path, strchr(c->request.path, '?') ? "&" : "?");
	free_string(c->request.path);
	c->request.path = path;
	free(c->redirect_path);
	c->redirect_path = NULL;
	c->redirect_disabled = true;
	return true;
}

static bool sign_challenge(struct call *c)
{
	if (c->challenges == CLIENT_CHALLENGES_MAX ||
	    !client_request_sign(&c->request, &c->response, &c->signature))
		return false;
	c->request.signature = (const char *)c->signature.data;
	c->challenges++;
	return true;
}

/* Returns true if the attempt has run into GATEWAY_SKIP_MS, whose timer may fire a little early. */
static bool is_skipped(const struct call *c)
{
	long sent = 0;

	curl_easy_getinfo(c->transfer.easy, CURLINFO_REQUEST_SIZE, &sent);
	return c->may_skip && !sent && clock_ms(&clock_real) - c->started_ms > GATEWAY_SKIP_MS / 2;
}

/* A skipped gateway may only be slow, so it does not count as tried. */
static bool fail_over(struct call *c, bool skipped)
{
	struct server *s = c->r->server;

	if (c->redirect_path)
		return false;
	s->preferred = c->gateway = (c->gateway + 1) % s->n_gateways;
	c->skipped += skipped;
	return skipped || (!c->streaming && ++c->tried < s->n_gateways);
}

static void on_completed(struct http_transfer *t, bool ok)
{
	struct call *c = container_of(t, struct call, transfer);
	struct client_rest *r = c->r;
	bool skipped;

	if (r->closing)
		return; /* on_scheduled() follows */
	skipped = is_skipped(c);
	/* A server may reject an upload and close the connection before it has read the body. */
	if (c->stream.read_body && c->response.header_len && c->response.status >= 400)
		ok = true;
	if (ok && !c->response.header_len) {
		http_transfer_set_error(t,
					"the connection closed before the response was complete");
		ok = false;
	}
	end_attempt(c);
	r->server->failed = !ok;
	if (fall_back_to_gateway(c, ok) ||
	    (ok ? follow_redirect(c) || sign_challenge(c) : fail_over(c, skipped))) {
		start_attempt(c);
		return;
	}
	r->call = NULL;
	c->done(c->arg, ok ? &c->response : NULL, ok ? "" : t->error);
	free_call(c);
}

static void on_scheduled(struct http_transfer *t)
{
	struct call *c = container_of(t, struct call, transfer);
	struct client_rest *r = c->r;

	if (!r->closing) {
		start_attempt(c);
		return;
	}
	end_attempt(c);
	free_call(c);
	free_client(r);
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void copy_request(struct client_request *to, const struct client_request *q)
{
	to->method = xstrdup(q->method);
	to->path = xstrdup(q->path);
	to->token = q->token ? xstrdup(q->token) : NULL;
	to->idempotency_key = q->idempotency_key ? xstrdup(q->idempotency_key) : NULL;
	to->headers = q->headers ? xstrdup(q->headers) : NULL;
	to->signer = q->signer;
	to->body_len = q->body_len;
	if (q->body)
		to->body = memcpy(xmalloc(q->body_len + 1), q->body, q->body_len);
}

bool client_rest_call(struct client_rest *r, const struct client_request *q,
		      void (*done)(void *arg, const struct client_response *response,
				   const char *error),
		      void *arg)
{
	static const struct http_transfer_events events = { on_scheduled, on_completed };
	struct server *s = r->server;
	struct call *c;

	AZ(r->closing);
	if (r->call)
		return false;
	if (!s->pool)
		s->pool = http_pool_acquire(s->loop);
	r->call = c = xcalloc(1, sizeof *c);
	c->r = r;
	copy_request(&c->request, q);
	c->gateway = s->preferred;
	c->done = done;
	c->arg = arg;
	http_transfer_init(&c->transfer, s->pool, &events);
	http_transfer_schedule(&c->transfer);
	return true;
}

bool client_rest_stream(struct client_rest *r, const struct client_request *q,
			const struct client_stream *stream,
			void (*done)(void *arg, const struct client_response *response,
				     const char *error),
			void *arg)
{
	if (!client_rest_call(r, q, done, arg))
		return false;
	r->call->streaming = true;
	r->call->stream = *stream;
	return true;
}

void client_rest_discard_connections(struct client_rest *r)
{
	r->server->discarded_ms = clock_ms(&clock_real);
}

static struct client_rest *create_client(struct server *s)
{
	struct client_rest *r = xcalloc(1, sizeof *r);

	r->server = s;
	s->refs++;
	return r;
}

int client_rest_open(struct client_rest **out, uv_loop_t *loop, const char *const *gateways,
		     unsigned n_gateways, const char *ca, struct err *e)
{
	struct server *s;
	unsigned i;
	int rv = n_gateways ? gateway_urls_check(gateways, n_gateways, e) :
			      err_set(e, ERR_CONFIG, "no gateway URL is configured");

	if (rv)
		return rv;
	s = xcalloc(1, sizeof *s);
	s->loop = loop;
	s->gateways = xcalloc(n_gateways, sizeof *s->gateways);
	for (i = 0; i < n_gateways; i++)
		s->gateways[i] = xstrdup(gateways[i]);
	s->n_gateways = n_gateways;
	s->ca = ca ? xstrdup(ca) : NULL;
	*out = create_client(s);
	return 0;
}

struct client_rest *client_rest_share(const struct client_rest *r)
{
	return create_client(r->server);
}

static bool is_unresponsive(const struct call *c)
{
	return c->started_ms && !c->streaming && !c->response.header_len &&
	       clock_ms(&clock_real) >= c->started_ms + UNRESPONSIVE_MS;
}

void client_rest_close(struct client_rest *r, void (*closed)(void *arg), void *arg)
{
	r->closing = true;
	r->closed = closed;
	r->arg = arg;
	if (r->call && is_unresponsive(r->call))
		fail_over(r->call, false); /* for the next request */
	if (r->call)
		http_transfer_schedule(&r->call->transfer);
	else
		free_client(r);
}
