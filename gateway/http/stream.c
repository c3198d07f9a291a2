/* Streams the gateway's HTTP bodies that are too large to buffer. A request has three states:
 *
 *   STREAM_HEADER    The handler decides whether to accept the body. Nothing is read meanwhile,
 *                    and "100 Continue" is not sent.
 *   STREAM_BODY      on_data() receives the body. If it consumes only a part, the connection is
 *                    suspended, and TCP flow control slows the client down.
 *   STREAM_COMPLETE  on_end() has been called.
 *
 * Each transferred byte extends the client's deadline by 1/HTTP_RATE_MIN seconds, up to
 * IO_BODY_TIMEOUT_MS from now. Time spent waiting for the server does not count. */
#include "base/assert.h"
#include "base/minmax.h"
#include "gateway/http/budget.h"
#include "gateway/http/flow.h"

#define DISCARD_MAX (256u << 10) /* largest body that is read to its end after an early response */

static void extend_deadline(struct http_req *r, size_t n)
{
	struct http_conn *conn = r->conn;
	uint64_t max_ms = http_now_ms(r) + IO_BODY_TIMEOUT_MS;

	http_set_deadline(conn,
			  min_u64(conn->deadline_ms + (uint64_t)n * 1000 / HTTP_RATE_MIN, max_ms));
}

/* ---- request bodies ---------------------------------------------------------------------- */

void http_stream_body(struct http_req *r,
		      size_t (*on_data)(struct http_req *r, const void *p, size_t n),
		      void (*on_end)(struct http_req *r))
{
	AN(r->flow->stream == STREAM_HEADER && !r->flow->on_data && !r->status);
	r->flow->on_data = on_data;
	r->flow->on_end = on_end;
	http_reserve_block(r, HTTP_BLOCK);
	http_resume(r);
}

void http_stream_resume(struct http_req *r)
{
	http_resume(r);
}

static bool await_handler(struct http_req *r)
{
	if (r->status && r->length) {
		r->conn->close = true;
		return http_delay_rejection(r) ? http_suspend(r) : http_queue_response(r);
	}
	/* For a request without a body, responding in the next call keeps the connection open. */
	if (!r->status && !r->flow->on_data)
		return http_suspend(r);
	r->flow->stream = STREAM_BODY;
	return true;
}

static bool consume_body(struct http_req *r, const char *data, size_t *size)
{
	size_t n = r->status ? 0 : r->flow->on_data(r, data, *size);

	if (r->status) { /* the library accepts no response until the body has ended */
		r->conn->close = true;
		*size = 0;
		return r->length > DISCARD_MAX ? false : true;
	}
	extend_deadline(r, n);
	r->flow->received += n;
	*size -= n;
	if (!*size && http_direct_applies(r))
		return http_direct_begin(r);
	return *size ? http_suspend(r) : true;
}

void http_stream_begin(struct http_req *r)
{
	r->flow->stream = STREAM_HEADER;
	r->route->handle(r);
}

bool http_stream_continue(struct http_req *r, const char *data, size_t *size)
{
	if (r->flow->stream == STREAM_HEADER)
		return await_handler(r);
	if (*size)
		return consume_body(r, data, size);
	if (!r->status && r->flow->stream == STREAM_BODY) {
		r->flow->stream = STREAM_COMPLETE;
		http_restart_latency(r);
		r->flow->on_end(r);
	}
	return r->status ? http_queue_response(r) : http_suspend(r);
}

/* The library misses an EOF that arrives together with the last bytes, because it treats a
 * short read as an empty socket. Without this check, a retried upload would find the lock of
 * the disconnected one still held. */
void http_stream_check_eof(struct http_req *r)
{
	if (r->flow->stream == STREAM_BODY && !r->flow->suspended && http_client_disconnected(r))
		r->conn->transport->shutdown(r->conn);
}

/* ---- response bodies --------------------------------------------------------------------- */

void http_reply_stream(struct http_req *r, unsigned status, const char *type, uint64_t len,
		       ssize_t (*fill)(struct http_req *r, uint64_t offset, void *out, size_t n))
{
	r->flow->fill = fill;
	r->flow->fill_len = len;
	http_reserve_block(r, HTTP_SMALL_BLOCK);
	http_reply(r, status, type);
}

bool http_response_is_streamed(const struct http_req *r)
{
	return r->flow->fill;
}

uint64_t http_response_length(const struct http_req *r)
{
	return r->flow->fill_len ? r->flow->fill_len : r->reply.len;
}

ssize_t http_response_read(struct http_req *r, uint64_t offset, void *out, size_t n)
{
	ssize_t filled = r->flow->aborted ? -1 : r->flow->fill(r, offset, out, n);

	r->flow->stream = STREAM_COMPLETE;
	if (filled > 0)
		extend_deadline(r, (size_t)filled);
	else if (!filled)
		http_suspend(r);
	return filled;
}
