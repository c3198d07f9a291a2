/* Reads PROXY protocol headers from non-blocking sockets. proxy_decode.c parses them. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/net/proxy.h"
#include "gateway/net/proxy_decode.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define LOG_INTERVAL_MS 10000

struct proxy_reader {
	struct io_context *io;
	io_accept_cb *next;
	void *arg;
	struct list pending; /* connections with an incomplete header, oldest first */
	uint64_t next_log_ms;
};

struct pending {
	struct list link;
	struct proxy_reader *reader;
	int fd;
	uv_poll_t poll;
	uint64_t deadline_ms;
	struct buf header; /* at most PROXY_V2_MAX bytes */
};

struct proxy_reader *proxy_reader_new(struct io_context *io, io_accept_cb *next, void *arg)
{
	struct proxy_reader *reader = xmalloc(sizeof *reader);

	*reader = (struct proxy_reader){ .io = io, .next = next, .arg = arg };
	list_init(&reader->pending);
	return reader;
}

void proxy_reader_free(struct proxy_reader *reader)
{
	proxy_expire(reader, UINT64_MAX);
	free(reader);
}

static void on_closed(uv_handle_t *handle)
{
	free(handle->data);
}

/* Releases `p` and returns its socket, which the caller then owns. */
static int detach_socket(struct pending *p)
{
	list_remove(&p->link);
	buf_release(&p->header);
	uv_close((uv_handle_t *)&p->poll, on_closed);
	p->reader->io->n_unadmitted--;
	io_socket_closed(p->reader->io);
	return p->fd;
}

static void report_invalid_header(struct proxy_reader *reader, const struct err *e)
{
	uint64_t now_ms = clock_ms(reader->io->clock);

	metric_add(M_CONNECTIONS_REJECTED, 1);
	if (now_ms < reader->next_log_ms)
		return;
	reader->next_log_ms = now_ms + LOG_INTERVAL_MS;
	log_event(LOG_WARN, "proxy_header_invalid", "error=%s", log_quote(e->msg));
}

/* Never reads past the header: the bytes after it belong to TLS or HTTP. */
static void on_readable(uv_poll_t *poll, int status, int events)
{
	struct pending *p = poll->data;
	struct sockaddr_in6 source = { .sin6_family = AF_INET6 };
	struct err e;
	int missing;

	(void)events;
	while ((missing = proxy_v2_decode(p->header.data, p->header.len, &source.sin6_addr, &e)) >
	       0) {
		ssize_t n = recv(p->fd, buf_reserve(&p->header, missing), missing, 0);

		if (n < 0 && status == 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0)
			break;
		p->header.len += (size_t)n;
	}
	if (missing == 0) {
		p->reader->next(p->reader->arg, detach_socket(p), &source);
		return;
	}
	if (missing < 0)
		report_invalid_header(p->reader, &e);
	close(detach_socket(p));
}

void proxy_read_header(struct proxy_reader *reader, int fd)
{
	struct pending *p = xcalloc(1, sizeof *p);

	p->reader = reader;
	p->fd = fd;
	p->deadline_ms = clock_ms(reader->io->clock) + IO_HEADER_TIMEOUT_MS;
	list_append(&reader->pending, &p->link);
	reader->io->n_unadmitted++;
	io_socket_opened(reader->io);
	AZ(uv_poll_init(reader->io->loop, &p->poll, fd));
	p->poll.data = p;
	uv_poll_start(&p->poll, UV_READABLE, on_readable);
}

void proxy_expire(struct proxy_reader *reader, uint64_t now_ms)
{
	while (!list_empty(&reader->pending)) {
		struct pending *p = container_of(reader->pending.next, struct pending, link);

		if (p->deadline_ms > now_ms)
			return;
		close(detach_socket(p));
	}
}
