/* Validates the first request header of a connection. Plaintext sockets are inspected with
 * MSG_PEEK, which leaves the bytes for libmicrohttpd. For TLS, the proxy passes the decrypted
 * bytes to peek_reject(). */
#include "gateway/http/peek.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "gateway/http/header_check.h"
#include "gateway/http/http_impl.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PEEK_LINGER_MS 2000 /* time for a rejected client to read the response */

struct peek_queue {
	struct io_context *io;
	io_accept_cb *next;
	void *arg;
	struct list peeks, rejected; /* each has one timeout, and so is sorted by deadline */
};

struct peek {
	struct list link;
	struct peek_queue *queue;
	struct sched_conn sched; /* so that silent connections can be evicted */
	int fd;
	bool rejected;
	uint64_t deadline_ms;
	struct sockaddr_in6 addr;
	uv_poll_t poll;
};

/* ---- the error response ------------------------------------------------------------------ */

static const char *reason_phrase(unsigned status)
{
	return status == 431 ? "Request Header Fields Too Large" :
	       status == 505 ? "HTTP Version Not Supported" :
			       "Bad Request";
}

static void put_error_response(struct io_context *io, bool tls, const char *p, size_t n,
			       unsigned status, const char *reason, struct buf *out)
{
	struct buf body = BUF_INIT;
	uint64_t id = rand_u64(io->rand);

	http_count_unrouted(status);
	buf_printf(&body,
		   "{\"type\":\"/problems/bad-request\",\"title\":\"Malformed request "
		   "header\","
		   "\"status\":%u,\"detail\":\"%s\",\"instance\":\"%016" PRIx64 "\"}",
		   status, reason, id);
	buf_printf(out, "HTTP/1.1 %u %s\r\nConnection: close\r\n", status, reason_phrase(status));
	http_put_date(out, clock_wall_ms(io->clock));
	buf_printf(out,
		   "Content-Type: application/problem+json\r\n"
		   "Content-Length: %zu\r\nCache-Control: no-store\r\n"
		   "X-Content-Type-Options: nosniff\r\n"
		   "X-Request-Id: %016" PRIx64 "\r\n",
		   body.len, id);
	if (tls)
		buf_puts(out, "Strict-Transport-Security: max-age=31536000\r\n");
	buf_puts(out, "\r\n");
	if (n < 5 || memcmp(p, "HEAD ", 5) != 0)
		buf_put(out, body.data, body.len);
	buf_release(&body);
}

bool peek_reject(struct io_context *io, bool tls, const void *p, size_t n, struct buf *out)
{
	unsigned status;
	const char *reason;

	if (header_check_raw(p, n, &status, &reason) != HEADER_INVALID)
		return false;
	put_error_response(io, tls, p, n, status, reason, out);
	return true;
}

/* ---- plaintext sockets ------------------------------------------------------------------- */

static void on_closed(uv_handle_t *h)
{
	free(h->data);
}

/* Also closes the socket, unless the caller has taken it and set peek->fd to -1. */
static void close_peek(struct peek *peek)
{
	list_remove(&peek->link);
	sched_remove(&peek->queue->io->sched, &peek->sched);
	uv_poll_stop(&peek->poll);
	uv_close((uv_handle_t *)&peek->poll, on_closed);
	io_socket_closed(peek->queue->io);
	if (peek->fd >= 0)
		close(peek->fd);
	peek->fd = -1;
}

static void forward_socket(struct peek *peek)
{
	int fd = peek->fd;

	peek->fd = -1;
	close_peek(peek);
	peek->queue->next(peek->queue->arg, fd, &peek->addr);
}

/* Sends the response and half-closes. close() with unread input would send a reset and could
 * discard the response. */
static void reject_socket(struct peek *peek, const struct buf *response)
{
	peek->rejected = true;
	list_remove(&peek->link);
	list_append(&peek->queue->rejected, &peek->link);
	peek->deadline_ms = clock_ms(peek->queue->io->clock) + PEEK_LINGER_MS;
	/* The response is small enough for a single write. */
	if (send(peek->fd, response->data, response->len, MSG_NOSIGNAL) < 0 ||
	    shutdown(peek->fd, SHUT_WR))
		close_peek(peek);
}

static void on_first_bytes(struct peek *peek)
{
	struct peek_queue *queue = peek->queue;
	struct buf response = BUF_INIT;
	ssize_t n = recv(peek->fd, queue->io->read_buf, IO_READ_MAX, MSG_PEEK);

	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	if (n <= 0)
		close_peek(peek);
	else if (peek_reject(queue->io, false, queue->io->read_buf, (size_t)n, &response))
		reject_socket(peek, &response);
	else
		forward_socket(peek);
	buf_release(&response);
}

static void on_poll(uv_poll_t *p, int status, int events)
{
	struct peek *peek = p->data;
	ssize_t n;

	(void)events;
	if (status < 0) {
		close_peek(peek);
		return;
	}
	if (!peek->rejected) {
		on_first_bytes(peek);
		return;
	}
	n = recv(peek->fd, peek->queue->io->read_buf, IO_READ_MAX, 0);
	if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
		close_peek(peek);
}

static void on_evict(struct sched_conn *sc)
{
	close_peek(container_of(sc, struct peek, sched));
}

static const struct sched_ops peek_sched_ops = { .evict = on_evict };

struct peek_queue *peek_queue_new(struct io_context *io, io_accept_cb *next, void *arg)
{
	struct peek_queue *queue = xmalloc(sizeof *queue);

	*queue = (struct peek_queue){ .io = io, .next = next, .arg = arg };
	list_init(&queue->peeks);
	list_init(&queue->rejected);
	return queue;
}

void peek_accept(struct peek_queue *queue, int fd, const struct sockaddr_in6 *client)
{
	struct peek *peek = xcalloc(1, sizeof *peek);

	peek->addr = *client;
	peek->queue = queue;
	peek->fd = fd;
	peek->deadline_ms = clock_ms(queue->io->clock) + IO_HEADER_TIMEOUT_MS;
	list_append(&queue->peeks, &peek->link);
	sched_add(&queue->io->sched, &peek->sched, &peek_sched_ops,
		  sched_sockaddr_key(&queue->io->sched, (const struct sockaddr *)client));
	io_socket_opened(queue->io);
	AZ(uv_poll_init(queue->io->loop, &peek->poll, fd));
	peek->poll.data = peek;
	uv_poll_start(&peek->poll, UV_READABLE, on_poll);
}

static void close_expired(struct list *peeks, uint64_t now_ms)
{
	LIST_FOREACH_SAFE(l, peeks) {
		struct peek *peek = container_of(l, struct peek, link);

		if (peek->deadline_ms > now_ms)
			break;
		close_peek(peek);
	}
}

void peek_tick(struct peek_queue *queue, uint64_t now_ms)
{
	close_expired(&queue->peeks, queue->io->draining ? UINT64_MAX : now_ms);
	close_expired(&queue->rejected, now_ms);
}

void peek_queue_free(struct peek_queue *queue)
{
	close_expired(&queue->peeks, UINT64_MAX);
	close_expired(&queue->rejected, UINT64_MAX);
	free(queue);
}
