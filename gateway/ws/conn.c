/* WebSocket connections (RFC 6455): moves frames between sockets and sessions.
 *
 * Input is read into the shared buffer, decrypted if necessary, and passed to
 * session_on_message(). The scheduler decides when a connection may do this. Frames that do not
 * fit into the client's quantum wait in `pending`.
 *
 * Output accumulates in a pooled buffer, which ws_server_flush() encrypts and writes at the end
 * of the loop iteration. While more than CONN_QUEUE_MAX bytes are unsent, the connection reads
 * neither from the log nor from the socket.
 *
 * A connection is never freed from inside one of its session's callbacks. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/wsframe.h"
#include "base/server/metric.h"
#include "base/timer_wheel.h"
#include "gateway/net/tls_conn.h"
#include "gateway/ws/conn.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <unistd.h>

#define CONN_MAGIC 0x636f6e6eu
#define LARGE_BUFFER (16u << 10) /* size above which a buffer counts as large */
#define LARGE_BUFFERS_MAX 16	 /* pool size from which large buffers are freed */
#define DRAIN_RETRY_MS 100	 /* maximum reconnection delay in a `goodbye` frame */

#define SPARE_BUFFERS_MAX 1024

struct ws_server {
	struct io_context *io;
	struct session_env *env;
	struct list conns;
	struct list drained; /* connections that ws_server_drain() has taken out of `conns` */
	struct list dirty;   /* connections with output from this loop iteration */
	struct list buffers; /* pool of output buffers */
	unsigned n_buffers, n_conns;
	unsigned drain_step; /* connections per call of ws_server_drain() */
	struct timer_wheel wheel;
	struct buf plaintext, ciphertext; /* scratch space for one TLS read or write */
};

struct out_buffer {
	struct list link;
	struct buf b;
};

struct ws_conn {
	uint32_t magic;
	int fd;
	struct ws_server *server;
	struct list link, dirty;
	struct wheel_timer timer;
	struct tls_conn *tls;	/* NULL for plaintext */
	struct out_buffer *out; /* NULL if no plaintext is queued */
	uint32_t sent;		/* bytes of `out` already written */
	uint32_t frame_start;	/* offset of the frame being built */
	uint64_t linger_ms;	/* deadline for the client's close frame */
	bool text;		/* the subprotocol uses text messages (JSON) */
	bool closing;		/* our close frame has been queued */
	bool close_received;
	bool broken;	     /* the socket is unusable, and the connection will be freed */
	bool paused;	     /* too much output is unsent */
	bool framing_failed; /* a framing error has occurred; further input is ignored */
	uint8_t events;	     /* current poll events */
	struct buf pending;  /* plaintext that was read but not processed */
	struct sched_conn sched;
	uint64_t address; /* the scheduler's key for the client's address */
	struct ws_reader reader;
	uv_poll_t poll;
	struct ws_session session;
};

static void on_poll(uv_poll_t *p, int status, int events);

/* ---- buffers ---------------------------------------------------------------- */

static struct buf *acquire_output(struct ws_conn *c)
{
	struct ws_server *server = c->server;
	struct list *l;

	if (c->out)
		return &c->out->b;
	l = list_pop(&server->buffers);
	if (l) {
		server->n_buffers--;
		c->out = container_of(l, struct out_buffer, link);
	} else {
		c->out = xcalloc(1, sizeof *c->out);
	}
	c->sent = 0;
	return &c->out->b;
}

static void release_output(struct ws_conn *c)
{
	struct ws_server *server = c->server;
	struct out_buffer *o = c->out;

	c->out = NULL;
	c->sent = 0;
	buf_clear(&o->b);
	if (server->n_buffers >= SPARE_BUFFERS_MAX ||
	    (o->b.cap > LARGE_BUFFER && server->n_buffers >= LARGE_BUFFERS_MAX)) {
		buf_release(&o->b);
		free(o);
		return;
	}
	list_prepend(&server->buffers, &o->link);
	server->n_buffers++;
}

static size_t unsent_bytes(const struct ws_conn *c)
{
	size_t n = c->out ? c->out->b.len - c->sent : 0;

	return c->tls ? n + tls_conn_unsent(c->tls) : n;
}

