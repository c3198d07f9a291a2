/* The operations of the S3 media store, except PUT (s3_put.c).
 *
 * Each store call is a job: a chain of HTTP requests in which each response callback sends the
 * next request. Until the bucket's ownership marker has been verified, a job checks it first.
 *
 * A cancelled job is freed immediately, unless it is inside a part() callback, is in use by an
 * I/O worker, or must abort a multipart upload. It then frees itself later without notifying
 * the caller. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec/hex.h"
#include "media/s3/s3.h"
#include "media/s3/s3_impl.h"
#include "media/store/object_id.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define OWNER_MARKER "media.id"
#define READ_AHEAD_MAX (S3_CHUNK - (16u << 10)) /* leaves room for one more libcurl write */

static struct s3 *to_s3(const struct media_store *s)
{
	return (struct s3 *)(void *)s;
}

/* ---- Job lifecycle ----------------------------------------------------------------------- */

void s3_job_release(struct s3_job *job)
{
	digest_free(job->hash);
	digest_free(job->part_hash);
	s3_page_release(&job->page);
	buf_release(&job->url);
	if (job->headers.data) /* the headers contain a signature that could be replayed */
		explicit_bzero(job->headers.data, job->headers.cap);
	buf_release(&job->headers);
	buf_release(&job->read_ahead);
	buf_release(&job->upload_id);
	buf_release(&job->etags);
	buf_release(&job->complete_body);
	free(job->chunk);
}

static void job_free(struct s3_job *job)
{
	s3_cancel_request(job);
	job->finished = true;
	if (job->working || job->in_callback)
		return; /* called again when the worker or callback returns */
	list_remove(&job->link);
	job->s3->n_jobs--;
	if (job->fd >= 0)
		close(job->fd);
	s3_job_release(job);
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
	job_free(job);
	if (c)
		c->done(c, status, status ? &e : NULL);
}

struct s3_request *s3_begin_request(struct s3_job *job, const char *method, const char *name,
				    void (*done)(struct s3_job *job, unsigned status,
						 const struct buf *body))
{
	job->request = (struct s3_request){ .method = method, .name = name, .done = done };
	return &job->request;
}

void s3_add_query(struct s3_job *job, const char *name, const char *value)
{
	AN(job->request.n_query < sizeof job->request.query / sizeof job->request.query[0]);
	job->request.query[job->request.n_query++] = (struct sigv4_pair){ name, value };
}

/* ---- Ownership marker -------------------------------------------------------------------- */

static void on_marker_written(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status != 200) {
		s3_finish(job, s3_set_response_error(job, status, body,
						     "cannot write the bucket's ownership marker"));
		return;
	}
	job->s3->owner_verified = true;
	job->start(job);
}

static void on_marker_read(struct s3_job *job, unsigned status, const struct buf *body)
{
	const char *cluster = job->s3->cluster;
	uint8_t digest[32];
	struct s3_error error;
	struct s3_request *request;

	s3_parse_error(body->data, body->len, &error);
	if (status == 200 && body->len == 32 && !memcmp(body->data, cluster, 32)) {
		job->s3->owner_verified = true;
		job->start(job);
	} else if (status == 200) {
		s3_finish(job,
			  err_set(&job->err, ERR_UNAVAILABLE,
				  "%s%s in bucket %s belongs to another cluster: choose a "
				  "different prefix",
				  job->s3->config.prefix, OWNER_MARKER, job->s3->config.bucket));
	} else if (status == 404 && !strcmp(error.code, "NoSuchKey")) {
		sha256(cluster, 32, digest);
		hex_encode(job->digest_hex, digest, 32);
		request = s3_begin_request(job, "PUT", OWNER_MARKER, on_marker_written);
		request->payload_hash = job->digest_hex;
		request->body = cluster;
		request->len = 32;
		request->headers[request->n_headers++] = (struct sigv4_pair){ "content-type",
									      "text/plain" };
		s3_send(job);
	} else {
		s3_finish(job, s3_set_response_error(job, status, body,
						     "cannot read the bucket's ownership marker"));
	}
}

