/* The HTTP server. It runs libmicrohttpd (MHD) on the event loop, without threads, a listening
 * socket or TLS of its own.
 *
 * A request passes through these steps:
 *
 *   1. on_target() creates the request and saves the undecoded target.
 *   2. The first call of on_request() validates the header, finds the route and verifies the
 *      token (dispatch.c). A rejection closes the connection if a body would follow.
 *   3. Further calls collect the body, or stream it to the handler (stream.c, direct_io.c).
 *   4. The last call runs the handler. The connection is suspended until the handler responds.
 *
 * The scheduler may defer steps 2 and 4, in which case on_resume() runs them later. After a
 * WebSocket upgrade, the socket passes to the route's upgrade callback and MHD keeps no state.
 *
 * MHD has only an idle timeout, which a client can evade by sending one byte at a time. Each
 * connection therefore also has an absolute deadline. */
#include "gateway/http/http_impl.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "base/minmax.h"
#include "gateway/http/peek.h"
#include "gateway/net/tls_proxy.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#if MHD_VERSION < 0x01000100
#error "libmicrohttpd >= 1.0.1 is required: run tools/dev/deps to build it"
#endif

#define MHD_IDLE_S 60
#define KEEPALIVE_MS 75000	  /* between requests */
#define HEAP_BODY_MAX (32u << 10) /* see allocate_body() */
#define EOF_CHECK_MS 500	  /* see http_stream_check_eof() */
#define REQUEST_TIMER_MS 1	  /* resolution of http_set_timer() */
#define RUN_MAX_US 500		  /* run_daemon() stops calling MHD_run() after this time */
#define STEP_COST_US 20		  /* estimated time in the library per step of a request */

static void on_resume(struct sched_conn *sc);

/* The library notices the shutdown and frees the connection. */
static void on_evict(struct sched_conn *sc)
{
	shutdown(container_of(sc, struct http_conn, sched)->fd, SHUT_RDWR);
}

static const struct sched_ops http_sched_ops = { on_resume, on_evict };

static struct http_conn *conn_of(struct MHD_Connection *mc)
{
	const union MHD_ConnectionInfo *i =
		MHD_get_connection_info(mc, MHD_CONNECTION_INFO_SOCKET_CONTEXT);

	return i ? i->socket_context : NULL;
}

struct http_conn *http_conn_of(const struct http_req *r)
{
	return conn_of(r->mc);
}

void http_set_deadline(struct http_conn *conn, uint64_t deadline_ms)
{
	struct http *h = conn->server;
	uint64_t check_ms = conn->req ? clock_ms(h->env->io->clock) + EOF_CHECK_MS : UINT64_MAX;

	conn->deadline_ms = deadline_ms;
	if (deadline_ms == UINT64_MAX)
		list_remove(&conn->timer.link);
	else
		timer_wheel_arm(&h->conn_timers, &conn->timer, min_u64(deadline_ms, check_ms));
}

static void on_connection(void *cls, struct MHD_Connection *mc, void **ctx,
			  enum MHD_ConnectionNotificationCode event)
{
	struct http *h = cls;
	struct http_conn *conn = *ctx;

