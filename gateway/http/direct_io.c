/* Transfers large bodies directly on the socket, bypassing libmicrohttpd. The library moves
 * data in small blocks, each of which costs a copy and a loop iteration.
 *
 * An upload starts as a streamed body (stream.c). Once the library has delivered all bytes that
 * it had buffered, the connection is suspended, and the handler reads the rest from the socket.
 * The event loop polls the socket whenever it is empty. The library still expects the body and
 * would not send a response, so this file writes the response and ends the connection.
 *
 * For a download, this file writes the response header and the handler writes the body. The
 * connection then ends as well. */
#include "gateway/http/http_impl.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>

#define READ_LOW_WATER (16u << 10) /* bytes that must be readable before the poll fires */

void http_enable_direct_body(struct http_req *r,
			     void (*transfer)(struct http_req *r, uint64_t remaining))
{
	r->transfer = transfer;
}

bool http_direct_applies(struct http_req *r)
{
	return r->transfer && r->conn->fd >= 0 && !r->status &&
	       r->length >= r->received + HTTP_DIRECT_MIN;
}

bool http_direct_begin(struct http_req *r)
{
	bool rv = http_suspend(r);

	r->direct = true;
	r->remaining = r->length - r->received;
	r->transfer(r, r->remaining);
	return rv;
}

/* The header is small enough for an empty socket buffer to accept it in one write. */
static bool send_header(struct http_req *r)
{
	struct buf b = BUF_INIT;
	ssize_t n;

	http_serialize_response(r, &b);
	do
		n = send(http_socket(r), b.data, b.len, MSG_NOSIGNAL | MSG_DONTWAIT | MSG_MORE);
	while (n < 0 && errno == EINTR);
	n -= (ssize_t)b.len;
	buf_release(&b);
	return !n;
}

void http_reply_direct(struct http_req *r, unsigned status, const char *type, uint64_t len,
		       void (*transfer)(struct http_req *r, uint64_t remaining))
{
	AN(r->suspended && !r->status && !r->stream && len);
	r->status = status;
	r->type = type;
	r->fill_len = r->remaining = len;
	r->transfer = transfer;
	r->direct = r->queued = true;
	if (send_header(r))
		transfer(r, r->remaining);
	else
		http_resume(r);
}

int http_socket(const struct http_req *r)
{
	return r->conn->fd;
}

/* ---- waiting for the client -------------------------------------------------------------- */

static void on_closed(uv_handle_t *h)
{
	free(h);
}

void http_direct_free(struct http_req *r)
{
	if (r->poll)
		uv_close(r->poll, on_closed);
	r->poll = NULL;
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
	struct http_req *r = poll->data;
	struct http_conn *conn = r->conn;
	uint64_t now_ms = http_now_ms(r);

	(void)status; /* the next read or write reports the error */
	(void)events;
	uv_poll_stop(poll);
	r->timeout_ms = conn->deadline_ms > now_ms ? conn->deadline_ms - now_ms : 1;
	http_set_deadline(conn, UINT64_MAX);
	r->transfer(r, r->remaining);
}

/* Polls the socket. The client's timeout runs only during this wait. */
static void wait_for_socket(struct http_req *r)
{
	int low = r->remaining < READ_LOW_WATER ? (int)r->remaining : (int)READ_LOW_WATER;
	struct http_conn *conn = r->conn;
	uv_poll_t *poll = r->poll;

	/* Best effort: the option has no effect on the TLS proxy's socket pair. */
	setsockopt(conn->fd, SOL_SOCKET, SO_RCVLOWAT, &low, sizeof low);
	if (!poll) {
		poll = xcalloc(1, sizeof *poll);
		AZ(uv_poll_init(r->env->io->loop, poll, conn->fd));
		poll->data = r;
		r->poll = poll;
	}
	http_set_deadline(conn, http_now_ms(r) + r->timeout_ms);
	uv_poll_start(poll, r->status ? UV_WRITABLE : UV_READABLE, on_ready);
}

void http_transferred(struct http_req *r, uint64_t n, bool disconnected)
{
	AN(r->direct && n <= r->remaining);
	r->remaining -= n;
	r->timeout_ms += n * 1000 / HTTP_RATE_MIN;
	if (r->timeout_ms > IO_BODY_TIMEOUT_MS)
		r->timeout_ms = IO_BODY_TIMEOUT_MS;
	http_restart_latency(r);
	if (!r->remaining && !r->status)
		r->on_end(r);
	else if (disconnected || !r->remaining)
		http_resume(r);
	else
		wait_for_socket(r);
}

/* ---- completion -------------------------------------------------------------------------- */

/* The socket buffer is empty at this point, so a single write suffices for the response. */
void http_direct_end(struct http_req *r)
{
	struct http_conn *conn = r->conn;
	struct buf b = BUF_INIT;

	http_direct_free(r);
	if (r->status && !r->queued) {
		http_serialize_response(r, &b);
		while (send(conn->fd, b.data, b.len, MSG_NOSIGNAL | MSG_DONTWAIT) < 0 &&
		       errno == EINTR)
			;
		buf_release(&b);
	}
	r->queued = true;
	shutdown(conn->fd, SHUT_RDWR); /* the library sees EOF and closes the socket */
}
