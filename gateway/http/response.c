/* Builds HTTP responses, including the common headers and problem details (RFC 9457), and
 * provides access to request headers and query parameters. */
#include "gateway/http/http_impl.h"
#include "base/assert.h"
#include "base/metric.h"
#include "gateway/problem.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>

void http_add_mhd_header(struct MHD_Response *resp, const char *name, const char *value)
{
	AN(MHD_add_response_header(resp, name, value) == MHD_YES);
}

static unsigned ceil_seconds(uint64_t ms)
{
	return (unsigned)((ms + 999) / 1000);
}

/* Adds the RateLimit headers of draft-ietf-httpapi-ratelimit-headers-10. */
static void add_rate_limit_headers(struct MHD_Response *resp, const struct http_req *r)
{
	const struct rate_limit *b = &r->rate_limit;
	char text[96];

	snprintf(text, sizeof text, "\"%s\";q=%u;w=%u", b->name, b->burst,
		 ceil_seconds(b->burst * b->refill_ms));
	http_add_mhd_header(resp, "RateLimit-Policy", text);
	snprintf(text, sizeof text, "\"%s\";r=%u;t=%u", b->name, r->rate_status.tokens,
		 ceil_seconds(r->rate_status.full_ms));
	http_add_mhd_header(resp, "RateLimit", text);
}

/* r->headers holds alternating names and values, each terminated by NUL. */
static bool has_response_header(const struct http_req *r, const char *name)
{
	const char *p = (const char *)r->headers.data, *end = p + r->headers.len;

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
	buf_put(&r->headers, name, strlen(name) + 1);
	buf_put(&r->headers, value, strlen(value) + 1);
}

static void add_handler_headers(struct MHD_Response *resp, const struct http_req *r)
{
	const char *p = (const char *)r->headers.data, *end = p + r->headers.len;

	while (p < end) {
		const char *name = p;

		p += strlen(p) + 1;
		http_add_mhd_header(resp, name, p);
		p += strlen(p) + 1;
	}
	if (!has_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL))
		http_add_mhd_header(resp, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
}

static void add_common_headers(struct MHD_Response *resp, const struct http_req *r)
{
	http_add_mhd_header(resp, "X-Content-Type-Options", "nosniff");
	http_add_mhd_header(resp, "X-Request-Id", r->id);
	/* The API shares its origin with the web app, so its responses must never run as pages. */
	if (!has_response_header(r, "Content-Security-Policy"))
		http_add_mhd_header(resp, "Content-Security-Policy",
				    "default-src 'none'; frame-ancestors 'none'; sandbox");
	http_add_mhd_header(resp, "Referrer-Policy", "no-referrer");
	http_add_mhd_header(resp, "Cross-Origin-Resource-Policy", "same-origin");
	if (r->server->tls)
		http_add_mhd_header(resp, "Strict-Transport-Security", "max-age=31536000");
	if (r->close || r->env->io->draining)
		http_add_mhd_header(resp, MHD_HTTP_HEADER_CONNECTION, "close");
}

static struct MHD_Response *build_response(struct http_req *r)
{
	struct MHD_Response *resp;
	char num[16];

	if (r->fill)
		resp = http_stream_response(r);
	else
		resp = MHD_create_response_from_buffer(
			r->reply.len, r->reply.data ? (void *)r->reply.data : (void *)"",
			MHD_RESPMEM_PERSISTENT); /* the request outlives its response */
	AN(resp);
	if (r->type)
		http_add_mhd_header(resp, MHD_HTTP_HEADER_CONTENT_TYPE, r->type);
	add_handler_headers(resp, r);
	add_common_headers(resp, r);
	if (r->status == 401)
		http_add_mhd_header(resp, MHD_HTTP_HEADER_WWW_AUTHENTICATE,
				    http_is_auditor_route(r->route) ? "Basic realm=\"audit\"" :
								      "Bearer");
	if (r->status == 426) {
		http_add_mhd_header(resp, MHD_HTTP_HEADER_UPGRADE, "websocket");
		http_add_mhd_header(resp, "Sec-WebSocket-Version", "13");
	}
	if (r->retry_s) {
		snprintf(num, sizeof num, "%u", r->retry_s);
		http_add_mhd_header(resp, MHD_HTTP_HEADER_RETRY_AFTER, num);
	}
	if (r->rate_limit.name)
		add_rate_limit_headers(resp, r);
	if (r->etag[0])
		http_add_mhd_header(resp, MHD_HTTP_HEADER_ETAG, r->etag);
	http_count_response(r, r->status);
	return resp;
}

enum MHD_Result http_queue_response(struct http_req *r)
{
	struct MHD_Response *resp;
	enum MHD_Result rv;

	/* An oversized header can leave the library no buffer space for a response. */
	if (r->status == 431) {
		http_direct_end(r);
		return MHD_NO;
	}
	resp = build_response(r);
	r->queued = true;
	http_report_buffers(r);
	rv = MHD_queue_response(r->mc, r->status, resp);
	MHD_destroy_response(resp);
	return rv;
}

static enum MHD_Result put_header(void *cls, enum MHD_ValueKind kind, const char *name,
				  const char *value)
{
	(void)kind;
	buf_printf(cls, "%s: %s\r\n", name, value);
	return MHD_YES;
}

void http_put_date(struct buf *out, uint64_t wall_ms)
{
	time_t t = (time_t)(wall_ms / 1000);
	char text[64];
	struct tm tm;

	gmtime_r(&t, &tm);
	strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", &tm);
	buf_printf(out, "Date: %s\r\n", text);
}

