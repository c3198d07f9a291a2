/* AWS Signature Version 4 for S3, in a header or in a presigned URL
 * (docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-authenticating-requests.html).
 *
 * The request must be sent exactly as it was signed, so this module also formats the request
 * target. */
#ifndef QUIPU_MEDIA_S3_SIGV4_H
#define QUIPU_MEDIA_S3_SIGV4_H

#include "base/buf.h"

#include <stdint.h>

#define SIGV4_PAIRS_MAX 16 /* limit of query parameters, and of headers */
#define SIGV4_DATE 17	   /* "20130524T000000Z" and its NUL */
#define SIGV4_UNSIGNED "UNSIGNED-PAYLOAD"

struct sigv4_pair {
	const char *name, *value;
};

struct sigv4 {
	const char *id, *secret; /* the access key */
	const char *region, *service;
	uint64_t time_s; /* Unix time; servers tolerate 15 minutes of skew */
	const char *method;
	const char *path; /* "/bucket/key", not encoded */
	/* Unencoded, in any order. A parameter without a value has the value "". */
	struct sigv4_pair query[SIGV4_PAIRS_MAX];
	/* The headers to sign, with lowercase names: host and all x-amz-* headers. */
	struct sigv4_pair headers[SIGV4_PAIRS_MAX];
	unsigned n_query, n_headers;
	const char *payload; /* SHA-256 of the body in hex, or SIGV4_UNSIGNED */
};

/* Formats a Unix time for the x-amz-date header. */
void sigv4_date(char out[SIGV4_DATE], uint64_t time_s);

/* Appends the encoded path and query string. */
void sigv4_target(struct buf *out, const struct sigv4 *s);

/* Appends the value of the Authorization header. */
void sigv4_authorization(struct buf *out, const struct sigv4 *s);

/* Appends the path and query string of a presigned URL that is valid for `seconds` (at most one
 * week). `token` is the session token of temporary credentials, or NULL. */
void sigv4_presign(struct buf *out, const struct sigv4 *s, uint32_t seconds, const char *token);

#endif
