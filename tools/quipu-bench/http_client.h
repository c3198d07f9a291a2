/* A blocking HTTP/1.1 client for benchmark setup and file transfers, with one request at a time
 * per connection. Functions that return int return 0 or an ERR_* code. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_HTTP_CLIENT_H
#define QUIPU_TOOLS_QUIPU_BENCH_HTTP_CLIENT_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

#define HTTP_CLIENT_HEADER_MAX 4096

struct http_client {
	int fd;
	char host[64];
	/* The last response. */
	int status;
	uint64_t length;	   /* its Content-Length */
	size_t header_len, in_len; /* `in` holds the header and the start of the body */
	char in[HTTP_CLIENT_HEADER_MAX + 1];
};

/* Connects to `address`, an IPv4 address and port. Each read or write times out after 60 s. */
int http_client_open(struct http_client *client, const char *address, struct err *e);
void http_client_close(struct http_client *client);

/* Sends a request header. Each line in `headers` ends with CRLF. The caller then sends `len`
 * body bytes with http_client_write(). */
int http_client_send_header(struct http_client *client, const char *method, const char *path,
			    const char *headers, uint64_t len, struct err *e);
int http_client_write(struct http_client *client, const void *p, size_t n, struct err *e);

/* Reads the response header. */
int http_client_read_header(struct http_client *client, struct err *e);

/* Reads and discards the response body. */
int http_client_discard_body(struct http_client *client, struct err *e);

/* Performs a complete request and discards the response body. A status other than 2xx is an
 * error. */
int http_client_request(struct http_client *client, const char *method, const char *path,
			const char *headers, const void *body, size_t len, struct err *e);

/* Copies a response header's value to `out`, or an empty string if the header is absent. */
void http_client_get_header(const struct http_client *client, const char *name, char *out,
			    size_t size);

#endif