static void mark_dirty(struct ws_conn *c)
{
	if (list_empty(&c->dirty))
		list_append(&c->server->dirty, &c->dirty);
}

/* ---- timers ------------------------------------------------------------------------------ */

static uint64_t conn_deadline_ms(const struct ws_conn *c)
{
	return c->closing ? c->linger_ms : session_deadline_ms(&c->session);
}

/* Every message postpones the idle deadline. To keep that cheap, an armed timer is moved only to
 * an earlier time, and ws_server_tick() rechecks the deadline on expiry. */
static void arm_timer(struct ws_conn *c, uint64_t deadline_ms)
{
	if (list_empty(&c->timer.link) || deadline_ms < c->timer.due_ms)
		timer_wheel_arm(&c->server->wheel, &c->timer, deadline_ms);
}

/* ---- closing ------------------------------------------------------------------ */

static void on_closed(uv_handle_t *h)
{
	free(h->data);
}

static void conn_destroy(struct ws_conn *c)
{
	struct ws_server *server = c->server;

	AN(c->magic == CONN_MAGIC);
	c->magic = 0;
	session_release(&c->session);
	ws_reader_release(&c->reader);
	buf_release(&c->pending);
	sched_remove(&server->io->sched, &c->sched);
	list_remove(&c->link);
	list_remove(&c->dirty);
	list_remove(&c->timer.link);
	if (c->out)
		release_output(c);
	if (c->tls && !c->broken)
		tls_conn_shutdown(c->tls, c->fd, &server->ciphertext);
	tls_conn_free(c->tls);
	uv_close((uv_handle_t *)&c->poll, on_closed);
	close(c->fd);
	server->n_conns--;
	io_socket_closed(server->io);
}

/* Queues a close frame and waits for the client's. Closing the socket with unread input would
 * send a reset and could discard the queued output (RFC 6455 section 7.1.1). */
static void begin_close(struct ws_conn *c, unsigned code, const char *reason)
{
	if (c->closing)
		return;
	c->closing = true;
	c->paused = false; /* the client's close frame must be read */
	c->linger_ms = clock_ms(c->server->io->clock) + CONN_LINGER_MS;
	ws_close_frame(acquire_output(c), code, reason, NULL);
	mark_dirty(c);
	arm_timer(c, c->linger_ms);
}

static bool is_finished(const struct ws_conn *c)
{
	return c->broken || (c->close_received && c->closing && !unsent_bytes(c));
}

/* ---- writing ------------------------------------------------------------------ */

static void set_poll_events(struct ws_conn *c, int events)
{
	if (c->events == events)
		return;
	c->events = (uint8_t)events;
	if (events)
		uv_poll_start(&c->poll, events, on_poll);
	else
		uv_poll_stop(&c->poll);
}

static size_t buffered_bytes(const struct ws_conn *c)
{
	return c->pending.cap + c->reader.part.cap + c->reader.message.cap +
	       (c->out ? c->out->b.cap : 0) + (c->tls ? c->tls->out.cap : 0);
}

static void update_poll(struct ws_conn *c)
{
	int events = c->paused || sched_is_waiting(&c->sched) ? 0 : UV_READABLE;

	/* TLS responds to some records by itself, so its queue must limit reading too. */
	if (c->tls && (c->tls->eof || tls_conn_unsent(c->tls) > CONN_QUEUE_MAX))
		events = 0;
	set_poll_events(c, unsent_bytes(c) && !c->broken ? events | UV_WRITABLE : events);
}

/* Charges the connection's work to its account only between `welcome` and the close, and to its
 * address at other times. Otherwise a removed device, whose token still verifies, could use up the
 * account's time quota. */
static void update_client(struct ws_conn *c)
{
	bool accepted = c->session.account && c->session.state != SESSION_OPEN && !c->closing;

	if (!sched_is_waiting(&c->sched))
		sched_assign(&c->server->io->sched, &c->sched,
			     accepted ? c->session.account : c->address);
}

