/* S3 multipart uploads: sending parts, completing an upload, and aborting abandoned ones. */
#ifndef QUIPU_MEDIA_S3_MULTIPART_H
#define QUIPU_MEDIA_S3_MULTIPART_H

#include "media/s3/job.h"

/* One upload. It starts zeroed; its owner sets upload_id from CreateMultipartUpload. */
struct s3_multipart {
	struct buf upload_id, etags; /* NUL-terminated; one ETag per part */
	unsigned part;		     /* number of the current part, from 1 */
	char number[8];		     /* `part` in decimal */
	struct buf complete_body;    /* of CompleteMultipartUpload */
	char complete_hex[S3_HEX];   /* its SHA-256 */
};

/* Like s3_begin_request(), for the next part. The caller adds the body. */
struct s3_request *s3_begin_part(struct s3_job *job, struct s3_multipart *m, const char *name,
				 s3_response_cb done);

/* Records the ETag of the current response. Returns false if it is invalid. */
bool s3_record_etag(struct s3_job *job, struct s3_multipart *m);

/* Like s3_begin_request(), for the completion of the upload. */
void s3_begin_complete(struct s3_job *job, struct s3_multipart *m, const char *name,
		       s3_response_cb done);

/* Frees the memory that `m` owns, and zeroes it. */
void s3_multipart_reset(struct s3_multipart *m);

/* The state of s3_abort_uploads(). It starts zeroed, and its owner releases `page`. */
struct s3_cleanup {
	struct s3_page page;
	size_t page_at, id_at; /* read offsets in page.keys and page.ids */
	char prefix[S3_TEXT_MAX];
	void (*done)(struct s3_job *job);
};

/* Aborts the unfinished multipart uploads of the job's object, then calls done(). If the bucket is
 * unreachable, it finishes the job instead. */
void s3_abort_uploads(struct s3_job *job, struct s3_cleanup *cleanup,
		      void (*done)(struct s3_job *job));

#endif