static void on_call_limit(struct s3_job *job, unsigned status, const struct buf *body)
{
	(void)status;
	(void)body;
	s3_finish(job, err_set(&job->err, ERR_UNAVAILABLE,
			       "too many concurrent calls to the bucket (the limit is %d)",
			       S3_CALLS_MAX));
}

static void start_job(struct media_store *store, struct media_store_call *c,
		      void (*start)(struct s3_job *job))
{
	struct s3_job *job = xcalloc(1, sizeof *job);
	struct s3 *s = to_s3(store);

	job->s3 = s;
	job->call = c;
	job->start = start;
	job->fd = -1;
	list_init(&job->retry_link);
	list_append(&s->jobs, &job->link);
	memcpy(job->name, c->name, MEDIA_NAME_SIZE);
	c->priv[0] = job;
	if (s->n_jobs++ >= S3_CALLS_MAX) {
		s3_begin_request(job, NULL, NULL, on_call_limit);
		s3_fail_async(job);
	} else if (s->owner_verified) {
		start(job);
	} else {
		s3_begin_request(job, "GET", OWNER_MARKER, on_marker_read);
		s3_send(job);
	}
}

/* ---- HEAD and GET ------------------------------------------------------------------------ */

static bool parse_number(const char *s, uint64_t *v)
{
	char *end;

	if (!s || *s < '0' || *s > '9')
		return false;
	*v = strtoull(s, &end, 10);
	return !*end && *v < 1ull << 63;
}

static bool parse_digest(const struct s3_job *job, uint8_t digest[32])
{
	const char *s = fetch_response_header(&job->http, S3_DIGEST_HEADER);

	return s && hex_decode(digest, 32, s);
}

bool s3_parse_object_headers(struct s3_job *job, uint64_t *size, uint8_t digest[32])
{
	return parse_number(fetch_response_header(&job->http, "content-length"), size) &&
	       parse_digest(job, digest);
}

static int set_lookup_error(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct s3_error error;

	s3_parse_error(body->data, body->len, &error);
	/* A response to HEAD has no body and therefore no error code. */
	if (status == 404 && (!*error.code || !strcmp(error.code, "NoSuchKey")))
		return err_set(&job->err, ERR_NOT_FOUND, "object %s is not in the bucket",
			       job->name);
	return s3_set_response_error(job, status, body, job->name);
}

static int set_metadata_error(struct s3_job *job)
{
	return err_set(&job->err, ERR_CORRUPT,
		       "invalid response for object %s: the length, range or digest is missing",
		       job->name);
}

static void on_head(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct media_store_call *c = job->call;

	if (status != 200)
		s3_finish(job, set_lookup_error(job, status, body));
	else if (!s3_parse_object_headers(job, &c->size, c->digest))
		s3_finish(job, set_metadata_error(job));
	else
		s3_finish(job, 0);
}

static void start_head(struct s3_job *job)
{
	job->call->fd = -1;
	s3_begin_request(job, "HEAD", job->name, on_head);
	s3_send(job);
}

/* Checks that Content-Range matches the request, and reports the object's size and digest. */
static bool check_content_range(struct s3_job *job)
{
	const char *s = fetch_response_header(&job->http, "content-range");
	uint64_t from, to, size;
	char end;

	if (!s ||
	    sscanf(s, "bytes %" SCNu64 "-%" SCNu64 "/%" SCNu64 "%c", &from, &to, &size, &end) !=
		    3 ||
	    from != job->offset || to != job->end - 1 || size <= to)
		return false;
	job->call->size = size;
	return parse_digest(job, job->call->digest);
}

/* Passes data to the caller. Returns false if the caller paused or cancelled the call. */
static bool deliver_part(struct s3_job *job, const void *p, size_t n)
{
	bool more;

	job->caller_ready = false;
	job->in_callback = true;
	more = job->call->part(job->call, p, n);
	job->in_callback = false;
	job->caller_ready = job->call && (job->caller_ready || more);
	return job->caller_ready;
}

static enum fetch_action on_part(struct fetch_req *r, const void *p, size_t n)
{
	struct s3_job *job = r->arg;

