/* Encodes finished spans as an OTLP ExportTraceServiceRequest and posts it. See otlp.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/crypto/secret.h"
#include "base/minmax.h"
#include "base/os/fetch.h"
#include "base/rand.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "base/trace/otlp.h"
#include "base/trace/trace.h"
#include "base/version.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#define BATCH_SPANS_MAX 1024 /* about 300 KiB, and half a millisecond of encoding */
#define EXPORT_INTERVAL_MS 500
#define EXPORT_TIMEOUT_MS 5000
#define RETRY_AFTER_MAX_S 60
#define HEADERS_MAX 8 /* lines in tracing.headers_file */
#define HOST_NAME_CHARS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"

/* The values of the OTLP enumeration SpanKind. */
#define KIND_INTERNAL "1"
#define KIND_SERVER "2"
#define KIND_CLIENT "3"
#define KIND_PRODUCER "4"
#define KIND_CONSUMER "5"

static const struct {
	const char *name, *kind, *number_key, *text_key[2];
} span_types[] = {
#define X(id, name, kind, number, text0, text1) { name, KIND_##kind, number, { text0, text1 } },
#include "base/trace/span.tbl"
#undef X
};

struct otlp {
	const struct conf *conf;
	struct fetch *fetch;
	uv_timer_t timer;
	char *url;
	struct buf headers;	    /* from tracing.headers_file, each terminated by NUL */
	struct buf request_headers; /* their copy for the request in flight */
	struct buf body;	    /* begins with the resource, which is encoded once */
	size_t resource_len;
	struct fetch_req request;
	unsigned in_flight;    /* spans in the request, or 0 if there is none */
	bool failing;	       /* the last request failed */
	uint64_t flush_end_ms; /* monotonic; 0 until otlp_flush() */
};

/* ---- Encoding ---------------------------------------------------------------------------- */

/* Encoding is most of the cost of a span, so it avoids printf() and strlen() where it can. */
#define PUT_LITERAL(out, text) buf_put(out, "" text, sizeof(text) - 1)

static void put_decimal(struct buf *out, uint64_t n)
{
	char digits[20], *p = digits + sizeof digits;

	do
		*--p = (char)('0' + n % 10);
	while (n /= 10);
	buf_put(out, p, (size_t)(digits + sizeof digits - p));
}

static void put_id(struct buf *out, uint64_t id)
{
	uint8_t bytes[8];

	put_be64(bytes, id);
	hex_append(out, bytes, sizeof bytes);
}

static void begin_attribute(struct buf *out, const char *key)
{
	if (out->data[out->len - 1] != '[')
		buf_u8(out, ',');
	PUT_LITERAL(out, "{\"key\":\"");
	buf_puts(out, key);
}

static void put_text_attribute(struct buf *out, const char *key, const char *value)
{
	if (!key || !value)
		return;
	begin_attribute(out, key);
	PUT_LITERAL(out, "\",\"value\":{\"stringValue\":\"");
	buf_puts(out, value);
	PUT_LITERAL(out, "\"}}");
}

static void put_number_attribute(struct buf *out, const char *key, uint64_t value)
{
	if (!key)
		return;
	begin_attribute(out, key);
	PUT_LITERAL(out, "\",\"value\":{\"intValue\":\"");
	put_decimal(out, value);
	PUT_LITERAL(out, "\"}}");
}

static void put_span(struct buf *out, const struct finished_span *s, uint64_t unix_offset_us)
{
	const struct span_result *r = &s->result;

	PUT_LITERAL(out, "{\"traceId\":\"");
	put_id(out, s->span.context.trace_id[0]);
	put_id(out, s->span.context.trace_id[1]);
	PUT_LITERAL(out, "\",\"spanId\":\"");
	put_id(out, s->span.context.span_id);
	if (s->span.parent_id) {
		PUT_LITERAL(out, "\",\"parentSpanId\":\"");
		put_id(out, s->span.parent_id);
	}
	PUT_LITERAL(out, "\",\"name\":\"");
	if (r->type == SPAN_HTTP) /* the semantic conventions require "METHOD ROUTE" */
		buf_printf(out, "%s %s", r->text[0], r->text[1]);
	else
		buf_puts(out, span_types[r->type].name);
	PUT_LITERAL(out, "\",\"kind\":");
	buf_puts(out, span_types[r->type].kind);
	PUT_LITERAL(out, ",\"startTimeUnixNano\":\"");
	put_decimal(out, s->span.start_us + unix_offset_us);
	PUT_LITERAL(out, "000\",\"endTimeUnixNano\":\"");
	put_decimal(out, s->end_us + unix_offset_us);
	PUT_LITERAL(out, "000\",\"attributes\":[");
	if (r->type != SPAN_HTTP || r->number) /* an aborted request has no status code */
		put_number_attribute(out, span_types[r->type].number_key, r->number);
	put_text_attribute(out, span_types[r->type].text_key[0], r->text[0]);
	put_text_attribute(out, span_types[r->type].text_key[1], r->text[1]);
	put_text_attribute(out, "error.type", r->error);
	if (r->error)
		PUT_LITERAL(out, "],\"status\":{\"code\":2}}");
	else
		PUT_LITERAL(out, "]}");
}

