#include "gateway/net/proxy.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "gateway/gateway_impl.h"
#include "gateway/net/proxy_decode.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define LOG_INTERVAL_MS 10000

struct pending {
	struct list link;
	struct gateway *g;
	int fd;
	uv_poll_t poll;
	uint64_t deadline_ms;
	struct buf header; /* at most PROXY_V2_MAX bytes */
};

int proxy_open(struct gateway *g, struct err *e)
{
	list_init(&g->proxy.pending);
	return conf_trusted_proxies(g->conf, &g->proxy.trusted, e);
}

bool proxy_hides_client(const struct proxy *proxy, const struct in6_addr *a)
{
	return IN6_IS_ADDR_UNSPECIFIED(a) || cidr_list_contains(&proxy->trusted, a);
}

bool proxy_limits_apply(const struct proxy *proxy, const struct in6_addr *a)
{
	return proxy->trusted.n || !ipaddr_is_loopback(a);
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
	gateway_socket_gone(p->g);
	return p->fd;
}

static void report_invalid_header(struct gateway *g, const struct err *e)
{
	uint64_t now_ms = clock_ms(g->clock);

	metric_add(M_CONNECTIONS_REJECTED, 1);
	if (now_ms < g->proxy.next_log_ms)
		return;
	g->proxy.next_log_ms = now_ms + LOG_INTERVAL_MS;
	log_event(LOG_WARN, "proxy_header_invalid", "error=%s", log_quote(e->msg));
}

/* Never reads past the header: the bytes after it belong to TLS or HTTP. */
static void on_readable(uv_poll_t *poll, int status, int events)
{
	struct pending *p = poll->data;
	struct in6_addr source;
	struct err e;
	int missing;

	(void)events;
	while ((missing = proxy_v2_decode(p->header.data, p->header.len, &source, &e)) > 0) {
		ssize_t n = recv(p->fd, buf_reserve(&p->header, missing), missing, 0);

		if (n < 0 && status == 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0)
			break;
		p->header.len += (size_t)n;
	}
	if (missing == 0) {
		listen_admit(p->g, detach_socket(p), &source);
		return;
	}
	if (missing < 0)
		report_invalid_header(p->g, &e);
	close(detach_socket(p));
}

void proxy_read_header(struct gateway *g, int fd)
{
	struct pending *p = xcalloc(1, sizeof *p);

	p->g = g;
	p->fd = fd;
	p->deadline_ms = clock_ms(g->clock) + GATEWAY_HEAD_MS;
	list_append(&g->proxy.pending, &p->link);
	gateway_socket_new(g);
	AZ(uv_poll_init(g->loop, &p->poll, fd));
	p->poll.data = p;
	uv_poll_start(&p->poll, UV_READABLE, on_readable);
}

void proxy_expire(struct gateway *g, uint64_t now_ms)
{
	while (!list_empty(&g->proxy.pending)) {
		struct pending *p = container_of(g->proxy.pending.next, struct pending, link);

		if (p->deadline_ms > now_ms)
			return;
		close(detach_socket(p));
	}
}
