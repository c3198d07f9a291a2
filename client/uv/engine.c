/* Drives the client engine from a libuv loop, with one timer and at most one connection. */
#include "client/uv/engine.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/list.h"
#include "base/crypto/tls.h"
#include "client/uv/conn.h"

#include <stdlib.h>
#include <string.h>

#define FULL_WAIT_MS 50 /* shortest timer delay while the write buffer is full */

struct client_uv {
	uv_loop_t *loop;
	struct client *client;
	struct tls_ctx *ctx;
	uv_timer_t timer;
	struct client_conn conn;
	char error[sizeof((struct client_conn *)0)->error];
	bool conn_open;
	bool timer_open, closing, in_engine, poll_pending;
	void (*closed)(void *arg);
	void *arg;
};

static void poll_engine(struct client_uv *driver);

/* While the engine is running, a poll requested by one of its events is deferred. */
static void enter_engine(struct client_uv *driver)
{
	AN(!driver->in_engine);
	driver->in_engine = true;
}

static void leave_engine(struct client_uv *driver)
{
	driver->in_engine = false;
	poll_engine(driver);
}

static void free_if_closed(struct client_uv *driver)
{
	void (*closed)(void *) = driver->closed;
	void *arg = driver->arg;

	if (driver->timer_open || driver->conn_open)
		return;
	tls_ctx_free(driver->ctx);
	free(driver);
	if (closed)
		closed(arg);
}

/* ---- the connection ------------------------------------------------------- */

static struct client_uv *driver_of(struct client_conn *c)
{
	return container_of(c, struct client_uv, conn);
}

static void on_connected(struct client_conn *c)
{
	struct client_uv *driver = driver_of(c);

	driver->error[0] = 0;
	enter_engine(driver);
	client_on_connect(driver->client);
	leave_engine(driver);
}

static void on_received(struct client_conn *c, const void *p, size_t n)
{
	struct client_uv *driver = driver_of(c);

	enter_engine(driver);
	client_on_bytes(driver->client, p, n);
	leave_engine(driver);
}

static void on_written(struct client_conn *c)
{
	poll_engine(driver_of(c));
}

static void on_conn_closed(struct client_conn *c)
{
	struct client_uv *driver = driver_of(c);

	driver->conn_open = false;
	if (*c->error)
		memcpy(driver->error, c->error, sizeof driver->error);
	if (driver->closing) {
		free_if_closed(driver);
		return;
	}
	enter_engine(driver);
	client_on_closed(driver->client, 0);
	leave_engine(driver);
}

static const struct client_conn_events events = { on_connected, on_received, on_written,
						  on_conn_closed };

static bool can_write(const struct client_uv *driver)
{
	return client_conn_unsent(&driver->conn) <= CLIENT_UV_WRITE_MAX;
}

static void pull_output(struct client_uv *driver)
{
	struct buf b = BUF_INIT;

	if (!client_conn_is_up(&driver->conn) || !can_write(driver))
		return;
	client_output(driver->client, &b);
	if (b.len)
		client_conn_write(&driver->conn, b.data, b.len);
	buf_release(&b);
}

/* ---- polling the engine ------------------------------------------------------------------ */

static void on_timer(uv_timer_t *t)
{
	struct client_uv *driver = t->data;

	enter_engine(driver);
	client_tick(driver->client);
	leave_engine(driver);
}

static void arm_timer(struct client_uv *driver)
{
	uint64_t deadline = client_deadline_us(driver->client), now = clock_us(&clock_real), wait;

	if (deadline == UINT64_MAX) {
		uv_timer_stop(&driver->timer);
		return;
	}
	wait = deadline > now ? (deadline - now) / 1000 + 1 : 0;
	/* Avoid spinning while the output that is due waits for the socket. */
	if (driver->conn_open && !can_write(driver) && wait < FULL_WAIT_MS)
		wait = FULL_WAIT_MS;
	uv_update_time(driver->loop);
	uv_timer_start(&driver->timer, on_timer, wait, 0);
}

/* Events may call client_uv_poll(). The loop below handles that without recursion. */
static void poll_engine(struct client_uv *driver)
{
	const char *url;

	if (driver->closing)
		return;
	if (driver->in_engine) {
		driver->poll_pending = true;
		return;
	}
	driver->in_engine = true;
	do {
		driver->poll_pending = false;
		if (driver->conn_open) {
			pull_output(driver);
			if (client_wants_close(driver->client))
				client_conn_shutdown(&driver->conn);
		} else if ((url = client_wants_dial(driver->client))) {
			driver->conn_open = true;
			client_conn_open(&driver->conn, driver->loop, driver->ctx, url, &events);
		}
	} while (driver->poll_pending);
	driver->in_engine = false;
	arm_timer(driver);
}

void client_uv_poll(struct client_uv *driver)
{
	poll_engine(driver);
}

int client_uv_open(struct client_uv **out, uv_loop_t *loop, struct client *c, const char *ca,
		   struct err *e)
{
	const struct tls_files files = { .ca = ca };
	struct client_uv *driver = xcalloc(1, sizeof *driver);
	int rv = tls_ctx_new(&driver->ctx, TLS_CLIENT, &files, e);

	if (rv) {
		free(driver);
		return rv;
	}
	driver->loop = loop;
	driver->client = c;
	AZ(uv_timer_init(loop, &driver->timer));
	driver->timer.data = driver;
	driver->timer_open = true;
	uv_timer_start(&driver->timer, on_timer, 0, 0);
	*out = driver;
	return 0;
}

static void on_timer_closed(uv_handle_t *h)
{
	struct client_uv *driver = h->data;

	driver->timer_open = false;
	free_if_closed(driver);
}

void client_uv_close(struct client_uv *driver, void (*closed)(void *arg), void *arg)
{
	AN(!driver->closing);
	driver->closing = true;
	driver->closed = closed;
	driver->arg = arg;
	if (driver->conn_open)
		client_conn_close(&driver->conn);
	uv_close((uv_handle_t *)&driver->timer, on_timer_closed);
}

const char *client_uv_error(const struct client_uv *driver)
{
	return driver->error;
}