/* Ends the handling of any event. May free the connection. */
static void finish_event(struct ws_conn *c)
{
	if (is_finished(c)) {
		conn_destroy(c);
		return;
	}
	update_client(c);
	sched_set_buffered(&c->server->io->sched, &c->sched, buffered_bytes(c));
	update_poll(c);
}

/* Returns the number of bytes that the socket accepted, or -1 on error. */
static ssize_t write_plain(struct ws_conn *c)
{
	ssize_t n;

	do
		n = send(c->fd, c->out->b.data + c->sent, unsent_bytes(c), MSG_NOSIGNAL);
	while (n < 0 && errno == EINTR);
	if (n < 0)
		return errno == EAGAIN || errno == EWOULDBLOCK ? 0 : -1;
	metric_add(M_WS_BYTES_OUT, (uint64_t)n);
	c->sent += (uint32_t)n;
	if (!unsent_bytes(c)) {
		release_output(c);
	} else if (c->sent > CONN_QUEUE_MAX) {
		buf_consume(&c->out->b, c->sent);
		c->sent = 0;
	}
	return n;
}

static ssize_t write_tls(struct ws_conn *c)
{
	struct buf *b = c->out ? &c->out->b : NULL;
	ssize_t n = tls_conn_write(c->tls, c->fd, b ? b->data : NULL, b ? b->len : 0,
				   &c->server->ciphertext);

	if (b) {
		metric_add(M_WS_BYTES_OUT, b->len);
		release_output(c);
	}
	return n;
}

/* After a framing error, the client's close frame cannot be parsed. A half-close prompts the
 * client to disconnect. */
static void end_output(struct ws_conn *c)
{
	if (c->tls && !c->tls->shutdown_sent)
		tls_conn_shutdown(c->tls, c->fd, &c->server->ciphertext);
	if (!unsent_bytes(c))
		shutdown(c->fd, SHUT_WR);
}

static void write_out(struct ws_conn *c)
{
	ssize_t n;

	if (c->broken || !unsent_bytes(c))
		return;
	n = c->tls ? write_tls(c) : write_plain(c);
	if (n < 0) {
		c->broken = true;
		return;
	}
	if (c->framing_failed && !unsent_bytes(c))
		end_output(c);
	if (c->paused && n > 0) {
		/* Report progress even if the connection stays paused, to reset the stall
		 * timer. */
		c->paused = unsent_bytes(c) > CONN_QUEUE_LOW;
		session_pause(&c->session, c->paused);
	}
}

static struct buf *io_begin(void *arg)
{
	struct ws_conn *c = arg;
	struct buf *b = acquire_output(c);

	c->frame_start = (uint32_t)ws_begin(b);
	return b;
}

static void io_end(void *arg)
{
	struct ws_conn *c = arg;

	ws_end(&c->out->b, c->frame_start, c->text ? WS_TEXT : WS_BINARY);
	mark_dirty(c);
	if (unsent_bytes(c) <= CONN_QUEUE_MAX)
		return;
	if (!c->paused)
		write_out(c);
	if (!c->paused && unsent_bytes(c) > CONN_QUEUE_MAX) {
		c->paused = true;
		session_pause(&c->session, true);
	}
}

static void io_close(void *arg, unsigned code, const char *reason)
{
	begin_close(arg, code, reason);
}

static void io_arm(void *arg, uint64_t deadline_ms)
{
	struct ws_conn *c = arg;

	if (!c->closing)
		arm_timer(c, deadline_ms);
}

static const struct session_io conn_io = { io_begin, io_end, io_close, io_arm };

void ws_server_flush(struct ws_server *server)
{
	struct list *l;

	while ((l = list_pop(&server->dirty)) != NULL) {
		struct ws_conn *c = container_of(l, struct ws_conn, dirty);

		write_out(c);
		finish_event(c);
	}
}

/* ---- reading ------------------------------------------------------------------ */