	if (event == MHD_CONNECTION_NOTIFY_STARTED) {
		const union MHD_ConnectionInfo *from =
			MHD_get_connection_info(mc, MHD_CONNECTION_INFO_CLIENT_ADDRESS);

		conn = xcalloc(1, sizeof *conn);
		conn->address = sched_sockaddr_key(&h->env->io->sched, from->client_addr);
		sched_add(&h->env->io->sched, &conn->sched, &http_sched_ops, conn->address);
		conn->server = h;
		list_init(&conn->timer.link);
		conn->fd =
			MHD_get_connection_info(mc, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
		http_set_deadline(conn, clock_ms(h->env->io->clock) + IO_HEADER_TIMEOUT_MS);
		list_append(&h->conns, &conn->link);
		h->n_conns++;
		io_socket_opened(h->env->io);
		*ctx = conn;
	} else if (conn) {
		list_remove(&conn->link);
		list_remove(&conn->timer.link);
		sched_remove(&h->env->io->sched, &conn->sched);
		h->n_conns--;
		io_socket_closed(h->env->io);
		tls_proxy_backend_closed(h->tls_proxy, conn->fd);
		free(conn);
		*ctx = NULL;
	}
}

static void *on_target(void *cls, const char *uri, struct MHD_Connection *mc)
{
	struct http *h = cls;
	struct http_req *r = xcalloc(1, sizeof *r);
	struct http_conn *conn = conn_of(mc);

	if (conn)
		conn->req = r;
	r->magic = HTTP_REQ_MAGIC;
	r->server = h;
	r->env = h->env;
	r->mc = mc;
	r->target = xstrdup(uri);
	r->target_len = strlen(uri);
	r->start_us = r->work_start_us = clock_us(h->env->io->clock);
	snprintf(r->id, sizeof r->id, "%016" PRIx64, rand_u64(h->env->io->rand));
	list_append(&h->reqs, &r->link);
	list_init(&r->timer.link);
	return r;
}

/* Allocates exactly what the buffer budget counts. Large bodies get their own mapping, because
 * they would fragment the heap, and the process would outgrow the budget. */
static bool allocate_body(struct http_req *r)
{
	size_t size = r->reserved + 1;
	void *p = size <= HEAP_BODY_MAX ? xmalloc(size) :
					  mmap(NULL, size, PROT_READ | PROT_WRITE,
					       MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

	if (p == MAP_FAILED)
		return false;
	r->body = (struct buf){ p, 0, size };
	return true;
}

void http_release_body(struct http_req *r)
{
	if (r->body.cap <= HEAP_BODY_MAX)
		free(r->body.data);
	else
		munmap(r->body.data, r->body.cap);
	r->body = (struct buf)BUF_INIT;
}

/* A 4xx response is not an error of the server. The span has only the route, never the path. */
static void end_span(struct http_req *r, bool completed)
{
	const char *error = r->status >= 500	    ? "server_error" :
			    completed || r->upgrade ? NULL :
						      "aborted";

	TRACE_END(&r->span, SPAN_HTTP, .number = r->upgrade ? 101 : r->status,
		  .text = { r->is_head ? "HEAD" : r->route->method, r->route->path },
		  .error = error);
}

static void on_completed(void *cls, struct MHD_Connection *mc, void **con_cls,
			 enum MHD_RequestTerminationCode reason)
{
	struct http *h = cls;
	struct http_req *r = *con_cls;
	struct http_conn *conn = conn_of(mc);

	if (conn) {
		conn->req = NULL;
		sched_set_buffered(&h->env->io->sched, &conn->sched, 0);
		http_set_deadline(conn, clock_ms(h->env->io->clock) + KEEPALIVE_MS);
	}
	if (!r)
		return;
	AN(r->magic == HTTP_REQ_MAGIC);
	if (r->call)
		router_cancel(r->env->router, r->call);
	if (r->cleanup)
		r->cleanup(r);
	/* After direct I/O the connection is closed, which the library reports as an error. */
	end_span(r, reason == MHD_REQUEST_TERMINATED_COMPLETED_OK ||
			    (r->direct && r->status && !r->remaining));
	http_direct_free(r);
	http_release_budget(r);
	list_remove(&r->link);
	list_remove(&r->timer.link);
	http_release_body(r);
	buf_release(&r->reply);
	buf_release(&r->saved);
	buf_release(&r->headers);
	free(r->target);
	r->magic = 0;
	free(r);
	*con_cls = NULL;
}

static void on_log(void *cls, const char *fmt, va_list ap)
{
	char line[256];

	(void)cls;
	vsnprintf(line, sizeof line, fmt, ap);
	line[strcspn(line, "\r\n")] = 0;
	/* Most messages are harmless, such as TCP_NODELAY failing on a socket pair. */
	log_event(LOG_DEBUG, "http", "text=%s", log_quote(line));
}

/* ---- suspension -------------------------------------------------------------------------- */

enum MHD_Result http_suspend(struct http_req *r)
{
	struct http_conn *conn = http_conn_of(r);
	uint64_t now_ms = http_now_ms(r);

	/* The client's timeout is paused while the request is suspended. */
	r->timeout_ms = IO_BODY_TIMEOUT_MS;
	if (conn) {
		if (r->stream && conn->deadline_ms < now_ms + IO_BODY_TIMEOUT_MS)
			r->timeout_ms = conn->deadline_ms > now_ms ? conn->deadline_ms - now_ms : 1;
		http_set_deadline(conn, UINT64_MAX);
	}
	r->suspended = true;
	MHD_suspend_connection(r->mc);
	return MHD_YES;
}

void http_resume(struct http_req *r)
{
	struct http_conn *conn;

	if (!r->suspended)
		return;
	r->suspended = false;
	if (r->direct)
		http_direct_end(r);
	conn = http_conn_of(r);
	if (conn)
		http_set_deadline(conn, http_now_ms(r) + r->timeout_ms);
	MHD_resume_connection(r->mc);
	r->server->run_again = true;
}

/* ---- requests ---------------------------------------------------------------- */

/* Until its token is verified, a request is charged to the same client as the previous one
 * on its connection, unless a proxy forwards it for a different address. */
static void identify_address(struct http_req *r, struct http_conn *conn)
{
	uint8_t address[8] = { 0 };
	uint64_t key;

	http_address(r, address);
	key = sched_address_key(&r->env->io->sched, address);
	if (key != conn->address)
		sched_assign(&r->env->io->sched, &conn->sched, key);
	conn->address = key;
}

/* Runs the next step of the request: first the check of its header, then its handler. */
static void run_step(struct http_req *r, struct http_conn *conn)
{
	sched_charge(&r->env->io->sched, STEP_COST_US);
	if (r->checked) {
		if (r->route->bearer == HTTP_SIGNED)
			r->env->verify_signature(r);
		else if (http_is_auditor_route(r->route))
			r->env->admit_auditor(r);
		else
			r->route->handle(r);
		return;
	}
	r->checked = true;
	http_set_deadline(conn, http_now_ms(r) + IO_BODY_TIMEOUT_MS);
	http_process_header(r, r->url, r->method, r->version);
	if (!r->usage)
		sched_assign(&r->env->io->sched, &conn->sched, conn->address);
	if (!r->status && r->route->body == HTTP_STREAM)
		http_stream_begin(r);
	http_resume(r);
}

static void on_resume(struct sched_conn *sc)
{
	struct http_conn *conn = container_of(sc, struct http_conn, sched);

	if (sc->evicted)
		http_resume(conn->req);
	else
		run_step(conn->req, conn);
}

/* Returns false if the step was deferred; the caller then suspends the connection. */
static bool schedule_step(struct http_req *r, struct http_conn *conn)
{
	if (!sched_begin(&r->env->io->sched, &conn->sched))
		return false;
	run_step(r, conn);
	sched_end(&r->env->io->sched);
	return true;
}

static enum MHD_Result on_request(void *cls, struct MHD_Connection *mc, const char *url,
				  const char *method, const char *version, const char *data,
				  size_t *size, void **con_cls)
{
	struct http_req *r = *con_cls;
	struct http_conn *conn = conn_of(mc);

	(void)cls;
	AN(conn && r && r->magic == HTTP_REQ_MAGIC);
	if (conn->sched.evicted || (conn->server->closing && !r->status))
		return MHD_NO;
	if (r->queued) {
		if (r->direct && !r->stream) /* http_reply_direct() has sent the response */
			return MHD_NO;
		if (r->direct) /* discard the body that follows an early response */
			*size = 0;
		return MHD_YES;
	}
	if (!r->checked && !r->status) {
		r->url = url;
		r->method = method;
		r->version = version;
		identify_address(r, conn);
		if (!schedule_step(r, conn))
			return http_suspend(r);
	}
	if (r->stream)
		return http_stream_continue(r, data, size);
	if (!r->body_started) {
		if (r->status && r->close && http_delay_rejection(r))
			return http_suspend(r);
		r->body_started = true;
		/* Responding before the body closes the connection, so wait unless that is
		 * intended. */
		return r->status && r->close ? http_queue_response(r) : MHD_YES;
	}
	if (*size) {
		/* The library enforces Content-Length; this check is a safeguard. */
		if (!r->route || r->body.len + *size > r->reserved)
			return MHD_NO;
		if (!r->body.data && !allocate_body(r))
			return MHD_NO;
		buf_put(&r->body, data, *size);
		http_restart_latency(r);
		*size = 0;
		return MHD_YES;
	}
	/* An upgrade is cheap, and cannot be queued on a suspended connection. */
	if (!r->status && r->upgraded)
		r->route->handle(r);
	else if (!r->status)
		schedule_step(r, conn);
	if (r->upgrade)
		return MHD_YES;
	return r->status ? http_queue_response(r) : http_suspend(r);
}

/* ---- WebSocket -------------------------------------------------------------- */

static void on_upgraded(void *cls, struct MHD_Connection *mc, void *con_cls, const char *extra,
			size_t extra_len, MHD_socket sock, struct MHD_UpgradeResponseHandle *urh)
{
	struct http *h = cls;
	struct http_req *r = con_cls;
	struct buf in = BUF_INIT;
	struct tls_conn *tls = NULL;
	int fd;

	if (extra_len)
		buf_put(&in, extra, extra_len);
	if (h->tls)
		fd = tls_proxy_detach(h->tls_proxy, sock, &tls, &in);
	else
		fd = fcntl(sock, F_DUPFD_CLOEXEC, 3);
	if (fd >= 0) {
		fcntl(fd, F_SETFL, O_NONBLOCK | fcntl(fd, F_GETFL));
		r->upgraded(r, fd, tls, conn_of(mc)->address, &in);
	} else {
		metric_add(M_CONNECTIONS_REJECTED, 1);
	}
	buf_release(&in);
	MHD_upgrade_action(urh, MHD_UPGRADE_ACTION_CLOSE);
	/* MHD does not close its descriptor until the next MHD_run(). */
	h->run_again = true;
}

void http_upgrade(struct http_req *r, const char *accept, const char *protocol)
{
	struct MHD_Response *resp = MHD_create_response_for_upgrade(on_upgraded, r->server);

	AN(resp);
	http_add_mhd_header(resp, MHD_HTTP_HEADER_UPGRADE, "websocket");
	http_add_mhd_header(resp, "Sec-WebSocket-Accept", accept);
	http_add_mhd_header(resp, "Sec-WebSocket-Protocol", protocol);
	http_count_response(r, MHD_HTTP_SWITCHING_PROTOCOLS);
	r->queued = r->upgrade = true;
	AN(MHD_queue_response(r->mc, MHD_HTTP_SWITCHING_PROTOCOLS, resp) == MHD_YES);
	MHD_destroy_response(resp);
}

/* ---- event loop -------------------------------------------------------------------------- */

static void run_daemon(struct http *h)
{
	uint64_t ms, until_us = clock_us(h->env->io->clock) + RUN_MAX_US;

	do {
		h->run_again = false;
		MHD_run(h->daemon);
		if (MHD_get_timeout64(h->daemon, &ms) != MHD_YES) {
			h->deadline_ms = UINT64_MAX;
			return;
		}
		if (ms && !h->run_again) {
			h->deadline_ms = clock_ms(h->env->io->clock) + ms;
			return;
		}
	} while (clock_us(h->env->io->clock) < until_us);
	h->deadline_ms = clock_ms(h->env->io->clock);
}

static void on_poll(uv_poll_t *p, int status, int events)
{
	(void)status;
	(void)events;
	run_daemon(p->data);
}

static void add_connection(void *arg, int fd, const struct sockaddr_in6 *client)
{
	struct http *h = arg;

	/* The library closes the socket on failure. */
	if (MHD_add_connection(h->daemon, fd, (const struct sockaddr *)client, sizeof *client) !=
	    MHD_YES)
		metric_add(M_CONNECTIONS_REJECTED, 1);
	h->run_again = true;
}

static bool reject_invalid_header(void *arg, const void *p, size_t n, struct buf *out)
{
	struct http *h = arg;

	return peek_reject(h->env->io, true, p, n, out);
}

static const struct tls_backend http_backend = { reject_invalid_header, add_connection };

int http_open(struct http **out, const struct http_env *env, struct err *e)
{
	struct http *h = xcalloc(1, sizeof *h);
	const union MHD_DaemonInfo *info;

	h->env = env;
	h->tls = env->conf->gateway.tls_cert[0];
	h->deadline_ms = UINT64_MAX;
	timer_wheel_init(&h->request_timers, REQUEST_TIMER_MS, clock_ms(env->io->clock));
	timer_wheel_init(&h->conn_timers, IO_TIMER_MS, clock_ms(env->io->clock));
	list_init(&h->conns);
	list_init(&h->reqs);
	h->daemon = MHD_start_daemon(
		MHD_USE_EPOLL | MHD_USE_NO_LISTEN_SOCKET | MHD_ALLOW_UPGRADE |
			MHD_ALLOW_SUSPEND_RESUME | MHD_USE_ERROR_LOG,
		0, NULL, NULL, on_request, h, MHD_OPTION_EXTERNAL_LOGGER, on_log, h,
		MHD_OPTION_CLIENT_DISCIPLINE_LVL, 1, MHD_OPTION_URI_LOG_CALLBACK, on_target, h,
		MHD_OPTION_NOTIFY_COMPLETED, on_completed, h, MHD_OPTION_NOTIFY_CONNECTION,
		on_connection, h, MHD_OPTION_CONNECTION_LIMIT,
		(unsigned)h->env->conf->gateway.max_connections, MHD_OPTION_CONNECTION_TIMEOUT,
		(unsigned)MHD_IDLE_S, MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t)MHD_MEMORY,
		MHD_OPTION_END);
	if (!h->daemon) {
		free(h);
		return err_set(e, ERR_IO,
			       "cannot start the HTTP server: libmicrohttpd failed to initialize");
	}
	info = MHD_get_daemon_info(h->daemon, MHD_DAEMON_INFO_EPOLL_FD);
	AN(info);
	AZ(uv_poll_init(h->env->io->loop, &h->poll, info->epoll_fd));
	h->poll.data = h;
	uv_poll_start(&h->poll, UV_READABLE, on_poll);
	h->tls_proxy = tls_proxy_new(env->io, &http_backend, h);
	h->peek = peek_queue_new(env->io, add_connection, h);
	*out = h;
	return 0;
}

void http_accept(struct http *h, int fd, const struct sockaddr_in6 *client, struct tls_ctx *tls)
{
	if (tls)
		tls_proxy_accept(h->tls_proxy, fd, client, tls);
	else
		peek_accept(h->peek, fd, client);
}

void http_flush(struct http *h)
{
	if (h->run_again)
		run_daemon(h);
}

uint32_t http_connections(const struct http *h)
{
	return h->n_conns;
}

uint64_t http_deadline_ms(const struct http *h)
{
	if (h->run_again)
		return 0;
	return min_u64(timer_wheel_deadline_ms(&h->request_timers), h->deadline_ms);
}

void http_set_timer(struct http_req *r, uint64_t ms, void (*on_timer)(struct http_req *))
{
	r->on_timer = on_timer;
	timer_wheel_arm(&r->server->request_timers, &r->timer, http_now_ms(r) + ms);
}

bool http_client_disconnected(const struct http_req *r)
{
	const struct http_conn *conn = conn_of(r->mc);
	char byte;
	ssize_t n;

	if (!conn)
		return true;
	n = recv(conn->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);
	return n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR);
}

