/* Performs REST requests on libuv. Each attempt uses its own connection. When that connection
 * closes, on_closed() follows a redirect, signs a challenge, fails over, or completes the
 * request. */
#include "client/uv/rest.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/list.h"
#include "base/proto/signed_request.h"
#include "base/crypto/tls.h"
#include "client/e2ee/identity.h"
#include "client/uv/conn.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Challenges signed per request (base/proto/signed_request.h). The server may issue another
 * one after a lost response or a concurrent signed request. */
#define CHALLENGES_MAX 4

struct client_rest {
	uv_loop_t *loop;
	struct tls_ctx *ctx, *redirect_ctx; /* redirect_ctx also trusts the system's CAs */
	const char *const *gateways;
	unsigned n_gateways, gateway; /* `gateway` is the index to try first */
	struct client_rest_call *call;
	bool closing;
	void (*closed)(void *arg);
	void *arg;
};

struct client_rest_call {
	struct client_rest *r;
	struct client_conn conn;
	struct client_request request; /* owns its strings and body */
	struct client_response response;
	bool streaming;
	struct client_stream stream;
	uint64_t body_remaining; /* bytes of the streamed request body still to send */
	unsigned tried;		 /* gateways that have failed */
	unsigned challenges;	 /* signed so far */
	struct buf signature;	 /* storage for request.signature */
	bool complete;
	char *redirect_origin, *redirect_path; /* NULL unless following a redirect */
	bool redirect_disabled;		       /* the redirect target failed */
	void (*done)(void *arg, const struct client_response *response, const char *error);
	void *arg;
};

/* ---- cleanup ----------------------------------------------------------------------------- */

static void free_secret_string(const char *s)
{
	if (s)
		explicit_bzero((char *)(uintptr_t)s, strlen(s));
	free((char *)(uintptr_t)s);
}

static void call_free(struct client_rest_call *c)
{
	client_response_release(&c->response);
	free((char *)(uintptr_t)c->request.method);
	free((char *)(uintptr_t)c->request.path);
	free_secret_string(c->request.token);
	free((char *)(uintptr_t)c->request.idempotency_key);
	free((char *)(uintptr_t)c->request.headers);
	free((void *)(uintptr_t)c->request.body);
	free(c->redirect_origin);
	free(c->redirect_path);
	buf_release(&c->signature);
	free(c);
}

static void free_client(struct client_rest *r)
{
	void (*closed)(void *) = r->closed;
	void *arg = r->arg;

	tls_ctx_free(r->ctx);
	tls_ctx_free(r->redirect_ctx);
	free(r);
	if (closed)
		closed(arg);
}

/* ---- the connection ------------------------------------------------------- */

static struct client_rest_call *call_of(struct client_conn *conn)
{
	return container_of(conn, struct client_rest_call, conn);
}

/* Sends the next chunk of a streamed body, once the previous chunk has been written. */
static void send_next_chunk(struct client_rest_call *c)
{
	size_t n = c->body_remaining < REST_STREAM_CHUNK ? (size_t)c->body_remaining :
							   REST_STREAM_CHUNK;
	struct buf b = BUF_INIT;

	if (n == 0 || !client_conn_is_up(&c->conn) || client_conn_unsent(&c->conn))
		return;
	if (c->stream.read_body(c->stream.arg, buf_reserve(&b, n), n)) {
		c->body_remaining -= n;
		client_conn_write(&c->conn, b.data, n);
	} else {
		client_conn_fail(&c->conn, "", "cannot read the request body");
	}
	buf_release(&b);
}

static void reset_idle_timeout(struct client_rest_call *c)
{
	if (c->streaming)
		client_conn_set_timeout(&c->conn, REST_IDLE_MS);
}

static void on_connected(struct client_conn *conn)
{
	struct client_rest_call *c = call_of(conn);
	struct client_request q = c->request;
	struct buf b = BUF_INIT;

	if (c->redirect_origin) {
		q.path = c->redirect_path;
		q.token = NULL;
	}
	client_request_encode(&b, &q, conn->url.authority);
	client_conn_write(conn, b.data, b.len);
	explicit_bzero(b.data, b.len); /* contains the access token */
	buf_release(&b);
	send_next_chunk(c);
}