static void on_ws_message(struct ws_conn *c, const struct ws_message *m)
{
	switch (m->op) {
	case WS_TEXT:
	case WS_BINARY:
		if (c->closing)
			break; /* sent before the client saw our close frame */
		if ((m->op == WS_TEXT) != c->text)
			session_abort(&c->session, 4400,
				      c->text ? "this subprotocol allows only text messages" :
						"this subprotocol allows only binary messages");
		else
			session_on_message(&c->session, m->p, m->n);
		break;
	case WS_PING:
		session_on_activity(&c->session);
		if (!c->closing && unsent_bytes(c) <= CONN_QUEUE_MAX) {
			ws_frame(acquire_output(c), WS_PONG, m->p, m->n, NULL);
			mark_dirty(c);
		}
		break;
	case WS_PONG:
		session_on_activity(&c->session);
		break;
	case WS_CLOSE:
		c->close_received = true;
		session_release(&c->session);
		begin_close(c, m->code, NULL);
		mark_dirty(c);
		break;
	case WS_CONT:
		break; /* the reader reassembles fragments */
	}
}

static void process_frames(struct ws_conn *c, uint8_t *p, size_t n)
{
	struct ws_message m;
	const char *reason;
	unsigned code;
	int rv;

	while (!c->broken && !c->framing_failed) {
		rv = ws_read(&c->reader, &p, &n, &m, &code, &reason);
		if (rv == 0)
			break;
		if (rv < 0) {
			c->framing_failed = true;
			session_abort(&c->session, code, reason);
			break;
		}
		on_ws_message(c, &m);
		if (n && sched_expired(&c->server->io->sched)) {
			buf_put(&c->pending, p, n);
			break;
		}
	}
}

static void process_tls(struct ws_conn *c, const uint8_t *p, size_t n)
{
	struct buf *plain = &c->server->plaintext;
	bool ok;

	buf_clear(plain);
	ok = tls_conn_decrypt(c->tls, p, n, plain);
	metric_add(M_WS_BYTES_IN, plain->len);
	process_frames(c, plain->data, plain->len);
	if (!ok) {
		write_out(c); /* send the TLS alert */
		c->broken = true;
	} else if (tls_conn_unsent(c->tls)) {
		mark_dirty(c);
	}
}

static void on_readable(struct ws_conn *c)
{
	struct ws_server *server = c->server;
	ssize_t n;

	do
		n = recv(c->fd, server->io->read_buf, IO_READ_MAX, 0);
	while (n < 0 && errno == EINTR);
	if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK))
		return;
	if (n <= 0) {
		c->broken = true;
		return;
	}
	if (c->tls) {
		process_tls(c, server->io->read_buf, (size_t)n);
		return;
	}
	metric_add(M_WS_BYTES_IN, (uint64_t)n);
	process_frames(c, server->io->read_buf, (size_t)n);
}

static void process_input(struct sched_conn *sc)
{
	struct ws_conn *c = container_of(sc, struct ws_conn, sched);
	struct buf pending = c->pending;

	if (pending.len) {
		buf_init(&c->pending);
		process_frames(c, pending.data, pending.len);
		buf_release(&pending);
	} else if (!c->tls || !c->tls->eof) {
		on_readable(c);
	}
	update_client(c);
	if (c->pending.len)
		sched_defer(&c->server->io->sched, sc);
	else if (c->tls && c->tls->eof && !c->close_received)
		c->broken = true; /* EOF without a close frame */
	finish_event(c);
}

static void schedule_input(struct ws_conn *c)
{
	struct scheduler *s = &c->server->io->sched;

	if (sched_begin(s, &c->sched)) {
		process_input(&c->sched);
		sched_end(s);
	}
}

static void on_evict(struct sched_conn *sc)
{
	conn_destroy(container_of(sc, struct ws_conn, sched));
}

static const struct sched_ops conn_sched_ops = { process_input, on_evict };

static void on_poll(uv_poll_t *p, int status, int events)
{
	struct ws_conn *c = p->data;

	AN(c->magic == CONN_MAGIC);
	if (status < 0)
		c->broken = true;
	if (!c->broken && (events & UV_WRITABLE))
		write_out(c);
	/* A connection that the scheduler defers is usually resumed within this loop iteration.
	 * Polling is therefore stopped only if another event arrives while it still waits. */
	if (!c->broken && (events & UV_READABLE) && !sched_is_waiting(&c->sched))
		schedule_input(c);
	else
		finish_event(c);
}

/* ---- public interface -------------------------------------------------------------------- */

