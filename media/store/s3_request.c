/* Signs and sends one S3 request, and retries it after transient failures.
 *
 * Retries use exponential backoff with full jitter. A Retry-After header is added to the delay.
 * The request fails if its next attempt would start after the retry deadline. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/logf.h"
#include "base/metric.h"
#include "media/store/s3_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

static void on_done(struct fetch_req *r, unsigned status, const struct buf *body,
		    const char *reason);

/* ---- Sending ----------------------------------------------------------------------------- */

static void add_header(struct trip *job, struct sigv4 *s, const char *name, const char *value)
{
	if (!strncmp(name, "x-amz-", 6) || !strcmp(name, "host"))
		s->fields[s->n_fields++] = (struct sigv4_pair){ name, value };
	if (strcmp(name, "host")) {
		buf_printf(&job->text, "%s: %s", name, value);
		buf_u8(&job->text, 0);
	}
}

static void sign_request(struct trip *job)
{
	struct s3 *s3 = job->s3;
	const struct ask *request = &job->ask;
	struct sigv4 s = { .id = s3->key.id,
			   .secret = s3->key.secret,
			   .region = s3->place.region,
			   .service = "s3",
			   .time_s = clock_wall_ms(s3->clock) / 1000,
			   .method = request->method,
			   .n_query = request->n_query,
			   .payload = request->payload ? request->payload : S3_EMPTY };
	struct buf path = BUF_INIT;
	char date[SIGV4_DATE];
	unsigned i;

	memcpy(s.query, request->query, sizeof request->query);
	if (!s3->place.in_host)
		buf_printf(&path, "/%s", s3->place.bucket);
	if (request->name)
		buf_printf(&path, "/%s%s", s3->place.prefix, request->name);
	if (!path.len)
		buf_puts(&path, "/");
	buf_u8(&path, 0);
	s.path = (char *)path.data;
	sigv4_date(date, s.time_s);
	buf_clear(&job->text);
	add_header(job, &s, "host", s3->place.host);
	add_header(job, &s, "x-amz-date", date);
	add_header(job, &s, "x-amz-content-sha256", s.payload);
	if (*s3->key.token)
		add_header(job, &s, "x-amz-security-token", s3->key.token);
	for (i = 0; i < request->n_fields; i++)
		add_header(job, &s, request->fields[i].name, request->fields[i].value);
	buf_puts(&job->text, "authorization: ");
	sigv4_authorization(&job->text, &s);
	buf_u8(&job->text, 0);
	buf_clear(&job->line);
	buf_puts(&job->line, s3->place.server);
	sigv4_target(&job->line, &s);
	buf_u8(&job->line, 0);
	buf_release(&path);
}

static void send_now(struct trip *job)
{
	const struct s3_place *p = &job->s3->place;
	const struct ask *request = &job->ask;
	const char *header;
	unsigned i;

	job->moved = job->given_up = false;
	if (request->before)
		request->before(job);
	sign_request(job);
	job->req = (struct fetch_req){
		.url = (char *)job->line.data,
		.method = request->method,
		.body = request->body,
		.body_len = request->len,
		.give = request->give,
		.part = request->part,
		.answer_max = request->answer_max,
		.near = p->near,
		.ca = *p->ca ? p->ca : NULL,
		.timeout_ms = request->timeout_ms ? request->timeout_ms : p->silent_ms,
		.done = on_done,
		.arg = job,
	};
	header = (char *)job->text.data;
	for (i = 0; header < (char *)job->text.data + job->text.len; i++) {
		AN(i < FETCH_HEADERS_MAX);
		job->req.headers[i] = header;
		header += strlen(header) + 1;
	}
	job->s3->requests++;
	/* This cannot fail, because S3_CALLS_MAX is below the limit of the fetch queue. */
	AZ(fetch_send(job->s3->fetch, &job->req));
}

void s3_send(struct trip *job)
{
	job->tries = 0;
	send_now(job);
}

void s3_hush(struct trip *job)
{
	fetch_cancel(&job->req);
	list_remove(&job->rest);
}

/* ---- Retries ----------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *timer);

static void arm_timer(struct s3 *s)
{
	uint64_t now_ms = clock_ms(s->clock), first_ms = UINT64_MAX;

	LIST_FOREACH(l, &s->resting) {
		const struct trip *job = container_of(l, struct trip, rest);

		if (job->again_ms < first_ms)
			first_ms = job->again_ms;
	}
	if (first_ms != UINT64_MAX)
		uv_timer_start(s->timer, on_timer, first_ms > now_ms ? first_ms - now_ms : 0, 0);
}

static struct trip *find_due_retry(struct s3 *s, uint64_t now_ms)
{
	LIST_FOREACH(l, &s->resting) {
		struct trip *job = container_of(l, struct trip, rest);

		if (job->again_ms <= now_ms)
			return job;
	}
	return NULL;
}

static void on_timer(uv_timer_t *timer)
{
	struct s3 *s = timer->data;
	uint64_t now_ms = clock_ms(s->clock);
	struct trip *job;

	/* Search from the start each time, because a callback may cancel other jobs. */
	while ((job = find_due_retry(s, now_ms)) != NULL) {
		list_remove(&job->rest);
		if (job->ask.method)
			send_now(job);
		else
			job->ask.done(job, 0, NULL);
	}
	arm_timer(s);
}

