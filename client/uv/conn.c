/* A TCP or TLS client connection on libuv: name resolution, buffered writes and shutdown. */
#include "client/uv/conn.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/tls.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define READ_SIZE 65536
#define LINGER_MS 2000 /* time allowed for a graceful close */
/* Limit of unsent TLS protocol replies, such as key updates, to a server that does not read. */
#define TLS_REPLY_BYTES_MAX (256u << 10)

static void connect_next(struct os_conn *c);

/* ---- closing ----------------------------------------------------------------------------- */

static void release_handle(struct os_conn *c)
{
	if (--c->handles)
		return;
	if (c->found)
		uv_freeaddrinfo(c->found);
	tls_free(c->tls);
	buf_release(&c->out);
	buf_release(&c->sent);
	buf_release(&c->clear);
	free(c->read);
	c->on->closed(c);
}

static void on_closed(uv_handle_t *h)
{
	release_handle(h->data);
}

void os_conn_close(struct os_conn *c)
{
	if (c->dead)
		return;
	c->dead = true;
	if (c->looking)
		uv_cancel((uv_req_t *)&c->lookup);
	/* A socket that failed to connect may already be closing. */
	if (c->tcp_open && !uv_is_closing((uv_handle_t *)&c->tcp))
		uv_close((uv_handle_t *)&c->tcp, on_closed);
	uv_close((uv_handle_t *)&c->limit, on_closed);
}

void os_conn_fail(struct os_conn *c, const char *operation, const char *reason)
{
	if (c->dead)
		return;
	snprintf(c->why, sizeof c->why, "%.80s: %s%s%.100s", c->url.authority, operation,
		 *operation ? ": " : "", reason);
	os_conn_close(c);
}

static void on_timeout(uv_timer_t *t)
{
	struct os_conn *c = t->data;

	if (c->ending)
		os_conn_close(c);
	else
		os_conn_fail(c, "", "timed out");
}

void os_conn_limit(struct os_conn *c, uint64_t ms)
{
	if (!c->dead)
		uv_timer_start(&c->limit, on_timeout, ms, 0);
}

/* ---- writing -------------------------------------------------------------- */

static void flush(struct os_conn *c);

static void on_shutdown(uv_shutdown_t *req, int status)
{
	if (status < 0)
		os_conn_close(req->data);
}

/* Half-closes once all output is written, then waits for the server's EOF. Closing with unread
 * input would reset the connection and could lose that output (RFC 9293, 3.6.1). */
static void shut_down(struct os_conn *c)
{
	if (c->dead || c->writing || c->out.len)
		return;
	if (uv_shutdown(&c->shutdown, (uv_stream_t *)&c->tcp, on_shutdown))
		os_conn_close(c);
}

static void on_written(uv_write_t *req, int status)
{
	struct os_conn *c = req->data;

	c->writing = false;
	buf_clear(&c->sent);
	if (c->out.len == 0)
		c->answers = 0;
	if (c->dead)
		return;
	if (status < 0 && c->hears_on && !c->ending) {
		c->mute = true;
		return;
	}
	if (status < 0) {
		os_conn_fail(c, "write", uv_strerror(status));
		return;
	}
	flush(c);
	if (c->ending)
		shut_down(c);
	else if (c->on->wrote)
		c->on->wrote(c);
}

/* Writes all queued bytes, unless a write is in progress. */
static void flush(struct os_conn *c)
{
	struct buf empty = c->sent;
	uv_buf_t b;
	int rv;

	if (c->mute)
		buf_clear(&c->out);
	if (c->writing || c->out.len == 0 || c->dead)
		return;
	c->sent = c->out;
	c->out = empty;
	b = uv_buf_init((char *)c->sent.data, (unsigned)c->sent.len);
	rv = uv_write(&c->write, (uv_stream_t *)&c->tcp, &b, 1, on_written);
	c->writing = rv == 0;
	if (rv)
		os_conn_fail(c, "write", uv_strerror(rv));
}

bool os_conn_is_up(const struct os_conn *c)
{
	return c->up && !c->dead && !c->ending;
}

void os_conn_write(struct os_conn *c, const void *p, size_t n)
{
	struct err e;

	AN(c->up);
	if (c->dead || c->ending)
		return;
	if (!c->tls)
		buf_put(&c->out, p, n);
	else if (tls_write(c->tls, p, n, &c->out, &e))
		os_conn_fail(c, "TLS", e.msg);
	flush(c);
}

size_t os_conn_unsent(const struct os_conn *c)
{
	return c->out.len + c->sent.len;
}

void os_conn_end(struct os_conn *c)
{
	if (c->dead || c->ending)
		return;
	if (!c->up) {
		os_conn_close(c);
		return;
	}
	c->ending = true;
	if (c->tls)
		tls_close(c->tls, &c->out);
	os_conn_limit(c, LINGER_MS);
	flush(c);
	shut_down(c);
}

/* ---- reading -------------------------------------------------------------- */

