/* A minimal blocking HTTP/1.1 client. */
#include "tools/quipu-bench/http_client.h"
#include "base/alloc.h"
#include "base/buf.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#define IO_TIMEOUT_S 60
#define DISCARD_BYTES (256u << 10)

int http_client_open(struct http_client *client, const char *address, struct err *e)
{
	const char *colon = strchr(address, ':');
	struct sockaddr_in to = { .sin_family = AF_INET };
	const struct timeval timeout = { IO_TIMEOUT_S, 0 };
	char ip[INET_ADDRSTRLEN] = "";
	int one = 1;

	memset(client, 0, sizeof *client);
	client->fd = -1;
	if (colon && (size_t)(colon - address) < sizeof ip)
		memcpy(ip, address, (size_t)(colon - address));
	if (!colon || inet_pton(AF_INET, ip, &to.sin_addr) != 1)
		return err_set(e, ERR_CONFIG,
			       "invalid address %s: expected an IPv4 address and a port", address);
	to.sin_port = htons((uint16_t)strtoul(colon + 1, NULL, 10));
	snprintf(client->host, sizeof client->host, "%s", address);
	client->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (client->fd < 0 || connect(client->fd, (struct sockaddr *)&to, sizeof to)) {
		int rv = err_errno(e, errno, "cannot connect to %s", address);

		http_client_close(client);
		return rv;
	}
	setsockopt(client->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	setsockopt(client->fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
	setsockopt(client->fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
	return 0;
}

void http_client_close(struct http_client *client)
{
	if (client->fd >= 0)
		close(client->fd);
	client->fd = -1;
}

int http_client_write(struct http_client *client, const void *p, size_t n, struct err *e)
{
	const char *at = p;

	while (n) {
		ssize_t sent = send(client->fd, at, n, MSG_NOSIGNAL);

		if (sent < 0 && errno != EINTR)
			return err_errno(e, errno, "cannot write to %s", client->host);
		at += sent < 0 ? 0 : sent;
		n -= sent < 0 ? 0 : (size_t)sent;
	}
	return 0;
}

static void format_header(struct buf *b, const struct http_client *client, const char *method,
			  const char *path, const char *headers, uint64_t len)
{
	buf_printf(b, "%s %s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %llu\r\n\r\n", method, path,
		   client->host, headers, (unsigned long long)len);
}

int http_client_send_header(struct http_client *client, const char *method, const char *path,
			    const char *headers, uint64_t len, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	format_header(&b, client, method, path, headers, len);
	rv = http_client_write(client, b.data, b.len, e);
	buf_release(&b);
	return rv;
}

void http_client_get_header(const struct http_client *client, const char *name, char *out,
			    size_t size)
{
	const char *line = client->in, *end = client->in + client->header_len;
	size_t n = strlen(name);

	out[0] = 0;
	while ((line = memchr(line, '\n', (size_t)(end - line))) && ++line < end) {
		if (strncasecmp(line, name, n) || line[n] != ':')
			continue;
		line += n + 1;
		line += strspn(line, " ");
		snprintf(out, size, "%.*s", (int)strcspn(line, "\r\n"), line);
		return;
	}
}

int http_client_read_header(struct http_client *client, struct err *e)
{
	char length[24];
	char *end = NULL;

	client->header_len = client->in_len = 0;
	do {
		ssize_t n = recv(client->fd, client->in + client->in_len,
				 HTTP_CLIENT_HEADER_MAX - client->in_len, 0);

		if (n < 0 && errno == EINTR)
			continue;
		if (n <= 0)
			return n ? err_errno(e, errno, "cannot read from %s", client->host) :
				   err_set(e, ERR_CLOSED, "%s closed the connection", client->host);
		client->in_len += (size_t)n;
		client->in[client->in_len] = 0;
		end = strstr(client->in, "\r\n\r\n");
	} while (!end && client->in_len < HTTP_CLIENT_HEADER_MAX);
	if (!end || sscanf(client->in, "HTTP/1.%*d %d", &client->status) != 1)
		return err_set(e, ERR_PROTOCOL, "%s sent an invalid HTTP response", client->host);
	client->header_len = (size_t)(end - client->in) + 4;
	http_client_get_header(client, "Content-Length", length, sizeof length);
	client->length = strtoull(length, NULL, 10);
	return 0;
}

int http_client_discard_body(struct http_client *client, struct err *e)
{
	uint64_t left = client->length - (client->in_len - client->header_len);
	char *to = left ? xmalloc(DISCARD_BYTES) : NULL;
	int rv = 0;

	while (left && !rv) {
		ssize_t n = recv(client->fd, to,
				 left < DISCARD_BYTES ? (size_t)left : DISCARD_BYTES, 0);

		if (n > 0)
			left -= (size_t)n;
		else if (!n || errno != EINTR)
			rv = err_set(e, ERR_CLOSED, "cannot read the response body from %s: %s",
				     client->host, n ? strerror(errno) : "closed");
	}
	free(to);
	return rv;
}

int http_client_request(struct http_client *client, const char *method, const char *path,
			const char *headers, const void *body, size_t len, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	format_header(&b, client, method, path, headers, len);
	buf_put(&b, body, len);
	rv = http_client_write(client, b.data, b.len, e);
	buf_release(&b);
	if (!rv)
		rv = http_client_read_header(client, e);
	if (!rv && client->status / 100 != 2)
		rv = err_set(e, ERR_UNAVAILABLE, "%s %s failed: %.300s", method, path, client->in);
	/* A 204 response has no body, regardless of Content-Length (RFC 9112, section 6.3). */
	if (!rv && client->status != 204)
		rv = http_client_discard_body(client, e);
	return rv;
}
