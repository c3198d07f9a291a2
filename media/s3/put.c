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
#include "media/s3/multipart.h"
#include "media/s3/operations.h"
#include "media/store/object_id.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct put {
	struct disk_work work;
	int fd;
	bool fd_open;
	uint64_t size;			/* of the file */
	uint64_t part_offset, part_len; /* the range of the file that the current part covers */
	uint64_t read_offset;		/* next offset to read from the file */
	uint64_t io_offset; /* the worker's read offset, unaffected by a concurrent retry */
	size_t io_len;
	uint8_t digest[32];
	uint8_t *chunk;
	size_t chunk_len, sent; /* bytes in `chunk`; bytes of it already sent */
	bool stale;		/* the read in progress belongs to an earlier attempt */
	int io_status;		/* status of the worker's last task */
	struct err io_err;
	bool aborting; /* aborting the multipart upload; the call then fails with `status` */
	int status;
	struct err abort_cause;
	struct digest *hash, *part_hash;	   /* of the whole object; of the current part */
	char digest_hex[S3_HEX], part_hex[S3_HEX]; /* the results of these two hashes */
	struct s3_multipart multipart;
	struct s3_cleanup cleanup;
};

static void start_next_part(struct s3_job *job);

/* ---- Completion and abort ---------------------------------------------------------------- */

static void on_aborted(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct put *put = job->state;

	(void)status; /* after a failure, the object's next PUT or DELETE retries */
	(void)body;
	job->err = put->abort_cause;
	s3_finish(job, put->status);
}

static void abort_upload(struct s3_job *job, int status)
{
	struct put *put = job->state;

	put->status = status;
	put->abort_cause = job->err;
	put->aborting = true;
	if (put->multipart.upload_id.len <= 1) {
		s3_finish(job, status);
		return;
	}
	s3_begin_request(job, "DELETE", job->name, on_aborted);
	s3_add_query(job, "uploadId", (char *)put->multipart.upload_id.data);
	s3_send(job);
}

static bool cancel_put(struct s3_job *job)
{
	struct put *put = job->state;

	if (put->multipart.upload_id.len <= 1)
		return false;
	s3_cancel_request(job);
	abort_upload(job, ERR_CLOSED);
	return true;
}

static bool stored_object_matches(struct s3_job *job)
{
	struct put *put = job->state;
	uint64_t size;
	uint8_t digest[32];

	return s3_parse_object_headers(job, &size, digest) && size == put->size &&
	       !memcmp(digest, put->digest, 32);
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
	struct put *put = job->state;

	AN(!job->in_use);
	job->in_use = true;
	put->work = (struct disk_work){ .run = run, .done = done, .arg = job };
	io_workers_submit(job->s3->workers, job->name, &put->work);
}

/* Called when the worker finishes. Returns false if the job has ended or is being aborted; it
 * may then have been freed. */
static bool end_work(struct s3_job *job)
{
	struct put *put = job->state;

	job->in_use = false;
	if (job->finished)
		s3_finish(job, 0);
	else if (!put->aborting)
		return true;
	return false;
}

/* Reads exactly `n` bytes at `offset` into the chunk buffer. */
static int read_all(struct s3_job *job, uint64_t offset, size_t n)
{
	struct put *put = job->state;
	size_t got = 0;

	while (got < n) {
		ssize_t x = pread(put->fd, put->chunk + got, n - got, (off_t)(offset + got));

		if (x < 0 && errno == EINTR)
			continue;
		if (x <= 0)
			return x ? err_errno(&put->io_err, errno, "cannot read object %s",
					     job->name) :
				   err_set(&put->io_err, ERR_IO,
					   "cannot read object %s: the file is truncated",
					   job->name);
		got += (size_t)x;
	}
	return 0;
}

static size_t chunk_len_at(const struct s3_job *job, uint64_t offset)
{
	struct put *put = job->state;
	uint64_t left = put->part_offset + put->part_len - offset;

	return left < S3_CHUNK ? (size_t)left : S3_CHUNK;
}

static void run_read(struct disk_work *w)
{
	struct s3_job *job = w->arg;
	struct put *put = job->state;

	put->io_status = read_all(job, put->io_offset, put->io_len);
}

