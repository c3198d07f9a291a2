/* The gateway's HTTP server. It runs libmicrohttpd (MHD) on the event loop, without threads, a
 * listening socket or TLS of its own, as the transport (transport.h) of the connections that have a
 * socket. After a WebSocket upgrade, the socket passes to the route's upgrade callback and MHD
 * keeps no state.
 *
 * MHD has only an idle timeout, which a client can evade by sending one byte at a time. Each
 * connection therefore also has an absolute deadline. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/http/budget.h"
#include "gateway/http/dispatch.h"
#include "gateway/http/metrics.h"
#include "gateway/http/parts.h"
#include "gateway/http/request.h"
#include "gateway/net/tls_proxy.h"

#include <errno.h>
#include <fcntl.h>
#include <microhttpd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#if MHD_VERSION < 0x01000100
#error "libmicrohttpd >= 1.0.1 is required: run tools/dev/deps to build it"
#endif

#define MHD_IDLE_S 60
#define RUN_MAX_US 500 /* run_daemon() stops calling MHD_run() after this time */

struct http_daemon {
	struct MHD_Daemon *mhd;
	struct tls_proxy *tls_proxy;
	uv_poll_t poll;
	uint64_t deadline_ms; /* when MHD must run next */
	bool run_again;	      /* MHD has work that no socket event will announce */
};

/* A connection that MHD owns. */
struct socket_conn {
	struct http_conn base;
	struct MHD_Connection *mc;
};

static struct MHD_Connection *mc_of(struct http_conn *conn)
{
	return container_of(conn, struct socket_conn, base)->mc;
}

static struct http_conn *conn_of(struct MHD_Connection *mc)
{
	const union MHD_ConnectionInfo *i =
		MHD_get_connection_info(mc, MHD_CONNECTION_INFO_SOCKET_CONTEXT);

	return i ? i->socket_context : NULL; /* the first member of a struct socket_conn */
}

/* ---- responses --------------------------------------------------------------------------- */

static void add_response_field(void *resp, const char *name, const char *value)
{
	AN(MHD_add_response_header(resp, name, value) == MHD_YES);
}

static ssize_t on_fill(void *cls, uint64_t offset, char *out, size_t n)
{
	ssize_t filled = http_response_read(cls, offset, out, n);

	return filled < 0 ? MHD_CONTENT_READER_END_WITH_ERROR : filled;
}

static struct MHD_Response *build_response(struct http_req *r)
{
	struct MHD_Response *resp;

	if (http_response_is_streamed(r))
		resp = MHD_create_response_from_callback(http_response_length(r),
							 http_block_size(r), on_fill, r, NULL);
	else
		resp = MHD_create_response_from_buffer(
			r->reply.len, r->reply.data ? (void *)r->reply.data : (void *)"",
			MHD_RESPMEM_PERSISTENT); /* the request outlives its response */
	AN(resp);
	http_response_fields(r, add_response_field, resp);
	return resp;
}

/* ---- the transport ----------------------------------------------------------------------- */

static const char *socket_header(struct http_conn *conn, const char *name)
{
	return MHD_lookup_connection_value(mc_of(conn), MHD_HEADER_KIND, name);
}

static const char *socket_query(struct http_conn *conn, const char *name)
{
	return MHD_lookup_connection_value(mc_of(conn), MHD_GET_ARGUMENT_KIND, name);
}

struct field_visitor {
	http_field_cb *each;
	void *arg;
};

static enum MHD_Result on_field(void *cls, enum MHD_ValueKind kind, const char *name,
				size_t name_len, const char *value, size_t value_len)
{
	const struct field_visitor *visitor = cls;

	(void)kind;
	visitor->each(visitor->arg, name, name_len, value, value_len);
	return MHD_YES;
}

static size_t socket_fields(struct http_conn *conn, http_field_cb *each, void *arg)
{
	struct field_visitor visitor = { each, arg };
	const union MHD_ConnectionInfo *info;

	MHD_get_connection_values_n(mc_of(conn), MHD_HEADER_KIND, on_field, &visitor);
	info = MHD_get_connection_info(mc_of(conn), MHD_CONNECTION_INFO_REQUEST_HEADER_SIZE);
	return info ? info->header_size : 0;
}

static void socket_suspend(struct http_conn *conn)
{
	MHD_suspend_connection(mc_of(conn));
}

static void socket_resume(struct http_conn *conn)
{
	MHD_resume_connection(mc_of(conn));
	conn->server->daemon->run_again = true;
}

