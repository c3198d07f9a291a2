/* An HTTP/1.1 call as a device makes it (RFC 9112), sans-I/O: the request's bytes out,
 * the answer's bytes in.  One call a connection, which the server closes; so the answer
 * is whole when its Content-Length is there, and chunks are not needed. */
#ifndef QUIPU_CLIENT_HTTP_HTTP_H
#define QUIPU_CLIENT_HTTP_HTTP_H

#include "base/buf.h"
#include "base/err.h"

#include <stdbool.h>

#define ANSWER_HEAD_MAX 8192
#define ANSWER_BODY_MAX (3u << 19) /* /v1/state: 1 MiB in base64url */

struct answer {
	struct buf in;	 /* head, then body */
	size_t head;	 /* bytes of the head; 0: not all there */
	uint64_t length; /* of the body */
	unsigned status;
	uint64_t retry_s; /* Retry-After in seconds; 0: none */
	/* What the caller may set after answer_init(): */
	bool bodyless; /* it answers HEAD: a length is that of nothing */
	/* The body of a 200 or 206 is not kept but handed on in parts, however long it is;
	 * false: no more is wanted. */
	bool (*part)(void *arg, const struct answer *a, const void *p, size_t n);
	void *arg;
	uint64_t parted; /* bytes that were handed on */
};

struct identity;

/* What a device asks.  Texts are borrowed; they have no control characters. */
struct request {
	const char *method, *path;
	const char *token;	     /* NULL: none */
	const char *idempotency_key; /* NULL: none */
	const void *body;	     /* JSON, unless `fields` say what it is */
	size_t body_len;	     /* with a body of NULL: so much follows the head */
	const char *fields;	     /* "Name: value\r\n" each; NULL: none */
	/* If set, client_rest_call() responds to a challenge (base/proto/signed_request.h) with a
	 * signature by this device. Must stay valid until the call completes. */
	const struct identity *signer;
	const char *signature; /* value of SIGNATURE_HEADER; NULL: none */
};
void request_put(struct buf *out, const struct request *r, const char *authority);

void answer_init(struct answer *a);
void answer_release(struct answer *a); /* wipes: tokens and keys come this way */
/* Take bytes.  1: it is whole; 0: more are needed; ERR_PROTOCOL. */
int answer_feed(struct answer *a, const void *p, size_t n, struct err *e);
/* A field of the head: its value without blanks around it, borrowed; NULL: it is not there
 * (yet).  The first one counts. */
const char *answer_field(const struct answer *a, const char *name, size_t *n);
/* The same for a number in decimal digits; false: there is none. */
bool answer_number(const struct answer *a, const char *name, uint64_t *v);
static inline const char *answer_body(const struct answer *a)
{
	return (const char *)a->in.data + a->head;
}

#endif