static void read_next(struct s3_job *job);

static void on_read(struct disk_work *w)
{
	struct s3_job *job = w->arg;
	struct put *put = job->state;

	if (!end_work(job))
		return;
	if (put->stale) {
		put->stale = false;
		read_next(job);
	} else if (put->io_status) {
		s3_cancel_request(job);
		job->err = put->io_err;
		abort_upload(job, put->io_status);
	} else {
		put->chunk_len = put->io_len;
		put->read_offset += put->chunk_len;
		put->sent = 0;
		fetch_resume(&job->http);
	}
}

static void read_next(struct s3_job *job)
{
	struct put *put = job->state;

	if (put->read_offset == put->part_offset + put->part_len)
		return;
	put->io_offset = put->read_offset;
	put->io_len = chunk_len_at(job, put->read_offset);
	begin_work(job, run_read, on_read);
}

/* Every attempt sends the part from its beginning. */
static void rewind_part(struct s3_job *job)
{
	struct put *put = job->state;

	put->read_offset = put->part_offset;
	put->chunk_len = put->sent = 0;
	if (job->in_use)
		put->stale = true;
	else
		read_next(job);
}

static size_t read_body(struct fetch_req *r, void *to, size_t n)
{
	struct s3_job *job = r->arg;
	struct put *put = job->state;

	if (n > put->chunk_len - put->sent)
		n = put->chunk_len - put->sent;
	if (!n)
		return 0;
	memcpy(to, put->chunk + put->sent, n);
	put->sent += n;
	if (put->sent == put->chunk_len) {
		put->chunk_len = put->sent = 0;
		read_next(job);
	}
	return n;
}

/* Hashes the current part, and adds it to the hash of the whole object. */
static void run_hash(struct disk_work *w)
{
	struct s3_job *job = w->arg;
	struct put *put = job->state;
	uint64_t offset = put->part_offset;
	uint8_t digest[DIGEST_LEN];

	put->io_status = 0;
	put->part_hash = digest_new(DIGEST_SHA256);
	while (offset < put->part_offset + put->part_len && !put->io_status) {
		size_t n = chunk_len_at(job, offset);

		put->io_status = read_all(job, offset, n);
		if (put->io_status)
			return;
		digest_put(put->part_hash, put->chunk, n);
		digest_put(put->hash, put->chunk, n);
		offset += n;
	}
	digest_end(put->part_hash, digest);
	put->part_hash = NULL;
	hex_encode(put->part_hex, digest, 32);
}

/* ---- Requests ---------------------------------------------------------------------------- */

/* Sets the headers with which the bucket serves the object. Public images are displayed inline
 * and everything else is a download. Objects are immutable and can be cached indefinitely. */
static void add_object_headers(struct s3_job *job, struct s3_request *request)
{
	struct put *put = job->state;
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
								      put->digest_hex };
}

static void send_part(struct s3_job *job, struct s3_request *request)
{
	struct put *put = job->state;

	request->len = put->part_len;
	if (put->part_len) {
		request->read_body = read_body;
		request->before_attempt = rewind_part;
	} else {
		request->body = "";
	}
	s3_send(job);
}

static bool all_sent(const struct s3_job *job)
{
	struct put *put = job->state;

	return !job->in_use && !put->chunk_len &&
	       put->read_offset == put->part_offset + put->part_len;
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
	struct put *put = job->state;
	struct s3_request *request;

	if (!end_work(job))
		return;
	if (put->io_status) {
		s3_finish(job, (job->err = put->io_err).code);
		return;
	}
	if (strcmp(put->part_hex, put->digest_hex)) {
		s3_finish(job, set_digest_error(job));
		return;
	}
	request = s3_begin_request(job, "PUT", job->name, on_single_put);
	request->payload_hash = put->digest_hex;
	add_object_headers(job, request);
	send_part(job, request);
}

static void put_single(struct s3_job *job)
{
	struct put *put = job->state;

	put->part_len = put->size;
	begin_work(job, run_hash, on_file_hashed);
}

/* ---- Multipart upload -------------------------------------------------------------------- */

