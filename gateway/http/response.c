/* Builds HTTP responses, including the common headers and problem details (RFC 9457), and
 * provides access to request headers and query parameters. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/decimal.h"
#include "base/server/metric.h"
#include "gateway/http/metrics.h"
#include "gateway/http/request.h"
#include "gateway/http/response.h"
#include "gateway/messaging/problem.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

struct http_response {
	char id[17];	    /* request ID, also the `instance` of problem details */
	const char *type;   /* Content-Type */
	struct buf headers; /* from http_set_header(): names and values, each terminated by NUL */
	struct rate_limit rate_limit; /* its name is NULL if no limit was checked */
	struct rate_status rate_status;
	bool failed; /* counts against the availability objective */
};

struct http_response *http_response_new(struct rand *rand)
{
	struct http_response *response = xcalloc(1, sizeof *response);

	snprintf(response->id, sizeof response->id, "%016" PRIx64, rand_u64(rand));
	return response;
}

void http_response_free(struct http_response *response)
{
	buf_release(&response->headers);
	free(response);
}

/* The receiver of a response's header fields. */
struct field_sink {
	void (*add)(void *arg, const char *name, const char *value);
	void *arg;
};

static void add_field(const struct field_sink *sink, const char *name, const char *value)
{
	sink->add(sink->arg, name, value);
}

static unsigned ceil_seconds(uint64_t ms)
{
	return (unsigned)((ms + 999) / 1000);
}

void http_report_limit(struct http_req *r, const struct rate_limit *limit,
		       const struct rate_status *status)
{
	struct http_response *response = r->response;

	if (limit->burst &&
	    (!response->rate_limit.name || status->tokens < response->rate_status.tokens)) {
		response->rate_limit = *limit;
		response->rate_status = *status;
	}
}

/* Adds the RateLimit headers of draft-ietf-httpapi-ratelimit-headers-10. */
static void add_rate_limit_headers(const struct field_sink *sink, const struct http_req *r)
{
	const struct rate_limit *b = &r->response->rate_limit;
	char text[96];

	snprintf(text, sizeof text, "\"%s\";q=%u;w=%u", b->name, b->burst,
		 ceil_seconds(b->burst * b->refill_ms));
	add_field(sink, "RateLimit-Policy", text);
	snprintf(text, sizeof text, "\"%s\";r=%u;t=%u", b->name, r->response->rate_status.tokens,
		 ceil_seconds(r->response->rate_status.full_ms));
	add_field(sink, "RateLimit", text);
}

static bool has_response_header(const struct http_req *r, const char *name)
{
	const char *p = (const char *)r->response->headers.data,
		   *end = p + r->response->headers.len;

	while (p < end) {
		if (strcasecmp(p, name) == 0)
			return true;
		p += strlen(p) + 1;
		p += strlen(p) + 1;
	}
	return false;
}

void http_set_header(struct http_req *r, const char *name, const char *fmt, ...)
{
	char value[HTTP_HEADER_VALUE_MAX];
	va_list ap;
	int n;

	va_start(ap, fmt);
	n = vsnprintf(value, sizeof value, fmt, ap);
	va_end(ap);
	AN(n >= 0 && n < (int)sizeof value);
	http_set_header_text(r, name, value);
}

void http_set_header_text(struct http_req *r, const char *name, const char *value)
{
	buf_put(&r->response->headers, name, strlen(name) + 1);
	buf_put(&r->response->headers, value, strlen(value) + 1);
}

static void add_handler_headers(const struct field_sink *sink, const struct http_req *r)
{
	const char *p = (const char *)r->response->headers.data,
		   *end = p + r->response->headers.len;

	while (p < end) {
		const char *name = p;

		p += strlen(p) + 1;
		add_field(sink, name, p);
		p += strlen(p) + 1;
	}
	if (!has_response_header(r, "Cache-Control"))
		add_field(sink, "Cache-Control", "no-store");
}

static void add_common_headers(const struct field_sink *sink, const struct http_req *r)
{
	add_field(sink, "X-Content-Type-Options", "nosniff");
	add_field(sink, "X-Request-Id", r->response->id);
	/* The API shares its origin with the web app, so its responses must never run as pages. */
	if (!has_response_header(r, "Content-Security-Policy"))
		add_field(sink, "Content-Security-Policy",
			  "default-src 'none'; frame-ancestors 'none'; sandbox");
	add_field(sink, "Referrer-Policy", "no-referrer");
	add_field(sink, "Cross-Origin-Resource-Policy", "same-origin");
	if (r->env->conf->gateway.tls_cert[0])
		add_field(sink, "Strict-Transport-Security", "max-age=31536000");
	if (r->conn->close || r->env->io->draining)
		add_field(sink, "Connection", "close");
}

