/* Uploads an object to an S3 bucket.
 *
 *   1. HEAD the object, which an attempt that crashed may already have stored.
 *   2. Up to part_mib: hash the file and PUT it.
 *      Otherwise: abort old multipart uploads of the object, start a new one, hash and
 *      PUT each part, verify the digest of the whole file, and complete the upload.
 *   3. HEAD the object to confirm its size and digest.
 *
 * The file is hashed locally because not every server verifies digests, so local corruption
 * could otherwise be stored as a valid object. A failed multipart upload is aborted because its
 * parts are billed. An I/O worker reads the file in chunks, and libcurl pauses while it waits
 * for one. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "media/s3/s3_impl.h"
#include "media/store/object_id.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ETAG_MAX 128

static void start_next_part(struct s3_job *job);

/* ---- Completion and abort ---------------------------------------------------------------- */

static void on_aborted(struct s3_job *job, unsigned status, const struct buf *body)
{
	(void)status; /* after a failure, the object's next PUT or DELETE retries */
	(void)body;
	job->err = job->abort_cause;
	s3_finish(job, job->status);
}

static void abort_upload(struct s3_job *job, int status)
{
	job->status = status;
	job->abort_cause = job->err;
	job->aborting = true;
	if (job->upload_id.len <= 1) {
		s3_finish(job, status);
		return;
	}
	s3_begin_request(job, "DELETE", job->name, on_aborted);
	s3_add_query(job, "uploadId", (char *)job->upload_id.data);
	s3_send(job);
}

bool s3_put_cancel(struct s3_job *job)
{
	if (job->upload_id.len <= 1)
		return false;
	s3_cancel_request(job);
	abort_upload(job, ERR_CLOSED);
	return true;
}

static bool stored_object_matches(struct s3_job *job)
{
	uint64_t size;
	uint8_t digest[32];

	return s3_parse_object_headers(job, &size, digest) && size == job->size &&
	       !memcmp(digest, job->digest, 32);
}

static void on_final_head(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status == 200 && stored_object_matches(job))
		s3_finish(job, 0);
	else if (status == 200 || status == 404)
		s3_finish(job, err_set(&job->err, ERR_UNAVAILABLE,
				       "the bucket accepted object %s, but the stored object is %s",
				       job->name, status == 404 ? "missing" : "different"));
	else
		s3_finish(job, s3_set_response_error(job, status, body, job->name));
}

static void verify_upload(struct s3_job *job)
{
	s3_begin_request(job, "HEAD", job->name, on_final_head);
	s3_send(job);
}

/* ---- File I/O ---------------------------------------------------------------------------- */

static void begin_work(struct s3_job *job, void (*run)(struct disk_work *w),
		       void (*done)(struct disk_work *w))
{
	AN(!job->working);
	job->working = true;
	job->work = (struct disk_work){ .run = run, .done = done, .arg = job };
	io_workers_submit(job->s3->workers, job->name, &job->work);
}

/* Called when the worker finishes. Returns false if the job has ended or is being aborted; it
 * may then have been freed. */
static bool end_work(struct s3_job *job)
{
	job->working = false;
	if (job->finished)
		s3_finish(job, 0);
	else if (!job->aborting)
		return true;
	return false;
}

/* Reads exactly `n` bytes at `offset` into the chunk buffer. */
static int read_all(struct s3_job *job, uint64_t offset, size_t n)
{
	size_t got = 0;

	while (got < n) {
		ssize_t x = pread(job->fd, job->chunk + got, n - got, (off_t)(offset + got));

		if (x < 0 && errno == EINTR)
			continue;
		if (x <= 0)
			return x ? err_errno(&job->io_err, errno, "cannot read object %s",
					     job->name) :
				   err_set(&job->io_err, ERR_IO,
					   "cannot read object %s: the file is truncated",
					   job->name);
		got += (size_t)x;
	}
	return 0;
}

