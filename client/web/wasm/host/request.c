/* Performs the runtime's REST requests with fetch(), and signs them when the gateway sends a
 * challenge. There is one gateway, the origin of the app, so there is no failover. */
#include "client/web/wasm/host/request.h"
#include "base/alloc.h"
#include "client/web/wasm/host/host.h"

#include <stdlib.h>
#include <string.h>

struct request {
	struct client_request copy; /* points into the next three fields */
	struct buf method, path, body;
	struct buf headers;  /* "Name: value\r\n" lines, without the signature */
	unsigned challenges; /* signed so far */
	void (*done)(void *arg, const struct client_response *response, const char *error);
	void *arg;
};

/* Leads to one call of web_fetch_done() or web_fetch_failed(), unless it is aborted. The body and
 * the signature may be NULL. */
WASM_IMPORT(fetch)
void js_fetch(struct request *r, const char *method, const char *path, const char *headers,
	      const char *signature, const void *body, size_t body_size, size_t response_max);
WASM_IMPORT(fetch_abort) void js_fetch_abort(struct request *r);
WASM_IMPORT(fetch_flush) void js_fetch_flush(void);

/* `header` is in the format of HTTP/1.1, from the status line to the empty line. */
WASM_EXPORT(fetch_done)
void web_fetch_done(struct request *r, const char *header, const void *body, size_t size);
WASM_EXPORT(fetch_failed) void web_fetch_failed(struct request *r, const char *error);

static void free_request(struct request *r)
{
	buf_release(&r->method);
	buf_release(&r->path);
	prim_wipe_buf(&r->body);
	prim_wipe_buf(&r->headers);
	free(r);
}

/* Appends data and a NUL, and returns the contents of the buffer. */
static const char *append_terminated(struct buf *b, const void *p, size_t n)
{
	buf_put(b, p, n);
	buf_u8(b, 0);
	return (const char *)b->data;
}

void web_request_format_headers(struct buf *out, const struct client_request *q)
{
	buf_printf(out, "%s\r\n", q->headers ? q->headers : "Accept: application/json");
	if (q->body && !q->headers)
		buf_printf(out, "Content-Type: application/json\r\n");
	if (q->idempotency_key)
		buf_printf(out, "Idempotency-Key: %s\r\n", q->idempotency_key);
	if (q->token)
		buf_printf(out, "Authorization: Bearer %s\r\n", q->token);
	buf_u8(out, 0);
}

static void start_attempt(struct request *r, const char *signature)
{
	js_fetch(r, r->copy.method, r->copy.path, (const char *)r->headers.data, signature,
		 r->copy.body, r->copy.body_len, CLIENT_RESPONSE_BODY_MAX);
}

void *web_request_start(struct runtime_host *h, const struct client_request *q,
			void (*done)(void *arg, const struct client_response *response,
				     const char *error),
			void *arg)
{
	struct request *r = xcalloc(1, sizeof *r);

	(void)h;
	r->copy = (struct client_request){
		.method = append_terminated(&r->method, q->method, strlen(q->method)),
		.path = append_terminated(&r->path, q->path, strlen(q->path)),
		.body = q->body ? append_terminated(&r->body, q->body, q->body_len) : NULL,
		.body_len = q->body_len,
		.signer = q->signer,
	};
	web_request_format_headers(&r->headers, q);
	r->done = done;
	r->arg = arg;
	start_attempt(r, q->signature);
	return r;
}

void web_request_cancel(struct runtime_host *h, void *handle)
{
	(void)h;
	js_fetch_abort(handle);
	free_request(handle);
}

/* Flushing the browser's pool takes requests, so a suspicion is not enough. */
void web_discard_connections(struct runtime_host *h, bool unresponsive)
{
	(void)h;
	if (unresponsive)
		js_fetch_flush();
}

void web_fetch_done(struct request *r, const char *header, const void *body, size_t size)
{
	struct buf signature = BUF_INIT;
	struct client_response response;
	struct err e;

	client_response_init(&response);
	if (client_response_parse(&response, header, body, size, &e)) {
		web_fetch_failed(r, e.msg);
	} else if (r->challenges++ < CLIENT_CHALLENGES_MAX &&
		   client_request_sign(&r->copy, &response, &signature)) {
		start_attempt(r, (const char *)signature.data);
	} else {
		r->done(r->arg, &response, "");
		free_request(r);
	}
	buf_release(&signature);
	client_response_release(&response);
}

void web_fetch_failed(struct request *r, const char *error)
{
	r->done(r->arg, NULL, error);
	free_request(r);
}
