/* The operations of the S3 store. Each implements one function of struct media_store_ops. */
#ifndef QUIPU_MEDIA_S3_OPERATIONS_H
#define QUIPU_MEDIA_S3_OPERATIONS_H

#include "media/s3/job.h"

extern const struct s3_operation s3_put_operation, s3_get_operation, s3_head_operation,
	s3_delete_operation, s3_list_operation;

/* Continues a GET that its caller has paused. */
void s3_get_resume(struct s3_job *job);

/* Reads the object's size and digest from the response headers. Returns false if either is
 * missing. */
bool s3_parse_object_headers(struct s3_job *job, uint64_t *size, uint8_t digest[32]);

#endif
