/* A call: connection up -> request written, answer read -> socket closed -> `done`, or the
 * next gateway, or where this one sends us.  A flow writes its body piece by piece, each
 * when the one before has left. */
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

/* A lost response or a concurrent signed request costs one more challenge. */
#define CHALLENGES_MAX 4

struct client_rest {
	uv_loop_t *loop;
	struct tls_ctx *ctx, *ctx_there; /* who files are had from may be known to all */
	const char *const *gateways;
	unsigned n_gateways, gateway; /* where the last answer came from */
	struct call *call;
	bool closing;
	void (*closed)(void *arg);
	void *arg;
};

struct call {
	struct client_rest *r;
	struct os_conn conn;
	struct request ask; /* copies */
	struct answer answer;
	bool flows;
	struct client_flow flow;
	uint64_t left; /* of the body, to be had from the flow */
	unsigned tried;
	unsigned challenges;  /* signed so far */
	struct buf signature; /* backs ask.signature */
	bool whole;
	char *there, *there_path; /* it was sent to this server; NULL: it was not */
	bool here;		  /* to no avail */
	void (*done)(void *arg, const struct answer *a, const char *why);
	void *arg;
};

/* ---- the end -------------------------------------------------------------- */

static void wipe(const char *s)
{
	if (s)
		explicit_bzero((char *)(uintptr_t)s, strlen(s));
	free((char *)(uintptr_t)s);
}

static void call_free(struct call *c)
{
	answer_release(&c->answer);
	free((char *)(uintptr_t)c->ask.method);
	free((char *)(uintptr_t)c->ask.path);
	wipe(c->ask.token);
	free((char *)(uintptr_t)c->ask.idempotency_key);
	free((char *)(uintptr_t)c->ask.fields);
	free((void *)(uintptr_t)c->ask.body);
	free(c->there);
	free(c->there_path);
	buf_release(&c->signature);
	free(c);
}

static void rest_gone(struct client_rest *r)
{
	void (*closed)(void *) = r->closed;
	void *arg = r->arg;

	tls_ctx_free(r->ctx);
	tls_ctx_free(r->ctx_there);
	free(r);
	if (closed)
		closed(arg);
}

/* ---- the connection ------------------------------------------------------- */

static struct call *call_of(struct os_conn *conn)
{
	return container_of(conn, struct call, conn);
}

/* The next piece of a long body, when the one before has left. */
static void pour(struct call *c)
{
	size_t n = c->left < REST_PIECE ? (size_t)c->left : REST_PIECE;
	struct buf b = BUF_INIT;

	if (n == 0 || !os_conn_is_up(&c->conn) || os_conn_unsent(&c->conn))
		return;
	if (c->flow.give(c->flow.arg, buf_reserve(&b, n), n)) {
		c->left -= n;
		os_conn_write(&c->conn, b.data, n);
	} else {
		os_conn_fail(&c->conn, "", "the rest of what is sent is not there");
	}
	buf_release(&b);
}

/* Something moved. */
static void alive(struct call *c)
{
	if (c->flows)
		os_conn_limit(&c->conn, REST_IDLE_MS);
}

static void on_up(struct os_conn *conn)
{
	struct call *c = call_of(conn);
	struct request q = c->ask;
	struct buf b = BUF_INIT;

	if (c->there) {
		q.path = c->there_path;
		q.token = NULL;
	}
	request_put(&b, &q, conn->url.authority);
	os_conn_write(conn, b.data, b.len);
	explicit_bzero(b.data, b.len); /* a token */
	buf_release(&b);
	pour(c);
}

static void on_wrote(struct os_conn *conn)
{
	struct call *c = call_of(conn);

	alive(c);
	pour(c);
}

static void on_heard(struct os_conn *conn, const void *p, size_t n)
{
	struct call *c = call_of(conn);
	struct err e;
	int rv;

	alive(c);
	rv = answer_feed(&c->answer, p, n, &e);
	c->whole = rv > 0;
	if (rv < 0)
		os_conn_fail(conn, "", e.msg);
	else if (rv)
		os_conn_close(conn);
}

static void start(struct call *c);

/* ---- elsewhere ------------------------------------------------------------ */

/* Where the answer sends a GET: "https://HOST:PORT" and the rest of the URL. */
static bool is_sent(struct call *c)
{
	const char *to, *p;
	size_t n, i, host;

	if (!c->whole || c->there || c->here || strcmp(c->ask.method, "GET") ||
	    c->answer.status < 301 || c->answer.status > 308)
		return false;
	to = answer_field(&c->answer, "Location", &n);
	host = to && n > 8 && !strncmp(to, "https://", 8)		     ? 8 :
	       to && n > 7 && !strncmp(to, "http://", 7) && !c->conn.url.tls ? 7 :
									       0;
	for (i = 0; i < n && host; i++)
		if (to[i] <= ' ' || to[i] > '~' || to[i] == '#')
			return false;
	p = host ? memchr(to + host, '/', n - host) : NULL;
	if (!p)
		return false;
	c->there = xasprintf("%.*s", (int)(p - to), to);
	c->there_path = xasprintf("%.*s", (int)(to + n - p), p);
	return true;
}

/* It was of no use: the gateway has it too. */
static bool is_back(struct call *c)
{
	char *path;

	if (!c->there || c->answer.parted || (c->whole && c->answer.status / 100 == 2))
		return false;
	path = xasprintf("%s%shere=1", c->ask.path, strchr(c->ask.path, '?') ? "&" : "?");
	free((char *)(uintptr_t)c->ask.path);
	c->ask.path = path;
	free(c->there);
	free(c->there_path);
	c->there = c->there_path = NULL;
	c->here = true;
	return true;
}