/* A drain makes all timers expire at once. */
static void run_request_timers(struct http *h, uint64_t now_ms)
{
	struct list due, *l;

	list_init(&due);
	timer_wheel_advance(&h->request_timers, now_ms, &due);
	for (l = h->reqs.next; h->env->io->draining && l != &h->reqs; l = l->next) {
		struct list *timer = &container_of(l, struct http_req, link)->timer.link;

		if (!list_empty(timer)) {
			list_remove(timer);
			list_append(&due, timer);
		}
	}
	while ((l = list_pop(&due))) {
		struct http_req *r = container_of(l, struct http_req, timer.link);

		http_restart_latency(r);
		r->on_timer(r);
	}
}

static void run_conn_timers(struct http *h, uint64_t now_ms)
{
	struct list due, *l;

	list_init(&due);
	timer_wheel_advance(&h->conn_timers, now_ms, &due);
	while ((l = list_pop(&due))) {
		struct http_conn *conn = container_of(l, struct http_conn, timer.link);

		if (conn->deadline_ms <= now_ms) {
			shutdown(conn->fd, SHUT_RDWR);
			continue;
		}
		if (conn->req)
			http_stream_check_eof(conn->req);
		http_set_deadline(conn, conn->deadline_ms);
	}
}

static void close_idle_connections(struct http *h)
{
	LIST_FOREACH(l, &h->conns) {
		struct http_conn *conn = container_of(l, struct http_conn, link);

		if (!conn->req)
			shutdown(conn->fd, SHUT_RDWR);
	}
}

