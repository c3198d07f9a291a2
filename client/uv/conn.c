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

static void connect_next(struct client_conn *c);

/* ---- closing ----------------------------------------------------------------------------- */

static void release_handle(struct client_conn *c)
{
	if (--c->handles)
		return;
	if (c->addresses)
		uv_freeaddrinfo(c->addresses);
	tls_free(c->tls);
	buf_release(&c->out);
	buf_release(&c->in_flight);
	buf_release(&c->plaintext);
	free(c->read_buf);
	c->on->closed(c);
}

static void on_closed(uv_handle_t *h)
{
	release_handle(h->data);
}

void client_conn_close(struct client_conn *c)
{
	if (c->closing)
		return;
	c->closing = true;
	if (c->resolving)
		uv_cancel((uv_req_t *)&c->lookup);
	/* A socket that failed to connect may already be closing. */
	if (c->tcp_open && !uv_is_closing((uv_handle_t *)&c->tcp))
		uv_close((uv_handle_t *)&c->tcp, on_closed);
	uv_close((uv_handle_t *)&c->timeout, on_closed);
}

void client_conn_fail(struct client_conn *c, const char *operation, const char *reason)
{
	if (c->closing)
		return;
	snprintf(c->error, sizeof c->error, "%.80s: %s%s%.100s", c->url.authority, operation,
		 *operation ? ": " : "", reason);
	client_conn_close(c);
}

static void on_timeout(uv_timer_t *t)
{
	struct client_conn *c = t->data;

	if (c->shutting_down)
		client_conn_close(c);
	else
		client_conn_fail(c, "", "timed out");
}

void client_conn_set_timeout(struct client_conn *c, uint64_t ms)
{
	if (!c->closing)
		uv_timer_start(&c->timeout, on_timeout, ms, 0);
}

/* ---- writing -------------------------------------------------------------- */

static void flush(struct client_conn *c);

static void on_shutdown(uv_shutdown_t *req, int status)
{
	if (status < 0)
		client_conn_close(req->data);
}

/* Half-closes once all output is written, then waits for the server's EOF. Closing with unread
 * input would reset the connection and could lose that output (RFC 9293, 3.6.1). */
static void shut_down(struct client_conn *c)
{
	if (c->closing || c->writing || c->out.len)
		return;
	if (uv_shutdown(&c->shutdown, (uv_stream_t *)&c->tcp, on_shutdown))
		client_conn_close(c);
}

static void on_written(uv_write_t *req, int status)
{
	struct client_conn *c = req->data;

	c->writing = false;
	buf_clear(&c->in_flight);
	if (c->out.len == 0)
		c->tls_reply_bytes = 0;
	if (c->closing)
		return;
	if (status < 0 && c->ignore_write_errors && !c->shutting_down) {
		c->write_failed = true;
		return;
	}
	if (status < 0) {
		client_conn_fail(c, "write", uv_strerror(status));
		return;
	}
	flush(c);
	if (c->shutting_down)
		shut_down(c);
	else if (c->on->written)
		c->on->written(c);
}

/* Writes all queued bytes, unless a write is in progress. */
static void flush(struct client_conn *c)
{
	struct buf empty = c->in_flight;
	uv_buf_t b;
	int rv;

	if (c->write_failed)
		buf_clear(&c->out);
	if (c->writing || c->out.len == 0 || c->closing)
		return;
	c->in_flight = c->out;
	c->out = empty;
	b = uv_buf_init((char *)c->in_flight.data, (unsigned)c->in_flight.len);
	rv = uv_write(&c->write, (uv_stream_t *)&c->tcp, &b, 1, on_written);
	c->writing = rv == 0;
	if (rv)
		client_conn_fail(c, "write", uv_strerror(rv));
}

bool client_conn_is_up(const struct client_conn *c)
{
	return c->up && !c->closing && !c->shutting_down;
}

void client_conn_write(struct client_conn *c, const void *p, size_t n)
{
	struct err e;

	AN(c->up);
	if (c->closing || c->shutting_down)
		return;
	if (!c->tls)
		buf_put(&c->out, p, n);
	else if (tls_write(c->tls, p, n, &c->out, &e))
		client_conn_fail(c, "TLS", e.msg);
	flush(c);
}

size_t client_conn_unsent(const struct client_conn *c)
{
	return c->out.len + c->in_flight.len;
}

void client_conn_shutdown(struct client_conn *c)
{
	if (c->closing || c->shutting_down)
		return;
	if (!c->up) {
		client_conn_close(c);
		return;
	}
	c->shutting_down = true;
	if (c->tls)
		tls_close(c->tls, &c->out);
	client_conn_set_timeout(c, LINGER_MS);
	flush(c);
	shut_down(c);
}