/* If the response is a challenge, signs the request and returns true. */
static bool sign_challenge(struct call *c)
{
	const struct identity *signer = c->ask.signer;
	struct buf raw = BUF_INIT;
	const char *text;
	bool valid;
	size_t n;

	if (!signer || !c->whole || c->answer.status != 403 || c->challenges == CHALLENGES_MAX)
		return false;
	text = answer_field(&c->answer, CHALLENGE_HEADER, &n);
	valid = text && base64url_get(&raw, text, n) && raw.len == CHALLENGE_LEN;
	if (valid) {
		uint8_t *signature = buf_extend(&raw, SIGN_LEN);
		const struct signed_request request = {
			.account = signer->account,
			.device = signer->device,
			.challenge = raw.data,
			.method = c->ask.method,
			.target = c->ask.path,
			.body = c->ask.body,
			.body_len = c->ask.body_len,
		};

		signed_request_sign(signature, &request, &signer->auth);
		buf_clear(&c->signature);
		base64url_put(&c->signature, raw.data, raw.len);
		buf_u8(&c->signature, 0);
		c->ask.signature = (const char *)c->signature.data;
		c->challenges++;
	}
	buf_release(&raw);
	return valid;
}

static void on_closed(struct os_conn *conn)
{
	struct call *c = call_of(conn);
	struct client_rest *r = c->r;

	if (r->closing) {
		call_free(c);
		rest_gone(r);
		return;
	}
	if (is_sent(c) || is_back(c) || sign_challenge(c)) {
		start(c);
		return;
	}
	if (!c->whole && !c->there) {
		r->gateway = (r->gateway + 1) % r->n_gateways;
		if (!c->flows && ++c->tried < r->n_gateways) {
			start(c);
			return;
		}
	}
	if (!c->whole && !*conn->why)
		snprintf(conn->why, sizeof conn->why, "%.80s: closed before it answered",
			 conn->url.authority);
	r->call = NULL;
	c->done(c->arg, c->whole ? &c->answer : NULL, conn->why);
	call_free(c);
}

static const struct os_conn_events events = {
	.up = on_up,
	.heard = on_heard,
	.wrote = on_wrote,
	.closed = on_closed,
};

static void start(struct call *c)
{
	struct client_rest *r = c->r;

	c->whole = false;
	answer_release(&c->answer);
	answer_init(&c->answer);
	c->answer.bodyless = strcmp(c->ask.method, "HEAD") == 0;
	c->answer.part = c->flow.take;
	c->answer.arg = c->flow.arg;
	c->left = c->flow.give ? c->ask.body_len : 0;
	os_conn_open(&c->conn, r->loop, c->there ? r->ctx_there : r->ctx,
		     c->there ? c->there : r->gateways[r->gateway], &events);
	c->conn.hears_on = c->flows;
	os_conn_limit(&c->conn, c->flows ? REST_IDLE_MS : REST_CALL_MS);
}

/* ---- calls ---------------------------------------------------------------- */

static void copy(struct request *to, const struct request *q)
{
	to->method = xstrdup(q->method);
	to->path = xstrdup(q->path);
	to->token = q->token ? xstrdup(q->token) : NULL;
	to->idempotency_key = q->idempotency_key ? xstrdup(q->idempotency_key) : NULL;
	to->fields = q->fields ? xstrdup(q->fields) : NULL;
	to->signer = q->signer;
	to->body_len = q->body_len;
	if (q->body) {
		void *body = xmalloc(q->body_len + 1);

		memcpy(body, q->body, q->body_len);
		to->body = body;
	}
}

static struct call *make(struct client_rest *r, const struct request *q,
			 void (*done)(void *arg, const struct answer *a, const char *why),
			 void *arg)
{
	struct call *c;

	AZ(r->closing);
	if (r->call)
		return NULL;
	c = xcalloc(1, sizeof *c);
	c->r = r;
	copy(&c->ask, q);
	c->done = done;
	c->arg = arg;
	r->call = c;
	return c;
}

bool client_rest_call(struct client_rest *r, const struct request *q,
		      void (*done)(void *arg, const struct answer *a, const char *why), void *arg)
{
	struct call *c = make(r, q, done, arg);

	if (c)
		start(c);
	return c;
}

bool client_rest_flow(struct client_rest *r, const struct request *q, const struct client_flow *f,
		      void (*done)(void *arg, const struct answer *a, const char *why), void *arg)
{
	struct call *c = make(r, q, done, arg);

	if (!c)
		return false;
	c->flows = true;
	c->flow = *f;
	start(c);
	return true;
}

bool client_rest_busy(const struct client_rest *r)
{
	return r->call;
}

int client_rest_open(struct client_rest **out, uv_loop_t *loop, const char *const *gateways,
		     unsigned n_gateways, const char *ca, struct err *e)
{
	const struct tls_files files = { .ca = ca }, there = { .ca = ca, .system = true };
	struct client_rest *r = xcalloc(1, sizeof *r);
	int rv = tls_ctx_new(&r->ctx, TLS_CLIENT, &files, e);

	if (!rv)
		rv = tls_ctx_new(&r->ctx_there, TLS_CLIENT, &there, e);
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
		os_conn_close(&r->call->conn);
	else
		rest_gone(r);
}
