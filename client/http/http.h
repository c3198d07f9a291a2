/* A minimal HTTP/1.1 request encoder and response parser (RFC 9112). The caller performs all
 * I/O. Each connection carries one request. A response body must have a Content-Length, because
 * chunked encoding is not supported. */
#ifndef QUIPU_CLIENT_HTTP_HTTP_H
#define QUIPU_CLIENT_HTTP_HTTP_H

#include "base/buf.h"
#include "base/err.h"

#include <stdbool.h>

#define ANSWER_HEAD_MAX 8192
#define ANSWER_BODY_MAX (3u << 19) /* fits the 1 MiB state snapshot in base64url */

struct answer {
	struct buf in;	 /* header, then body */
	size_t head;	 /* header size, or 0 while it is incomplete */
	uint64_t length; /* body size */
	unsigned status;
	uint64_t retry_s; /* Retry-After in seconds, or 0 */
	/* The caller may set the next three fields after client_response_init(). */
	bool bodyless; /* the request was HEAD, so ignore Content-Length */
	/* If set, the body of a 200 or 206 response is streamed to this callback, without a
	 * size limit. Returning false aborts the response. */
	bool (*part)(void *arg, const struct answer *response, const void *p, size_t n);
	void *arg;
	uint64_t parted; /* bytes passed to on_body */
};

struct identity;

/* An HTTP request. The strings are borrowed and must not contain control characters. */
struct request {
	const char *method, *path;
	const char *token;	     /* optional bearer token */
	const char *idempotency_key; /* optional */
	const void *body;	     /* JSON, unless `headers` is set */
	size_t body_len;	     /* if `body` is NULL, the size of a streamed body */
	const char *fields;	     /* optional "Name: value\r\n" lines */
	/* If set, client_rest_call() responds to a challenge (base/proto/signed_request.h) with a
	 * signature by this device. Must stay valid until the call completes. */
	const struct identity *signer;
	const char *signature; /* optional value of SIGNATURE_HEADER */
};
void request_put(struct buf *out, const struct request *r, const char *authority);

void answer_init(struct answer *response);
void answer_release(struct answer *response); /* wipes the buffer, which may hold secrets */
/* Consumes response bytes. Returns 1 when the response is complete, 0 if more bytes are needed,
 * ERR_PROTOCOL, or ERR_CLOSED if on_body aborted. */
int answer_feed(struct answer *response, const void *p, size_t n, struct err *e);

/* Returns the trimmed value of the first header with this name, and its length in *n. Returns
 * NULL if there is none or the header is incomplete. The value points into the response. */
const char *answer_field(const struct answer *response, const char *name, size_t *n);

/* Parses a decimal header value. Returns false if it is missing or malformed. */
bool answer_number(const struct answer *response, const char *name, uint64_t *v);
static inline const char *answer_body(const struct answer *response)
{
	return (const char *)response->in.data + response->head;
}

#endif
