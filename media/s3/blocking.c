/* Runs the requests of job.h one at a time on a private event loop.
 *
 * Bodies are in memory, but go through the streaming callbacks, because only then does the
 * timeout measure inactivity. A slow link would otherwise never finish a large part. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "media/s3/blocking.h"
#include "media/s3/multipart.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#define WAIT_CALLBACK_MS 1000

struct s3_client {
	struct s3_job job; /* must be first; serves all requests in turn */
	uv_loop_t loop;
	uv_timer_t timer;
	void (*on_wait)(void *arg);
	void *arg;

	/* The current request. */
	bool done;
	int status;

	struct s3_page page; /* of LIST */

	bool has_versioning;

	/* GET. */
	struct buf *out;
	size_t out_start, out_max;
	uint64_t offset, object_size;

	/* The upload. */
	char *upload_name;
	uint64_t part_size;
	struct buf part;
	size_t sent; /* bytes of `part` */
	struct s3_multipart multipart;
};

static struct s3_client *client_of(struct s3_job *job)
{
	return (struct s3_client *)(void *)job;
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void finish_request(struct s3_job *job, int status)
{
	client_of(job)->status = status;
	client_of(job)->done = true;
	uv_stop(&client_of(job)->loop);
}

/* Completes a request whose response has nothing but a status. */
static void on_response(struct s3_job *job, unsigned status, const struct buf *body)
{
	finish_request(job, status / 100 == 2 ?
				    0 :
				    s3_set_response_error(job, status, body, "request rejected"));
}

static void on_timer(uv_timer_t *timer)
{
	const struct s3_client *c = timer->data;

	c->on_wait(c->arg);
}

void s3_client_abort(struct s3_client *c)
{
	if (c->done)
		return;
	s3_cancel_request(&c->job);
	finish_request(&c->job, err_set(&c->job.err, ERR_CLOSED, "the request was aborted"));
}

int s3_client_reload(struct s3_client *c, struct err *e)
{
	return s3_reload(&c->job.s3->store, e);
}

/* Sends the request and waits for its response. `operation` is a verb for the error message. */
static int send_request(struct s3_client *c, const char *operation, struct err *e)
{
	const struct s3_config *config = &c->job.s3->config;
	const char *name = c->job.request.name;

	uv_update_time(&c->loop); /* The loop does not run between requests. */
	s3_send(&c->job);
	for (c->done = false; !c->done;)
		uv_run(&c->loop, UV_RUN_DEFAULT);
	if (!c->status)
		return 0;
	return err_set(e, c->status, "cannot %s s3://%s/%s%s: %s", operation, config->bucket,
		       config->prefix, name ? name : "", c->job.err.msg);
}

/* ---- LIST and DELETE --------------------------------------------------------------------- */

static void on_list(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status != 200)
		finish_request(job, s3_set_response_error(job, status, body, "request rejected"));
	else if (s3_parse_page(body->data, body->len, &client_of(job)->page, &job->err))
		finish_request(job, ERR_UNAVAILABLE);
	else
		finish_request(job, 0);
}

int s3_client_list(struct s3_client *c, const char *directory,
		   int (*cb)(void *arg, const char *name, struct err *e), void *arg, struct err *e)
{
	struct s3_job *job = &c->job;
	char prefix[S3_TEXT_MAX], after[S3_TEXT_MAX] = "";
	size_t n = (size_t)snprintf(prefix, sizeof prefix, "%s%.64s", job->s3->config.prefix,
				    directory);

	for (;;) {
		const char *key = "";
		int rv;

		s3_begin_list(job, prefix, after, on_list);
		rv = send_request(c, "list", e);
		for (size_t at = 0; !rv && at < c->page.keys.len; at += strlen(key) + 1) {
			key = (char *)c->page.keys.data + at;
			/* Some tools represent a directory as a key that ends with a slash. */
			if (!strncmp(key, prefix, n) && key[n] && key[strlen(key) - 1] != '/')
				rv = cb(arg, key + n, e);
		}
		if (rv || !c->page.more)
			return rv;
		if (strcmp(key, after) <= 0)
			return err_set(e, ERR_UNAVAILABLE,
				       "cannot list the bucket: the server's pagination does not "
				       "advance");
		snprintf(after, sizeof after, "%s", key);
	}
}

static void on_deleted(struct s3_job *job, unsigned status, const struct buf *body)
{
	on_response(job, status == 404 ? 204 : status, body);
}

int s3_client_delete(struct s3_client *c, const char *name, struct err *e)
{
	s3_begin_request(&c->job, "DELETE", name, on_deleted);
	return send_request(c, "delete", e);
}

