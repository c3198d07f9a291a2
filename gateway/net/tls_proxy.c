/* An in-process TLS proxy in front of the HTTP server.
 *
 *   client <-- TLS over TCP --> proxy <-- plaintext over a socket pair --> backend
 *
 * The socket pair is created when the first plaintext arrives, so incomplete handshakes cost
 * the backend nothing. A WebSocket upgrade removes the pair again (tls_proxy_detach).
 *
 * Each direction stops reading while its queue holds QUEUE_MAX bytes. An idle connection holds
 * no buffer. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "base/timer_wheel.h"
#include "gateway/net/tls_conn.h"
#include "gateway/net/tls_proxy.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define QUEUE_MAX (128u << 10)
/* TLS itself responds to some records, such as key updates. If a client lets this much output
 * accumulate, the proxy stops reading from it. Backend data alone never reaches the limit. */
#define CLIENT_QUEUE_MAX (2 * QUEUE_MAX)
#define LINGER_MS 5000 /* time allowed for sending the final bytes */

struct tls_proxy {
	struct io_context *io;
	io_accept_cb *accept;
	void *arg;
	struct list conns;
	struct map by_backend_fd;
	struct timer_wheel deadlines;
};

/* One of the two sockets of a connection. */
struct side {
	uv_poll_t poll;
	struct proxy_conn *conn;
	int fd;		/* -1 if not open */
	struct buf out; /* bytes queued for this socket */
	bool eof;	/* end of input */
	int events;	/* current poll events */
};

struct proxy_conn {
	struct list link;
	struct tls_proxy *proxy;
	struct tls *tls;
	struct side client, backend;
	struct sched_conn sched;
	int backend_fd; /* the backend's end of the pair, or -1 */
	struct sockaddr_in6 addr;
	struct wheel_timer deadline;
	unsigned handles;   /* libuv handles that must close before the struct is freed */
	bool counted;	    /* the proxy, not the backend, counts it in io->n_sockets */
	bool failed;	    /* a fatal TLS error has occurred */
	bool shutdown_sent; /* close_notify has been queued */
	bool closing;
	bool rejected; /* the backend has closed with input unread; further input is discarded */
};

static void on_client_event(uv_poll_t *p, int status, int events);
static void on_backend_event(uv_poll_t *p, int status, int events);
static bool drain_backend_output(struct proxy_conn *c);

/* ---- closing ----------------------------------------------------------------------------- */

static void on_closed(uv_handle_t *h)
{
	struct side *s = h->data;
	struct proxy_conn *c = s->conn;

	if (--c->handles == 0)
		free(c);
}

/* Stops polling and frees the queue, but leaves the descriptor open. */
static void side_release(struct side *s)
{
	if (s->fd < 0)
		return;
	uv_poll_stop(&s->poll);
	uv_close((uv_handle_t *)&s->poll, on_closed);
	s->fd = -1;
	buf_release(&s->out);
}

static void side_close(struct side *s)
{
	int fd = s->fd;

	side_release(s);
	if (fd >= 0)
		close(fd);
}

static void close_after(struct proxy_conn *c, uint64_t ms)
{
	timer_wheel_arm(&c->proxy->deadlines, &c->deadline, clock_ms(c->proxy->io->clock) + ms);
}

static void take_slot(struct proxy_conn *c)
{
	c->counted = true;
	c->proxy->io->n_unadmitted++;
	io_socket_opened(c->proxy->io);
}

static void release_slot(struct proxy_conn *c)
{
	if (!c->counted)
		return;
	c->counted = false;
	c->proxy->io->n_unadmitted--;
	io_socket_closed(c->proxy->io);
}

static void close_conn(struct proxy_conn *c)
{
	if (c->closing)
		return;
	c->closing = true;
	release_slot(c);
	list_remove(&c->link);
	list_remove(&c->deadline.link);
	sched_remove(&c->proxy->io->sched, &c->sched);
	/* Another connection may have reused the descriptor number. */
	if (c->backend_fd >= 0 && map_get(&c->proxy->by_backend_fd, (uint64_t)c->backend_fd) == c)
		map_del(&c->proxy->by_backend_fd, (uint64_t)c->backend_fd);
	tls_free(c->tls);
	c->tls = NULL;
	side_close(&c->client);
	side_close(&c->backend);
	/* This buffer may have been allocated before the socket pair existed. */
	buf_release(&c->backend.out);
}

/* ---- forwarding -------------------------------------------------------------------------- */

static void side_open(struct side *s, struct proxy_conn *c, int fd)
{
	s->conn = c;
	s->fd = fd;
	AZ(uv_poll_init(c->proxy->io->loop, &s->poll, fd));
	s->poll.data = s;
	c->handles++;
}

