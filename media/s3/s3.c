/* The media store in an S3 bucket: starts and cancels the operations of operations.h.
 *
 * Each store call is a job: a chain of HTTP requests in which each response callback sends the
 * next request. Until the bucket's ownership marker has been verified, a job checks it first.
 *
 * A cancelled job is freed immediately, unless it is inside a part() callback, is in use by an
 * I/O worker, or must abort a multipart upload. It then frees itself later without notifying
 * the caller. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "media/s3/s3.h"
#include "media/s3/operations.h"

#include <stdlib.h>
#include <string.h>

#define OWNER_MARKER "media.id"

static struct s3 *to_s3(const struct media_store *s)
{
	return (struct s3 *)(void *)s;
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
	job->operation->start(job);
}

static void on_marker_read(struct s3_job *job, unsigned status, const struct buf *body)
{
	const char *cluster = job->s3->cluster;
	struct s3_error error;
	struct s3_request *request;

	s3_parse_error(body->data, body->len, &error);
	if (status == 200 && body->len == 32 && !memcmp(body->data, cluster, 32)) {
		job->s3->owner_verified = true;
		job->operation->start(job);
	} else if (status == 200) {
		s3_finish(job,
			  err_set(&job->err, ERR_UNAVAILABLE,
				  "%s%s in bucket %s belongs to another cluster: choose a "
				  "different prefix",
				  job->s3->config.prefix, OWNER_MARKER, job->s3->config.bucket));
	} else if (status == 404 && !strcmp(error.code, "NoSuchKey")) {
		request = s3_begin_request(job, "PUT", OWNER_MARKER, on_marker_written);
		request->payload_hash = job->s3->marker_hex;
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
		      const struct s3_operation *operation)
{
	struct s3_job *job = xcalloc(1, sizeof *job);
	struct s3 *s = to_s3(store);

	job->s3 = s;
	job->call = c;
	job->operation = operation;
	job->state = operation->state_size ? xcalloc(1, operation->state_size) : NULL;
	list_init(&job->retry_link);
	list_append(&s->jobs, &job->link);
	memcpy(job->name, c->name, MEDIA_NAME_SIZE);
	c->priv[0] = job;
	if (s->n_jobs++ >= S3_CALLS_MAX) {
		s3_begin_request(job, NULL, NULL, on_call_limit);
		s3_fail_async(job);
	} else if (s->owner_verified) {
		operation->start(job);
	} else {
		s3_begin_request(job, "GET", OWNER_MARKER, on_marker_read);
		s3_send(job);
	}
}

/* ---- Store interface --------------------------------------------------------------------- */

static void s3_put(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, &s3_put_operation);
}

static void s3_get(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, &s3_get_operation);
}

static void s3_head(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, &s3_head_operation);
}

static void s3_del(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, &s3_delete_operation);
}

static void s3_list(struct media_store *s, struct media_store_call *c)
{
	start_job(s, c, &s3_list_operation);
}

static void s3_resume(struct media_store *s, struct media_store_call *c)
{
	struct s3_job *job = c->priv[0];

	(void)s;
	if (job && job->operation == &s3_get_operation)
		s3_get_resume(job);
}

static void s3_cancel(struct media_store *s, struct media_store_call *c)
{
	struct s3_job *job = c->priv[0];

	(void)s;
	if (!job)
		return;
	c->priv[0] = NULL;
	job->call = NULL;
	if (!job->operation->cancel || !job->operation->cancel(job))
		s3_finish(job, 0);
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
	.put = s3_put,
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
	uint8_t digest[SHA256_LEN];
	int rv;

	s->store.ops = &s3_ops;
	s->workers = workers;
	s->clock = clock;
	s->rand = rand;
	list_init(&s->jobs);
	list_init(&s->retrying);
	hex_encode(s->cluster, cluster_id, 16);
	sha256(s->cluster, 32, digest);
	hex_encode(s->marker_hex, digest, sizeof digest);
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