static void on_versioning(struct s3_job *job, unsigned status, const struct buf *body)
{
	static const char enabled[] = "<Status>Enabled</Status>";

	client_of(job)->has_versioning = status == 200 && body->len &&
					 memmem(body->data, body->len, enabled, sizeof enabled - 1);
	on_response(job, status / 100 == 4 || status == 501 ? 200 : status, body);
}

int s3_client_has_versioning(struct s3_client *c, bool *enabled, struct err *e)
{
	int rv;

	s3_begin_request(&c->job, "GET", NULL, on_versioning);
	s3_add_query(&c->job, "versioning", "");
	rv = send_request(c, "inspect", e);
	*enabled = c->has_versioning;
	return rv;
}

/* ---- GET --------------------------------------------------------------------------------- */

static void rewind_download(struct s3_job *job)
{
	client_of(job)->out->len = client_of(job)->out_start;
}

static enum fetch_action on_data(struct fetch_req *r, const void *p, size_t n)
{
	struct s3_client *c = client_of(r->arg);

	if (n > c->out_max - (c->out->len - c->out_start)) {
		c->job.fatal = true;
		err_set(&c->job.err, ERR_UNAVAILABLE, "the response exceeds the requested range");
		return FETCH_STOP;
	}
	buf_put(c->out, p, n);
	return FETCH_CONTINUE;
}

static void on_get(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct s3_client *c = client_of(job);
	const char *range = status ? fetch_response_header(&job->http, "content-range") : NULL;
	struct s3_error error;
	uint64_t first, last;

	s3_parse_error(body->data, body->len, &error);
	c->object_size = c->offset + c->out->len - c->out_start;
	if (status == 404 && !strcmp(error.code, "NoSuchKey"))
		finish_request(job, err_set(&job->err, ERR_NOT_FOUND, "the object does not exist"));
	else if (status == 416 || (status == 200 && !c->offset)) /* the object ends here */
		finish_request(job, 0);
	else if (status / 100 != 2)
		on_response(job, status, body);
	else if (range &&
		 sscanf(range, "bytes %" SCNu64 "-%" SCNu64 "/%" SCNu64, &first, &last,
			&c->object_size) == 3 &&
		 first == c->offset)
		finish_request(job, 0);
	else
		finish_request(job, err_set(&job->err, ERR_UNAVAILABLE,
					    "the response has the wrong range"));
}

int s3_client_get(struct s3_client *c, const char *name, uint64_t offset, size_t max,
		  struct buf *out, uint64_t *size, struct err *e)
{
	struct s3_job *job = &c->job;
	struct s3_request *request = s3_begin_request(job, "GET", name, on_get);
	char range[64];
	int rv;

	c->out = out;
	c->out_start = out->len;
	c->out_max = max;
	c->offset = offset;
	snprintf(range, sizeof range, "bytes=%" PRIu64 "-%" PRIu64, offset, offset + max - 1);
	request->headers[request->n_headers++] = (struct sigv4_pair){ "range", range };
	request->part = on_data;
	request->before_attempt = rewind_download;
	rv = send_request(c, "read", e);
	*size = c->object_size;
	return rv;
}

/* ---- Uploads ----------------------------------------------------------------------------- */

static void rewind_upload(struct s3_job *job)
{
	client_of(job)->sent = 0;
}

static size_t read_body(struct fetch_req *r, void *to, size_t n)
{
	struct s3_client *c = client_of(r->arg);

	n = min_u64(n, c->part.len - c->sent);
	memcpy(to, c->part.data + c->sent, n);
	c->sent += n;
	return n;
}

/* Sends c->part as the body of the PUT request that the caller has begun. */
static int send_part(struct s3_client *c, struct err *e)
{
	struct s3_request *request = &c->job.request;
	uint8_t digest[SHA256_LEN];
	char hex[S3_HEX];
	int rv;

	sha256(c->part.data, c->part.len, digest);
	request->payload_hash = hex_encode(hex, digest, sizeof digest);
	request->len = c->part.len;
	request->read_body = read_body;
	request->before_attempt = rewind_upload;
	rv = send_request(c, "write", e);
	if (!rv && c->sent != c->part.len)
		rv = err_set(
			e, ERR_UNAVAILABLE,
			"cannot write %s: the server reported success before the body was sent",
			c->upload_name);
	buf_clear(&c->part);
	return rv;
}

static void set_content_type(struct s3_request *request)
{
	request->headers[request->n_headers++] = (struct sigv4_pair){ "content-type",
								      "application/octet-stream" };
}

