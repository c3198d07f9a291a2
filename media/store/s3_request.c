/* ask -> signed, sent -> an answer, or a rest and the same once more.
 *
 * What helps against a moment's trouble is time: the rests double, and are drawn from
 * their whole length, so that those who failed together do not come back together.  A
 * server that says when to come back is obeyed, if that is soon. */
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

static void on_done(struct fetch_req *r, unsigned status, const struct buf *answer,
		    const char *why);

/* ---- sending --------------------------------------------------------------------- */

static void add_field(struct trip *t, struct sigv4 *s, const char *name, const char *value)
{
	if (!strncmp(name, "x-amz-", 6) || !strcmp(name, "host"))
		s->fields[s->n_fields++] = (struct sigv4_pair){ name, value };
	if (strcmp(name, "host")) {
		buf_printf(&t->text, "%s: %s", name, value);
		buf_u8(&t->text, 0);
	}
}

static void put_request(struct trip *t)
{
	struct s3 *s3 = t->s3;
	const struct ask *a = &t->ask;
	struct sigv4 s = { .id = s3->key.id,
			   .secret = s3->key.secret,
			   .region = s3->place.region,
			   .service = "s3",
			   .time_s = clock_wall_ms(s3->clock) / 1000,
			   .method = a->method,
			   .n_query = a->n_query,
			   .payload = a->payload ? a->payload : S3_EMPTY };
	struct buf path = BUF_INIT;
	char date[SIGV4_DATE];
	unsigned i;

	memcpy(s.query, a->query, sizeof a->query);
	if (!s3->place.in_host)
		buf_printf(&path, "/%s", s3->place.bucket);
	if (a->name)
		buf_printf(&path, "/%s%s", s3->place.prefix, a->name);
	if (!path.len)
		buf_puts(&path, "/");
	buf_u8(&path, 0);
	s.path = (char *)path.data;
	sigv4_date(date, s.time_s);
	buf_clear(&t->text);
	add_field(t, &s, "host", s3->place.host);
	add_field(t, &s, "x-amz-date", date);
	add_field(t, &s, "x-amz-content-sha256", s.payload);
	if (*s3->key.token)
		add_field(t, &s, "x-amz-security-token", s3->key.token);
	for (i = 0; i < a->n_fields; i++)
		add_field(t, &s, a->fields[i].name, a->fields[i].value);
	buf_puts(&t->text, "authorization: ");
	sigv4_authorization(&t->text, &s);
	buf_u8(&t->text, 0);
	buf_clear(&t->line);
	buf_puts(&t->line, s3->place.server);
	sigv4_target(&t->line, &s);
	buf_u8(&t->line, 0);
	buf_release(&path);
}

static void send_now(struct trip *t)
{
	const struct s3_place *p = &t->s3->place;
	const struct ask *a = &t->ask;
	const char *field;
	unsigned i;

	t->moved = t->given_up = false;
	if (a->before)
		a->before(t);
	put_request(t);
	t->req = (struct fetch_req){
		.url = (char *)t->line.data,
		.method = a->method,
		.body = a->body,
		.body_len = a->len,
		.give = a->give,
		.part = a->part,
		.answer_max = a->answer_max,
		.near = p->near,
		.ca = *p->ca ? p->ca : NULL,
		.timeout_ms = a->timeout_ms ? a->timeout_ms : p->silent_ms,
		.done = on_done,
		.arg = t,
	};
	field = (char *)t->text.data;
	for (i = 0; field < (char *)t->text.data + t->text.len; i++) {
		AN(i < FETCH_HEADERS_MAX);
		t->req.headers[i] = field;
		field += strlen(field) + 1;
	}
	t->s3->requests++;
	/* Calls are fewer than what may wait there. */
	AZ(fetch_send(t->s3->fetch, &t->req));
}

void s3_send(struct trip *t)
{
	t->tries = 0;
	send_now(t);
}

void s3_hush(struct trip *t)
{
	fetch_cancel(&t->req);
	list_remove(&t->rest);
}

/* ---- rests ----------------------------------------------------------------------- */

static void on_timer(uv_timer_t *timer);

static void timer_set(struct s3 *s)
{
	uint64_t now_ms = clock_ms(s->clock), first_ms = UINT64_MAX;

	LIST_FOREACH(l, &s->resting) {
		const struct trip *t = container_of(l, struct trip, rest);

		if (t->again_ms < first_ms)
			first_ms = t->again_ms;
	}
	if (first_ms != UINT64_MAX)
		uv_timer_start(s->timer, on_timer, first_ms > now_ms ? first_ms - now_ms : 0, 0);
}

static struct trip *due(struct s3 *s, uint64_t now_ms)
{
	LIST_FOREACH(l, &s->resting) {
		struct trip *t = container_of(l, struct trip, rest);

		if (t->again_ms <= now_ms)
			return t;
	}
	return NULL;
}