/* Writes as much of the queue as the socket accepts. Returns false on error. */
static bool side_write(struct side *s)
{
	size_t offset = 0;

	while (offset < s->out.len) {
		ssize_t n = send(s->fd, s->out.data + offset, s->out.len - offset, MSG_NOSIGNAL);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0 && errno != EAGAIN)
			return false;
		if (n < 0)
			break;
		offset += (size_t)n;
	}
	if (offset == s->out.len)
		buf_release(&s->out);
	else
		buf_consume(&s->out, offset);
	return true;
}

static void side_poll(struct side *s, bool want_read, uv_poll_cb cb)
{
	int events = 0;

	if (s->fd < 0)
		return;
	if (want_read && !s->eof)
		events |= UV_READABLE;
	if (s->out.len)
		events |= UV_WRITABLE;
	if (events == s->events)
		return;
	s->events = events;
	if (events)
		uv_poll_start(&s->poll, events, cb);
	else
		uv_poll_stop(&s->poll);
}

/* The backend has closed its end with input unread. Its last response, usually an error, must
 * still reach the client. */
static void handle_backend_reset(struct proxy_conn *c)
{
	if (!c->backend.eof && !c->failed && !drain_backend_output(c))
		c->failed = true;
	c->backend.eof = c->rejected = true;
	buf_release(&c->backend.out);
}

/* Writes both queues, propagates the end of each stream, and updates the poll events. */
static void flush_and_poll(struct proxy_conn *c)
{
	if (c->backend.fd >= 0 && !side_write(&c->backend))
		handle_backend_reset(c);
	if (c->backend.eof && !c->shutdown_sent && !c->failed) {
		tls_close(c->tls, &c->client.out);
		c->shutdown_sent = true;
	}
	if (!side_write(&c->client)) {
		close_conn(c);
		return;
	}
	if ((c->shutdown_sent || c->failed) && !c->client.out.len) {
		if (!c->rejected || c->client.eof) {
			close_conn(c);
			return;
		}
		/* close() with unread input would send a reset and could discard the response. */
		shutdown(c->client.fd, SHUT_WR);
	}
	if ((c->shutdown_sent || c->failed) && list_empty(&c->deadline.link))
		close_after(c, LINGER_MS);
	if (c->client.eof && !c->backend.out.len && c->backend.fd >= 0)
		shutdown(c->backend.fd, SHUT_WR);
	sched_set_buffered(&c->proxy->io->sched, &c->sched,
			   c->client.out.cap + c->backend.out.cap + tls_handshake_bytes(c->tls));
	side_poll(&c->client,
		  !sched_is_waiting(&c->sched) && c->backend.out.len < QUEUE_MAX &&
			  c->client.out.len < CLIENT_QUEUE_MAX && !c->failed,
		  on_client_event);
	side_poll(&c->backend, c->client.out.len < QUEUE_MAX && !c->failed, on_backend_event);
}

static bool connect_backend(struct proxy_conn *c)
{
	int pair[2];

	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair)) {
		log_event(LOG_WARN, "accept_failed", "error=%s", log_quote(strerror(errno)));
		return false;
	}
	side_open(&c->backend, c, pair[0]);
	c->backend_fd = pair[1];
	map_put(&c->proxy->by_backend_fd, (uint64_t)pair[1], c);
	list_remove(&c->deadline.link);
	release_slot(c);
	c->proxy->accept(c->proxy->arg, pair[1], &c->addr);
	return true;
}

static void read_client(struct sched_conn *sc)
{
	struct proxy_conn *c = container_of(sc, struct proxy_conn, sched);
	ssize_t n = recv(c->client.fd, c->proxy->io->read_buf, IO_READ_MAX, 0);
	struct err e = { 0 };
	int rv = 0;

	if (n < 0 && errno != EAGAIN && errno != EINTR) {
		close_conn(c);
		return;
	}
	if (n == 0)
		rv = ERR_CLOSED;
	else if (n > 0 && !c->failed)
		rv = tls_feed(c->tls, c->proxy->io->read_buf, (size_t)n, &c->backend.out,
			      &c->client.out, &e);
	if (rv == ERR_CLOSED) {
		c->client.eof = true;
	} else if (rv) {
		log_event(LOG_DEBUG, "tls_handshake_failed", "reason=%s", log_quote(e.msg));
		c->failed = true;
	}
	if (c->rejected)
		buf_release(&c->backend.out);
	else if (!c->failed && c->backend.fd < 0 &&
		 (c->backend.out.len ? !connect_backend(c) : c->client.eof)) {
		close_conn(c);
		return;
	}
	flush_and_poll(c);
}

static void on_evict(struct sched_conn *sc)
{
	close_conn(container_of(sc, struct proxy_conn, sched));
}

static const struct sched_ops proxy_sched_ops = { read_client, on_evict };

/* Handshakes and key updates are expensive, so reads go through the scheduler. */
static void on_client_event(uv_poll_t *p, int status, int events)
{
	struct proxy_conn *c = ((struct side *)p->data)->conn;
	struct scheduler *s = &c->proxy->io->sched;

	if (c->closing)
		return;
	if (status < 0) {
		close_conn(c);
	} else if (events & UV_READABLE && !c->client.eof && sched_begin(s, &c->sched)) {
		read_client(&c->sched);
		sched_end(s);
	} else {
		flush_and_poll(c);
	}
}

