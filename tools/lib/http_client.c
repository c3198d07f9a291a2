/* The tools' blocking HTTP client: runs one request of base/os/fetch.h at a time. */
#include "tools/lib/http_client.h"

#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define STALL_MS 60000
#define POLL_MS 100 /* interval of the checks for cancellation and for total_ms */
#define CHUNK_BYTES (256u << 10)

struct call {
	struct fetch_req fetch;
	struct http_client *client;
	const struct http_client_request *request;
	struct buf *body;
	size_t uploaded;
	uint64_t started_ms;
	int result;
	struct err *e;
};

void http_client_open(struct http_client *client)
{
	*client = (struct http_client){ .stall_ms = STALL_MS };
	AZ(uv_loop_init(&client->loop));
	AZ(uv_timer_init(&client->loop, &client->poll_timer));
	AZ(fetch_open(&client->fetch, &client->loop, NULL));
}

void http_client_close(struct http_client *client)
{
	json_decref(client->problem);
	fetch_close(client->fetch);
	uv_close((uv_handle_t *)&client->poll_timer, NULL);
	uv_run(&client->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&client->loop));
}

static int status_to_error(unsigned status)
{
	if (status == 404)
		return ERR_NOT_FOUND;
	if (status == 410)
		return ERR_TRUNCATED;
	return status >= 500 || status == 429 || status == 408 ? ERR_UNAVAILABLE : ERR_INVALID;
}

static int problem_to_error(struct http_client *client, const struct buf *body, const char *url,
			    struct err *e)
{
	unsigned status = client->status;
	json_t *problem = json_loadb((const char *)body->data, body->len, 0, NULL);
	const char *title = json_string_value(json_object_get(problem, "title"));
	const char *detail = json_string_value(json_object_get(problem, "detail"));
	int rv = err_set(e, status_to_error(status), "request to %s failed with status %u%s%s%s%s",
			 url, status, title ? ": " : "", title ? title : "", detail ? ": " : "",
			 detail ? detail : "");

	client->problem = problem;
	return rv;
}

static size_t read_pattern(struct fetch_req *r, void *to, size_t n)
{
	struct call *call = r->arg;
	const struct http_client_request *q = call->request;
	size_t at = call->uploaded % q->pattern_len;

	n = min_u64(n, min_u64(q->pattern_len - at, q->upload_len - call->uploaded));
	memcpy(to, q->pattern + at, n);
	call->uploaded += n;
	return n;
}

static enum fetch_action on_data(struct fetch_req *r, const void *p, size_t n)
{
	struct call *call = r->arg;

	call->client->length += n;
	if (call->body && call->client->length > HTTP_CLIENT_RESPONSE_MAX)
		return FETCH_STOP;
	if (call->body)
		buf_put(call->body, p, n);
	return FETCH_CONTINUE;
}

static void on_done(struct fetch_req *r, unsigned status, const struct buf *problem,
		    const char *reason)
{
	struct call *call = r->arg;
	struct http_client *client = call->client;
	const char *location = fetch_response_header(r, "Location");

	client->status = status;
	client->retry_after_s = r->retry_after_s;
	snprintf(client->location, sizeof client->location, "%s", location ? location : "");
	if (!status)
		call->result = err_set(call->e,
				       r->certificate_rejected ? ERR_INVALID : ERR_UNAVAILABLE,
				       "request to %s failed: %s", r->url, reason);
	else if (status / 100 != 2)
		call->result = problem_to_error(client, problem, r->url, call->e);
	uv_timer_stop(&client->poll_timer);
	uv_stop(&client->loop);
}

static void on_poll(uv_timer_t *timer)
{
	struct call *call = timer->data;
	const struct http_client *client = call->client;
	bool late = client->total_ms && uv_now(timer->loop) - call->started_ms >= client->total_ms;

	if (late || (client->is_canceled && client->is_canceled(client->arg))) {
		fetch_cancel(&call->fetch);
		on_done(&call->fetch, 0, NULL, late ? "timed out" : "canceled");
	}
}

static char *build_url(const char *server, const char *path)
{
	bool tls = !strncasecmp(server, "https://", 8) || !strncasecmp(server, "wss://", 6);
	const char *separator = strstr(server, "://"), *host = separator ? separator + 3 : server;
	int n = (int)strlen(host);

	while (n && host[n - 1] == '/')
		n--;
	return xasprintf("%s://%.*s%s", tls ? "https" : "http", n, host, path);
}

int http_client_call(struct http_client *client, const struct http_client_request *q,
		     struct buf *body, struct err *e)
{
	struct call call = { .client = client, .request = q, .body = body, .e = e };
	char *url = build_url(q->server, q->path);
	char *bearer = q->token ? xasprintf("Authorization: Bearer %s", q->token) : NULL;
	const char **header = call.fetch.headers;

	call.fetch = (struct fetch_req){
		.url = url,
		.method = q->method,
		.user = q->user,
		.ca = client->ca,
		.ca_only = true,
		.body = q->json,
		.body_len = q->json ? strlen(q->json) : q->upload_len,
		.read_body = q->pattern ? read_pattern : NULL,
		.on_data = on_data,
		.chunk_max = CHUNK_BYTES,
		.timeout_ms = client->stall_ms,
		.allow_private = true,
		.done = on_done,
		.arg = &call,
	};
	if (bearer)
		*header++ = bearer;
	if (q->json)
		*header++ = "Content-Type: application/json";
	memcpy(header, q->headers, sizeof q->headers);
	if (body)
		buf_clear(body);
	client->length = 0;
	json_decref(client->problem);
	client->problem = NULL;
	uv_update_time(&client->loop);
	call.started_ms = uv_now(&client->loop);
	client->poll_timer.data = &call;
	AZ(uv_timer_start(&client->poll_timer, on_poll, POLL_MS, POLL_MS));
	AZ(fetch_send(client->fetch, &call.fetch));
	uv_run(&client->loop, UV_RUN_DEFAULT);
	client->poll_timer.data = NULL;
	free(bearer);
	free(url);
	return call.result;
}
