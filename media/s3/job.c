/* Signs and sends the requests of an S3 job, and retries them after transient failures.
 *
 * Retries use exponential backoff with full jitter. A Retry-After header is added to the delay.
 * The request fails if its next attempt would start after the retry deadline. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "media/s3/job.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

static void on_done(struct fetch_req *r, unsigned status, const struct buf *body,
		    const char *reason);

/* ---- Jobs and their requests ------------------------------------------------------------- */

void s3_job_release(struct s3_job *job)
{
	buf_release(&job->url);
	if (job->headers.data) /* the headers contain a signature that could be replayed */
		explicit_bzero(job->headers.data, job->headers.cap);
	buf_release(&job->headers);
}

static void job_free(struct s3_job *job)
{
	list_remove(&job->link);
	job->s3->n_jobs--;
	if (job->operation->release)
		job->operation->release(job);
	s3_job_release(job);
	free(job->state);
	free(job);
}

void s3_finish(struct s3_job *job, int status)
{
	struct media_store_call *c = job->call;
	struct err e = job->err;

	if (c) {
		c->priv[0] = NULL;
		job->call = NULL;
	}
	s3_cancel_request(job);
	job->finished = true;
	if (!job->in_use)
		job_free(job);
	if (c)
		c->done(c, status, status ? &e : NULL);
}

struct s3_request *s3_begin_request(struct s3_job *job, const char *method, const char *name,
				    s3_response_cb done)
{
	job->request = (struct s3_request){ .method = method, .name = name, .done = done };
	return &job->request;
}

void s3_add_query(struct s3_job *job, const char *name, const char *value)
{
	AN(job->request.n_query < sizeof job->request.query / sizeof job->request.query[0]);
	job->request.query[job->request.n_query++] = (struct sigv4_pair){ name, value };
}

