/* Blocking HTTP requests for the tools. A client runs base/os/fetch.h on a private event loop and
 * keeps its connections open. It neither retries nor follows redirects. Use a client from one
 * thread at a time. */
#ifndef QUIPU_TOOLS_LIB_HTTP_CLIENT_H
#define QUIPU_TOOLS_LIB_HTTP_CLIENT_H

#include "base/os/fetch.h"

#include <uv.h>

#define HTTP_CLIENT_RESPONSE_MAX (4u << 20) /* bytes of a body that is not discarded */
#define HTTP_CLIENT_HEADERS_MAX 4

/* Only `server` and `path` are required. */
struct http_client_request {
	const char *server; /* an http, https, ws or wss URL, or HOST:PORT for plain HTTP */
	const char *method; /* NULL for GET */
	const char *path;
	const char *token;			      /* bearer token */
	const char *user;			      /* NAME:PASSWORD for Basic authentication */
	const char *headers[HTTP_CLIENT_HEADERS_MAX]; /* "Name: value" */
	const char *json;			      /* the body */
	/* Alternatively, a body of upload_len bytes that repeats `pattern`. */
	const uint8_t *pattern;
	size_t pattern_len, upload_len;
};

struct http_client {
	/* The caller may change these after http_client_open(). */
	const char *ca;			/* PEM file of the trusted CAs, or NULL for the system's */
	uint32_t stall_ms;		/* longest time without progress; 60 s by default */
	uint32_t total_ms;		/* longest duration of a request, or 0 for no limit */
	bool (*is_canceled)(void *arg); /* optional; polled during a request */
	void *arg;

	/* The last response. */
	unsigned status; /* 0 if there was none */
	uint32_t retry_after_s;
	uint64_t length; /* of the body, if the status is 2xx */
	char location[256];
	struct json_t *problem; /* the problem details of an error, or NULL; owned by the client */

	/* Private. */
	uv_loop_t loop;
	uv_timer_t poll_timer;
	struct fetch *fetch;
};

/* The client must not move in memory until it is closed. */
void http_client_open(struct http_client *client);
void http_client_close(struct http_client *client);

/* Sends a request, and replaces the contents of `body` with the response's body, or discards that
 * if `body` is NULL. Returns 0 for a 2xx status. The message of an error includes the server's
 * problem details (RFC 9457):
 *
 *   ERR_UNAVAILABLE  no complete response, or status 408, 429 or 5xx; a retry may succeed
 *   ERR_NOT_FOUND    status 404
 *   ERR_TRUNCATED    status 410
 *   ERR_INVALID      any other status, or a rejected certificate */
int http_client_call(struct http_client *client, const struct http_client_request *request,
		     struct buf *body, struct err *e);

#endif