void http_tick(struct http *h, uint64_t now_ms)
{
	run_request_timers(h, now_ms);
	run_conn_timers(h, now_ms);
	if (h->env->io->draining)
		close_idle_connections(h);
	if (h->deadline_ms <= now_ms)
		run_daemon(h);
	tls_proxy_tick(h->tls_proxy, now_ms);
	peek_tick(h->peek, now_ms);
}

static void on_closed(uv_handle_t *handle)
{
	free(handle->data);
}

void http_close(struct http *h)
{
	unsigned i;

	if (!h)
		return;
	peek_queue_free(h->peek);
	/* MHD aborts if it is stopped with suspended connections, so resume them first. */
	LIST_FOREACH(l, &h->reqs) {
		struct http_req *r = container_of(l, struct http_req, link);

		if (!r->suspended)
			continue;
		sched_cancel(&http_conn_of(r)->sched);
		if (r->call)
			router_cancel(h->env->router, r->call);
		r->call = NULL;
		r->close = r->aborted = true;
		if (r->status) { /* the response has already started */
			http_resume(r);
			continue;
		}
		http_problem(r, 503, "draining", "The server is shutting down", NULL);
	}
	h->closing = true; /* this last run must not suspend a connection again */
	MHD_run(h->daemon);
	uv_poll_stop(&h->poll);
	MHD_stop_daemon(h->daemon);
	map_release(&h->usage);
	http_release_metrics(h);
	tls_proxy_free(h->tls_proxy);
	for (i = 0; i < h->n_tables; i++)
		if (h->tables[i].release)
			h->tables[i].release(h->tables[i].state);
	uv_close((uv_handle_t *)&h->poll, on_closed);
}