void s3_begin_list(struct s3_job *job, const char *prefix, const char *after, s3_response_cb done)
{
	struct s3_request *request = s3_begin_request(job, "GET", NULL, done);

	request->response_max = S3_LIST_BYTES;
	s3_add_query(job, "list-type", "2");
	static_assert(MEDIA_LIST_MAX == 1000, "max-keys must match");
	s3_add_query(job, "max-keys", "1000");
	s3_add_query(job, "encoding-type", "url");
	if (*prefix)
		s3_add_query(job, "prefix", prefix);
	if (*after)
		s3_add_query(job, "start-after", after);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void add_header(struct s3_job *job, struct sigv4 *s, const char *name, const char *value)
{
	if (!strncmp(name, "x-amz-", 6) || !strcmp(name, "host"))
		s->headers[s->n_headers++] = (struct sigv4_pair){ name, value };
	if (strcmp(name, "host")) {
		buf_printf(&job->headers, "%s: %s", name, value);
		buf_u8(&job->headers, 0);
	}
}

static void sign_request(struct s3_job *job)
{
	struct s3 *s3 = job->s3;
	const struct s3_request *request = &job->request;
	struct sigv4 s = { .id = s3->key.id,
			   .secret = s3->key.secret,
			   .region = s3->config.region,
			   .service = "s3",
			   .time_s = clock_wall_ms(s3->clock) / 1000,
			   .method = request->method,
			   .n_query = request->n_query,
			   .payload = request->payload_hash ? request->payload_hash :
							      S3_EMPTY_SHA256 };
	struct buf path = BUF_INIT;
	char date[SIGV4_DATE];
	unsigned i;

	memcpy(s.query, request->query, sizeof request->query);
	if (!s3->config.virtual_hosted)
		buf_printf(&path, "/%s", s3->config.bucket);
	if (request->name)
		buf_printf(&path, "/%s%s", s3->config.prefix, request->name);
	if (!path.len)
		buf_puts(&path, "/");
	buf_u8(&path, 0);
	s.path = (char *)path.data;
	sigv4_date(date, s.time_s);
	buf_clear(&job->headers);
	add_header(job, &s, "host", s3->config.host);
	add_header(job, &s, "x-amz-date", date);
	add_header(job, &s, "x-amz-content-sha256", s.payload);
	if (*s3->key.token)
		add_header(job, &s, "x-amz-security-token", s3->key.token);
	for (i = 0; i < request->n_headers; i++)
		add_header(job, &s, request->headers[i].name, request->headers[i].value);
	buf_puts(&job->headers, "authorization: ");
	sigv4_authorization(&job->headers, &s);
	buf_u8(&job->headers, 0);
	buf_clear(&job->url);
	buf_puts(&job->url, s3->config.server);
	sigv4_target(&job->url, &s);
	buf_u8(&job->url, 0);
	buf_release(&path);
}

static void send_now(struct s3_job *job)
{
	const struct s3_config *config = &job->s3->config;
	const struct s3_request *request = &job->request;
	const char *header;
	unsigned i;

	job->progressed = job->fatal = false;
	if (request->before_attempt)
		request->before_attempt(job);
	sign_request(job);
	job->http = (struct fetch_req){
		.url = (char *)job->url.data,
		.method = request->method,
		.body = request->body,
		.body_len = request->len,
		.read_body = request->read_body,
		.on_data = request->part,
		.response_max = request->response_max,
		.allow_private = config->allow_private,
		.ca = *config->ca ? config->ca : NULL,
		.timeout_ms = request->timeout_ms ? request->timeout_ms : config->timeout_ms,
		.done = on_done,
		.arg = job,
	};
	header = (char *)job->headers.data;
	for (i = 0; header < (char *)job->headers.data + job->headers.len; i++) {
		AN(i < FETCH_HEADERS_MAX);
		job->http.headers[i] = header;
		header += strlen(header) + 1;
	}
	job->s3->requests++;
	/* This cannot fail, because S3_CALLS_MAX is below the limit of the fetch queue. */
	AZ(fetch_send(job->s3->fetch, &job->http));
}

void s3_send(struct s3_job *job)
{
	job->attempts = 0;
	send_now(job);
}

void s3_cancel_request(struct s3_job *job)
{
	fetch_cancel(&job->http);
	list_remove(&job->retry_link);
}

/* ---- Retries ----------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *timer);

static void arm_timer(struct s3 *s)
{
	uint64_t now_ms = clock_ms(s->clock), first_ms = UINT64_MAX;

	LIST_FOREACH(l, &s->retrying) {
		const struct s3_job *job = container_of(l, struct s3_job, retry_link);

		if (job->retry_at_ms < first_ms)
			first_ms = job->retry_at_ms;
	}
	if (first_ms != UINT64_MAX)
		uv_timer_start(s->timer, on_timer, first_ms > now_ms ? first_ms - now_ms : 0, 0);
}

static struct s3_job *find_due_retry(struct s3 *s, uint64_t now_ms)
{
	LIST_FOREACH(l, &s->retrying) {
		struct s3_job *job = container_of(l, struct s3_job, retry_link);

		if (job->retry_at_ms <= now_ms)
			return job;
	}
	return NULL;
}

static void on_timer(uv_timer_t *timer)
{
	struct s3 *s = timer->data;
	uint64_t now_ms = clock_ms(s->clock);
	struct s3_job *job;

	/* Search from the start each time, because a callback may cancel other jobs. */
	while ((job = find_due_retry(s, now_ms)) != NULL) {
		list_remove(&job->retry_link);
		if (job->request.method)
			send_now(job);
		else
			job->request.done(job, 0, NULL);
	}
	arm_timer(s);
}

void s3_fail_async(struct s3_job *job)
{
	job->retry_at_ms = clock_ms(job->s3->clock) + 1;
	list_append(&job->s3->retrying, &job->retry_link);
	arm_timer(job->s3);
}

void s3_timer_open(struct s3 *s, void *loop)
{
	uv_timer_t *timer = xcalloc(1, sizeof *timer);

	AZ(uv_timer_init(loop, timer));
	timer->data = s;
	s->timer = timer;
}

static void on_closed(uv_handle_t *h)
{
	free(h);
}

void s3_timer_close(struct s3 *s)
{
	uv_close(s->timer, on_closed);
}

/* Schedules the next attempt. Returns false if the attempts or the deadline are exhausted. */
static bool schedule_retry(struct s3_job *job, uint32_t retry_after_s)
{
	struct s3 *s = job->s3;
	uint64_t now_ms = clock_ms(s->clock), ms = S3_BACKOFF_MIN_MS;

	if (job->progressed) /* a download that made progress gets a fresh retry budget */
		job->attempts = 0;
	if (!job->attempts)
		job->deadline_ms = now_ms + S3_RETRY_DEADLINE_MS;
	/* During a long outage, fail after one attempt instead of making every caller wait. */
	if (++job->attempts == S3_ATTEMPTS_MAX ||
	    (s->down_since_ms && now_ms - s->down_since_ms > S3_RETRY_DEADLINE_MS))
		return false;
	ms = backoff_delay(ms, S3_BACKOFF_MAX_MS, job->attempts - 1);
	ms = 1 + rand_below(s->rand, ms) + retry_after_s * 1000ull;
	if (now_ms + ms > job->deadline_ms)
		return false;
	s->retries++;
	job->retry_at_ms = now_ms + ms;
	list_append(&s->retrying, &job->retry_link);
	arm_timer(s);
	return true;
}