static void on_complete(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct put *put = job->state;

	/* 404 can mean that an earlier attempt succeeded and its response was lost. */
	if (status / 100 == 2 || status == 404) {
		buf_clear(&put->multipart.upload_id);
		verify_upload(job);
	} else {
		abort_upload(job, s3_set_response_error(job, status, body, job->name));
	}
}

static void complete_multipart(struct s3_job *job)
{
	struct put *put = job->state;
	uint8_t digest[DIGEST_LEN];

	digest_end(put->hash, digest);
	put->hash = NULL;
	if (memcmp(digest, put->digest, 32)) {
		abort_upload(job, set_digest_error(job));
		return;
	}
	s3_begin_complete(job, &put->multipart, job->name, on_complete);
	s3_send(job);
}

static void on_part(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct put *put = job->state;

	if (status / 100 != 2) {
		abort_upload(job, s3_set_response_error(job, status, body, job->name));
	} else if (!all_sent(job)) {
		abort_upload(job, set_early_success_error(job));
	} else if (!s3_record_etag(job, &put->multipart)) {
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
	struct put *put = job->state;
	struct s3_request *request;

	if (!end_work(job))
		return;
	if (put->io_status) {
		job->err = put->io_err;
		abort_upload(job, put->io_status);
		return;
	}
	request = s3_begin_part(job, &put->multipart, job->name, on_part);
	request->payload_hash = put->part_hex;
	send_part(job, request);
}

static void start_next_part(struct s3_job *job)
{
	struct put *put = job->state;
	uint64_t part_size = job->s3->config.part_size,
		 min_part_size = put->size / S3_PARTS_MAX + 1;

	put->part_offset += put->part_len;
	if (put->part_offset == put->size) {
		complete_multipart(job);
		return;
	}
	if (part_size < min_part_size)
		part_size = min_part_size;
	put->part_len = put->size - put->part_offset < part_size ? put->size - put->part_offset :
								   part_size;
	begin_work(job, run_hash, on_part_hashed);
}

static void on_multipart_created(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct put *put = job->state;

	if (status != 200) {
		s3_finish(job, s3_set_response_error(job, status, body, job->name));
		return;
	}
	s3_parse_upload_id(body->data, body->len, &put->multipart.upload_id);
	if (put->multipart.upload_id.len <= 1) {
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
	struct put *put = job->state;

	if (status == 200 && stored_object_matches(job)) {
		s3_finish(job, 0);
	} else if (status == 200) {
		s3_finish(job,
			  err_set(&job->err, ERR_EXISTS,
				  "object %s already exists with different content", job->name));
	} else if (status != 404) {
		s3_finish(job, s3_set_response_error(job, status, body, job->name));
	} else {
		put->chunk = xmalloc(S3_CHUNK);
		put->hash = digest_new(DIGEST_SHA256);
		if (put->size <= job->s3->config.part_size)
			put_single(job);
		else
			s3_abort_uploads(job, &put->cleanup, put_parts);
	}
}

static void start_put(struct s3_job *job)
{
	struct put *put = job->state;

	/* The worker needs its own descriptor, because it may still be reading after the caller
	 * cancels. */
	put->fd = fcntl(job->call->fd, F_DUPFD_CLOEXEC, 0);
	if (put->fd < 0) {
		err_errno(&job->err, errno, "cannot read object %s", job->name);
		s3_begin_request(job, NULL, NULL, on_initial_head);
		s3_fail_async(job);
		return;
	}
	put->fd_open = true;
	put->size = job->call->len;
	memcpy(put->digest, job->call->digest, 32);
	hex_encode(put->digest_hex, put->digest, 32);
	s3_begin_request(job, "HEAD", job->name, on_initial_head);
	s3_send(job);
}

static void release_put(struct s3_job *job)
{
	struct put *put = job->state;

	if (put->fd_open)
		close(put->fd);
	digest_free(put->hash);
	digest_free(put->part_hash);
	s3_multipart_reset(&put->multipart);
	s3_page_release(&put->cleanup.page);
	free(put->chunk);
}

const struct s3_operation s3_put_operation = {
	.state_size = sizeof(struct put),
	.start = start_put,
	.cancel = cancel_put,
	.release = release_put,
};
