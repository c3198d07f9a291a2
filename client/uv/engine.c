/* Drives the client engine from a libuv loop, with one timer and at most one connection. */
#include "client/uv/engine.h"
#include "base/alloc.h"
#include "client/uv/conn.h"
#include "client/uv/http_pool.h"

#include <stdio.h>
#include <stdlib.h>

#define FULL_WAIT_MS 50 /* shortest timer delay while the write buffer is full */

struct client_uv {
	struct delivery_engine *client; /* NULL once closed */
	const char *ca;
	uv_timer_t timer;
	bool timer_closed;
	struct client_conn *conn;
	char error[HTTP_ERROR_MAX];
	void (*changed)(void *arg);
	void *arg;
};

static void free_if_closed(struct client_uv *driver)
{
	if (driver->timer_closed && !driver->conn)
		free(driver);
}

static void on_connected(void *arg)
{
	struct client_uv *driver = arg;

	driver->error[0] = 0;
	delivery_on_connect(driver->client);
}

static void on_received(void *arg, const void *p, size_t n)
{
	struct client_uv *driver = arg;

	delivery_on_bytes(driver->client, p, n);
}

static void on_idle(void *arg)
{
	struct client_uv *driver = arg;

	if (driver->client)
		driver->changed(driver->arg);
}

static void on_conn_closed(void *arg, const char *error)
{
	struct client_uv *driver = arg;

	driver->conn = NULL;
	if (!driver->client) {
		free_if_closed(driver);
		return;
	}
	if (*error)
		snprintf(driver->error, sizeof driver->error, "%s", error);
	delivery_on_closed(driver->client, 0);
	driver->changed(driver->arg);
}

static bool is_full(const struct client_uv *driver)
{
	return driver->conn && client_conn_unsent(driver->conn) > CLIENT_UV_WRITE_MAX;
}

static void write_output(struct client_uv *driver)
{
	struct buf b = BUF_INIT;

	if (!client_conn_is_up(driver->conn) || is_full(driver))
		return;
	delivery_output(driver->client, &b);
	if (b.len)
		client_conn_write(driver->conn, b.data, b.len);
	buf_release(&b);
}

static void on_timer(uv_timer_t *t)
{
	struct client_uv *driver = t->data;

	delivery_tick(driver->client);
	driver->changed(driver->arg);
}

static void arm_timer(struct client_uv *driver)
{
	uint64_t deadline = delivery_deadline_us(driver->client), now = clock_us(&clock_real), wait;

	if (deadline == UINT64_MAX) {
		uv_timer_stop(&driver->timer);
		return;
	}
	/* Never 0: libuv would run such timers repeatedly without polling for input. */
	wait = (deadline > now ? (deadline - now) / 1000 : 0) + 1;
	/* Avoid spinning while the output that is due waits for the socket. */
	if (is_full(driver) && wait < FULL_WAIT_MS)
		wait = FULL_WAIT_MS;
	uv_update_time(driver->timer.loop);
	uv_timer_start(&driver->timer, on_timer, wait, 0);
}

void client_uv_pump(struct client_uv *driver)
{
	static const struct client_conn_events events = { on_connected, on_received, on_idle,
							  on_conn_closed };
	const char *url;

	if (driver->conn) {
		write_output(driver);
		if (delivery_connection_is_dead(driver->client))
			client_conn_close(driver->conn);
		else if (delivery_wants_close(driver->client))
			client_conn_shutdown(driver->conn);
	} else if ((url = delivery_wants_dial(driver->client))) {
		driver->conn = client_conn_open(driver->timer.loop, url, driver->ca, &events,
						driver);
	}
	arm_timer(driver);
}

struct client_uv *client_uv_open(uv_loop_t *loop, struct delivery_engine *c, const char *ca,
				 void (*changed)(void *arg), void *arg)
{
	struct client_uv *driver = xcalloc(1, sizeof *driver);

	driver->client = c;
	driver->ca = ca;
	driver->changed = changed;
	driver->arg = arg;
	AZ(uv_timer_init(loop, &driver->timer));
	driver->timer.data = driver;
	return driver;
}

static void on_timer_closed(uv_handle_t *h)
{
	struct client_uv *driver = h->data;

	driver->timer_closed = true;
	free_if_closed(driver);
}

void client_uv_close(struct client_uv *driver)
{
	driver->client = NULL;
	if (driver->conn)
		client_conn_close(driver->conn);
	uv_close((uv_handle_t *)&driver->timer, on_timer_closed);
}

const char *client_uv_error(const struct client_uv *driver)
{
	return driver->error;
}
