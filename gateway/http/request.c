/* The life cycle of the gateway's HTTP connections and requests, on any transport (transport.h).
 *
 * A request passes through these steps:
 *
 *   1. http_request_begin() creates the request and saves the undecoded target.
 *   2. The first call of http_request_step() validates the header, finds the route and verifies the
 *      token (dispatch.c). A rejection closes the connection if a body would follow.
 *   3. Further calls collect the body, or stream it to the handler (stream.c, direct_io.c).
 *   4. The last call runs the handler. The connection is suspended until the handler responds.
 *
 * The scheduler may defer steps 2 and 4, in which case on_resume() runs them later. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "gateway/http/budget.h"
#include "gateway/http/dispatch.h"
#include "gateway/http/flow.h"
#include "gateway/http/parts.h"
#include "gateway/http/response.h"
#include "gateway/http/state.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#define KEEPALIVE_MS 75000	  /* between requests */
#define HEAP_BODY_MAX (32u << 10) /* see allocate_body() */
#define EOF_CHECK_MS 500	  /* see http_stream_check_eof() */
#define STEP_COST_US 20		  /* estimated time in the library per step of a request */
#define REQUEST_TIMER_MS 1	  /* resolution of http_set_timer() */
#define SWITCHING_PROTOCOLS 101
#define REQUEST_MAGIC 0x68747270u

struct http_conns {
	struct list list;
	uint32_t count;
	struct timer_wheel request_timers, conn_timers;
	bool closing;
};

struct open_request {
	struct http_req req;
	struct http_flow flow;
	uint32_t magic;
	uint64_t work_start_us; /* when the server last stopped waiting for the body or a timer */
	struct wheel_timer timer;
	void (*on_timer)(struct http_req *r);
};

static struct open_request *open_of(struct http_req *r)
{
	return container_of(r, struct open_request, req);
}

/* ---- connections ------------------------------------------------------------------------- */

static void on_resume(struct sched_conn *sc);

static void on_evict(struct sched_conn *sc)
{
	struct http_conn *conn = container_of(sc, struct http_conn, sched);

	conn->transport->shutdown(conn);
}

void http_set_deadline(struct http_conn *conn, uint64_t deadline_ms)
{
	struct http *h = conn->server;
	uint64_t check_ms = conn->req ? clock_ms(h->env->io->clock) + EOF_CHECK_MS : UINT64_MAX;

	conn->deadline_ms = deadline_ms;
	if (deadline_ms == UINT64_MAX)
		list_remove(&conn->timer.link);
	else
		timer_wheel_arm(&h->conns->conn_timers, &conn->timer,
				min_u64(deadline_ms, check_ms));
}

void http_conn_init(struct http_conn *conn, struct http *h, const struct http_transport *transport,
		    int fd, const struct sockaddr *peer)
{
	static const struct sched_ops sched_ops = { on_resume, on_evict };
	struct io_context *io = h->env->io;

	conn->server = h;
	conn->transport = transport;
	conn->fd = fd;
	conn->peer = ipaddr_from_sockaddr(peer);
	conn->address = sched_sockaddr_key(&io->sched, peer);
	sched_add(&io->sched, &conn->sched, &sched_ops, conn->address);
	list_init(&conn->timer.link);
	http_set_deadline(conn, clock_ms(io->clock) + IO_HEADER_TIMEOUT_MS);
	list_append(&h->conns->list, &conn->link);
	h->conns->count++;
	conn->in_probe_slot = io_is_full(io);
	io->n_unadmitted += conn->in_probe_slot;
	io_socket_opened(io);
}

void http_conn_release(struct http_conn *conn)
{
	struct http *h = conn->server;

	if (conn->req)
		http_request_end(conn->req, false);
	list_remove(&conn->link);
	list_remove(&conn->timer.link);
	sched_remove(&h->env->io->sched, &conn->sched);
	h->conns->count--;
	h->env->io->n_unadmitted -= conn->in_probe_slot;
	io_socket_closed(h->env->io);
}

bool http_client_disconnected(const struct http_req *r)
{
	return r->conn->transport->disconnected(r->conn);
}

/* ---- creating and freeing requests ------------------------------------------------------- */

struct http_req *http_request_begin(struct http_conn *conn, const char *target)
{
	struct open_request *open = xcalloc(1, sizeof *open);
	struct http_req *r = &open->req;

	conn->req = r;
	conn->close = conn->in_probe_slot;
	conn->upgraded = NULL;
	open->magic = REQUEST_MAGIC;
	list_init(&open->timer.link);
	r->env = conn->server->env;
	r->conn = conn;
	r->flow = &open->flow;
	r->target = xstrdup(target);
	r->start_us = open->work_start_us = clock_us(r->env->io->clock);
	r->response = http_response_new(r->env->io->rand);
	http_reservation_new(r);
	return r;
}

