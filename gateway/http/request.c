/* The life cycle of connections and requests, whatever their transport (transport.h).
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
#include "gateway/http/http_impl.h"
#include "gateway/http/state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#define KEEPALIVE_MS 75000	  /* between requests */
#define HEAP_BODY_MAX (32u << 10) /* see allocate_body() */
#define EOF_CHECK_MS 500	  /* see http_stream_check_eof() */
#define STEP_COST_US 20		  /* estimated time in the library per step of a request */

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
		timer_wheel_arm(&h->conn_timers, &conn->timer, min_u64(deadline_ms, check_ms));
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
	list_append(&h->conns, &conn->link);
	h->n_conns++;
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
	h->n_conns--;
	io_socket_closed(h->env->io);
}

bool http_client_disconnected(const struct http_req *r)
{
	return r->conn->transport->disconnected(r->conn);
}

/* ---- creating and freeing requests ------------------------------------------------------- */

struct http_req *http_request_begin(struct http_conn *conn, const char *target)
{
	struct http *h = conn->server;
	struct http_req *r = xcalloc(1, sizeof *r);

	conn->req = r;
	r->magic = HTTP_REQ_MAGIC;
	r->server = h;
	r->env = h->env;
	r->conn = conn;
	r->target = xstrdup(target);
	r->target_len = strlen(target);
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

void http_request_end(struct http_req *r, bool completed)
{
	AN(r->magic == HTTP_REQ_MAGIC);
	r->conn->req = NULL;
	sched_set_buffered(&r->env->io->sched, &r->conn->sched, 0);
	http_set_deadline(r->conn, http_now_ms(r) + KEEPALIVE_MS);
	if (r->call)
		router_cancel(r->env->router, r->call);
	http_state_release(r);
	/* After direct I/O the connection is closed, which the library reports as an error. */
	end_span(r, completed || (r->direct && r->status && !r->remaining));
	http_direct_free(r);
	http_release_budget(r);
	list_remove(&r->link);
	list_remove(&r->timer.link);
	http_release_body(r);
	buf_release(&r->reply);
	buf_release(&r->headers);
	free(r->target);
	r->magic = 0;
	free(r);
}

/* ---- suspension -------------------------------------------------------------------------- */

bool http_suspend(struct http_req *r)
{
	struct http_conn *conn = r->conn;
	uint64_t now_ms = http_now_ms(r);

	/* The client's timeout is paused while the request is suspended. */
	r->timeout_ms = IO_BODY_TIMEOUT_MS;
	if (r->stream && conn->deadline_ms < now_ms + IO_BODY_TIMEOUT_MS)
		r->timeout_ms = conn->deadline_ms > now_ms ? conn->deadline_ms - now_ms : 1;
	http_set_deadline(conn, UINT64_MAX);
	r->suspended = true;
	conn->transport->suspend(conn);
	return true;
}

void http_resume(struct http_req *r)
{
	if (!r->suspended)
		return;
	r->suspended = false;
	if (r->direct)
		http_direct_end(r);
	http_set_deadline(r->conn, http_now_ms(r) + r->timeout_ms);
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

/* Runs the next step of the request: first the check of its header, then its handler. */
static void run_step(struct http_req *r, struct http_conn *conn)
{
	sched_charge(&r->env->io->sched, STEP_COST_US);
	if (r->checked) {
		r->env->authorize(r);
		return;
	}
	r->checked = true;
	http_set_deadline(conn, http_now_ms(r) + IO_BODY_TIMEOUT_MS);
	http_process_header(r, r->url, r->method, r->version);
	if (!r->usage)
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

bool http_request_step(struct http_req *r, const char *data, size_t *size)
{
	struct http_conn *conn = r->conn;

	AN(r->magic == HTTP_REQ_MAGIC);
	if (conn->sched.evicted || (conn->server->closing && !r->status))
		return false;
	if (r->queued) {
		if (r->direct && !r->stream) /* http_reply_direct() has sent the response */
			return false;
		if (r->direct) /* discard the body that follows an early response */
			*size = 0;
		return true;
	}
	if (!r->checked && !r->status) {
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
		return r->status && r->close ? http_queue_response(r) : true;
	}
	if (*size) {
		/* The transport enforces Content-Length; this check is a safeguard. */
		if (!r->route || r->body.len + *size > r->reserved)
			return false;
		if (!r->body.data && !allocate_body(r))
			return false;
		buf_put(&r->body, data, *size);
		http_restart_latency(r);
		*size = 0;
		return true;
	}
	/* An upgrade is cheap, and cannot be queued on a suspended connection. */
	if (!r->status && r->upgraded)
		r->route->handle(r);
	else if (!r->status)
		schedule_step(r, conn);
	if (r->upgrade)
		return true;
	return r->status ? http_queue_response(r) : http_suspend(r);
}
