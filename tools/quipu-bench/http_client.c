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

#define SILENT_S 60
#define SKIP (256u << 10)

int ask_open(struct ask *a, const char *address, struct err *e)
{
	const char *colon = strchr(address, ':');
	struct sockaddr_in to = { .sin_family = AF_INET };
	const struct timeval most = { SILENT_S, 0 };
	char ip[INET_ADDRSTRLEN] = "";
	int one = 1;

	memset(a, 0, sizeof *a);
	a->fd = -1;
	if (colon && (size_t)(colon - address) < sizeof ip)
		memcpy(ip, address, (size_t)(colon - address));
	if (!colon || inet_pton(AF_INET, ip, &to.sin_addr) != 1)
		return err_set(e, ERR_CONFIG, "%s: an address and its port are expected", address);
	to.sin_port = htons((uint16_t)strtoul(colon + 1, NULL, 10));
	snprintf(a->host, sizeof a->host, "%s", address);
	a->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (a->fd < 0 || connect(a->fd, (struct sockaddr *)&to, sizeof to)) {
		int rv = err_errno(e, errno, "connect to %s", address);

		ask_close(a);
		return rv;
	}
	setsockopt(a->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	setsockopt(a->fd, SOL_SOCKET, SO_RCVTIMEO, &most, sizeof most);
	setsockopt(a->fd, SOL_SOCKET, SO_SNDTIMEO, &most, sizeof most);
	return 0;
}

void ask_close(struct ask *a)
{
	if (a->fd >= 0)
		close(a->fd);
	a->fd = -1;
}

int ask_put(struct ask *a, const void *p, size_t n, struct err *e)
{
	const char *at = p;

	while (n) {
		ssize_t put = send(a->fd, at, n, MSG_NOSIGNAL);

		if (put < 0 && errno != EINTR)
			return err_errno(e, errno, "write to %s", a->host);
		at += put < 0 ? 0 : put;
		n -= put < 0 ? 0 : (size_t)put;
	}
	return 0;
}

static void head_put(struct buf *b, const struct ask *a, const char *method, const char *path,
		     const char *fields, uint64_t len)
{
	buf_printf(b, "%s %s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %llu\r\n\r\n", method, path,
		   a->host, fields, (unsigned long long)len);
}

int ask_head(struct ask *a, const char *method, const char *path, const char *fields, uint64_t len,
	     struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	head_put(&b, a, method, path, fields, len);
	rv = ask_put(a, b.data, b.len, e);
	buf_release(&b);
	return rv;
}

void ask_field(const struct ask *a, const char *name, char *out, size_t size)
{
	const char *line = a->in, *end = a->in + a->head_len;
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

int ask_answer(struct ask *a, struct err *e)
{
	char length[24];
	char *end;

	a->head_len = a->in_len = 0;
	do {
		ssize_t n = recv(a->fd, a->in + a->in_len, ASK_HEAD_MAX - a->in_len, 0);

		if (n < 0 && errno == EINTR)
			continue;
		if (n <= 0)
			return n ? err_errno(e, errno, "read from %s", a->host) :
				   err_set(e, ERR_CLOSED, "%s closed the connection", a->host);
		a->in_len += (size_t)n;
		a->in[a->in_len] = 0;
		end = strstr(a->in, "\r\n\r\n");
	} while (!end && a->in_len < ASK_HEAD_MAX);
	if (!end || sscanf(a->in, "HTTP/1.%*d %d", &a->status) != 1)
		return err_set(e, ERR_PROTOCOL, "%s answers what is no HTTP", a->host);
	a->head_len = (size_t)(end - a->in) + 4;
	ask_field(a, "Content-Length", length, sizeof length);
	a->length = strtoull(length, NULL, 10);
	return 0;
}

int ask_skip(struct ask *a, struct err *e)
{
	uint64_t left = a->length - (a->in_len - a->head_len);
	char *to = left ? xmalloc(SKIP) : NULL;
	int rv = 0;

	while (left && !rv) {
		ssize_t n = recv(a->fd, to, left < SKIP ? (size_t)left : SKIP, 0);

		if (n > 0)
			left -= (size_t)n;
		else if (!n || errno != EINTR)
			rv = err_set(e, ERR_CLOSED, "%s broke off: %s", a->host,
				     n ? strerror(errno) : "closed");
	}
	free(to);
	return rv;
}

int ask(struct ask *a, const char *method, const char *path, const char *fields, const void *body,
	size_t len, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	head_put(&b, a, method, path, fields, len);
	buf_put(&b, body, len);
	rv = ask_put(a, b.data, b.len, e);
	buf_release(&b);
	if (!rv)
		rv = ask_answer(a, e);
	if (!rv && a->status / 100 != 2)
		rv = err_set(e, ERR_UNAVAILABLE, "%s %s: %.300s", method, path, a->in);
	/* It has no content, whatever its length says (RFC 9112, 6.3). */
	if (!rv && a->status != 204)
		rv = ask_skip(a, e);
	return rv;
}