/* The library normally adds Date (RFC 9110 section 6.6.1) and Content-Length while sending, so
 * they are added explicitly here. */
void http_serialize_response(struct http_req *r, struct buf *out)
{
	struct MHD_Response *resp;

	r->close = true;
	resp = build_response(r);
	buf_printf(out, "HTTP/1.1 %u %s\r\n", r->status, MHD_get_reason_phrase_for(r->status));
	http_put_date(out, http_wall_ms(r));
	MHD_get_response_headers(resp, put_header, out);
	MHD_destroy_response(resp);
	if (r->status != 204) /* a 204 response must not have a Content-Length */
		buf_printf(out, "Content-Length: %" PRIu64 "\r\n",
			   r->fill_len ? r->fill_len : r->reply.len);
	buf_puts(out, "\r\n");
	buf_put(out, r->reply.data, r->reply.len);
}

void http_reply(struct http_req *r, unsigned status, const char *type)
{
	AN(!r->status);
	r->status = status;
	r->type = type;
	http_resume(r);
}

/* Appends a JSON string. Details may quote client input, so unprintable bytes are replaced. */
static void put_quoted(struct buf *b, const char *s)
{
	buf_u8(b, '"');
	for (; *s; s++) {
		unsigned char c = (unsigned char)*s;

		if (c < 0x20 || c >= 0x7f)
			buf_u8(b, '?');
		else if (c == '"' || c == '\\')
			buf_printf(b, "\\%c", c);
		else
			buf_u8(b, c);
	}
	buf_u8(b, '"');
}

void http_problem(struct http_req *r, unsigned status, const char *name, const char *title,
		  const char *detail)
{
	buf_clear(&r->reply);
	buf_printf(&r->reply,
		   "{\"type\":\"/problems/%s\",\"title\":\"%s\","
		   "\"status\":%u,",
		   name, title, status);
	if (detail) {
		buf_puts(&r->reply, "\"detail\":");
		put_quoted(&r->reply, detail);
		buf_u8(&r->reply, ',');
	}
	buf_printf(&r->reply, "\"instance\":\"%s\"}", r->id);
	r->failed = problem_is_failure(status, name);
	http_reply(r, status, "application/problem+json");
}

void http_problem_result(struct http_req *r, const struct result *res)
{
	struct shard_problem f;

	shard_problem_init(&f, res);
	f.problem.instance = r->id;
	buf_clear(&r->reply);
	wire_problem_json(&r->reply, &f.problem);
	if (res->status == ST_DISK_FULL)
		r->retry_s = DISK_FULL_RETRY_MS / 1000;
	else if (f.problem.status == 503)
		r->retry_s = 1;
	r->failed = problem_is_failure(f.problem.status, f.problem.type);
	http_reply(r, f.problem.status, "application/problem+json");
}

void http_problem_status(struct http_req *r, int status)
{
	http_problem_result(r, &(struct result){ .status = status });
}

void http_problem_call(struct http_req *r, int err)
{
	bool unknown = err == ERR_UNKNOWN_OUTCOME;

	if (err == ERR_FORMAT) {
		http_problem(r, 500, "internal", "Internal error", NULL);
		return;
	}
	buf_clear(&r->reply);
	buf_printf(&r->reply,
		   "{\"type\":\"/problems/unavailable\",\"title\":"
		   "\"The shard leader is unavailable\",\"status\":503,"
		   "\"outcome\":\"%s\",\"instance\":\"%s\"}",
		   unknown ? "unknown" : "none", r->id);
	r->retry_s = 1;
	r->failed = true;
	http_reply(r, 503, "application/problem+json");
}

const char *http_header(struct http_req *r, const char *name)
{
	return MHD_lookup_connection_value(r->mc, MHD_HEADER_KIND, name);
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
	return MHD_lookup_connection_value(r->mc, MHD_GET_ARGUMENT_KIND, name);
}

bool http_query_u64(struct http_req *r, const char *name, uint64_t max, uint64_t *v, bool *invalid)
{
	const char *s = http_query_param(r, name);
	uint64_t n = 0;

	if (!s)
		return false;
	if (!*s || strlen(s) > 16)
		*invalid = true;
	for (; *s && !*invalid; s++) {
		if (*s < '0' || *s > '9')
			*invalid = true;
		else
			n = n * 10 + (uint64_t)(*s - '0');
	}
	if (n > max)
		*invalid = true;
	if (*invalid)
		return false;
	*v = n;
	return true;
}

void http_problem_extended(struct http_req *r, int status, const char *fields, ...)
{
	va_list ap;
	char text[256];

	va_start(ap, fields);
	vsnprintf(text, sizeof text, fields, ap);
	va_end(ap);
	http_problem_status(r, status);
	/* The body can still be extended, because it is not sent until the handler returns. */
	AN(r->reply.len && r->reply.data[r->reply.len - 1] == '}');
	r->reply.len--;
	buf_printf(&r->reply, ",%s}", text);
}

void http_rate_limited(struct http_req *r, const char *bucket, uint64_t ms)
{
	r->retry_s = ms / 1000 < 86400 ? (unsigned)((ms + 999) / 1000) : 86400;
	metric_add_label(M_RATE_LIMITED, bucket, 1);
	http_problem_extended(r, ST_RATE, "\"bucket\":\"%s\"", bucket);
}
