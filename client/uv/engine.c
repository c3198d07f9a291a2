/* Its own timer, and one connection at a time (client/uv/conn.h):
 *
 *   client_wants_dial() -> up: client_on_connect() -> bytes both ways ->
 *   client_wants_close() -> closed: client_on_closed() */
#include "client/uv/engine.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/list.h"
#include "base/crypto/tls.h"
#include "client/uv/conn.h"

#include <stdlib.h>
#include <string.h>

#define FULL_WAIT_MS 50

struct client_os {
	uv_loop_t *loop;
	struct client *client;
	struct tls_ctx *ctx;
	uv_timer_t timer;
	struct os_conn conn;
	char why[sizeof((struct os_conn *)0)->why];
	bool linked; /* conn is open */
	bool timer_open, closing, inside, again;
	void (*closed)(void *arg);
	void *arg;
};

static void look_after(struct client_os *os);

/* The engine is fed: a kick from its events is for afterwards. */
static void feed_begin(struct client_os *os)
{
	AN(!os->inside);
	os->inside = true;
}

static void feed_end(struct client_os *os)
{
	os->inside = false;
	look_after(os);
}

static void os_gone(struct client_os *os)
{
	void (*closed)(void *) = os->closed;
	void *arg = os->arg;

	if (os->timer_open || os->linked)
		return;
	tls_ctx_free(os->ctx);
	free(os);
	if (closed)
		closed(arg);
}

/* ---- the connection ------------------------------------------------------- */

static struct client_os *os_of(struct os_conn *c)
{
	return container_of(c, struct client_os, conn);
}

static void on_up(struct os_conn *c)
{
	struct client_os *os = os_of(c);

	os->why[0] = 0;
	feed_begin(os);
	client_on_connect(os->client);
	feed_end(os);
}

static void on_heard(struct os_conn *c, const void *p, size_t n)
{
	struct client_os *os = os_of(c);

	feed_begin(os);
	client_on_bytes(os->client, p, n);
	feed_end(os);
}

static void on_wrote(struct os_conn *c)
{
	look_after(os_of(c));
}

static void on_conn_closed(struct os_conn *c)
{
	struct client_os *os = os_of(c);

	os->linked = false;
	if (*c->why)
		memcpy(os->why, c->why, sizeof os->why);
	if (os->closing) {
		os_gone(os);
		return;
	}
	feed_begin(os);
	client_on_closed(os->client, 0);
	feed_end(os);
}

static const struct os_conn_events events = { on_up, on_heard, on_wrote, on_conn_closed };

static bool room(const struct client_os *os)
{
	return os_conn_unsent(&os->conn) <= CLIENT_OS_WRITE_MAX;
}

static void pull_output(struct client_os *os)
{
	struct buf b = BUF_INIT;

	if (!os_conn_is_up(&os->conn) || !room(os))
		return;
	client_output(os->client, &b);
	if (b.len)
		os_conn_write(&os->conn, b.data, b.len);
	buf_release(&b);
}

/* ---- the engine's wishes -------------------------------------------------- */

static void on_timer(uv_timer_t *t)
{
	struct client_os *os = t->data;

	feed_begin(os);
	client_tick(os->client);
	feed_end(os);
}

static void arm(struct client_os *os)
{
	uint64_t at = client_deadline_us(os->client), now = clock_us(&clock_real), wait;

	if (at == UINT64_MAX) {
		uv_timer_stop(&os->timer);
		return;
	}
	wait = at > now ? (at - now) / 1000 + 1 : 0;
	/* What is due waits for the socket. */
	if (os->linked && !room(os) && wait < FULL_WAIT_MS)
		wait = FULL_WAIT_MS;
	uv_update_time(os->loop);
	uv_timer_start(&os->timer, on_timer, wait, 0);
}

/* The engine's events may call client_os_kick(): one at a time. */
static void look_after(struct client_os *os)
{
	const char *url;

	if (os->closing)
		return;
	if (os->inside) {
		os->again = true;
		return;
	}
	os->inside = true;
	do {
		os->again = false;
		if (os->linked) {
			pull_output(os);
			if (client_wants_close(os->client))
				os_conn_end(&os->conn);
		} else if ((url = client_wants_dial(os->client))) {
			os->linked = true;
			os_conn_open(&os->conn, os->loop, os->ctx, url, &events);
		}
	} while (os->again);
	os->inside = false;
	arm(os);
}

void client_os_kick(struct client_os *os)
{
	look_after(os);
}

int client_os_open(struct client_os **out, uv_loop_t *loop, struct client *c, const char *ca,
		   struct err *e)
{
	const struct tls_files files = { .ca = ca };
	struct client_os *os = xcalloc(1, sizeof *os);
	int rv = tls_ctx_new(&os->ctx, TLS_CLIENT, &files, e);

	if (rv) {
		free(os);
		return rv;
	}
	os->loop = loop;
	os->client = c;
	AZ(uv_timer_init(loop, &os->timer));
	os->timer.data = os;
	os->timer_open = true;
	uv_timer_start(&os->timer, on_timer, 0, 0);
	*out = os;
	return 0;
}

static void on_timer_closed(uv_handle_t *h)
{
	struct client_os *os = h->data;

	os->timer_open = false;
	os_gone(os);
}

void client_os_close(struct client_os *os, void (*closed)(void *arg), void *arg)
{
	AN(!os->closing);
	os->closing = true;
	os->closed = closed;
	os->arg = arg;
	if (os->linked)
		os_conn_close(&os->conn);
	uv_close((uv_handle_t *)&os->timer, on_timer_closed);
}

const char *client_os_error(const struct client_os *os)
{
	return os->why;
}
