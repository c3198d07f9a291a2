/* Moves bytes between the sockets of the Kafka port and their sessions (server.h).
 *
 * A connection is read only while its session needs input, so TCP holds back a client that
 * pipelines requests. Reading and starting a request go through the gateway's scheduler. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/rand.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/gateway.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/handshake_limit.h"
#include "gateway/kafka/port.h"
#include "gateway/kafka/server.h"
#include "gateway/net/listen.h"
#include "gateway/net/tls_conn.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

/* Connections that have not authenticated yet: in total, and from one address. */
#define ANONYMOUS_MAX 512
#define ANONYMOUS_PER_ADDRESS_MAX 64
#define ANONYMOUS_READ_MAX 4096	  /* bytes per read before authentication */
#define TLS_WRITE_MAX (64u << 10) /* plaintext bytes that are encrypted at once */
/* Ciphertext before authentication. It bounds key updates, which never reach the session. */
#define ANONYMOUS_TLS_BYTES_MAX 8192

struct kafka_port {
	struct io_context *io;
	struct kafka_brokers *brokers;
	struct kafka_server *server;	      /* NULL if the port is disabled */
	struct listener *listener;	      /* also NULL once the gateway drains */
	struct tls_ctx *tls;		      /* NULL for plaintext */
	struct list anonymous, authenticated; /* connections, oldest first */
	struct list woken;		      /* those whose sessions have changed */
	struct buf ciphertext;		      /* scratch space */
	struct handshake_limit handshakes;
};

struct conn {
	struct kafka_port *port;
	struct list link, woken;
	struct kafka_session *session;
	struct tls_conn *tls; /* NULL for plaintext */
	struct sched_conn sched;
	uv_poll_t poll;
	int fd, events;
	size_t received; /* bytes */
	bool authenticated;
};

static void on_poll(uv_poll_t *poll, int status, int events);

static void on_closed(uv_handle_t *handle)
{
	free(handle->data);
}

static void close_conn(struct conn *c)
{
	struct kafka_port *port = c->port;

	kafka_session_free(c->session);
	sched_remove(&port->io->sched, &c->sched);
	list_remove(&c->link);
	list_remove(&c->woken);
	if (c->tls)
		tls_conn_shutdown(c->tls, c->fd, &port->ciphertext);
	tls_conn_free(c->tls);
	uv_close((uv_handle_t *)&c->poll, on_closed);
	close(c->fd);
	io_socket_closed(port->io);
	metric_sub(M_KAFKA_CONNECTIONS, 1);
}

static bool has_ciphertext(const struct conn *c)
{
	return c->tls && tls_conn_unsent(c->tls);
}

/* Writes until the socket is full. Returns false on error. */
static bool write_output(struct conn *c)
{
	struct buf *scratch = &c->port->ciphertext;

	if (has_ciphertext(c) && tls_conn_write(c->tls, c->fd, NULL, 0, scratch) < 0)
		return false;
	while (!has_ciphertext(c) && kafka_session_state(c->session) == KAFKA_SESSION_WRITE) {
		struct cursor out = kafka_session_output(c->session);
		ssize_t n;

		if (c->tls) {
			n = (ssize_t)min_u64(cursor_left(&out), TLS_WRITE_MAX);
			if (tls_conn_write(c->tls, c->fd, out.p, (size_t)n, scratch) < 0)
				return false;
		} else if ((n = send(c->fd, out.p, cursor_left(&out), MSG_NOSIGNAL)) < 0) {
			return errno == EAGAIN || errno == EINTR;
		}
		kafka_session_sent(c->session, (size_t)n);
	}
	return true;
}

/* Returns false at the end of the input or on error. */
static bool read_input(struct conn *c)
{
	uint8_t *bytes = c->port->io->read_buf;
	ssize_t n = recv(c->fd, bytes, c->authenticated ? IO_READ_MAX : ANONYMOUS_READ_MAX, 0);

	if (n <= 0)
		return n < 0 && (errno == EAGAIN || errno == EINTR);
	if (c->tls && !c->authenticated && c->received >= ANONYMOUS_TLS_BYTES_MAX) {
		metric_add_label(M_KAFKA_CONNECTIONS_CLOSED, "too_large", 1);
		return false;
	}
	c->received += (size_t)n;
	if (c->tls)
		return tls_conn_decrypt(c->tls, bytes, (size_t)n,
					kafka_session_input(c->session)) &&
		       !c->tls->eof;
	buf_put(kafka_session_input(c->session), bytes, (size_t)n);
	return true;
}

