/* HTTP requests and responses as the client's runtime sees them, and the signing of requests. The
 * host performs the transfer: client/uv/rest.c with libcurl, or a browser with fetch(). */
#ifndef QUIPU_CLIENT_HTTP_HTTP_H
#define QUIPU_CLIENT_HTTP_HTTP_H

#include "base/buf.h"
#include "base/err.h"

#define CLIENT_RESPONSE_HEADER_MAX (256u << 10)
#define CLIENT_RESPONSE_BODY_MAX (3u << 19) /* fits the 1 MiB state snapshot in base64url */
/* The server may issue another challenge after a lost response or a concurrent signed request. */
#define CLIENT_CHALLENGES_MAX 4

struct client_response {
	struct buf in;	   /* header, then body */
	size_t header_len; /* header size, or 0 while it is incomplete */
	uint64_t length;   /* body bytes received, after decompression */
	unsigned status;
	uint64_t retry_s; /* Retry-After in seconds, or 0 */
	/* The caller may set the next two fields after client_response_init(). */
	/* If set, the body of a 200 or 206 response is streamed to this callback, without a
	 * size limit. Returning false aborts the response. */
	bool (*on_body)(void *arg, const struct client_response *response, const void *p, size_t n);
	void *arg;
	uint64_t streamed; /* bytes passed to on_body */
};

struct device_identity;

/* An HTTP request. The strings are borrowed and must not contain control characters. */
struct client_request {
	const char *method, *path;   /* the path excludes any prefix in the gateway's URL */
	const char *token;	     /* optional bearer token */
	const char *idempotency_key; /* optional */
	const void *body;	     /* JSON, unless `headers` is set */
	size_t body_len;	     /* if `body` is NULL, the size of a streamed body */
	const char *headers;	     /* optional "Name: value\r\n" lines */
	/* If set, client_rest_call() responds to a challenge (base/proto/signed_request.h) with a
	 * signature by this device. Must stay valid until the call completes. */
	const struct device_identity *signer;
	const char *signature; /* optional value of SIGNATURE_HEADER */
};

/* If `response` is a challenge (base/proto/signed_request.h) and the request has a signer, stores
 * the NUL-terminated value of SIGNATURE_HEADER in `signature` and returns true. The caller then
 * repeats the request with that header, at most CLIENT_CHALLENGES_MAX times. */
bool client_request_sign(const struct client_request *r, const struct client_response *response,
			 struct buf *signature);

/* Returns true if repeating the request may succeed: after no response (status 0), an expired
 * token, a timeout, a rate limit or a server error. */
bool client_status_is_transient(unsigned status);

void client_response_init(struct client_response *response);
/* Wipes the buffer, which may hold secrets, and frees it. */
void client_response_release(struct client_response *response);
/* Adds one line of the header, with its line ending: first the status line, such as "HTTP/2 200",
 * and last an empty line. Interim (1xx) responses and trailers are skipped. Returns 0 or
 * ERR_PROTOCOL. */
int client_response_add_header(struct client_response *response, const char *line, size_t n,
			       struct err *e);
/* Adds a part of the decoded body. Returns 0, ERR_PROTOCOL if it is too large or the header is
 * incomplete, or ERR_CLOSED if on_body aborted. */
int client_response_add_body(struct client_response *response, const void *p, size_t n,
			     struct err *e);
/* Adds a whole header, as text, and a whole body. Returns the first error of the two above. */
int client_response_parse(struct client_response *response, const char *header, const void *body,
			  size_t n, struct err *e);

/* Returns the trimmed value of the first header with this name, and its length in *n. Returns
 * NULL if there is none or the header is incomplete. The value points into the response. */
const char *client_response_header(const struct client_response *response, const char *name,
				   size_t *n);

/* Parses a decimal header value. Returns false if it is missing or malformed. */
bool client_response_header_u64(const struct client_response *response, const char *name,
				uint64_t *v);
static inline const char *client_response_body(const struct client_response *response)
{
	return (const char *)response->in.data + response->header_len;
}

#endif