static size_t chunk_len_at(const struct s3_job *job, uint64_t offset)
{
	uint64_t left = job->part_offset + job->part_len - offset;

	return left < S3_CHUNK ? (size_t)left : S3_CHUNK;
}

static void run_read(struct disk_work *w)
{
	struct s3_job *job = w->arg;

	job->io_status = read_all(job, job->io_offset, job->io_len);
}

static void read_next(struct s3_job *job);

static void on_read(struct disk_work *w)
{
	struct s3_job *job = w->arg;

	if (!end_work(job))
		return;
	if (job->stale) {
		job->stale = false;
		read_next(job);
	} else if (job->io_status) {
		s3_cancel_request(job);
		job->err = job->io_err;
		abort_upload(job, job->io_status);
	} else {
		job->chunk_len = job->io_len;
		job->read_offset += job->chunk_len;
		job->sent = 0;
		fetch_resume(&job->http);
	}
}

static void read_next(struct s3_job *job)
{
	if (job->read_offset == job->part_offset + job->part_len)
		return;
	job->io_offset = job->read_offset;
	job->io_len = chunk_len_at(job, job->read_offset);
	begin_work(job, run_read, on_read);
}

/* Every attempt sends the part from its beginning. */
static void rewind_part(struct s3_job *job)
{
	job->read_offset = job->part_offset;
	job->chunk_len = job->sent = 0;
	if (job->working)
		job->stale = true;
	else
		read_next(job);
}

static size_t read_body(struct fetch_req *r, void *to, size_t n)
{
	struct s3_job *job = r->arg;

	if (n > job->chunk_len - job->sent)
		n = job->chunk_len - job->sent;
	if (!n)
		return 0;
	memcpy(to, job->chunk + job->sent, n);
	job->sent += n;
	if (job->sent == job->chunk_len) {
		job->chunk_len = job->sent = 0;
		read_next(job);
	}
	return n;
}

/* Hashes the current part, and adds it to the hash of the whole object. */
static void run_hash(struct disk_work *w)
{
	struct s3_job *job = w->arg;
	uint64_t offset = job->part_offset;
	uint8_t digest[DIGEST_LEN];

	job->io_status = 0;
	job->part_hash = digest_new(DIGEST_SHA256);
	while (offset < job->part_offset + job->part_len && !job->io_status) {
		size_t n = chunk_len_at(job, offset);

		job->io_status = read_all(job, offset, n);
		if (job->io_status)
			return;
		digest_put(job->part_hash, job->chunk, n);
		digest_put(job->hash, job->chunk, n);
		offset += n;
	}
	digest_end(job->part_hash, digest);
	job->part_hash = NULL;
	hex_encode(job->part_hex, digest, 32);
}

/* ---- Requests ---------------------------------------------------------------------------- */

/* Sets the headers with which the bucket serves the object. Public images are displayed inline
 * and everything else is a download. Objects are immutable and can be cached indefinitely. */
static void add_object_headers(struct s3_job *job, struct s3_request *request)
{
	uint8_t id[MEDIA_ID];
	bool is_public = media_id_parse(id, job->name) && media_id_is_public(id);

	request->headers[request->n_headers++] = (struct sigv4_pair){
		"content-type", is_public ? "image/webp" : "application/octet-stream"
	};
	if (!is_public)
		request->headers[request->n_headers++] = (struct sigv4_pair){ "content-disposition",
									      "attachment" };
	request->headers[request->n_headers++] =
		(struct sigv4_pair){ "cache-control", "public, max-age=31536000, immutable" };
	request->headers[request->n_headers++] = (struct sigv4_pair){ S3_DIGEST_HEADER,
								      job->digest_hex };
}

static void send_part(struct s3_job *job, struct s3_request *request)
{
	request->len = job->part_len;
	if (job->part_len) {
		request->read_body = read_body;
		request->before_attempt = rewind_part;
	} else {
		request->body = "";
	}
	s3_send(job);
}

