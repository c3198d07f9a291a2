/* Deletes an object, and its unfinished multipart uploads, from an S3 bucket. */
#include "media/s3/multipart.h"
#include "media/s3/operations.h"

static void on_deleted(struct s3_job *job, unsigned status, const struct buf *body)
{
	int rv = status / 100 == 2 ? 0 : s3_set_lookup_error(job, status, body);

	s3_finish(job, rv == ERR_NOT_FOUND ? 0 : rv);
}

static void delete_object(struct s3_job *job)
{
	s3_begin_request(job, "DELETE", job->name, on_deleted);
	s3_send(job);
}

static void start_delete(struct s3_job *job)
{
	s3_abort_uploads(job, job->state, delete_object);
}

static void release_delete(struct s3_job *job)
{
	struct s3_cleanup *cleanup = job->state;

	s3_page_release(&cleanup->page);
}

const struct s3_operation s3_delete_operation = {
	.state_size = sizeof(struct s3_cleanup),
	.start = start_delete,
	.release = release_delete,
};