static void on_multipart_created(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct s3_client *c = client_of(job);

	if (status / 100 == 2)
		s3_parse_upload_id(body->data, body->len, &c->multipart.upload_id);
	if (status / 100 == 2 && c->multipart.upload_id.len <= 1)
		finish_request(
			job, err_set(&job->err, ERR_UNAVAILABLE, "the response has no upload ID"));
	else
		on_response(job, status, body);
}

static void on_part_sent(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status / 100 == 2 && !s3_record_etag(job, &client_of(job)->multipart))
		finish_request(job, err_set(&job->err, ERR_UNAVAILABLE,
					    "the response for a part has no valid ETag"));
	else
		on_response(job, status, body);
}

static int upload_part(struct s3_client *c, struct err *e)
{
	struct s3_job *job = &c->job;

	if (!c->multipart.part) {
		int rv;

		set_content_type(
			s3_begin_request(job, "POST", c->upload_name, on_multipart_created));
		job->request.body = "";
		s3_add_query(job, "uploads", "");
		rv = send_request(c, "write", e);
		if (rv)
			return rv;
	}
	set_content_type(s3_begin_part(job, &c->multipart, c->upload_name, on_part_sent));
	return send_part(c, e);
}

void s3_upload_begin(struct s3_client *c, const char *name, uint64_t size)
{
	AZ(c->upload_name);
	c->upload_name = xstrdup(name);
	c->part_size = max_u64(c->job.s3->config.part_size, size / S3_PARTS_MAX + 1);
}

int s3_upload_append(struct s3_client *c, const void *p, size_t n, struct err *e)
{
	for (size_t at = 0, len; at < n; at += len) {
		int rv = c->part.len == c->part_size ? upload_part(c, e) : 0;

		if (rv)
			return rv;
		len = min_u64(n - at, c->part_size - c->part.len);
		buf_put(&c->part, (const uint8_t *)p + at, len);
	}
	return 0;
}

int s3_upload_finish(struct s3_client *c, struct err *e)
{
	struct s3_job *job = &c->job;
	int rv;

	AN(c->part.len);
	if (!c->multipart.part) {
		set_content_type(s3_begin_request(job, "PUT", c->upload_name, on_response));
		return send_part(c, e);
	}
	rv = upload_part(c, e);
	if (rv)
		return rv;
	s3_begin_complete(job, &c->multipart, c->upload_name, on_response);
	rv = send_request(c, "write", e);
	if (!rv)
		buf_clear(&c->multipart.upload_id);
	return rv;
}

void s3_upload_discard(struct s3_client *c)
{
	struct s3_job *job = &c->job;

	if (c->multipart.upload_id.len >
	    1) { /* The parts are billed until the upload is aborted. */
		s3_begin_request(job, "DELETE", c->upload_name, on_response);
		s3_add_query(job, "uploadId", (char *)c->multipart.upload_id.data);
		send_request(c, "abort the upload of", NULL);
	}
	free(c->upload_name);
	c->upload_name = NULL;
	buf_clear(&c->part);
	s3_multipart_reset(&c->multipart);
}

/* ---- Opening ----------------------------------------------------------------------------- */

int s3_client_open(struct s3_client **out, const char *url, void (*on_wait)(void *arg), void *arg,
		   struct err *e)
{
	static const uint8_t no_cluster[16];
	struct s3_client *c = xcalloc(1, sizeof *c);
	struct media_store *store = NULL;
	int rv = uv_loop_init(&c->loop);

	if (rv) {
		free(c);
		return err_errno(e, -rv, "cannot create an event loop");
	}
	AZ(uv_timer_init(&c->loop, &c->timer));
	c->timer.data = c;
	c->on_wait = on_wait;
	c->arg = arg;
	list_init(&c->job.retry_link);
	rv = s3_open(&store, url, &c->loop, NULL, no_cluster, &clock_real, &rand_real, e);
	if (rv) {
		s3_client_close(c);
		return rv;
	}
	c->job.s3 = (struct s3 *)(void *)store;
	AZ(uv_timer_start(&c->timer, on_timer, WAIT_CALLBACK_MS, WAIT_CALLBACK_MS));
	*out = c;
	return 0;
}

void s3_client_close(struct s3_client *c)
{
	if (c->job.s3)
		c->job.s3->store.ops->close(&c->job.s3->store);
	uv_close((uv_handle_t *)&c->timer, NULL);
	uv_run(&c->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&c->loop));
	s3_job_release(&c->job);
	s3_page_release(&c->page);
	s3_multipart_reset(&c->multipart);
	buf_release(&c->part);
	free(c);
}