/* Allocates exactly what the buffer budget counts. Large bodies get their own mapping, because
 * they would fragment the heap, and the process would outgrow the budget. */
static bool allocate_body(struct http_req *r)
{
	size_t size = http_reserved_body(r) + 1;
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
	const char *error = r->status >= 500				  ? "server_error" :
			    completed || r->status == SWITCHING_PROTOCOLS ? NULL :
									    "aborted";

	TRACE_END(&r->span, SPAN_HTTP, .number = r->status,
		  .text = { r->is_head ? "HEAD" : r->route->method, r->route->path },
		  .error = error);
}

void http_request_end(struct http_req *r, bool completed)
{
	AN(open_of(r)->magic == REQUEST_MAGIC);
	r->conn->req = NULL;
	sched_set_buffered(&r->env->io->sched, &r->conn->sched, 0);
	http_set_deadline(r->conn, http_now_ms(r) + KEEPALIVE_MS);
	if (r->call)
		router_cancel(r->env->router, r->call);
	http_state_release(r);
	/* After direct I/O the connection is closed, which the library reports as an error. */
	end_span(r, completed || (r->flow->direct && r->status && !r->flow->remaining));
	http_direct_free(r);
	http_reservation_free(r);
	list_remove(&open_of(r)->timer.link);
	http_release_body(r);
	buf_release(&r->reply);
	http_response_free(r->response);
	free(r->target);
	open_of(r)->magic = 0;
	free(open_of(r));
}

/* ---- suspension -------------------------------------------------------------------------- */

bool http_suspend(struct http_req *r)
{
	struct http_conn *conn = r->conn;
	uint64_t now_ms = http_now_ms(r);

	/* The client's timeout is paused while the request is suspended. */
	r->flow->timeout_ms = IO_BODY_TIMEOUT_MS;
	if (r->flow->stream && conn->deadline_ms < now_ms + IO_BODY_TIMEOUT_MS)
		r->flow->timeout_ms = conn->deadline_ms > now_ms ? conn->deadline_ms - now_ms : 1;
	http_set_deadline(conn, UINT64_MAX);
	r->flow->suspended = true;
	conn->transport->suspend(conn);
	return true;
}