void s3_later(struct trip *job)
{
	job->again_ms = clock_ms(job->s3->clock) + 1;
	list_append(&job->s3->resting, &job->rest);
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
static bool schedule_retry(struct trip *job, uint32_t retry_after_s)
{
	struct s3 *s = job->s3;
	uint64_t now_ms = clock_ms(s->clock), ms = S3_WAIT_MS;

	if (job->moved) /* a download that made progress gets a fresh retry budget */
		job->tries = 0;
	if (!job->tries)
		job->until_ms = now_ms + S3_PATIENCE_MS;
	/* During a long outage, fail after one attempt instead of making every caller wait. */
	if (++job->tries == S3_TRIES ||
	    (s->down_since_ms && now_ms - s->down_since_ms > S3_PATIENCE_MS))
		return false;
	ms = backoff_delay(ms, S3_WAIT_MAX_MS, job->tries - 1);
	ms = 1 + rand_below(s->rand, ms) + retry_after_s * 1000ull;
	if (now_ms + ms > job->until_ms)
		return false;
	s->again++;
	job->again_ms = now_ms + ms;
	list_append(&s->resting, &job->rest);
	arm_timer(s);
	return true;
}

/* ---- Responses --------------------------------------------------------------------------- */

static void record_success(struct s3 *s)
{
	if (s->down)
		log_event(LOG_INFO, "media_bucket_up", "bucket=%s after_ms=%" PRIu64,
			  s->place.bucket, clock_ms(s->clock) - s->down_since_ms);
	s->down = false;
	s->down_since_ms = 0;
}

static void record_failure(struct s3 *s, const char *reason)
{
	uint64_t now_ms = clock_ms(s->clock);

	snprintf(s->why, sizeof s->why, "%s", reason);
	s->failed++;
	metric_add(M_MEDIA_BUCKET_FAILED, 1);
	/* A failure long after the previous one starts a new outage. */
	if (!s->down_since_ms || now_ms - s->failed_ms > 3 * S3_PATIENCE_MS)
		s->down_since_ms = now_ms;
	s->failed_ms = now_ms;
}

static void report_outage(struct s3 *s)
{
	if (!s->down)
		log_event(LOG_WARN, "media_bucket_down", "bucket=%s server=%s reason=%s",
			  s->place.bucket, s->place.server, log_quote(s->why));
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

int s3_refused(struct trip *job, unsigned status, const struct buf *body, const char *context)
{
	const char *region;
	struct s3_fault f;

	if (!status) /* job->err is already set */
		return job->err.code;
	s3_fault(body->data, body->len, &f);
	region = fetch_field(&job->req, "x-amz-bucket-region");
	if (status / 100 == 3)
		return err_set(&job->err, ERR_UNAVAILABLE,
			       "%s: HTTP %u, the bucket is at a different endpoint%s%.40s", context,
			       status, region ? ": region=" : "", region ? region : "");
	err_set(&job->err, ERR_UNAVAILABLE, "%s: %u %s%s%s", context, status, f.code,
		*f.message ? ": " : "", f.message);
	snprintf(job->s3->why, sizeof job->s3->why, "%s", job->err.msg);
	return ERR_UNAVAILABLE;
}

static void on_done(struct fetch_req *r, unsigned status, const struct buf *body,
		    const char *reason)
{
	struct trip *job = r->arg;
	struct s3_fault f = { "", "" };

	if (status && (status / 100 != 2 || job->ask.timeout_ms))
		s3_fault(body->data, body->len, &f);
	if (status / 100 == 2 && *f.code)
		status = 500;
	if (job->given_up) {
		job->ask.done(job, 0, body);
		return;
	}
	if (!status)
		err_set(&job->err, ERR_UNAVAILABLE, "%s: %s", job->s3->place.server, reason);
	if (!is_transient(status, f.code)) {
		record_success(job->s3);
		job->ask.done(job, status, body);
		return;
	}
	if (status)
		s3_refused(job, status, body, job->s3->place.server);
	record_failure(job->s3, job->err.msg);
	if (!r->refused && schedule_retry(job, r->retry_after_s))
		return;
	report_outage(job->s3);
	job->ask.done(job, 0, body);
}