static void set_established(struct os_conn *c)
{
	c->up = true;
	c->on->up(c);
}

static void handle_tls_input(struct os_conn *c, const char *p, size_t n)
{
	size_t before = c->out.len;
	struct err e = { 0 };
	int rv;

	buf_clear(&c->clear);
	rv = tls_feed(c->tls, p, n, &c->clear, &c->out, &e);
	c->answers += c->out.len - before;
	if (c->answers > TLS_REPLY_BYTES_MAX) {
		os_conn_fail(c, "", "the server is not reading the replies to its TLS messages");
		return;
	}
	if (!c->up && rv == 0 && tls_is_up(c->tls))
		set_established(c);
	if (c->clear.len && os_conn_is_up(c))
		c->on->heard(c, c->clear.data, c->clear.len);
	if (c->clear.cap > READ_SIZE)
		buf_release(&c->clear);
	flush(c);
	if (rv == ERR_CLOSED)
		os_conn_close(c);
	else if (rv)
		os_conn_fail(c, "", e.msg);
}

static void on_alloc(uv_handle_t *h, size_t hint, uv_buf_t *b)
{
	struct os_conn *c = h->data;

	(void)hint;
	*b = uv_buf_init(c->read, READ_SIZE);
}

static void on_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct os_conn *c = s->data;

	if (n == 0 || c->dead)
		return;
	if (n == UV_EOF)
		os_conn_close(c);
	else if (n < 0)
		os_conn_fail(c, "read", uv_strerror((int)n));
	else if (c->ending)
		return;
	else if (c->tls)
		handle_tls_input(c, b->base, (size_t)n);
	else
		c->on->heard(c, b->base, (size_t)n);
}

/* ---- connecting ----------------------------------------------------------- */

static void on_connected(uv_connect_t *req, int status)
{
	struct os_conn *c = req->data;
	struct err e;

	if (c->dead)
		return;
	if (status < 0) {
		if (c->next)
			connect_next(c);
		else
			os_conn_fail(c, "connect", uv_strerror(status));
		return;
	}
	uv_tcp_nodelay(&c->tcp, 1);
	uv_read_start((uv_stream_t *)&c->tcp, on_alloc, on_read);
	if (!c->url.tls)
		set_established(c);
	else if (tls_new(&c->tls, c->ctx, c->url.host, &e) || tls_start(c->tls, &c->out, &e))
		os_conn_fail(c, "TLS", e.msg);
	else
		flush(c);
}

static void on_retry_closed(uv_handle_t *h)
{
	struct os_conn *c = h->data;

	c->tcp_open = false;
	if (c->dead) {
		release_handle(c);
		return;
	}
	c->handles--;
	connect_next(c);
}

/* A socket that failed to connect is closed before the next address is tried. */
static void connect_next(struct os_conn *c)
{
	struct addrinfo *a = c->next;
	int rv;

	if (c->tcp_open) {
		uv_close((uv_handle_t *)&c->tcp, on_retry_closed);
		return;
	}
	c->next = a->ai_next;
	AZ(uv_tcp_init(c->loop, &c->tcp));
	c->tcp.data = c;
	c->tcp_open = true;
	c->handles++;
	rv = uv_tcp_connect(&c->connect, &c->tcp, a->ai_addr, on_connected);
	if (rv && c->next)
		connect_next(c);
	else if (rv)
		os_conn_fail(c, "connect", uv_strerror(rv));
}

static void on_resolved(uv_getaddrinfo_t *req, int status, struct addrinfo *res)
{
	struct os_conn *c = req->data;

	c->looking = false;
	c->found = c->next = res;
	if (c->dead) {
		release_handle(c);
		return;
	}
	c->handles--;
	if (status < 0)
		os_conn_fail(c, "", uv_strerror(status));
	else
		connect_next(c);
}

void os_conn_open(struct os_conn *c, uv_loop_t *loop, struct tls_ctx *ctx, const char *gateway,
		  const struct os_conn_events *on)
{
	const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
	char port[8];
	struct err e;
	int rv;

	memset(c, 0, sizeof *c);
	c->on = on;
	c->loop = loop;
	c->ctx = ctx;
	c->read = xmalloc(READ_SIZE);
	AZ(uv_timer_init(loop, &c->limit));
	c->limit.data = c->lookup.data = c->connect.data = c->write.data = c;
	c->shutdown.data = c;
	if (gateway_url_parse(&c->url, gateway, &e)) {
		c->handles = 1;
		os_conn_fail(c, "invalid URL", e.msg);
		return;
	}
	snprintf(port, sizeof port, "%u", c->url.port);
	c->handles = 2; /* the timer and the lookup */
	rv = uv_getaddrinfo(loop, &c->lookup, on_resolved, c->url.host, port, &hints);
	c->looking = rv == 0;
	if (rv) {
		c->handles = 1;
		os_conn_fail(c, "", uv_strerror(rv));
	}
}
