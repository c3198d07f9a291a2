/* The requests of S3 multipart uploads that the store and the blocking client share. */
#include "base/codec/hex.h"
#include "media/s3/multipart.h"

#include <stdio.h>
#include <string.h>

#define ETAG_MAX 128

struct s3_request *s3_begin_part(struct s3_job *job, struct s3_multipart *m, const char *name,
				 s3_response_cb done)
{
	struct s3_request *request = s3_begin_request(job, "PUT", name, done);

	snprintf(m->number, sizeof m->number, "%u", ++m->part);
	s3_add_query(job, "partNumber", m->number);
	s3_add_query(job, "uploadId", (char *)m->upload_id.data);
	return request;
}

/* The ETag is validated because it is later inserted into XML without escaping. */
bool s3_record_etag(struct s3_job *job, struct s3_multipart *m)
{
	const char *tag = fetch_response_header(&job->http, "etag");

	if (!tag || !*tag || strlen(tag) > ETAG_MAX || strpbrk(tag, "<>&"))
		return false;
	buf_put(&m->etags, tag, strlen(tag) + 1);
	return true;
}

void s3_begin_complete(struct s3_job *job, struct s3_multipart *m, const char *name,
		       s3_response_cb done)
{
	const char *tag = (char *)m->etags.data;
	struct s3_request *request = s3_begin_request(job, "POST", name, done);
	uint8_t digest[DIGEST_LEN];
	unsigned i;

	buf_clear(&m->complete_body);
	buf_puts(&m->complete_body, "<CompleteMultipartUpload>");
	for (i = 1; i <= m->part; i++, tag += strlen(tag) + 1)
		buf_printf(&m->complete_body,
			   "<Part><PartNumber>%u</PartNumber><ETag>%s</ETag></Part>", i, tag);
	buf_puts(&m->complete_body, "</CompleteMultipartUpload>");
	sha256(m->complete_body.data, m->complete_body.len, digest);
	hex_encode(m->complete_hex, digest, 32);
	s3_add_query(job, "uploadId", (char *)m->upload_id.data);
	request->payload_hash = m->complete_hex;
	request->body = m->complete_body.data;
	request->len = m->complete_body.len;
	request->timeout_ms = S3_COMPLETE_MS;
	request->headers[request->n_headers++] = (struct sigv4_pair){ "content-type",
								      "application/xml" };
}

void s3_multipart_reset(struct s3_multipart *m)
{
	buf_release(&m->upload_id);
	buf_release(&m->etags);
	buf_release(&m->complete_body);
	*m = (struct s3_multipart){ 0 };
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
	struct s3_cleanup *cleanup = job->request.arg;

	while (cleanup->page_at < cleanup->page.keys.len &&
	       cleanup->id_at < cleanup->page.ids.len) {
		const char *key = (char *)cleanup->page.keys.data + cleanup->page_at,
			   *id = (char *)cleanup->page.ids.data + cleanup->id_at;
		size_t n = strlen(job->s3->config.prefix);

		cleanup->page_at += strlen(key) + 1;
		cleanup->id_at += strlen(id) + 1;
		if (strncmp(key, job->s3->config.prefix, n) || strcmp(key + n, job->name))
			continue;
		s3_begin_request(job, "DELETE", job->name, on_aborted)->arg = cleanup;
		s3_add_query(job, "uploadId", id);
		s3_send(job);
		return;
	}
	cleanup->done(job);
}

static void on_uploads(struct s3_job *job, unsigned status, const struct buf *body)
{
	struct s3_cleanup *cleanup = job->request.arg;

	/* Some services do not support this listing, and some access keys lack the permission. A
	 * lifecycle rule of the bucket must then abort old uploads (docs/internals/media.md). */
	if (!status) {
		s3_finish(job, job->err.code);
		return;
	}
	if (status != 200 || s3_parse_page(body->data, body->len, &cleanup->page, &job->err))
		buf_clear(&cleanup->page.keys);
	cleanup->page_at = cleanup->id_at = 0;
	abort_next_upload(job);
}

void s3_abort_uploads(struct s3_job *job, struct s3_cleanup *cleanup,
		      void (*done)(struct s3_job *job))
{
	struct s3_request *request = s3_begin_request(job, "GET", NULL, on_uploads);

	cleanup->done = done;
	request->arg = cleanup;
	request->response_max = S3_LIST_BYTES;
	snprintf(cleanup->prefix, sizeof cleanup->prefix, "%s%s", job->s3->config.prefix,
		 job->name);
	s3_add_query(job, "uploads", "");
	s3_add_query(job, "prefix", cleanup->prefix);
	s3_add_query(job, "encoding-type", "url");
	s3_send(job);
}