static bool all_sent(const struct s3_job *job)
{
	return !job->working && !job->chunk_len &&
	       job->read_offset == job->part_offset + job->part_len;
}

static int set_early_success_error(struct s3_job *job)
{
	return err_set(&job->err, ERR_UNAVAILABLE,
		       "cannot upload %s: the server reported success before the body was sent",
		       job->name);
}

static int set_digest_error(struct s3_job *job)
{
	return err_set(&job->err, ERR_CHECKSUM,
		       "cannot upload %s: the file does not match its digest", job->name);
}

static void on_single_put(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status / 100 != 2)
		s3_finish(job, s3_set_response_error(job, status, body, job->name));
	else if (!all_sent(job))
		s3_finish(job, set_early_success_error(job));
	else
		verify_upload(job);
}

static void on_file_hashed(struct disk_work *w)
{
	struct s3_job *job = w->arg;
	struct s3_request *request;

	if (!end_work(job))
		return;
	if (job->io_status) {
		s3_finish(job, (job->err = job->io_err).code);
		return;
	}
	if (strcmp(job->part_hex, job->digest_hex)) {
		s3_finish(job, set_digest_error(job));
		return;
	}
	request = s3_begin_request(job, "PUT", job->name, on_single_put);
	request->payload_hash = job->digest_hex;
	add_object_headers(job, request);
	send_part(job, request);
}

static void put_single(struct s3_job *job)
{
	job->part_len = job->size;
	begin_work(job, run_hash, on_file_hashed);
}

/* ---- Multipart upload -------------------------------------------------------------------- */

static void on_complete(struct s3_job *job, unsigned status, const struct buf *body)
{
	/* 404 can mean that an earlier attempt succeeded and its response was lost. */
	if (status / 100 == 2 || status == 404) {
		buf_clear(&job->upload_id);
		verify_upload(job);
	} else {
		abort_upload(job, s3_set_response_error(job, status, body, job->name));
	}
}

void s3_begin_complete(struct s3_job *job, const char *name,
		       void (*done)(struct s3_job *job, unsigned status, const struct buf *body))
{
	const char *tag = (char *)job->etags.data;
	struct s3_request *request = s3_begin_request(job, "POST", name, done);
	uint8_t digest[DIGEST_LEN];
	unsigned i;

	buf_clear(&job->complete_body);
	buf_puts(&job->complete_body, "<CompleteMultipartUpload>");
	for (i = 1; i <= job->part; i++, tag += strlen(tag) + 1)
		buf_printf(&job->complete_body,
			   "<Part><PartNumber>%u</PartNumber><ETag>%s</ETag></Part>", i, tag);
	buf_puts(&job->complete_body, "</CompleteMultipartUpload>");
	sha256(job->complete_body.data, job->complete_body.len, digest);
	hex_encode(job->part_hex, digest, 32);
	s3_add_query(job, "uploadId", (char *)job->upload_id.data);
	request->payload_hash = job->part_hex;
	request->body = job->complete_body.data;
	request->len = job->complete_body.len;
	request->timeout_ms = S3_COMPLETE_MS;
	request->headers[request->n_headers++] = (struct sigv4_pair){ "content-type",
								      "application/xml" };
}

static void complete_multipart(struct s3_job *job)
{
	uint8_t digest[DIGEST_LEN];

	digest_end(job->hash, digest);
	job->hash = NULL;
	if (memcmp(digest, job->digest, 32)) {
		abort_upload(job, set_digest_error(job));
		return;
	}
	s3_begin_complete(job, job->name, on_complete);
	s3_send(job);
}

/* The ETag is validated because it is later inserted into XML without escaping. */
bool s3_record_etag(struct s3_job *job)
{
	const char *tag = fetch_response_header(&job->http, "etag");

	if (!tag || !*tag || strlen(tag) > ETAG_MAX || strpbrk(tag, "<>&"))
		return false;
	buf_put(&job->etags, tag, strlen(tag) + 1);
	return true;
}

