/* The TLS handshakes of the admin port. handshake.h describes their limits. */
#include "base/alloc.h"
#include "base/list.h"
#include "base/server/logf.h"
#include "gateway/admin/handshake.h"
#include "gateway/net/listen.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PAUSE_FACTOR 4	/* the pause after a step, as a multiple of the step's duration */
#define PAUSE_MAX_MS 20 /* a step can seem long only because the process was descheduled */
#define STEP_BYTES 4096

struct handshake {
	struct list link;	/* admin_acceptor->pending */
	struct list ready_link; /* admin_acceptor->ready */
	struct admin_acceptor *acceptor;
	uv_poll_t poll;
	int fd;
	struct tls *tls;
	struct in6_addr client;
	uint8_t key[8]; /* admit_key() of `client` */
	uint64_t deadline_ms;
	size_t received;
};

struct admin_acceptor {
	struct io_context io;
	struct admit admit;
	struct listener *listener;
	struct tls_ctx *tls;
	struct list pending; /* oldest first */
	struct list ready;   /* those with input, in the order of their turns */
	unsigned n_pending;
	uv_timer_t turn; /* runs the next step, or measures the pause after the last one */
	uint64_t next_log_ms;
	admin_accept_cb *cb;
	void *arg;
};

void admin_acceptor_log_rejection(struct admin_acceptor *a, const struct in6_addr *client,
				  const char *reason)
{
	char text[INET6_ADDRSTRLEN];

	if (uv_now(a->io.loop) < a->next_log_ms)
		return;
	a->next_log_ms = uv_now(a->io.loop) + 1000;
	if (IN6_IS_ADDR_V4MAPPED(client))
		uv_inet_ntop(AF_INET, client->s6_addr + 12, text, sizeof text);
	else
		uv_inet_ntop(AF_INET6, client, text, sizeof text);
	log_event(LOG_WARN, "admin_rejected", "address=%s reason=%s", text, log_quote(reason));
}

static void free_handle_data(uv_handle_t *handle)
{
	free(handle->data);
}

/* Releases everything except the socket and the TLS state. */
static void detach(struct handshake *h)
{
	list_remove(&h->link);
	list_remove(&h->ready_link);
	h->acceptor->n_pending--;
	uv_close((uv_handle_t *)&h->poll, free_handle_data);
}

/* Logs `reason` unless it is NULL. */
static void abort_handshake(struct handshake *h, const char *reason)
{
	if (reason)
		admin_acceptor_log_rejection(h->acceptor, &h->client, reason);
	detach(h);
	tls_free(h->tls);
	close(h->fd);
}

static void on_readable(uv_poll_t *poll, int status, int events);

static void run_step(struct handshake *h)
{
	struct buf plain = BUF_INIT, out = BUF_INIT;
	uint8_t bytes[STEP_BYTES];
	ssize_t n = recv(h->fd, bytes, sizeof bytes, 0);
	struct err e;
	int rv = 0;

	if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR)) {
		abort_handshake(h, NULL); /* TCP health checks do this */
		return;
	}
	if (n > 0) {
		h->received += (size_t)n;
		rv = tls_feed(h->tls, bytes, (size_t)n, &plain, &out, &e);
	}
	/* The server's handshake messages fit into the buffer of a new socket. */
	if (out.len && send(h->fd, out.data, out.len, MSG_NOSIGNAL) != (ssize_t)out.len && !rv)
		rv = err_set(&e, ERR_IO, "cannot send the handshake");
	if (!rv && h->received > ADMIN_HANDSHAKE_BYTES_MAX)
		rv = err_set(&e, ERR_TOO_LARGE, "the handshake is too large");
	if (rv) {
		abort_handshake(h, rv == ERR_CLOSED ? NULL : e.msg);
	} else if (tls_is_established(h->tls)) {
		detach(h);
		h->acceptor->cb(h->acceptor->arg, h->fd, h->tls, &plain, &h->client);
	} else {
		uv_poll_start(&h->poll, UV_READABLE, on_readable);
	}
	buf_release(&plain);
	buf_release(&out);
}