static void on_timer(uv_timer_t *timer)
{
	struct s3 *s = timer->data;
	uint64_t now_ms = clock_ms(s->clock);
	struct trip *t;

	/* Whoever is called may cancel others. */
	while ((t = due(s, now_ms)) != NULL) {
		list_remove(&t->rest);
		if (t->ask.method)
			send_now(t);
		else
			t->ask.done(t, 0, NULL);
	}
	timer_set(s);
}

void s3_later(struct trip *t)
{
	t->again_ms = clock_ms(t->s3->clock) + 1;
	list_append(&t->s3->resting, &t->rest);
	timer_set(t->s3);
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

/* false: it would be too late. */
static bool rest(struct trip *t, uint32_t after_s)
{
	struct s3 *s = t->s3;
	uint64_t now_ms = clock_ms(s->clock), ms = S3_WAIT_MS;

	if (t->moved) /* a long way, in several pieces */
		t->tries = 0;
	if (!t->tries)
		t->until_ms = now_ms + S3_PATIENCE_MS;
	/* Who finds it down for long already tries once, and holds nobody up. */
	if (++t->tries == S3_TRIES ||
	    (s->down_since_ms && now_ms - s->down_since_ms > S3_PATIENCE_MS))
		return false;
	ms = backoff_delay(ms, S3_WAIT_MAX_MS, t->tries - 1);
	ms = 1 + rand_below(s->rand, ms) + after_s * 1000ull;
	if (now_ms + ms > t->until_ms)
		return false;
	s->again++;
	t->again_ms = now_ms + ms;
	list_append(&s->resting, &t->rest);
	timer_set(s);
	return true;
}

/* ---- answers --------------------------------------------------------------------- */

static void up(struct s3 *s)
{
	if (s->down)
		log_event(LOG_INFO, "media_bucket_up", "bucket=%s after_ms=%" PRIu64,
			  s->place.bucket, clock_ms(s->clock) - s->down_since_ms);
	s->down = false;
	s->down_since_ms = 0;
}

static void note(struct s3 *s, const char *why)
{
	uint64_t now_ms = clock_ms(s->clock);

	snprintf(s->why, sizeof s->why, "%s", why);
	s->failed++;
	metric_add(M_MEDIA_BUCKET_FAILED, 1);
	/* What failed long ago, and nobody tried again since, says nothing about now. */
	if (!s->down_since_ms || now_ms - s->failed_ms > 3 * S3_PATIENCE_MS)
		s->down_since_ms = now_ms;
	s->failed_ms = now_ms;
}

static void down(struct s3 *s)
{
	if (!s->down)
		log_event(LOG_WARN, "media_bucket_down", "bucket=%s server=%s why=%s",
			  s->place.bucket, s->place.server, log_quote(s->why));
	s->down = true;
}

/* Nothing is wrong with the request; `code` of an <Error>. */
static bool passes(unsigned status, const char *code)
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

int s3_refused(struct trip *t, unsigned status, const struct buf *answer, const char *what)
{
	const char *to;
	struct s3_fault f;

	if (!status) /* why is there */
		return t->err.code;
	s3_fault(answer->data, answer->len, &f);
	to = fetch_field(&t->req, "x-amz-bucket-region");
	if (status / 100 == 3)
		return err_set(&t->err, ERR_UNAVAILABLE, "%s: %u, the bucket is elsewhere%s%.40s",
			       what, status, to ? ": region=" : "", to ? to : "");
	err_set(&t->err, ERR_UNAVAILABLE, "%s: %u %s%s%s", what, status, f.code,
		*f.message ? ": " : "", f.message);
	snprintf(t->s3->why, sizeof t->s3->why, "%s", t->err.msg);
	return ERR_UNAVAILABLE;
}

static void on_done(struct fetch_req *r, unsigned status, const struct buf *answer, const char *why)
{
	struct trip *t = r->arg;
	struct s3_fault f = { "", "" };

	if (status && (status / 100 != 2 || t->ask.timeout_ms))
		s3_fault(answer->data, answer->len, &f);
	if (status / 100 == 2 && *f.code)
		status = 500;
	if (t->given_up) {
		t->ask.done(t, 0, answer);
		return;
	}
	if (!status)
		err_set(&t->err, ERR_UNAVAILABLE, "%s: %s", t->s3->place.server, why);
	if (!passes(status, f.code)) {
		up(t->s3);
		t->ask.done(t, status, answer);
		return;
	}
	if (status)
		s3_refused(t, status, answer, t->s3->place.server);
	note(t->s3, t->err.msg);
	if (!r->refused && rest(t, r->retry_after_s))
		return;
	down(t->s3);
	t->ask.done(t, 0, answer);
}
