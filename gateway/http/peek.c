/* A look at the first head of a connection before the HTTP parser gets it: what the
 * parser refuses itself it refuses in HTML, and everything else here speaks
 * problem+json.
 *
 *	plain: the bytes are looked at in the socket (MSG_PEEK) and stay there
 *	TLS:   the bridge has them and asks peek_reject()
 *
 * One look, when the first bytes are here.  A head that comes in pieces goes to the
 * parser, as do later requests of the connection: they are refused there, with the
 * same status. */
#include "gateway/http/peek.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/metric.h"
#include "gateway/http/header_check.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define PEEK_LINGER_MS 2000 /* who was refused may read why until then */

struct peek_queue {
	struct io_context *io;
	io_accept_cb *next;
	void *arg;
	struct list peeks;
};

struct peek {
	struct list link;
	struct peek_queue *queue;
	struct sched_conn sched; /* so that silent connections can be evicted */
	int fd;
	bool refused;
	uint64_t deadline_ms;
	struct sockaddr_in6 addr;
	uv_poll_t poll;
};

/* ---- the refusal -------------------------------------------------------------- */

static void put_date(struct buf *out, uint64_t wall_ms)
{
	time_t t = (time_t)(wall_ms / 1000);
	char text[64];
	struct tm tm;

	gmtime_r(&t, &tm);
	strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", &tm);
	buf_printf(out, "Date: %s\r\n", text);
}

static const char *phrase(unsigned status)
{
	return status == 431 ? "Request Header Fields Too Large" :
	       status == 505 ? "HTTP Version Not Supported" :
			       "Bad Request";
}

static void put_refusal(struct io_context *io, bool tls, const char *p, size_t n, unsigned status,
			const char *why, struct buf *out)
{
	struct buf body = BUF_INIT;
	uint64_t id = rand_u64(io->rand);
	char label[8];

	snprintf(label, sizeof label, "%u", status);
	metric_add_label(M_HTTP_REQUESTS, label, 1);
	buf_printf(&body,
		   "{\"type\":\"/problems/bad-request\",\"title\":\"Malformed "
		   "request head\",\"status\":%u,\"detail\":\"%s\","
		   "\"instance\":\"%016" PRIx64 "\"}",
		   status, why, id);
	buf_printf(out, "HTTP/1.1 %u %s\r\nConnection: close\r\n", status, phrase(status));
	put_date(out, clock_wall_ms(io->clock));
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
	const char *why;

	if (head_look(p, n, &status, &why) != HEAD_BAD)
		return false;
	put_refusal(io, tls, p, n, status, why, out);
	return true;
}

/* ---- plain sockets -------------------------------------------------------------- */

static void on_closed(uv_handle_t *h)
{
	free(h->data);
}

/* The descriptor goes on elsewhere, if it is not -1 by now. */
static void peek_end(struct peek *k)
{
	list_remove(&k->link);
	sched_remove(&k->queue->io->sched, &k->sched);
	uv_poll_stop(&k->poll);
	uv_close((uv_handle_t *)&k->poll, on_closed);
	io_socket_closed(k->queue->io);
	if (k->fd >= 0)
		close(k->fd);
	k->fd = -1;
}

static void hand_over(struct peek *k)
{
	int fd = k->fd;

	k->fd = -1;
	peek_end(k);
	k->queue->next(k->queue->arg, fd, &k->addr);
}

/* A socket that is closed with unread bytes would take the answer along. */
static void refuse(struct peek *k, const struct buf *answer)
{
	k->refused = true;
	k->deadline_ms = clock_ms(k->queue->io->clock) + PEEK_LINGER_MS;
	/* An empty socket takes so little whole. */
	if (send(k->fd, answer->data, answer->len, MSG_NOSIGNAL) < 0 || shutdown(k->fd, SHUT_WR))
		peek_end(k);
}

static void on_first(struct peek *k)
{
	struct peek_queue *queue = k->queue;
	struct buf answer = BUF_INIT;
	ssize_t n = recv(k->fd, queue->io->read_buf, IO_READ_MAX, MSG_PEEK);

	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	if (n <= 0)
		peek_end(k);
	else if (peek_reject(queue->io, false, queue->io->read_buf, (size_t)n, &answer))
		refuse(k, &answer);
	else
		hand_over(k);
	buf_release(&answer);
}

static void on_poll(uv_poll_t *p, int status, int events)
{
	struct peek *k = p->data;
	ssize_t n;

	(void)events;
	if (status < 0) {
		peek_end(k);
		return;
	}
	if (!k->refused) {
		on_first(k);
		return;
	}
	n = recv(k->fd, k->queue->io->read_buf, IO_READ_MAX, 0);
	if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
		peek_end(k);
}

static void on_evict(struct sched_conn *sc)
{
	peek_end(container_of(sc, struct peek, sched));
}

static const struct sched_ops peek_sched_ops = { .evict = on_evict };

struct peek_queue *peek_queue_new(struct io_context *io, io_accept_cb *next, void *arg)
{
	struct peek_queue *queue = xmalloc(sizeof *queue);

	*queue = (struct peek_queue){ .io = io, .next = next, .arg = arg };
	list_init(&queue->peeks);
	return queue;
}

void peek_accept(struct peek_queue *queue, int fd, const struct sockaddr_in6 *client)
{
	struct peek *k = xcalloc(1, sizeof *k);

	k->addr = *client;
	k->queue = queue;
	k->fd = fd;
	k->deadline_ms = clock_ms(queue->io->clock) + IO_HEADER_TIMEOUT_MS;
	list_append(&queue->peeks, &k->link);
	sched_add(&queue->io->sched, &k->sched, &peek_sched_ops,
		  sched_sockaddr_key(&queue->io->sched, (const struct sockaddr *)client));
	io_socket_opened(queue->io);
	AZ(uv_poll_init(queue->io->loop, &k->poll, fd));
	k->poll.data = k;
	uv_poll_start(&k->poll, UV_READABLE, on_poll);
}

void peek_tick(struct peek_queue *queue, uint64_t now_ms)
{
	LIST_FOREACH_SAFE(l, &queue->peeks) {
		struct peek *k = container_of(l, struct peek, link);

		if (k->deadline_ms <= now_ms || (queue->io->draining && !k->refused))
			peek_end(k);
	}
}

void peek_queue_free(struct peek_queue *queue)
{
	while (!list_empty(&queue->peeks))
		peek_end(container_of(queue->peeks.next, struct peek, link));
	free(queue);
}