static void on_turn(uv_timer_t *timer)
{
	struct admin_acceptor *a = timer->data;
	struct list *next = list_pop(&a->ready);
	uint64_t start_ns = uv_hrtime(), pause_ms;

	if (!next)
		return;
	run_step(container_of(next, struct handshake, ready_link));
	pause_ms = (uv_hrtime() - start_ns) * PAUSE_FACTOR / 1000000 + 1;
	uv_update_time(a->io.loop);
	uv_timer_start(timer, on_turn, pause_ms < PAUSE_MAX_MS ? pause_ms : PAUSE_MAX_MS, 0);
}

/* A socket error is reported by the recv() of the next step. */
static void on_readable(uv_poll_t *poll, int status, int events)
{
	struct handshake *h = poll->data;
	struct admin_acceptor *a = h->acceptor;

	(void)status;
	(void)events;
	uv_poll_stop(poll);
	list_append(&a->ready, &h->ready_link);
	if (!uv_is_active((uv_handle_t *)&a->turn))
		uv_timer_start(&a->turn, on_turn, 0, 0);
}

/* Returns the oldest handshake of the address that has the most. */
static struct handshake *choose_victim(struct admin_acceptor *a)
{
	struct handshake *victim = NULL;
	unsigned most = 0;

	LIST_FOREACH(it, &a->pending) {
		struct handshake *h = container_of(it, struct handshake, link);
		unsigned n = 0;

		LIST_FOREACH(other, &a->pending)
			n += !memcmp(container_of(other, struct handshake, link)->key, h->key,
				     sizeof h->key);
		if (n > most) {
			most = n;
			victim = h;
		}
	}
	AN(victim);
	return victim;
}

static void on_accepted(void *arg, int fd, const struct sockaddr_in6 *client)
{
	struct admin_acceptor *a = arg;
	struct handshake *h = xcalloc(1, sizeof *h);

	if (uv_poll_init(a->io.loop, &h->poll, fd)) {
		close(fd);
		free(h);
		return;
	}
	h->poll.data = h;
	h->acceptor = a;
	h->fd = fd;
	h->client = client->sin6_addr;
	h->deadline_ms = uv_now(a->io.loop) + ADMIN_HANDSHAKE_MS;
	admit_key(&h->client, h->key);
	AZ(tls_new(&h->tls, a->tls, NULL, NULL));
	list_init(&h->ready_link);
	list_append(&a->pending, &h->link);
	uv_poll_start(&h->poll, UV_READABLE, on_readable);
	if (++a->n_pending > ADMIN_HANDSHAKES_MAX)
		abort_handshake(choose_victim(a), "too many handshakes are pending");
}

int admin_acceptor_open(struct admin_acceptor **out, uv_loop_t *loop, const char *address,
			admin_accept_cb *cb, void *arg, struct err *e)
{
	const struct listener_config config = { .setting = "admin.listen", .address = address };
	struct admin_acceptor *a = xcalloc(1, sizeof *a);
	int rv;

	a->io.loop = loop;
	a->io.max_slots = UINT32_MAX;
	a->io.clock = &clock_real;
	a->cb = cb;
	a->arg = arg;
	list_init(&a->pending);
	list_init(&a->ready);
	admit_init(&a->admit, 0, 0, 0);
	AZ(uv_timer_init(loop, &a->turn));
	a->turn.data = a;
	rv = listener_open(&a->listener, &a->io, &config, &a->admit, on_accepted, a, e);
	if (rv) {
		admin_acceptor_close(a);
		return rv;
	}
	log_event(LOG_INFO, "admin_listening", "port=%u", listener_port(a->listener));
	*out = a;
	return 0;
}

void admin_acceptor_set_tls(struct admin_acceptor *a, struct tls_ctx *ctx)
{
	a->tls = ctx;
}

void admin_acceptor_tick(struct admin_acceptor *a)
{
	listener_tick(a->listener, clock_ms(a->io.clock));
	LIST_FOREACH_SAFE(it, &a->pending) {
		struct handshake *h = container_of(it, struct handshake, link);

		if (h->deadline_ms <= uv_now(a->io.loop))
			abort_handshake(h, "the handshake timed out");
	}
}

void admin_acceptor_close(struct admin_acceptor *a)
{
	if (!a)
		return;
	listener_close(a->listener);
	LIST_FOREACH_SAFE(it, &a->pending)
		abort_handshake(container_of(it, struct handshake, link), NULL);
	admit_release(&a->admit);
	uv_close((uv_handle_t *)&a->turn, free_handle_data);
}