void http_resume(struct http_req *r)
{
	if (!r->flow->suspended)
		return;
	r->flow->suspended = false;
	if (r->flow->direct)
		http_direct_end(r);
	http_set_deadline(r->conn, http_now_ms(r) + r->flow->timeout_ms);
	r->conn->transport->resume(r->conn);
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

/* Runs the next step of the request: the check of its header, its authorization or its handler. */
static void run_step(struct http_req *r, struct http_conn *conn)
{
	sched_charge(&r->env->io->sched, STEP_COST_US);
	if (r->flow->authorized) {
		r->route->handle(r);
		return;
	}
	if (r->flow->checked) {
		r->env->authorize(r);
		return;
	}
	r->flow->checked = true;
	http_set_deadline(conn, http_now_ms(r) + IO_BODY_TIMEOUT_MS);
	http_process_header(r);
	if (!http_has_device(r))
		sched_assign(&r->env->io->sched, &conn->sched, conn->address);
	if (!r->status && r->route->body_max == HTTP_BODY_STREAM)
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

void http_schedule_handler(struct http_req *r)
{
	r->flow->authorized = true;
	if (r->env->io->sched.running) /* calls of sched_begin() do not nest */
		sched_defer(&r->env->io->sched, &r->conn->sched);
	else
		schedule_step(r, r->conn);
}

bool http_request_step(struct http_req *r, const char *data, size_t *size)
{
	struct http_conn *conn = r->conn;

	AN(open_of(r)->magic == REQUEST_MAGIC);
	if (conn->sched.evicted || (conn->server->conns->closing && !r->status))
		return false;
	if (r->flow->queued) {
		if (r->flow->direct &&
		    !r->flow->stream) /* http_reply_direct() has sent the response */
			return false;
		if (r->flow->direct) /* discard the body that follows an early response */
			*size = 0;
		return true;
	}
	if (!r->flow->checked && !r->status) {
		identify_address(r, conn);
		if (!schedule_step(r, conn))
			return http_suspend(r);
	}
	if (r->flow->stream)
		return http_stream_continue(r, data, size);
	if (!r->flow->body_started) {
		if (r->status && r->conn->close && http_delay_rejection(r))
			return http_suspend(r);
		r->flow->body_started = true;
		/* Responding before the body closes the connection, so wait unless that is
		 * intended. */
		return r->status && r->conn->close ? http_queue_response(r) : true;
	}
	if (*size) {
		/* The transport enforces Content-Length; this check is a safeguard. */
		if (!r->route || r->body.len + *size > http_reserved_body(r))
			return false;
		if (!r->body.data && !allocate_body(r))
			return false;
		buf_put(&r->body, data, *size);
		http_restart_latency(r);
		*size = 0;
		return true;
	}
	/* An upgrade is cheap, and cannot be queued on a suspended connection. */
	if (!r->status && r->conn->upgraded)
		r->route->handle(r);
	else if (!r->status)
		schedule_step(r, conn);
	if (r->status == SWITCHING_PROTOCOLS) {
		r->flow->queued = true;
		return true;
	}
	return r->status ? http_queue_response(r) : http_suspend(r);
}

bool http_queue_response(struct http_req *r)
{
	http_report_buffers(r);
	r->flow->queued = r->conn->transport->respond(r->conn);
	return r->flow->queued;
}

void http_restart_latency(struct http_req *r)
{
	open_of(r)->work_start_us = clock_us(r->env->io->clock);
}

uint64_t http_latency_us(const struct http_req *r)
{
	return clock_us(r->env->io->clock) - ((const struct open_request *)r)->work_start_us;
}

bool http_delay_rejection(struct http_req *r)
{
	uint64_t delay_ms = r->conn->server->conns->closing ? 0 : http_rejection_delay_ms(r);

	if (delay_ms)
		http_set_timer(r, delay_ms, http_resume);
	return delay_ms > 0;
}

/* ---- timers and shutdown ----------------------------------------------------------------- */

void http_set_timer(struct http_req *r, uint64_t ms, void (*on_timer)(struct http_req *))
{
	open_of(r)->on_timer = on_timer;
	timer_wheel_arm(&r->conn->server->conns->request_timers, &open_of(r)->timer,
			http_now_ms(r) + ms);
}

/* A drain makes all timers expire at once. */
static void run_request_timers(struct http *h, uint64_t now_ms)
{
	struct list due, *l;

	list_init(&due);
	timer_wheel_advance(&h->conns->request_timers, now_ms, &due);
	for (l = h->conns->list.next; h->env->io->draining && l != &h->conns->list; l = l->next) {
		struct http_req *r = container_of(l, struct http_conn, link)->req;
		struct list *timer = r ? &open_of(r)->timer.link : NULL;

		if (timer && !list_empty(timer)) {
			list_remove(timer);
			list_append(&due, timer);
		}
	}
	while ((l = list_pop(&due))) {
		struct http_req *r = &container_of(l, struct open_request, timer.link)->req;

		http_restart_latency(r);
		open_of(r)->on_timer(r);
	}
}

static void run_conn_timers(struct http *h, uint64_t now_ms)
{
	struct list due, *l;

	list_init(&due);
	timer_wheel_advance(&h->conns->conn_timers, now_ms, &due);
	while ((l = list_pop(&due))) {
		struct http_conn *conn = container_of(l, struct http_conn, timer.link);

		if (conn->deadline_ms <= now_ms) {
			conn->transport->shutdown(conn);
			continue;
		}
		if (conn->req)
			http_stream_check_eof(conn->req);
		http_set_deadline(conn, conn->deadline_ms);
	}
}

static void close_idle_connections(struct http *h)
{
	LIST_FOREACH(l, &h->conns->list) {
		struct http_conn *conn = container_of(l, struct http_conn, link);

		if (!conn->req)
			conn->transport->shutdown(conn);
	}
}

uint32_t http_connections(const struct http *h)
{
	return h->conns->count;
}

uint64_t http_conns_deadline_ms(const struct http *h)
{
	return timer_wheel_deadline_ms(&h->conns->request_timers);
}

void http_conns_tick(struct http *h, uint64_t now_ms)
{
	run_request_timers(h, now_ms);
	run_conn_timers(h, now_ms);
	if (h->env->io->draining)
		close_idle_connections(h);
}

void http_conns_abort(struct http *h)
{
	LIST_FOREACH(l, &h->conns->list) {
		struct http_req *r = container_of(l, struct http_conn, link)->req;

		if (!r || !r->flow->suspended)
			continue;
		sched_cancel(&r->conn->sched);
		if (r->call)
			router_cancel(h->env->router, r->call);
		r->call = NULL;
		r->conn->close = r->flow->aborted = true;
		if (r->status) /* the response has already started */
			http_resume(r);
		else
			http_problem(r, 503, "draining", "The server is shutting down", NULL);
	}
	h->conns->closing = true;
}

struct http_conns *http_conns_new(uint64_t now_ms)
{
	struct http_conns *conns = xcalloc(1, sizeof *conns);

	list_init(&conns->list);
	timer_wheel_init(&conns->request_timers, REQUEST_TIMER_MS, now_ms);
	timer_wheel_init(&conns->conn_timers, IO_TIMER_MS, now_ms);
	return conns;
}

void http_conns_free(struct http_conns *conns)
{
	free(conns);
}