void http_response_fields(struct http_req *r,
			  void (*add)(void *arg, const char *name, const char *value), void *arg)
{
	const struct field_sink *sink = &(struct field_sink){ add, arg };
	char num[16];

	if (r->response->type)
		add_field(sink, "Content-Type", r->response->type);
	add_handler_headers(sink, r);
	add_common_headers(sink, r);
	if (r->status == 401)
		add_field(sink, "WWW-Authenticate",
			  http_is_auditor_route(r->route) ? "Basic realm=\"audit\"" : "Bearer");
	if (r->status == 426) {
		add_field(sink, "Upgrade", "websocket");
		add_field(sink, "Sec-WebSocket-Version", "13");
	}
	if (r->retry_s) {
		snprintf(num, sizeof num, "%u", r->retry_s);
		add_field(sink, "Retry-After", num);
	}
	if (r->response->rate_limit.name)
		add_rate_limit_headers(sink, r);
	if (r->etag[0])
		add_field(sink, "ETag", r->etag);
	http_count_response(r, r->response->failed);
}

void http_set_status(struct http_req *r, unsigned status, const char *type)
{
	AN(!r->status);
	r->status = status;
	r->response->type = type;
}

void http_reply(struct http_req *r, unsigned status, const char *type)
{
	http_set_status(r, status, type);
	http_resume(r);
}

struct json_writer *http_begin_json(struct http_req *r)
{
	buf_clear(&r->reply);
	r->json = json_writer_open(&r->reply);
	return &r->json;
}

void http_reply_json(struct http_req *r, unsigned status)
{
	json_writer_close(&r->json);
	http_reply(r, status, "application/json");
}

void http_reply_problem(struct http_req *r, struct wire_problem problem)
{
	const char *detail = problem.detail; /* may be invalid UTF-8, which frames do not allow */

	problem.detail = NULL;
	problem.instance = r->response->id;
	wire_problem_json(&r->json, &problem);
	if (detail)
		json_put_string(&r->json, "detail", detail);
	json_writer_close(&r->json);
	r->response->failed = problem_is_failure(problem.status, problem.type);
	http_reply(r, problem.status, "application/problem+json");
}

void http_problem(struct http_req *r, unsigned status, const char *name, const char *title,
		  const char *detail)
{
	const struct wire_problem problem = { name, title, detail, .status = status };

	http_begin_json(r);
	http_reply_problem(r, problem);
}

static void reply_shard_problem(struct http_req *r, const struct fsm_result *res)
{
	struct shard_problem f;

	shard_problem_init(&f, res);
	if (res->status == ST_DISK_FULL)
		r->retry_s = DISK_FULL_RETRY_MS / 1000;
	else if (f.problem.status == 503)
		r->retry_s = 1;
	http_reply_problem(r, f.problem);
}

void http_problem_extended(struct http_req *r, int status)
{
	reply_shard_problem(r, &(struct fsm_result){ .status = status });
}

void http_problem_result(struct http_req *r, const struct fsm_result *res)
{
	http_begin_json(r);
	reply_shard_problem(r, res);
}

void http_problem_status(struct http_req *r, int status)
{
	http_problem_result(r, &(struct fsm_result){ .status = status });
}

void http_problem_call(struct http_req *r, int err)
{
	const struct wire_problem unavailable = {
		.type = "unavailable",
		.title = "The shard leader is unavailable",
		.status = 503,
		.outcome = err == ERR_UNKNOWN_OUTCOME ? "unknown" : "none",
	};

	if (err == ERR_FORMAT) {
		http_problem(r, 500, "internal", "Internal error", NULL);
		return;
	}
	r->retry_s = 1;
	http_begin_json(r);
	http_reply_problem(r, unavailable);
}

const char *http_header(struct http_req *r, const char *name)
{
	return r->conn->transport->header(r->conn, name);
}

bool http_etag_matches(const char *list, const char *etag)
{
	const char *p = list;

	if (!strcmp(list, "*"))
		return true;
	while ((p = strstr(p, etag))) {
		if (p == list || p[-1] == ' ' || p[-1] == ',' || p[-1] == '/')
			return true;
		p++;
	}
	return false;
}

const char *http_query_param(struct http_req *r, const char *name)
{
	return r->conn->transport->query(r->conn, name);
}

bool http_query_u64(struct http_req *r, const char *name, uint64_t max, uint64_t *v, bool *invalid)
{
	const char *s = http_query_param(r, name);

	if (!s || *invalid)
		return false;
	*invalid = strlen(s) > 16 || !decimal_parse(s, strlen(s), max, v);
	return !*invalid;
}

void http_rate_limited(struct http_req *r, const char *bucket, uint64_t ms)
{
	r->retry_s = ms / 1000 < 86400 ? (unsigned)((ms + 999) / 1000) : 86400;
	metric_add_label(M_RATE_LIMITED, bucket, 1);
	json_put_string(http_begin_json(r), "bucket", bucket);
	http_problem_extended(r, ST_RATE);
}