	if (!job->progressed && !check_content_range(job)) {
		job->fatal = true;
		err_set(&job->err, ERR_CORRUPT,
			"cannot read object %s: the response has the wrong range or no digest",
			job->name);
		return FETCH_STOP;
	}
	job->progressed = true;
	if (n > job->end - job->offset) {
		job->fatal = true;
		err_set(&job->err, ERR_CORRUPT,
			"cannot read object %s: the response exceeds the requested range",
			job->name);
		return FETCH_STOP;
	}
	job->offset += n;
	if (job->caller_ready && !job->read_ahead.len) {
		deliver_part(job, p, n);
		job->fatal = !job->call;
		return job->call ? FETCH_CONTINUE : FETCH_STOP;
	}
	buf_put(&job->read_ahead, p, n);
	return job->read_ahead.len < READ_AHEAD_MAX ? FETCH_CONTINUE : FETCH_PAUSE;
}

static void on_get_done(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (!job->call) { /* cancelled inside part() */
		job_free(job);
	} else if (status != 206) {
		s3_finish(job, status == 200 ? set_metadata_error(job) :
					       set_lookup_error(job, status, body));
	} else if (job->offset < job->end) {
		s3_finish(job,
			  err_set(&job->err, ERR_CORRUPT, "object %s is truncated", job->name));
	} else if (job->read_ahead.len) {
		job->received_all = true;
	} else {
		s3_finish(job, 0);
	}
}

static void format_range(struct s3_job *job)
{
	snprintf(job->range, sizeof job->range, "bytes=%" PRIu64 "-%" PRIu64, job->offset,
		 job->end - 1);
}

static void start_get(struct s3_job *job)
{
	struct s3_request *request;

	job->offset = job->call->from;
	job->end = job->offset + job->call->len;
	job->caller_ready = true;
	if (job->offset == job->end) { /* HTTP cannot express an empty range */
		start_head(job);
		return;
	}
	request = s3_begin_request(job, "GET", job->name, on_get_done);
	request->headers[request->n_headers++] = (struct sigv4_pair){ "range", job->range };
	request->part = on_part;
	request->before_attempt = format_range;
	s3_send(job);
}

static void s3_resume(struct media_store *s, struct media_store_call *c)
{
	struct s3_job *job = c->priv[0];
	struct buf b;

	(void)s;
	if (!job)
		return;
	job->caller_ready = true;
	if (job->in_callback)
		return;
	if (job->read_ahead.len) {
		b = job->read_ahead;
		buf_init(&job->read_ahead);
		deliver_part(job, b.data, b.len);
		buf_release(&b);
		if (!job->call) {
			job_free(job);
			return;
		}
	}
	if (job->received_all)
		s3_finish(job, 0);
	else
		fetch_resume(&job->http);
}

/* ---- Abandoned multipart uploads --------------------------------------------------------- */

static void abort_next_upload(struct s3_job *job);

static void on_aborted(struct s3_job *job, unsigned status, const struct buf *body)
{
	(void)status; /* after a failure, the next cleanup retries */
	(void)body;
	abort_next_upload(job);
}

static void abort_next_upload(struct s3_job *job)
{
	while (job->page_at < job->page.keys.len && job->id_at < job->page.ids.len) {
		const char *key = (char *)job->page.keys.data + job->page_at,
			   *id = (char *)job->page.ids.data + job->id_at;
		size_t n = strlen(job->s3->config.prefix);

		job->page_at += strlen(key) + 1;
		job->id_at += strlen(id) + 1;
		if (strncmp(key, job->s3->config.prefix, n) || strcmp(key + n, job->name))
			continue;
		s3_begin_request(job, "DELETE", job->name, on_aborted);
		s3_add_query(job, "uploadId", id);
		s3_send(job);
		return;
	}
	job->on_uploads_aborted(job);
}

static void on_uploads(struct s3_job *job, unsigned status, const struct buf *body)
{
	/* Some services do not support this listing, and some access keys lack the permission. A
	 * lifecycle rule of the bucket must then abort old uploads (docs/internals/media.md). */
	if (!status) {
		s3_finish(job, job->err.code);
		return;
	}
	if (status != 200 || s3_parse_page(body->data, body->len, &job->page, &job->err))
		buf_clear(&job->page.keys);
	job->page_at = job->id_at = 0;
	abort_next_upload(job);
}