/* ---- Responses --------------------------------------------------------------------------- */

static void record_success(struct s3 *s)
{
	if (s->down)
		log_event(LOG_INFO, "media_bucket_up", "bucket=%s after_ms=%" PRIu64,
			  s->config.bucket, clock_ms(s->clock) - s->down_since_ms);
	s->down = false;
	s->down_since_ms = 0;
}

static void record_failure(struct s3 *s, const char *reason)
{
	uint64_t now_ms = clock_ms(s->clock);

	snprintf(s->last_error, sizeof s->last_error, "%s", reason);
	s->failed++;
	metric_add(M_MEDIA_BUCKET_FAILED, 1);
	/* A failure long after the previous one starts a new outage. */
	if (!s->down_since_ms || now_ms - s->failed_ms > 3 * S3_RETRY_DEADLINE_MS)
		s->down_since_ms = now_ms;
	s->failed_ms = now_ms;
}

static void report_outage(struct s3 *s)
{
	if (!s->down)
		log_event(LOG_WARN, "media_bucket_down", "bucket=%s server=%s reason=%s",
			  s->config.bucket, s->config.server, log_quote(s->last_error));
	s->down = true;
}

/* Returns true if a retry may succeed. `code` is the S3 error code. */
static bool is_transient(unsigned status, const char *code)
{
	switch (status) {
	case 0:
	case 408:
	case 429:
	case 500:
	case 502:
	case 503:
	case 504:
		return true;
	case 400:
		return !strcmp(code, "RequestTimeout");
	case 409:
		return !strcmp(code, "OperationAborted");
	default:
		return false;
	}
}

int s3_set_response_error(struct s3_job *job, unsigned status, const struct buf *body,
			  const char *context)
{
	const char *region;
	struct s3_error error;

	if (!status) /* job->err is already set */
		return job->err.code;
	s3_parse_error(body->data, body->len, &error);
	region = fetch_response_header(&job->http, "x-amz-bucket-region");
	if (status / 100 == 3)
		return err_set(&job->err, ERR_UNAVAILABLE,
			       "%s: HTTP %u, the bucket is at a different endpoint%s%.40s", context,
			       status, region ? ": region=" : "", region ? region : "");
	err_set(&job->err, ERR_UNAVAILABLE, "%s: %u %s%s%s", context, status, error.code,
		*error.message ? ": " : "", error.message);
	snprintf(job->s3->last_error, sizeof job->s3->last_error, "%s", job->err.msg);
	return ERR_UNAVAILABLE;
}

int s3_set_lookup_error(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct s3_error error;

	s3_parse_error(body->data, body->len, &error);
	/* A response to HEAD has no body and therefore no error code. */
	if (status == 404 && (!*error.code || !strcmp(error.code, "NoSuchKey")))
		return err_set(&job->err, ERR_NOT_FOUND, "object %s is not in the bucket",
			       job->name);
	return s3_set_response_error(job, status, body, job->name);
}

static void on_done(struct fetch_req *r, unsigned status, const struct buf *body,
		    const char *reason)
{
	struct s3_job *job = r->arg;
	struct s3_error error = { "", "" };

	if (status && (status / 100 != 2 || job->request.timeout_ms))
		s3_parse_error(body->data, body->len, &error);
	if (status / 100 == 2 && *error.code)
		status = 500;
	if (job->fatal) {
		job->request.done(job, 0, body);
		return;
	}
	if (!status)
		err_set(&job->err, ERR_UNAVAILABLE, "%s: %s", job->s3->config.server, reason);
	if (!is_transient(status, error.code)) {
		record_success(job->s3);
		job->request.done(job, status, body);
		return;
	}
	if (status)
		s3_set_response_error(job, status, body, job->s3->config.server);
	record_failure(job->s3, job->err.msg);
	if (!r->address_rejected && schedule_retry(job, r->retry_after_s))
		return;
	report_outage(job->s3);
	job->request.done(job, 0, body);
}