static size_t buffered_bytes(const struct conn *c)
{
	return kafka_session_buffered(c->session) +
	       (c->tls ? c->tls->out.cap + tls_handshake_bytes(c->tls->tls) : 0);
}

static void set_events(struct conn *c, int events)
{
	if (c->events != events)
		uv_poll_start(&c->poll, events, on_poll);
	c->events = events;
}

/* Ends the handling of any event, and may close the connection. TLS responds to some records by
 * itself, so unsent ciphertext stops reading too. */
static void update_conn(struct conn *c)
{
	struct scheduler *sched = &c->port->io->sched;
	enum kafka_session_state state;

	list_remove(&c->woken);
	state = write_output(c) ? kafka_session_state(c->session) : KAFKA_SESSION_CLOSE;
	if (state == KAFKA_SESSION_CLOSE) {
		close_conn(c);
		return;
	}
	if (!c->authenticated && kafka_session_is_authenticated(c->session)) {
		c->authenticated = true;
		handshake_limit_mark_known(&c->port->handshakes, c->sched.client->key);
		list_remove(&c->link);
		list_append(&c->port->authenticated, &c->link);
	}
	sched_set_buffered(sched, &c->sched, buffered_bytes(c));
	if (state == KAFKA_SESSION_WRITE || has_ciphertext(c)) {
		set_events(c, UV_WRITABLE);
	} else if (state == KAFKA_SESSION_READ && !sched_is_waiting(&c->sched)) {
		set_events(c, UV_READABLE);
	} else {
		if (state == KAFKA_SESSION_RUN)
			sched_defer(sched, &c->sched);
		set_events(c, UV_DISCONNECT);
	}
}

static void serve_conn(struct sched_conn *sched)
{
	struct conn *c = container_of(sched, struct conn, sched);

	if (kafka_session_state(c->session) == KAFKA_SESSION_READ && !read_input(c)) {
		close_conn(c);
		return;
	}
	if (kafka_session_state(c->session) == KAFKA_SESSION_RUN)
		kafka_session_run(c->session);
	update_conn(c);
}

static void evict_conn(struct sched_conn *sched)
{
	close_conn(container_of(sched, struct conn, sched));
}

static const struct sched_ops conn_sched_ops = { serve_conn, evict_conn };

static void on_poll(uv_poll_t *poll, int status, int events)
{
	struct conn *c = poll->data;
	struct scheduler *sched = &c->port->io->sched;

	if (status < 0 || events & UV_DISCONNECT) {
		close_conn(c);
	} else if (events & UV_READABLE && sched_begin(sched, &c->sched)) {
		serve_conn(&c->sched);
		sched_end(sched);
	} else {
		update_conn(c);
	}
}

static void on_session_changed(void *arg)
{
	struct conn *c = arg;

	if (list_empty(&c->woken))
		list_append(&c->port->woken, &c->woken);
}

/* Returns false if the address has too many unauthenticated connections. If all addresses together
 * have too many, the oldest one is closed: a real client authenticates within a few round trips. */
static bool admit_anonymous(struct kafka_port *port, uint64_t address)
{
	unsigned total = 0, same = 0;

	LIST_FOREACH(it, &port->anonymous) {
		total++;
		same += container_of(it, struct conn, link)->sched.client->key == address;
	}
	if (same >= ANONYMOUS_PER_ADDRESS_MAX)
		return false;
	if (total >= ANONYMOUS_MAX) {
		metric_add_label(M_KAFKA_CONNECTIONS_CLOSED, "too_many_connections", 1);
		close_conn(container_of(port->anonymous.next, struct conn, link));
	}
	return true;
}

static void format_address(char out[INET6_ADDRSTRLEN], const struct in6_addr *address)
{
	if (IN6_IS_ADDR_V4MAPPED(address))
		inet_ntop(AF_INET, address->s6_addr + 12, out, INET6_ADDRSTRLEN);
	else
		inet_ntop(AF_INET6, address, out, INET6_ADDRSTRLEN);
}