static bool socket_respond(struct http_conn *conn)
{
	struct http_req *r = conn->req;
	struct MHD_Response *resp;
	enum MHD_Result rv;

	/* An oversized header can leave the library no buffer space for a response. */
	if (r->status == 431) {
		http_direct_end(r);
		return false;
	}
	resp = build_response(r);
	rv = MHD_queue_response(mc_of(conn), r->status, resp);
	MHD_destroy_response(resp);
	return rv == MHD_YES;
}

/* The library notices the shutdown and frees the connection. */
static void socket_shutdown(struct http_conn *conn)
{
	shutdown(conn->fd, SHUT_RDWR);
}

static bool socket_disconnected(struct http_conn *conn)
{
	char byte;
	ssize_t n = recv(conn->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);

	return n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR);
}

static const struct http_transport socket_transport = {
	.header = socket_header,
	.query = socket_query,
	.fields = socket_fields,
	.suspend = socket_suspend,
	.resume = socket_resume,
	.respond = socket_respond,
	.shutdown = socket_shutdown,
	.disconnected = socket_disconnected,
};

/* ---- callbacks of the library ------------------------------------------------------------ */

static void on_connection(void *cls, struct MHD_Connection *mc, void **ctx,
			  enum MHD_ConnectionNotificationCode event)
{
	struct http *h = cls;
	struct socket_conn *conn = *ctx;

	if (event == MHD_CONNECTION_NOTIFY_STARTED) {
		int fd = MHD_get_connection_info(mc, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
		const union MHD_ConnectionInfo *from =
			MHD_get_connection_info(mc, MHD_CONNECTION_INFO_CLIENT_ADDRESS);

		*ctx = conn = xcalloc(1, sizeof *conn);
		conn->mc = mc;
		http_conn_init(&conn->base, h, &socket_transport, fd, from->client_addr);
	} else if (conn) {
		http_conn_release(&conn->base);
		tls_proxy_backend_closed(h->daemon->tls_proxy, conn->base.fd);
		free(conn);
		*ctx = NULL;
	}
}

static void *on_target(void *cls, const char *uri, struct MHD_Connection *mc)
{
	(void)cls;
	return http_request_begin(conn_of(mc), uri);
}

static enum MHD_Result on_request(void *cls, struct MHD_Connection *mc, const char *url,
				  const char *method, const char *version, const char *data,
				  size_t *size, void **con_cls)
{
	struct http_req *r = *con_cls;

	(void)cls;
	(void)mc;
	r->url = url;
	r->method = method;
	r->version = version;
	return http_request_step(r, data, size) ? MHD_YES : MHD_NO;
}

static void on_completed(void *cls, struct MHD_Connection *mc, void **con_cls,
			 enum MHD_RequestTerminationCode reason)
{
	struct http_conn *conn = conn_of(mc);