void s3_abort_uploads(struct s3_job *job, void (*done)(struct s3_job *job))
{
	struct s3_request *request = s3_begin_request(job, "GET", NULL, on_uploads);

	job->on_uploads_aborted = done;
	request->response_max = S3_LIST_BYTES;
	snprintf(job->after, sizeof job->after, "%s%s", job->s3->config.prefix, job->name);
	s3_add_query(job, "uploads", "");
	s3_add_query(job, "prefix", job->after);
	s3_add_query(job, "encoding-type", "url");
	s3_send(job);
}

/* ---- DELETE ---------------------------------------------------------------------- */

static void on_deleted(struct s3_job *job, unsigned status, const struct buf *body)
{
	int rv = status / 100 == 2 ? 0 : set_lookup_error(job, status, body);

	s3_finish(job, rv == ERR_NOT_FOUND ? 0 : rv);
}

static void delete_object(struct s3_job *job)
{
	s3_begin_request(job, "DELETE", job->name, on_deleted);
	s3_send(job);
}

static void start_delete(struct s3_job *job)
{
	s3_abort_uploads(job, delete_object);
}

/* ---- LIST ------------------------------------------------------------------------ */

static void list_next(struct s3_job *job);

/* Keys that are not object names are skipped. If that leaves a page empty, the next page is
 * fetched, so that an empty result always means the end of the listing. */
static void on_list(struct s3_job *job, unsigned status, const struct buf *body)
{
	size_t n = strlen(job->s3->config.prefix), at;
	struct media_store_call *c = job->call;
	const char *key = "";

	if (status != 200) {
		s3_finish(job, s3_set_response_error(job, status, body, "cannot list the bucket"));
		return;
	}
	if (s3_parse_page(body->data, body->len, &job->page, &job->err)) {
		err_wrap(&job->err, "cannot list the bucket");
		s3_finish(job, ERR_UNAVAILABLE);
		return;
	}
	for (at = 0; at < job->page.keys.len; at += strlen(key) + 1) {
		uint8_t id[MEDIA_ID];

		key = (char *)job->page.keys.data + at;
		if (!strncmp(key, job->s3->config.prefix, n) &&
		    strlen(key + n) == MEDIA_NAME_SIZE - 1 && media_id_parse(id, key + n) &&
		    c->names.len < MEDIA_LIST_MAX * MEDIA_NAME_SIZE)
			buf_put(&c->names, key + n, MEDIA_NAME_SIZE);
	}
	c->more = job->page.more;
	if (!c->more || c->names.len) {
		s3_finish(job, 0);
	} else if (strcmp(key, job->after) <= 0) {
		err_set(&job->err, ERR_UNAVAILABLE,
			"cannot list the bucket: the server's pagination does not advance");
		s3_finish(job, ERR_UNAVAILABLE);
	} else {
		snprintf(job->after, sizeof job->after, "%s", key);
		list_next(job);
	}
}

void s3_begin_list(struct s3_job *job,
		   void (*done)(struct s3_job *job, unsigned status, const struct buf *body))
{
	struct s3_request *request = s3_begin_request(job, "GET", NULL, done);

	request->response_max = S3_LIST_BYTES;
	snprintf(job->max_keys, sizeof job->max_keys, "%d", MEDIA_LIST_MAX);
	s3_add_query(job, "list-type", "2");
	s3_add_query(job, "max-keys", job->max_keys);
	s3_add_query(job, "encoding-type", "url");
	if (*job->s3->config.prefix)
		s3_add_query(job, "prefix", job->s3->config.prefix);
	if (*job->after)
		s3_add_query(job, "start-after", job->after);
}

static void list_next(struct s3_job *job)
{
	s3_begin_list(job, on_list);
	s3_send(job);
}

static void start_list(struct s3_job *job)
{
	buf_clear(&job->call->names);
	if (*job->name)
		snprintf(job->after, sizeof job->after, "%s%s", job->s3->config.prefix, job->name);
	list_next(job);
}

/* ---- Store interface --------------------------------------------------------------------- */

static void s3_store_put(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, s3_put);
}

static void s3_get(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, start_get);
}

static void s3_head(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, start_head);
}

static void s3_del(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, start_delete);
}

