/* Transfers the gateway's large HTTP bodies directly on the socket, bypassing libmicrohttpd. The
 * library moves data in small blocks, each of which costs a copy and a loop iteration.
 *
 * An upload starts as a streamed body (stream.c). Once the library has delivered all bytes that
 * it had buffered, the connection is suspended, and the handler reads the rest from the socket.
 * The event loop polls the socket whenever it is empty. The library still expects the body and
 * would not send a response, so this file writes the response and ends the connection.
 *
 * For a download, this file writes the response header and the handler writes the body. The
 * connection then ends as well. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/timestamp.h"
#include "gateway/http/flow.h"
#include "gateway/http/response.h"

#include <errno.h>
#include <inttypes.h>
#include <microhttpd.h>
#include <stdlib.h>
#include <sys/socket.h>

#define READ_LOW_WATER (16u << 10) /* bytes that must be readable before the poll fires */

void http_enable_direct_body(struct http_req *r,
			     void (*transfer)(struct http_req *r, uint64_t remaining))
{
	r->flow->transfer = transfer;
}

bool http_direct_applies(struct http_req *r)
{
	return r->flow->transfer && r->conn->fd >= 0 && !r->status &&
	       r->length >= r->flow->received + HTTP_DIRECT_MIN;
}

bool http_direct_begin(struct http_req *r)
{
	bool rv = http_suspend(r);

	r->flow->direct = true;
	r->flow->remaining = r->length - r->flow->received;
	r->flow->transfer(r, r->flow->remaining);
	return rv;
}

static void put_field(void *out, const char *name, const char *value)
{
	buf_printf(out, "%s: %s\r\n", name, value);
}

/* The library normally adds Date (RFC 9110 section 6.6.1) and Content-Length while sending, so
 * they are added explicitly here. */
static void serialize_response(struct http_req *r, struct buf *out)
{
	char date[TIMESTAMP_SIZE];

	r->conn->close = true;
	buf_printf(out, "HTTP/1.1 %u %s\r\n", r->status, MHD_get_reason_phrase_for(r->status));
	buf_printf(out, "Date: %s\r\n", timestamp_format_http(date, http_wall_ms(r)));
	http_response_fields(r, put_field, out);
	if (r->status != 204) /* a 204 response must not have a Content-Length */
		buf_printf(out, "Content-Length: %" PRIu64 "\r\n", http_response_length(r));
	buf_puts(out, "\r\n");
	buf_put(out, r->reply.data, r->reply.len);
}

/* The header is small enough for an empty socket buffer to accept it in one write. */
static bool send_header(struct http_req *r)
{
	struct buf b = BUF_INIT;
	ssize_t n;

	serialize_response(r, &b);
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
	AN(r->flow->suspended && !r->status && !r->flow->stream && len);
	http_set_status(r, status, type);
	r->flow->fill_len = r->flow->remaining = len;
	r->flow->transfer = transfer;
	r->flow->direct = r->flow->queued = true;
	if (send_header(r))
		transfer(r, r->flow->remaining);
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
	if (r->flow->poll)
		uv_close((uv_handle_t *)r->flow->poll, on_closed);
	r->flow->poll = NULL;
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
	struct http_req *r = poll->data;
	struct http_conn *conn = r->conn;
	uint64_t now_ms = http_now_ms(r);

	(void)status; /* the next read or write reports the error */
	(void)events;
	uv_poll_stop(poll);
	r->flow->timeout_ms = conn->deadline_ms > now_ms ? conn->deadline_ms - now_ms : 1;
	http_set_deadline(conn, UINT64_MAX);
	r->flow->transfer(r, r->flow->remaining);
}

/* Polls the socket. The client's timeout runs only during this wait. */
static void wait_for_socket(struct http_req *r)
{
	int low = r->flow->remaining < READ_LOW_WATER ? (int)r->flow->remaining :
							(int)READ_LOW_WATER;
	struct http_conn *conn = r->conn;
	uv_poll_t *poll = r->flow->poll;

	/* Best effort: the option has no effect on the TLS proxy's socket pair. */
	setsockopt(conn->fd, SOL_SOCKET, SO_RCVLOWAT, &low, sizeof low);
	if (!poll) {
		poll = xcalloc(1, sizeof *poll);
		AZ(uv_poll_init(r->env->io->loop, poll, conn->fd));
		poll->data = r;
		r->flow->poll = poll;
	}
	http_set_deadline(conn, http_now_ms(r) + r->flow->timeout_ms);
	uv_poll_start(poll, r->status ? UV_WRITABLE : UV_READABLE, on_ready);
}

void http_transferred(struct http_req *r, uint64_t n, bool disconnected)
{
	AN(r->flow->direct && n <= r->flow->remaining);
	r->flow->remaining -= n;
	r->flow->timeout_ms += n * 1000 / HTTP_RATE_MIN;
	if (r->flow->timeout_ms > IO_BODY_TIMEOUT_MS)
		r->flow->timeout_ms = IO_BODY_TIMEOUT_MS;
	http_restart_latency(r);
	if (!r->flow->remaining && !r->status)
		r->flow->on_end(r);
	else if (disconnected || !r->flow->remaining)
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
	if (r->status && !r->flow->queued) {
		serialize_response(r, &b);
		while (send(conn->fd, b.data, b.len, MSG_NOSIGNAL | MSG_DONTWAIT) < 0 &&
		       errno == EINTR)
			;
		buf_release(&b);
	}
	r->flow->queued = true;
	shutdown(conn->fd, SHUT_RDWR); /* the library sees EOF and closes the socket */
}