static void on_part(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status / 100 != 2) {
		abort_upload(job, s3_set_response_error(job, status, body, job->name));
	} else if (!all_sent(job)) {
		abort_upload(job, set_early_success_error(job));
	} else if (!s3_record_etag(job)) {
		abort_upload(job,
			     err_set(&job->err, ERR_UNAVAILABLE,
				     "cannot upload %s: the response for a part has no valid ETag",
				     job->name));
	} else {
		start_next_part(job);
	}
}

static void on_part_hashed(struct disk_work *w)
{
	struct s3_job *job = w->arg;
	struct s3_request *request;

	if (!end_work(job))
		return;
	if (job->io_status) {
		job->err = job->io_err;
		abort_upload(job, job->io_status);
		return;
	}
	request = s3_begin_request(job, "PUT", job->name, on_part);
	snprintf(job->number, sizeof job->number, "%u", job->part);
	s3_add_query(job, "partNumber", job->number);
	s3_add_query(job, "uploadId", (char *)job->upload_id.data);
	request->payload_hash = job->part_hex;
	send_part(job, request);
}

static void start_next_part(struct s3_job *job)
{
	uint64_t part_size = job->s3->config.part_size,
		 min_part_size = job->size / S3_PARTS_MAX + 1;

	job->part_offset += job->part_len;
	if (job->part_offset == job->size) {
		complete_multipart(job);
		return;
	}
	if (part_size < min_part_size)
		part_size = min_part_size;
	job->part_len = job->size - job->part_offset < part_size ? job->size - job->part_offset :
								   part_size;
	job->part++;
	begin_work(job, run_hash, on_part_hashed);
}

static void on_multipart_created(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status != 200) {
		s3_finish(job, s3_set_response_error(job, status, body, job->name));
		return;
	}
	s3_parse_upload_id(body->data, body->len, &job->upload_id);
	if (job->upload_id.len <= 1) {
		s3_finish(job,
			  err_set(&job->err, ERR_UNAVAILABLE,
				  "cannot upload %s: the response has no upload ID", job->name));
		return;
	}
	start_next_part(job);
}

static void put_parts(struct s3_job *job)
{
	struct s3_request *request = s3_begin_request(job, "POST", job->name, on_multipart_created);

	request->body = "";
	s3_add_query(job, "uploads", "");
	add_object_headers(job, request);
	s3_send(job);
}

/* ---- Entry point ------------------------------------------------------------------------- */

static void on_initial_head(struct s3_job *job, unsigned status, const struct buf *body)
{
	if (status == 200 && stored_object_matches(job)) {
		s3_finish(job, 0);
	} else if (status == 200) {
		s3_finish(job,
			  err_set(&job->err, ERR_EXISTS,
				  "object %s already exists with different content", job->name));
	} else if (status != 404) {
		s3_finish(job, s3_set_response_error(job, status, body, job->name));
	} else {
		job->chunk = xmalloc(S3_CHUNK);
		job->hash = digest_new(DIGEST_SHA256);
		if (job->size <= job->s3->config.part_size)
			put_single(job);
		else
			s3_abort_uploads(job, put_parts);
	}
}

void s3_put(struct s3_job *job)
{
	/* The worker needs its own descriptor, because it may still be reading after the caller
	 * cancels. */
	job->fd = fcntl(job->call->fd, F_DUPFD_CLOEXEC, 0);
	if (job->fd < 0) {
		err_errno(&job->err, errno, "cannot read object %s", job->name);
		s3_begin_request(job, NULL, NULL, on_initial_head);
		s3_fail_async(job);
		return;
	}
	job->size = job->call->len;
	memcpy(job->digest, job->call->digest, 32);
	hex_encode(job->digest_hex, job->digest, 32);
	s3_begin_request(job, "HEAD", job->name, on_initial_head);
	s3_send(job);
}