static void s3_list(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, start_list);
}

static void s3_cancel(struct media_store *s, struct media_store_call *c)
{
	struct s3_job *job = c->priv[0];

	(void)s;
	if (!job)
		return;
	c->priv[0] = NULL;
	job->call = NULL;
	if (!job->in_callback && !s3_put_cancel(job))
		job_free(job);
}

static bool s3_url(struct media_store *store, const char *name, uint32_t seconds, struct buf *out)
{
	const struct s3 *s = to_s3(store);
	struct sigv4 q = { .id = s->key.id,
			   .secret = s->key.secret,
			   .region = s->config.region,
			   .service = "s3",
			   .time_s = clock_wall_ms(s->clock) / 1000,
			   .method = "GET",
			   .headers = { { "host", s->config.host } },
			   .n_headers = 1 };
	struct buf path = BUF_INIT;

	if (!s->config.direct)
		return false;
	if (!s->config.virtual_hosted)
		buf_printf(&path, "/%s", s->config.bucket);
	buf_printf(&path, "/%s%s", s->config.prefix, name);
	buf_u8(&path, 0);
	q.path = (char *)path.data;
	buf_puts(out, s->config.server);
	sigv4_presign(out, &q, seconds, *s->key.token ? s->key.token : NULL);
	buf_release(&path);
	return true;
}

void s3_stop(struct media_store *store)
{
	struct list visited, *l; /* jobs that an I/O worker still uses free themselves later */

	list_init(&visited);
	while ((l = list_pop(&to_s3(store)->jobs))) {
		struct s3_job *job = container_of(l, struct s3_job, link);

		list_append(&visited, l);
		if (job->finished)
			continue;
		err_set(&job->err, ERR_CLOSED, "the server is shutting down");
		s3_finish(job, ERR_CLOSED);
	}
	while ((l = list_pop(&visited)))
		list_append(&to_s3(store)->jobs, l);
}

static void s3_close(struct media_store *store)
{
	struct s3 *s = to_s3(store);

	s3_stop(store);
	AN(list_empty(&s->jobs));
	fetch_close(s->fetch);
	s3_timer_close(s);
	explicit_bzero(&s->key, sizeof s->key);
	free(s);
}

static const struct media_store_ops s3_ops = {
	.put = s3_store_put,
	.get = s3_get,
	.head = s3_head,
	.del = s3_del,
	.list = s3_list,
	.resume = s3_resume,
	.cancel = s3_cancel,
	.url = s3_url,
	.close = s3_close,
};

int s3_reload(struct media_store *store, struct err *e)
{
	struct s3 *s = to_s3(store);
	struct s3_key key;
	int rv = s3_key_read(&key, s->config.key, e);

	if (!rv)
		s->key = key;
	explicit_bzero(&key, sizeof key);
	return rv;
}

void s3_info(const struct media_store *store, struct s3_info *out)
{
	const struct s3 *s = to_s3(store);

	*out = (struct s3_info){ .config = &s->config,
				 .calls = s->n_jobs,
				 .requests = s->requests,
				 .failed = s->failed,
				 .retries = s->retries,
				 .last_error = s->last_error };
	if (s->down)
		out->down_ms = clock_ms(s->clock) - s->down_since_ms + 1;
}

int s3_open(struct media_store **out, const char *url, void *loop, struct io_workers *workers,
	    const uint8_t cluster_id[16], struct clock *clock, struct rand *rand, struct err *e)
{
	struct s3 *s = xcalloc(1, sizeof *s);
	int rv;

	s->store.ops = &s3_ops;
	s->workers = workers;
	s->clock = clock;
	s->rand = rand;
	list_init(&s->jobs);
	list_init(&s->retrying);
	hex_encode(s->cluster, cluster_id, 16);
	rv = s3_config_parse(&s->config, url, e);
	if (!rv)
		rv = s3_reload(&s->store, e);
	if (!rv)
		rv = fetch_open(&s->fetch, loop, e);
	if (rv) {
		free(s);
		return rv;
	}
	fetch_set_connection_limit(s->fetch, S3_CALLS_MAX);
	s3_timer_open(s, loop);
	*out = &s->store;
	return 0;
}