static void on_backend_event(uv_poll_t *p, int status, int events)
{
	struct proxy_conn *c = ((struct side *)p->data)->conn;
	struct err e = { 0 };
	ssize_t n;

	if (c->closing)
		return;
	if (status < 0)
		handle_backend_reset(c);
	if (events & UV_READABLE && !c->backend.eof) {
		n = recv(c->backend.fd, c->proxy->io->read_buf, IO_READ_MAX, 0);
		if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
			c->backend.eof = true;
		else if (n > 0 &&
			 tls_write(c->tls, c->proxy->io->read_buf, (size_t)n, &c->client.out, &e))
			c->failed = true;
	}
	flush_and_poll(c);
}

/* ---- public interface -------------------------------------------------------------------- */

struct tls_proxy *tls_proxy_new(struct io_context *io, io_accept_cb *accept, void *arg)
{
	struct tls_proxy *proxy = xmalloc(sizeof *proxy);

	*proxy = (struct tls_proxy){ .io = io, .accept = accept, .arg = arg };
	list_init(&proxy->conns);
	timer_wheel_init(&proxy->deadlines, IO_TIMER_MS, clock_ms(io->clock));
	return proxy;
}

void tls_proxy_accept(struct tls_proxy *proxy, int fd, const struct sockaddr_in6 *client,
		      struct tls_ctx *ctx)
{
	struct proxy_conn *c = xcalloc(1, sizeof *c);
	struct err e = { 0 };

	c->proxy = proxy;
	c->backend.fd = c->backend_fd = -1;
	if (tls_new(&c->tls, ctx, NULL, &e)) {
		log_event(LOG_WARN, "accept_failed", "error=%s", log_quote(e.msg));
		metric_add(M_CONNECTIONS_REJECTED, 1);
		close(fd);
		free(c);
		return;
	}
	c->addr = *client;
	list_init(&c->deadline.link);
	take_slot(c);
	close_after(c, IO_HEADER_TIMEOUT_MS);
	list_append(&proxy->conns, &c->link);
	sched_add(&proxy->io->sched, &c->sched, &proxy_sched_ops,
		  sched_sockaddr_key(&proxy->io->sched, (const struct sockaddr *)client));
	side_open(&c->client, c, fd);
	side_poll(&c->client, true, on_client_event);
}

/* Encrypts and queues all output that the backend has written so far. */
static bool drain_backend_output(struct proxy_conn *c)
{
	struct err e = { 0 };
	ssize_t n;

	while ((n = recv(c->backend.fd, c->proxy->io->read_buf, IO_READ_MAX, 0)) > 0)
		if (tls_write(c->tls, c->proxy->io->read_buf, (size_t)n, &c->client.out, &e))
			return false;
	return true;
}

/* Appends the plaintext that the backend has not read: first from the socket pair, then from
 * the queue. */
static void reclaim_unread_input(struct proxy_conn *c, struct buf *in)
{
	ssize_t n;

	while ((n = recv(c->backend_fd, buf_reserve(in, IO_READ_MAX), IO_READ_MAX, MSG_DONTWAIT)) >
	       0)
		in->len += (size_t)n;
	buf_put(in, c->backend.out.data, c->backend.out.len);
}

int tls_proxy_detach(struct tls_proxy *proxy, int backend_fd, struct tls_conn **tls, struct buf *in)
{
	struct proxy_conn *c = map_get(&proxy->by_backend_fd, (uint64_t)backend_fd);
	int fd;

	if (!c || c->failed || c->shutdown_sent)
		return -1;
	if (!drain_backend_output(c)) {
		close_conn(c);
		return -1;
	}
	reclaim_unread_input(c, in);
	*tls = tls_conn_new(c->tls, &c->client.out);
	(*tls)->eof = c->client.eof;
	c->tls = NULL;
	fd = c->client.fd;
	side_release(&c->client);
	close_conn(c);
	return fd;
}

void tls_proxy_backend_closed(struct tls_proxy *proxy, int backend_fd)
{
	struct proxy_conn *c = map_del(&proxy->by_backend_fd, (uint64_t)backend_fd);

	if (!c)
		return;
	take_slot(c);
	if (list_empty(&c->deadline.link))
		close_after(c, IO_BODY_TIMEOUT_MS);
}

void tls_proxy_tick(struct tls_proxy *proxy, uint64_t now_ms)
{
	struct list due, *l;

	list_init(&due);
	timer_wheel_advance(&proxy->deadlines, now_ms, &due);
	while ((l = list_pop(&due)))
		close_conn(container_of(l, struct proxy_conn, deadline.link));
}

void tls_proxy_free(struct tls_proxy *proxy)
{
	while (!list_empty(&proxy->conns))
		close_conn(container_of(proxy->conns.next, struct proxy_conn, link));
	map_release(&proxy->by_backend_fd);
	free(proxy);
}
