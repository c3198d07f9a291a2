/* Reads the metadata (HEAD) or a byte range (GET) of an object in an S3 bucket. After a failure,
 * a download continues from the first byte that it has not received. */
#include "base/codec/hex.h"
#include "base/decimal.h"
#include "media/s3/operations.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define READ_AHEAD_MAX (S3_CHUNK - (16u << 10)) /* leaves room for one more libcurl write */

struct download {
	uint64_t offset, end;  /* next offset to receive; end of the range, exclusive */
	struct buf read_ahead; /* data received while the caller is paused */
	bool caller_ready;     /* the caller accepts more data */
	bool received_all;     /* only `read_ahead` remains to be delivered */
	char range[64];	       /* value of the Range header */
};

static bool parse_number(const char *s, uint64_t *v)
{
	return s && decimal_parse(s, strlen(s), INT64_MAX, v);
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
		s3_finish(job, s3_set_lookup_error(job, status, body));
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
	struct download *get = job->state;
	const char *s = fetch_response_header(&job->http, "content-range");
	uint64_t from, to, size;
	char end;

	if (!s ||
	    sscanf(s, "bytes %" SCNu64 "-%" SCNu64 "/%" SCNu64 "%c", &from, &to, &size, &end) !=
		    3 ||
	    from != get->offset || to != get->end - 1 || size <= to)
		return false;
	job->call->size = size;
	return parse_digest(job, job->call->digest);
}

/* Passes data to the caller. Returns false if the caller paused or cancelled the call. */
static bool deliver_part(struct s3_job *job, const void *p, size_t n)
{
	struct download *get = job->state;
	bool more;

	get->caller_ready = false;
	job->in_use = true;
	more = job->call->part(job->call, p, n);
	job->in_use = false;
	get->caller_ready = job->call && (get->caller_ready || more);
	return get->caller_ready;
}

static enum fetch_action on_part(struct fetch_req *r, const void *p, size_t n)
{
	struct s3_job *job = r->arg;
	struct download *get = job->state;

	if (!job->progressed && !check_content_range(job)) {
		job->fatal = true;
		err_set(&job->err, ERR_CORRUPT,
			"cannot read object %s: the response has the wrong range or no digest",
			job->name);
		return FETCH_STOP;
	}
	job->progressed = true;
	if (n > get->end - get->offset) {
		job->fatal = true;
		err_set(&job->err, ERR_CORRUPT,
			"cannot read object %s: the response exceeds the requested range",
			job->name);
		return FETCH_STOP;
	}
	get->offset += n;
	if (get->caller_ready && !get->read_ahead.len) {
		deliver_part(job, p, n);
		job->fatal = !job->call;
		return job->call ? FETCH_CONTINUE : FETCH_STOP;
	}
	buf_put(&get->read_ahead, p, n);
	return get->read_ahead.len < READ_AHEAD_MAX ? FETCH_CONTINUE : FETCH_PAUSE;
}

static void on_get_done(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct download *get = job->state;

	if (!job->call) { /* cancelled inside part() */
		s3_finish(job, 0);
	} else if (status != 206) {
		s3_finish(job, status == 200 ? set_metadata_error(job) :
					       s3_set_lookup_error(job, status, body));
	} else if (get->offset < get->end) {
		s3_finish(job,
			  err_set(&job->err, ERR_CORRUPT, "object %s is truncated", job->name));
	} else if (get->read_ahead.len) {
		get->received_all = true;
	} else {
		s3_finish(job, 0);
	}
}

static void format_range(struct s3_job *job)
{
	struct download *get = job->state;

	snprintf(get->range, sizeof get->range, "bytes=%" PRIu64 "-%" PRIu64, get->offset,
		 get->end - 1);
}

static void start_get(struct s3_job *job)
{
	struct download *get = job->state;
	struct s3_request *request;

	get->offset = job->call->from;
	get->end = get->offset + job->call->len;
	get->caller_ready = true;
	if (get->offset == get->end) { /* HTTP cannot express an empty range */
		start_head(job);
		return;
	}
	request = s3_begin_request(job, "GET", job->name, on_get_done);
	request->headers[request->n_headers++] = (struct sigv4_pair){ "range", get->range };
	request->part = on_part;
	request->before_attempt = format_range;
	s3_send(job);
}

void s3_get_resume(struct s3_job *job)
{
	struct download *get = job->state;
	struct buf b;

	get->caller_ready = true;
	if (job->in_use)
		return;
	if (get->read_ahead.len) {
		b = get->read_ahead;
		buf_init(&get->read_ahead);
		deliver_part(job, b.data, b.len);
		buf_release(&b);
		if (!job->call) {
			s3_finish(job, 0);
			return;
		}
	}
	if (get->received_all)
		s3_finish(job, 0);
	else
		fetch_resume(&job->http);
}

static bool cancel_get(struct s3_job *job)
{
	return job->in_use; /* inside part(), whose caller finishes the job */
}

static void release_get(struct s3_job *job)
{
	struct download *get = job->state;

	buf_release(&get->read_ahead);
}

const struct s3_operation s3_head_operation = { .start = start_head };
const struct s3_operation s3_get_operation = {
	.state_size = sizeof(struct download),
	.start = start_get,
	.cancel = cancel_get,
	.release = release_get,
};