/* Encodes the beginning of every request, up to its first span. conf_check() has restricted the
 * cluster name to characters that need no escapes. */
static void put_resource(struct buf *out, const struct conf *c)
{
	char host[256] = "", roles[32], *instance;

	gethostname(host, sizeof host - 1);
	host[strspn(host, HOST_NAME_CHARS)] = 0;
	instance = conf_has_role(c, ROLE_LOG) ? xasprintf("node-%" PRIu64, c->node.id) :
						xasprintf("worker-%s-%d", host, (int)getpid());
	snprintf(roles, sizeof roles, "%s%s%s%s", conf_has_role(c, ROLE_LOG) ? ",log" : "",
		 conf_has_role(c, ROLE_GATEWAY) ? ",gateway" : "",
		 conf_has_role(c, ROLE_PUSH) ? ",push" : "",
		 conf_has_role(c, ROLE_MEDIA) ? ",media" : "");
	PUT_LITERAL(out, "{\"resourceSpans\":[{\"resource\":{\"attributes\":[");
	put_text_attribute(out, "service.name", "quipud");
	put_text_attribute(out, "service.namespace", c->node.cluster);
	put_text_attribute(out, "service.version", QUIPU_VERSION);
	put_text_attribute(out, "service.instance.id", instance);
	put_text_attribute(out, "quipu.roles", roles + 1);
	put_text_attribute(out, "host.name", host);
	put_number_attribute(out, "process.pid", (uint64_t)getpid());
	PUT_LITERAL(out, "]},\"scopeSpans\":[{\"scope\":{\"name\":\"quipu\"},\"spans\":[");
	free(instance);
}

/* Returns Unix time minus monotonic time. Preemption between the two clock readings makes the
 * difference too small, so the largest of several is the best. */