static void on_written(struct client_conn *conn)
{
	struct client_rest_call *c = call_of(conn);

	reset_idle_timeout(c);
	send_next_chunk(c);
}

static void on_received(struct client_conn *conn, const void *p, size_t n)
{
	struct client_rest_call *c = call_of(conn);
	struct err e;
	int rv;

	reset_idle_timeout(c);
	rv = client_response_feed(&c->response, p, n, &e);
	c->complete = rv > 0;
	if (rv < 0)
		client_conn_fail(conn, "", e.msg);
	else if (rv)
		client_conn_close(conn);
}

static void start_attempt(struct client_rest_call *c);

/* ---- redirects --------------------------------------------------------------------------- */

/* If the response is an acceptable redirect, records its target and returns true. A redirect
 * from HTTPS to HTTP is not acceptable. */
static bool follow_redirect(struct client_rest_call *c)
{
	const char *to, *p;
	size_t n, i, host;

	if (!c->complete || c->redirect_origin || c->redirect_disabled ||
	    strcmp(c->request.method, "GET") || c->response.status < 301 ||
	    c->response.status > 308)
		return false;
	to = client_response_header(&c->response, "Location", &n);
	host = to && n > 8 && !strncmp(to, "https://", 8)		     ? 8 :
	       to && n > 7 && !strncmp(to, "http://", 7) && !c->conn.url.tls ? 7 :
									       0;
	for (i = 0; i < n && host; i++)
		if (to[i] <= ' ' || to[i] > '~' || to[i] == '#')
			return false;
	p = host ? memchr(to + host, '/', n - host) : NULL;
	if (!p)
		return false;
	c->redirect_origin = xasprintf("%.*s", (int)(p - to), to);
	c->redirect_path = xasprintf("%.*s", (int)(to + n - p), p);
	return true;
}

/* If the redirect target failed before sending any data, prepares a retry at the gateway. */
static bool fall_back_to_gateway(struct client_rest_call *c)
{
	char *path;

	if (!c->redirect_origin || c->response.streamed ||
	    (c->complete && c->response.status / 100 == 2))
		return false;
	path = xasprintf("%s%shere=1", c->request.path, strchr(c->request.path, '?') ? "&" : "?");
	free((char *)(uintptr_t)c->request.path);
	c->request.path = path;
	free(c->redirect_origin);
	free(c->redirect_path);
	c->redirect_origin = c->redirect_path = NULL;
	c->redirect_disabled = true;
	return true;
}

/* If the response is a challenge, signs the request and returns true. */
static bool sign_challenge(struct client_rest_call *c)
{
	const struct device_identity *signer = c->request.signer;
	struct buf raw = BUF_INIT;
	const char *text;
	bool valid;
	size_t n;

	if (!signer || !c->complete || c->response.status != 403 || c->challenges == CHALLENGES_MAX)
		return false;
	text = client_response_header(&c->response, CHALLENGE_HEADER, &n);
	valid = text && base64url_get(&raw, text, n) && raw.len == CHALLENGE_LEN;
	if (valid) {
		uint8_t *signature = buf_extend(&raw, SIGN_LEN);
		const struct signed_request request = {
			.account = signer->account,
			.device = signer->device,
			.challenge = raw.data,
			.method = c->request.method,
			.target = c->request.path,
			.body = c->request.body,
			.body_len = c->request.body_len,
		};

		signed_request_sign(signature, &request, &signer->auth);
		buf_clear(&c->signature);
		base64url_put(&c->signature, raw.data, raw.len);
		buf_u8(&c->signature, 0);
		c->request.signature = (const char *)c->signature.data;
		c->challenges++;
	}
	buf_release(&raw);
	return valid;
}

static void on_closed(struct client_conn *conn)
{
	struct client_rest_call *c = call_of(conn);
	struct client_rest *r = c->r;

	if (r->closing) {
		call_free(c);
		free_client(r);
		return;
	}
	if (follow_redirect(c) || fall_back_to_gateway(c) || sign_challenge(c)) {
		start_attempt(c);
		return;
	}
	if (!c->complete && !c->redirect_origin) {
		r->gateway = (r->gateway + 1) % r->n_gateways;
		if (!c->streaming && ++c->tried < r->n_gateways) {
			start_attempt(c);
			return;
		}
	}
	if (!c->complete && !*conn->error)
		snprintf(conn->error, sizeof conn->error,
			 "%.80s: the connection closed before the response was complete",
			 conn->url.authority);
	r->call = NULL;
	c->done(c->arg, c->complete ? &c->response : NULL, conn->error);
	call_free(c);
}