struct ws_server *ws_server_new(struct io_context *io, struct session_env *env)
{
	struct ws_server *server = xcalloc(1, sizeof *server);

	server->io = io;
	server->env = env;
	list_init(&server->conns);
	list_init(&server->drained);
	list_init(&server->dirty);
	list_init(&server->buffers);
	timer_wheel_init(&server->wheel, CONN_TIMER_MS, clock_ms(io->clock));
	return server;
}

void ws_server_accept(struct ws_server *server, int fd, struct tls_conn *tls, uint64_t client,
		      enum wire_format format, const uint8_t *p, size_t n)
{
	struct ws_conn *c = xcalloc(1, sizeof *c);
	int one = 1;

	/* libmicrohttpd may have re-enabled Nagle's algorithm, which would hold a delivery that
	 * follows an ack until the client's delayed TCP ACK. */
	setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	c->magic = CONN_MAGIC;
	c->server = server;
	c->fd = fd;
	c->tls = tls;
	c->address = client;
	c->text = format == WIRE_JSON;
	list_append(&server->conns, &c->link);
	list_init(&c->dirty);
	list_init(&c->timer.link);
	server->n_conns++;
	io_socket_opened(server->io);
	sched_add(&server->io->sched, &c->sched, &conn_sched_ops, client);
	ws_reader_init(&c->reader, true, SESSION_MESSAGE_MAX);
	session_init(&c->session, server->env, format, &conn_io, c);
	AZ(uv_poll_init(server->io->loop, &c->poll, fd));
	c->poll.data = c;
	arm_timer(c, conn_deadline_ms(c));
	update_poll(c);
	metric_add(M_WS_BYTES_IN, n);
	buf_put(&c->pending, p, n);
	if (n || (tls && tls->eof))
		sched_defer(&server->io->sched, &c->sched);
	if (tls) /* the 101 response may still be unsent */
		mark_dirty(c);
	if (server->io->draining)
		session_drain(&c->session, rand_below(server->io->rand, DRAIN_RETRY_MS));
}

void ws_server_tick(struct ws_server *server, uint64_t now_ms)
{
	struct list due;

	list_init(&due);
	timer_wheel_advance(&server->wheel, now_ms, &due);
	while (!list_empty(&due)) {
		struct ws_conn *c = container_of(list_pop(&due), struct ws_conn, timer.link);

		if (conn_deadline_ms(c) <= now_ms) {
			if (c->closing)
				c->broken = true;
			else
				session_tick(&c->session);
		}
		if (c->broken)
			conn_destroy(c);
		else
			arm_timer(c, conn_deadline_ms(c));
	}
}

uint64_t ws_server_deadline_ms(const struct ws_server *server)
{
	return timer_wheel_deadline_ms(&server->wheel);
}

unsigned ws_server_connections(const struct ws_server *server)
{
	return server->n_conns;
}

unsigned ws_server_spare_buffers(const struct ws_server *server)
{
	return server->n_buffers;
}

void ws_server_drain(struct ws_server *server, unsigned steps_left)
{
	if (!server->drain_step)
		server->drain_step = (server->n_conns + steps_left - 1) / steps_left;
	for (unsigned n = server->drain_step; n && !list_empty(&server->conns); n--) {
		struct ws_conn *c = container_of(server->conns.next, struct ws_conn, link);

		list_remove(&c->link);
		list_append(&server->drained, &c->link);
		session_drain(&c->session, rand_below(server->io->rand, DRAIN_RETRY_MS));
	}
}

void ws_server_free(struct ws_server *server)
{
	struct list *l;

	while ((l = list_pop(&server->drained)) != NULL)
		conn_destroy(container_of(l, struct ws_conn, link));
	while (!list_empty(&server->conns))
		conn_destroy(container_of(server->conns.next, struct ws_conn, link));
	while ((l = list_pop(&server->buffers)) != NULL) {
		struct out_buffer *o = container_of(l, struct out_buffer, link);

		buf_release(&o->b);
		free(o);
	}
	AN(list_empty(&server->dirty));
	buf_release(&server->plaintext);
	buf_release(&server->ciphertext);
	free(server);
}