static uint64_t measure_unix_offset_us(void)
{
	int64_t offset_us = INT64_MIN;

	for (unsigned i = 0; i < 3; i++) {
		struct timespec now;
		int64_t us;

		clock_gettime(CLOCK_REALTIME, &now);
		us = (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000 -
		     (int64_t)clock_us(&clock_real);
		offset_us = us > offset_us ? us : offset_us;
	}
	return (uint64_t)offset_us;
}

/* Moves up to BATCH_SPANS_MAX spans from the queue into o->body, and returns their number. */
static unsigned encode_batch(struct otlp *o)
{
	uint64_t unix_offset_us = measure_unix_offset_us();
	const struct finished_span *span;
	unsigned n;

	o->body.len = o->resource_len;
	for (n = 0; n < BATCH_SPANS_MAX && (span = trace_queue_pop()); n++) {
		if (n)
			buf_u8(&o->body, ',');
		put_span(&o->body, span, unix_offset_us);
	}
	PUT_LITERAL(&o->body, "]}]}]}");
	return n;
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *timer);
static void on_response(struct fetch_req *r, unsigned status, const struct buf *response,
			const char *reason);

static void send_batch(struct otlp *o)
{
	const struct buf *headers = &o->request_headers;
	unsigned n = 1;

	o->in_flight = encode_batch(o);
	o->request = (struct fetch_req){ .url = o->url,
					 .headers = { "Content-Type: application/json" },
					 .ca = o->conf->tracing.ca[0] ? o->conf->tracing.ca : NULL,
					 .body = o->body.data,
					 .body_len = o->body.len,
					 .timeout_ms = EXPORT_TIMEOUT_MS,
					 .allow_private = true,
					 .done = on_response,
					 .arg = o };
	secret_release(&o->request_headers);
	if (o->headers.len)
		buf_put(&o->request_headers, o->headers.data, o->headers.len);
	for (size_t at = 0; at < headers->len; at += strlen((char *)headers->data + at) + 1)
		o->request.headers[n++] = (char *)headers->data + at;
	AZ(fetch_send(o->fetch, &o->request)); /* the client has no other request */
}

static void count_outcome(struct otlp *o, unsigned status, const char *reason)
{
	bool failed = status / 100 != 2;

	if (failed)
		metric_add_label(M_TRACE_SPANS_DROPPED, "export_failed", o->in_flight);
	else
		metric_add(M_TRACE_SPANS_EXPORTED, o->in_flight);
	if (failed && !o->failing)
		log_event(LOG_WARN, "trace_export_failed", "status=%u reason=%s", status,
			  log_quote(status ? "the collector rejected the request" : reason));
	else if (!failed && o->failing)
		log_event(LOG_INFO, "trace_export_recovered", "spans=%u", o->in_flight);
	o->failing = failed;
	o->in_flight = 0;
}

static void on_response(struct fetch_req *r, unsigned status, const struct buf *response,
			const char *reason)
{
	struct otlp *o = r->arg;
	uint64_t pause_ms = min_u64(r->retry_after_s, RETRY_AFTER_MAX_S) * 1000;

	(void)response;
	count_outcome(o, status, reason);
	if (!o->failing && trace_queue_length() >= BATCH_SPANS_MAX)
		send_batch(o);
	else if (o->failing && pause_ms)
		uv_timer_start(&o->timer, on_timer, pause_ms, EXPORT_INTERVAL_MS);
}

static void on_timer(uv_timer_t *timer)
{
	struct otlp *o = timer->data;

	if (!o->in_flight && trace_queue_length())
		send_batch(o);
}

bool otlp_flush(struct otlp *o)
{
	uint64_t now_ms = clock_ms(&clock_real);

	if (!o || o->failing || (!o->in_flight && !trace_queue_length()))
		return true;
	if (!o->flush_end_ms)
		o->flush_end_ms = now_ms + OTLP_FLUSH_MS;
	if (!o->in_flight)
		send_batch(o);
	return now_ms >= o->flush_end_ms;
}

/* ---- Configuration ----------------------------------------------------------------------- */

static bool is_header_line(const char *line, size_t len)
{
	const char *colon = memchr(line, ':', len);

	if (!colon || colon == line)
		return false;
	for (const char *p = line; p < line + len; p++)
		if (((uint8_t)*p < ' ' && *p != '\t') ||
		    (p < colon && !strchr(HOST_NAME_CHARS, *p)))
			return false;
	return true;
}

/* Splits `text`, which ends with a newline, into headers. Errors never quote the secret text. */
static int parse_headers(const struct buf *text, struct buf *out, struct err *e)
{
	const char *line = (char *)text->data, *end = line + text->len, *newline;
	unsigned n = 0;

	for (unsigned number = 1; line < end; number++, line = newline + 1) {
		size_t len;

		newline = memchr(line, '\n', (size_t)(end - line));
		len = (size_t)(newline - line) - (newline > line && newline[-1] == '\r');
		if (!len)
			continue;
		if (!is_header_line(line, len))
			return err_set(e, ERR_CONFIG,
				       "line %u does not have the form `Name: value`", number);
		if (++n > HEADERS_MAX)
			return err_set(e, ERR_CONFIG, "it has more than %d headers", HEADERS_MAX);
		buf_put(out, line, len);
		buf_u8(out, 0);
	}
	return 0;
}

int otlp_reload(struct otlp *o, struct err *e)
{
	struct buf text = BUF_INIT, headers = BUF_INIT;
	int rv;

	if (!o || !o->conf->tracing.headers_file[0])
		return 0;
	rv = secret_read(o->conf->tracing.headers_file, &text, e);
	buf_u8(&text, '\n');
	if (!rv)
		rv = parse_headers(&text, &headers, e);
	secret_release(&text);
	if (rv) {
		secret_release(&headers);
		return err_wrap(e, "cannot load tracing.headers_file %s",
				o->conf->tracing.headers_file);
	}
	secret_release(&o->headers);
	o->headers = headers;
	return 0;
}

static void free_exporter(struct otlp *o)
{
	secret_release(&o->headers);
	secret_release(&o->request_headers);
	buf_release(&o->body);
	free(o->url);
	free(o);
}

int otlp_open(struct otlp **out, void *loop, const struct conf *conf, struct err *e)
{
	const char *endpoint = conf->tracing.endpoint;
	struct otlp *o;

	*out = NULL;
	if (!endpoint[0])
		return 0;
	if (strncmp(endpoint, "http://", 7) && strncmp(endpoint, "https://", 8))
		return err_set(e, ERR_CONFIG,
			       "tracing.endpoint must be an http:// or https:// URL, such as "
			       "http://collector:4318");
	if (conf->tracing.ca[0] && access(conf->tracing.ca, R_OK))
		return err_errno(e, errno, "cannot read tracing.ca %s", conf->tracing.ca);
	o = xcalloc(1, sizeof *o);
	o->conf = conf;
	if (otlp_reload(o, e) || fetch_open(&o->fetch, loop, e)) {
		free_exporter(o);
		return e->code;
	}
	o->url = xasprintf("%s%sv1/traces", endpoint,
			   endpoint[strlen(endpoint) - 1] == '/' ? "" : "/");
	put_resource(&o->body, conf);
	o->resource_len = o->body.len;
	uv_timer_init(loop, &o->timer);
	o->timer.data = o;
	uv_timer_start(&o->timer, on_timer, EXPORT_INTERVAL_MS, EXPORT_INTERVAL_MS);
	trace_enable(&(struct trace_config){ .clock = &clock_real,
					     .seed = rand_u64(&rand_real),
					     .sample_ppm = (uint32_t)conf->tracing.sample_ppm,
					     .parent_rate = (uint32_t)conf->tracing.parent_rate });
	*out = o;
	return 0;
}

static void on_timer_closed(uv_handle_t *handle)
{
	free_exporter(handle->data);
}

void otlp_close(struct otlp *o)
{
	if (!o)
		return;
	trace_disable();
	fetch_close(o->fetch);
	uv_close((uv_handle_t *)&o->timer, on_timer_closed);
}