static const struct client_conn_events events = {
	.connected = on_connected,
	.received = on_received,
	.written = on_written,
	.closed = on_closed,
};

static void start_attempt(struct client_rest_call *c)
{
	struct client_rest *r = c->r;

	c->complete = false;
	client_response_release(&c->response);
	client_response_init(&c->response);
	c->response.bodyless = strcmp(c->request.method, "HEAD") == 0;
	c->response.on_body = c->stream.on_body;
	c->response.arg = c->stream.arg;
	c->body_remaining = c->stream.read_body ? c->request.body_len : 0;
	client_conn_open(&c->conn, r->loop, c->redirect_origin ? r->redirect_ctx : r->ctx,
			 c->redirect_origin ? c->redirect_origin : r->gateways[r->gateway],
			 &events);
	c->conn.ignore_write_errors = c->streaming;
	client_conn_set_timeout(&c->conn, c->streaming ? REST_IDLE_MS : REST_CALL_MS);
}

/* ---- requests ---------------------------------------------------------------------------- */

static void copy_request(struct client_request *to, const struct client_request *q)
{
	to->method = xstrdup(q->method);
	to->path = xstrdup(q->path);
	to->token = q->token ? xstrdup(q->token) : NULL;
	to->idempotency_key = q->idempotency_key ? xstrdup(q->idempotency_key) : NULL;
	to->headers = q->headers ? xstrdup(q->headers) : NULL;
	to->signer = q->signer;
	to->body_len = q->body_len;
	if (q->body) {
		void *body = xmalloc(q->body_len + 1);

		memcpy(body, q->body, q->body_len);
		to->body = body;
	}
}

static struct client_rest_call *create_call(struct client_rest *r, const struct client_request *q,
					    void (*done)(void *arg,
							 const struct client_response *response,
							 const char *error),
					    void *arg)
{
	struct client_rest_call *c;

	AZ(r->closing);
	if (r->call)
		return NULL;
	c = xcalloc(1, sizeof *c);
	c->r = r;
	copy_request(&c->request, q);
	c->done = done;
	c->arg = arg;
	r->call = c;
	return c;
}

bool client_rest_call(struct client_rest *r, const struct client_request *q,
		      void (*done)(void *arg, const struct client_response *response,
				   const char *error),
		      void *arg)
{
	struct client_rest_call *c = create_call(r, q, done, arg);

	if (c)
		start_attempt(c);
	return c;
}

bool client_rest_stream(struct client_rest *r, const struct client_request *q,
			const struct client_stream *stream,
			void (*done)(void *arg, const struct client_response *response,
				     const char *error),
			void *arg)
{
	struct client_rest_call *c = create_call(r, q, done, arg);

	if (!c)
		return false;
	c->streaming = true;
	c->stream = *stream;
	start_attempt(c);
	return true;
}

bool client_rest_busy(const struct client_rest *r)
{
	return r->call;
}

int client_rest_open(struct client_rest **out, uv_loop_t *loop, const char *const *gateways,
		     unsigned n_gateways, const char *ca, struct err *e)
{
	const struct tls_files files = { .ca = ca }, redirect_files = { .ca = ca, .system = true };
	struct client_rest *r = xcalloc(1, sizeof *r);
	int rv = tls_ctx_new(&r->ctx, TLS_CLIENT, &files, e);

	if (!rv)
		rv = tls_ctx_new(&r->redirect_ctx, TLS_CLIENT, &redirect_files, e);
	if (rv) {
		tls_ctx_free(r->ctx);
		free(r);
		return rv;
	}
	r->loop = loop;
	r->gateways = gateways;
	r->n_gateways = n_gateways;
	*out = r;
	return 0;
}

void client_rest_close(struct client_rest *r, void (*closed)(void *arg), void *arg)
{
	r->closing = true;
	r->closed = closed;
	r->arg = arg;
	if (r->call)
		client_conn_close(&r->call->conn);
	else
		free_client(r);
}
