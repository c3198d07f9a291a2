/* How requests to S3 are signed: AWS Signature Version 4, in a header or in the URL
 * (docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-authenticating-requests.html).
 *
 * Who signs names all that the server will see: method, path, query and fields.  What is
 * signed is what must be sent, so the target of the request comes from here too. */
#ifndef QUIPU_MEDIA_STORE_SIGV4_H
#define QUIPU_MEDIA_STORE_SIGV4_H

#include "base/buf.h"

#include <stdint.h>

#define SIGV4_PAIRS_MAX 16 /* of a query, or fields */
#define SIGV4_DATE 17	   /* "20130524T000000Z" and its NUL */
#define SIGV4_UNSIGNED "UNSIGNED-PAYLOAD"

struct sigv4_pair {
	const char *name, *value;
};

struct sigv4 {
	const char *id, *secret; /* of the access key */
	const char *region, *service;
	uint64_t time_s; /* Unix; servers allow 15 minutes */
	const char *method;
	const char *path; /* "/bucket/key", not encoded */
	/* In any order, not encoded; no value is "". */
	struct sigv4_pair query[SIGV4_PAIRS_MAX];
	/* To be signed, names in lower case: host, and of x-amz-… all. */
	struct sigv4_pair fields[SIGV4_PAIRS_MAX];
	unsigned n_query, n_fields;
	const char *payload; /* SHA-256 of the body in hex, or SIGV4_UNSIGNED */
};

void sigv4_date(char out[SIGV4_DATE], uint64_t time_s);
/* Append path and query as they go into the request's first line. */
void sigv4_target(struct buf *out, const struct sigv4 *s);
/* Append the value of the field Authorization. */
void sigv4_authorization(struct buf *out, const struct sigv4 *s);
/* The same as sigv4_target(), with all in the query that lets whoever has it make the
 * request for so many seconds (a week at most).  `token` is that of temporary keys, or
 * NULL. */
void sigv4_presign(struct buf *out, const struct sigv4 *s, uint32_t seconds, const char *token);

#endif