	(void)cls;
	if (conn && conn->req)
		http_request_end(conn->req, reason == MHD_REQUEST_TERMINATED_COMPLETED_OK);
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
	if (h->env->conf->gateway.tls_cert[0])
		fd = tls_proxy_detach(h->daemon->tls_proxy, sock, &tls, &in);
	else
		fd = fcntl(sock, F_DUPFD_CLOEXEC, 3);
	if (fd >= 0) {
		fcntl(fd, F_SETFL, O_NONBLOCK | fcntl(fd, F_GETFL));
		r->conn->upgraded(r, fd, tls, conn_of(mc)->address, &in);
	} else {
		metric_add(M_CONNECTIONS_REJECTED, 1);
	}
	buf_release(&in);
	MHD_upgrade_action(urh, MHD_UPGRADE_ACTION_CLOSE);
	/* MHD does not close its descriptor until the next MHD_run(). */
	h->daemon->run_again = true;
}

void http_upgrade(struct http_req *r, const char *accept, const char *protocol)
{
	struct MHD_Response *resp = MHD_create_response_for_upgrade(on_upgraded, r->conn->server);

	AN(resp);
	add_response_field(resp, MHD_HTTP_HEADER_UPGRADE, "websocket");
	add_response_field(resp, "Sec-WebSocket-Accept", accept);
	add_response_field(resp, "Sec-WebSocket-Protocol", protocol);
	r->status = MHD_HTTP_SWITCHING_PROTOCOLS;
	http_count_response(r, false);
	AN(MHD_queue_response(mc_of(r->conn), MHD_HTTP_SWITCHING_PROTOCOLS, resp) == MHD_YES);
	MHD_destroy_response(resp);
}

/* ---- event loop -------------------------------------------------------------------------- */

static void run_daemon(struct http *h)
{
	uint64_t ms, until_us = clock_us(h->env->io->clock) + RUN_MAX_US;

	do {
		h->daemon->run_again = false;
		MHD_run(h->daemon->mhd);
		if (MHD_get_timeout64(h->daemon->mhd, &ms) != MHD_YES) {
			h->daemon->deadline_ms = UINT64_MAX;
			return;
		}
		if (ms && !h->daemon->run_again) {
			h->daemon->deadline_ms = clock_ms(h->env->io->clock) + ms;
			return;
		}
	} while (clock_us(h->env->io->clock) < until_us);
	h->daemon->deadline_ms = clock_ms(h->env->io->clock);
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
	if (MHD_add_connection(h->daemon->mhd, fd, (const struct sockaddr *)client,
			       sizeof *client) != MHD_YES)
		metric_add(M_CONNECTIONS_REJECTED, 1);
	h->daemon->run_again = true;
}

int http_open(struct http **out, const struct http_env *env, struct err *e)
{
	struct http *h = xcalloc(1, sizeof *h);
	const union MHD_DaemonInfo *info;

	h->env = env;
	h->daemon = xcalloc(1, sizeof *h->daemon);
	h->daemon->deadline_ms = UINT64_MAX;
	/* With thread safety, the library reports an added connection only in its next run, so a
	 * burst of connections could exceed the limit. */
	h->daemon->mhd = MHD_start_daemon(
		MHD_USE_EPOLL | MHD_USE_NO_LISTEN_SOCKET | MHD_ALLOW_UPGRADE |
			MHD_ALLOW_SUSPEND_RESUME | MHD_USE_ERROR_LOG | MHD_USE_NO_THREAD_SAFETY,
		0, NULL, NULL, on_request, h, MHD_OPTION_EXTERNAL_LOGGER, on_log, h,
		MHD_OPTION_CLIENT_DISCIPLINE_LVL, 1, MHD_OPTION_URI_LOG_CALLBACK, on_target, h,
		MHD_OPTION_NOTIFY_COMPLETED, on_completed, h, MHD_OPTION_NOTIFY_CONNECTION,
		on_connection, h, MHD_OPTION_CONNECTION_LIMIT,
		(unsigned)h->env->conf->gateway.max_connections + IO_PROBE_SLOTS,
		MHD_OPTION_CONNECTION_TIMEOUT, (unsigned)MHD_IDLE_S,
		MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t)HTTP_CONN_MEMORY, MHD_OPTION_END);
	if (!h->daemon->mhd) {
		free(h->daemon);
		free(h);
		return err_set(e, ERR_IO,
			       "cannot start the HTTP server: libmicrohttpd failed to initialize");
	}
	info = MHD_get_daemon_info(h->daemon->mhd, MHD_DAEMON_INFO_EPOLL_FD);
	AN(info);
	AZ(uv_poll_init(h->env->io->loop, &h->daemon->poll, info->epoll_fd));
	h->daemon->poll.data = h;
	uv_poll_start(&h->daemon->poll, UV_READABLE, on_poll);
	h->daemon->tls_proxy = tls_proxy_new(env->io, add_connection, h);
	h->conns = http_conns_new(clock_ms(env->io->clock));
	h->routes = http_routes_new();
	h->budget = http_budget_new();
	h->metrics = http_metrics_new();
	*out = h;
	return 0;
}

void http_accept(struct http *h, int fd, const struct sockaddr_in6 *client, struct tls_ctx *tls)
{
	if (tls)
		tls_proxy_accept(h->daemon->tls_proxy, fd, client, tls);
	else
		add_connection(h, fd, client);
}

void http_flush(struct http *h)
{
	if (h->daemon->run_again)
		run_daemon(h);
}

uint64_t http_deadline_ms(const struct http *h)
{
	if (h->daemon->run_again)
		return 0;
	return min_u64(http_conns_deadline_ms(h), h->daemon->deadline_ms);
}

void http_tick(struct http *h, uint64_t now_ms)
{
	http_conns_tick(h, now_ms);
	if (h->daemon->deadline_ms <= now_ms)
		run_daemon(h);
	tls_proxy_tick(h->daemon->tls_proxy, now_ms);
}

static void on_closed(uv_handle_t *handle)
{
	struct http *h = handle->data;

	http_conns_free(h->conns);
	http_budget_free(h->budget);
	http_metrics_free(h->metrics);
	free(h->daemon);
	free(h);
}

void http_close(struct http *h)
{
	if (!h)
		return;
	/* MHD aborts if it is stopped with suspended connections, so resume them first. */
	http_conns_abort(h);
	MHD_run(h->daemon->mhd);
	/* uv_close() still uses the descriptor, which MHD_stop_daemon() closes. */
	uv_close((uv_handle_t *)&h->daemon->poll, on_closed);
	MHD_stop_daemon(h->daemon->mhd);
	tls_proxy_free(h->daemon->tls_proxy);
	http_routes_free(h->routes);
}