static void on_accepted(void *arg, int fd, const struct sockaddr_in6 *client)
{
	struct kafka_port *port = arg;
	uint64_t address = sched_sockaddr_key(&port->io->sched, (const struct sockaddr *)client);
	char host[INET6_ADDRSTRLEN];
	struct buf empty = BUF_INIT;
	struct tls *tls = NULL;
	struct conn *c;
	struct err e;

	/* The rate limit comes first, so that a rejected connection displaces no other. */
	if ((port->tls &&
	     !handshake_limit_admit(&port->handshakes, address, clock_ms(port->io->clock))) ||
	    !admit_anonymous(port, address) || (port->tls && tls_new(&tls, port->tls, NULL, &e))) {
		metric_add(M_CONNECTIONS_REJECTED, 1);
		close(fd);
		return;
	}
	format_address(host, &client->sin6_addr);
	c = xcalloc(1, sizeof *c);
	c->port = port;
	c->fd = fd;
	c->tls = tls ? tls_conn_new(tls, &empty) : NULL;
	c->session = kafka_session_new(port->server, host, on_session_changed, c);
	list_init(&c->woken);
	list_append(&port->anonymous, &c->link);
	sched_add(&port->io->sched, &c->sched, &conn_sched_ops, address);
	io_socket_opened(port->io);
	metric_add(M_KAFKA_CONNECTIONS, 1);
	AZ(uv_poll_init(port->io->loop, &c->poll, fd));
	c->poll.data = c;
	set_events(c, UV_READABLE);
}

/* ---- The port ----------------------------------------------------------------------------- */

int kafka_port_load_tls(struct tls_ctx **out, const struct conf *conf, struct err *e)
{
	struct tls_files files = { .cert = conf->kafka.tls_cert, .key = conf->kafka.tls_key };

	*out = NULL;
	if (files.cert[0] && tls_ctx_new(out, TLS_SERVER, &files, e))
		return err_wrap(e, "cannot load kafka.tls_cert or kafka.tls_key");
	return 0;
}

void kafka_port_set_tls(struct kafka_port *port, struct tls_ctx *tls)
{
	tls_ctx_free(port->tls);
	port->tls = tls;
}

static int start_server(struct kafka_port *port, struct gateway *gateway, struct node *node,
			const struct conf *conf, struct err *e)
{
	const char *listen = conf->kafka.listen, *advertise = conf->kafka.advertise;
	struct listener_config config = { .setting = "kafka.listen", .address = listen };
	struct addr advertised;
	int rv = addr_parse(&advertised, *advertise ? advertise : listen, e);

	if (!rv)
		rv = kafka_port_load_tls(&port->tls, conf, e);
	if (!rv)
		rv = listener_open(&port->listener, port->io, &config, gateway_admit(gateway),
				   on_accepted, port, e);
	if (rv)
		return rv;
	if (!advertised.port)
		advertised.port = (uint16_t)listener_port(port->listener);
	handshake_limit_init(&port->handshakes, rand_u64(port->io->rand));
	port->brokers = kafka_brokers_new(node, &advertised);
	port->server = kafka_server_new(&(struct kafka_env){ .node = node,
							     .router = gateway_router(gateway),
							     .clock = port->io->clock,
							     .rand = port->io->rand,
							     .conf = conf,
							     .auditors = gateway_auditors(gateway),
							     .brokers = port->brokers });
	log_event(LOG_INFO, "kafka_listening", "port=%u advertised=%s:%u tls=%s",
		  listener_port(port->listener), advertised.host, advertised.port,
		  port->tls ? "yes" : "no");
	return 0;
}

int kafka_port_open(struct kafka_port **out, struct gateway *gateway, struct node *node,
		    const struct conf *conf, struct err *e)
{
	struct kafka_port *port = xcalloc(1, sizeof *port);
	int rv = 0;

	port->io = gateway_io(gateway);
	list_init(&port->anonymous);
	list_init(&port->authenticated);
	list_init(&port->woken);
	if (conf->kafka.listen[0])
		rv = start_server(port, gateway, node, conf, e);
	else
		port->brokers = kafka_brokers_new(node, NULL);
	if (rv) {
		kafka_port_close(port);
		return rv;
	}
	*out = port;
	return 0;
}

static void disconnect_clients(struct kafka_port *port)
{
	struct list *it;

	listener_close(port->listener);
	port->listener = NULL;
	while ((it = list_pop(&port->anonymous)) || (it = list_pop(&port->authenticated)))
		close_conn(container_of(it, struct conn, link));
}

void kafka_port_flush(struct kafka_port *port)
{
	struct list *it;

	while ((it = list_pop(&port->woken)))
		update_conn(container_of(it, struct conn, woken));
	if (port->io->draining)
		disconnect_clients(port);
}

void kafka_port_tick(struct kafka_port *port, uint64_t now_ms)
{
	if (port->listener)
		listener_tick(port->listener, now_ms);
}

void kafka_port_close(struct kafka_port *port)
{
	if (!port)
		return;
	disconnect_clients(port);
	kafka_server_free(port->server);
	kafka_brokers_free(port->brokers);
	tls_ctx_free(port->tls);
	handshake_limit_release(&port->handshakes);
	buf_release(&port->ciphertext);
	free(port);
}