/* ---- reading -------------------------------------------------------------- */

static void set_established(struct client_conn *c)
{
	c->up = true;
	c->on->connected(c);
}

static void handle_tls_input(struct client_conn *c, const char *p, size_t n)
{
	size_t before = c->out.len;
	struct err e = { 0 };
	int rv;

	buf_clear(&c->plaintext);
	rv = tls_feed(c->tls, p, n, &c->plaintext, &c->out, &e);
	c->tls_reply_bytes += c->out.len - before;
	if (c->tls_reply_bytes > TLS_REPLY_BYTES_MAX) {
		client_conn_fail(c, "",
				 "the server is not reading the replies to its TLS messages");
		return;
	}
	if (!c->up && rv == 0 && tls_is_established(c->tls))
		set_established(c);
	if (c->plaintext.len && client_conn_is_up(c))
		c->on->received(c, c->plaintext.data, c->plaintext.len);
	if (c->plaintext.cap > READ_SIZE)
		buf_release(&c->plaintext);
	flush(c);
	if (rv == ERR_CLOSED)
		client_conn_close(c);
	else if (rv)
		client_conn_fail(c, "", e.msg);
}

static void on_alloc(uv_handle_t *h, size_t hint, uv_buf_t *b)
{
	struct client_conn *c = h->data;

	(void)hint;
	*b = uv_buf_init(c->read_buf, READ_SIZE);
}

static void on_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct client_conn *c = s->data;

	if (n == 0 || c->closing)
		return;
	if (n == UV_EOF)
		client_conn_close(c);
	else if (n < 0)
		client_conn_fail(c, "read", uv_strerror((int)n));
	else if (c->shutting_down)
		return;
	else if (c->tls)
		handle_tls_input(c, b->base, (size_t)n);
	else
		c->on->received(c, b->base, (size_t)n);
}

/* ---- connecting ----------------------------------------------------------- */

static void on_connected(uv_connect_t *req, int status)
{
	struct client_conn *c = req->data;
	struct err e;

	if (c->closing)
		return;
	if (status < 0) {
		if (c->next)
			connect_next(c);
		else
			client_conn_fail(c, "connect", uv_strerror(status));
		return;
	}
	uv_tcp_nodelay(&c->tcp, 1);
	uv_read_start((uv_stream_t *)&c->tcp, on_alloc, on_read);
	if (!c->url.tls)
		set_established(c);
	else if (tls_new(&c->tls, c->ctx, c->url.host, &e) || tls_start(c->tls, &c->out, &e))
		client_conn_fail(c, "TLS", e.msg);
	else
		flush(c);
}

static void on_retry_closed(uv_handle_t *h)
{
	struct client_conn *c = h->data;

	c->tcp_open = false;
	if (c->closing) {
		release_handle(c);
		return;
	}
	c->handles--;
	connect_next(c);
}

/* A socket that failed to connect is closed before the next address is tried. */
static void connect_next(struct client_conn *c)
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
		client_conn_fail(c, "connect", uv_strerror(rv));
}

static void on_resolved(uv_getaddrinfo_t *req, int status, struct addrinfo *res)
{
	struct client_conn *c = req->data;

	c->resolving = false;
	c->addresses = c->next = res;
	if (c->closing) {
		release_handle(c);
		return;
	}
	c->handles--;
	if (status < 0)
		client_conn_fail(c, "DNS lookup", uv_strerror(status));
	else
		connect_next(c);
}

void client_conn_open(struct client_conn *c, uv_loop_t *loop, struct tls_ctx *ctx,
		      const char *gateway, const struct client_conn_events *on)
{
	const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
	char port[8];
	struct err e;
	int rv;

	memset(c, 0, sizeof *c);
	c->on = on;
	c->loop = loop;
	c->ctx = ctx;
	c->read_buf = xmalloc(READ_SIZE);
	AZ(uv_timer_init(loop, &c->timeout));
	c->timeout.data = c->lookup.data = c->connect.data = c->write.data = c;
	c->shutdown.data = c;
	if (gateway_url_parse(&c->url, gateway, &e)) {
		c->handles = 1;
		client_conn_fail(c, "invalid URL", e.msg);
		return;
	}
	snprintf(port, sizeof port, "%u", c->url.port);
	c->handles = 2; /* the timer and the lookup */
	rv = uv_getaddrinfo(loop, &c->lookup, on_resolved, c->url.host, port, &hints);
	c->resolving = rv == 0;
	if (rv) {
		c->handles = 1;
		client_conn_fail(c, "DNS lookup", uv_strerror(rv));
	}
}
