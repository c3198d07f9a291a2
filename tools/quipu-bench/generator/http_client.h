/* Blocking HTTP requests with libcurl, for benchmark setup and file transfers. A client keeps one
 * connection open, and uses no proxy. Functions that return int return 0 or an ERR_* code. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_HTTP_CLIENT_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_HTTP_CLIENT_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

struct http_client {
	void *curl;
	char host[64];
	uint64_t length; /* of the last response's body */
	char body[300];	 /* its start, for error messages */
};

/* `address` is HOST:PORT. The first request connects. */
void http_client_open(struct http_client *client, const char *address);
void http_client_close(struct http_client *client);

/* Performs a request and discards the response body. Each line in `headers` ends with CRLF. A
 * status other than 2xx is an error, as are 60 s without progress. */
int http_client_request(struct http_client *client, const char *method, const char *path,
			const char *headers, const void *body, size_t len, struct err *e);

/* Like http_client_request(), with a body of `len` bytes that repeats `pattern`. */
int http_client_upload(struct http_client *client, const char *method, const char *path,
		       const char *headers, const void *pattern, size_t pattern_len, uint64_t len,
		       struct err *e);

/* Copies a response header's value to `out`, or an empty string if the header is absent. */
void http_client_get_header(const struct http_client *client, const char *name, char *out,
			    size_t size);

/* Connects a blocking socket to `address`, an IPv4 address and port, for load generators that
 * must control each byte. The caller closes *fd, which is -1 after an error. */
int tcp_connect(const char *address, int *fd, struct err *e);

#endif
