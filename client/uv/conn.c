/* Obtains the native client's connection to a gateway with CURLOPT_CONNECT_ONLY, then polls its
 * socket and transfers data with curl_easy_send() and curl_easy_recv(). */
#include "client/uv/conn.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/uv/http_pool.h"

#include <poll.h>
#include <stdlib.h>
#include <sys/socket.h>

#define CHUNK_SIZE 65536
/* Longest time for handling input in one loop iteration. The application gets its events only
 * afterwards, and one chunk of a history transfer can hold thousands of messages. */
#define READ_SLICE_NS 100000000
#define RETRY_MS 10    /* of a write for which TLS needs input */
#define LINGER_MS 2000 /* time allowed for a graceful close */

struct client_conn {
	struct http_pool *pool;
	struct http_transfer transfer;
	/* A private connection cache. In the pool's, libcurl would search all connections for
	 * each read and write, and could evict this one. */
	CURLSH *cache;
	curl_socket_t fd;
	uv_poll_t poll;	  /* initialized if `up` */
	uv_timer_t timer; /* resumes reading or writing, or limits a graceful close */
	int polled_events;
	/* TLS requires that a blocked write be repeated with the same address and size. New output
	 * therefore waits in `queued` until all of `sending` is sent. */
	struct buf sending, queued;
	size_t sent;	  /* bytes of `sending` */
	unsigned handles; /* open libuv handles */
	bool up, shutting_down, closing;
	const struct client_conn_events *on;
	void *arg;
};

static void on_ready(uv_poll_t *poll, int status, int events);
static void on_resume(uv_timer_t *t);

/* ---- Closing ----------------------------------------------------------------------------- */

static void on_handle_closed(uv_handle_t *h)
{
	struct client_conn *c = h->data;

	if (--c->handles)
		return;
	http_transfer_end(&c->transfer);
	curl_share_cleanup(c->cache);
	c->on->closed(c->arg, c->transfer.error);
	http_pool_release(c->pool);
	buf_release(&c->sending);
	buf_release(&c->queued);
	free(c);
}

void client_conn_close(struct client_conn *c)
{
	if (c->closing)
		return;
	c->closing = true;
	if (c->up) {
		uv_close((uv_handle_t *)&c->poll, on_handle_closed);
		shutdown(c->fd, SHUT_RDWR); /* the loop may not run again soon */
	}
	uv_close((uv_handle_t *)&c->timer, on_handle_closed);
}

static void fail(struct client_conn *c, CURLcode result)
{
	/* Without a close_notify alert, TLS reports the server's EOF as an error. */
	if (!c->shutting_down)
		http_transfer_set_result(&c->transfer, result);
	client_conn_close(c);
}

/* ---- Writing ----------------------------------------------------------------------------- */

size_t client_conn_unsent(const struct client_conn *c)
{
	return c->sending.len - c->sent + c->queued.len;
}

static CURLcode send_chunk(struct client_conn *c)
{
	size_t n, sent = 0;
	CURLcode result;

	if (!c->sending.len) {
		c->sending = c->queued;
		buf_init(&c->queued);
	}
	AN(c->sending.data);
	n = c->sending.len - c->sent;
	result = curl_easy_send(c->transfer.easy, c->sending.data + c->sent,
				n < CHUNK_SIZE ? n : CHUNK_SIZE, &sent);
	c->sent += sent;
	if (c->sent == c->sending.len) {
		buf_release(&c->sending);
		c->sent = 0;
	}
	return result;
}

/* libcurl does not report why a write is blocked. If the socket is writable, TLS probably waits for
 * the rest of a handshake message, and polling for writability would spin. */
static bool write_needs_input(const struct client_conn *c)
{
	return poll(&(struct pollfd){ .fd = c->fd, .events = POLLOUT }, 1, 0) > 0;
}

static void flush(struct client_conn *c)
{
	CURLcode result = CURLE_OK;
	size_t unsent = client_conn_unsent(c);
	int events;

	while (!result && client_conn_unsent(c))
		result = send_chunk(c);
	if (result && result != CURLE_AGAIN) {
		fail(c, result);
		return;
	}
	/* Half-close, then wait for the server's EOF. Closing with unread input would reset the
	 * connection and could lose the output (RFC 9293, 3.6.1). */
	if (!result && c->shutting_down)
		shutdown(c->fd, SHUT_WR);
	events = UV_READABLE | (result ? UV_WRITABLE : 0);
	if (result && !c->shutting_down && client_conn_unsent(c) == unsent &&
	    write_needs_input(c)) {
		events = UV_READABLE;
		if (!uv_is_active((uv_handle_t *)&c->timer))
			uv_timer_start(&c->timer, on_resume, RETRY_MS, 0);
	}
	if (events != c->polled_events)
		uv_poll_start(&c->poll, events, on_ready);
	c->polled_events = events;
}

bool client_conn_is_up(const struct client_conn *c)
{
	return c->up && !c->closing && !c->shutting_down;
}

void client_conn_write(struct client_conn *c, const void *p, size_t n)
{
	if (!client_conn_is_up(c))
		return;
	buf_put(&c->queued, p, n);
	flush(c);
}

static void on_linger_expired(uv_timer_t *t)
{
	client_conn_close(t->data);
}

void client_conn_shutdown(struct client_conn *c)
{
	if (c->closing || c->shutting_down)
		return;
	if (!c->up) {
		http_transfer_set_error(&c->transfer, "timed out");
		client_conn_close(c);
		return;
	}
	c->shutting_down = true;
	uv_timer_start(&c->timer, on_linger_expired, LINGER_MS, 0);
	flush(c);
}

/* ---- Reading ----------------------------------------------------------------------------- */

static void on_resume(uv_timer_t *t)
{
	struct client_conn *c = t->data;

	on_ready(&c->poll, 0, UV_READABLE | UV_WRITABLE);
}

static void read_input(struct client_conn *c)
{
	char chunk[CHUNK_SIZE];
	uint64_t end_ns = uv_hrtime() + READ_SLICE_NS;

	while (!c->closing && uv_hrtime() < end_ns) {
		size_t n = 0;
		CURLcode result = curl_easy_recv(c->transfer.easy, chunk, sizeof chunk, &n);

		if (result == CURLE_AGAIN)
			return;
		if (result)
			fail(c, result);
		else if (!n)
			client_conn_close(c);
		else if (!c->shutting_down)
			c->on->received(c->arg, chunk, n);
	}
	/* TLS may have buffered input, which polling the socket would not report. */
	if (client_conn_is_up(c))
		uv_timer_start(&c->timer, on_resume, 1, 0);
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
	struct client_conn *c = poll->data;

	if (status < 0 || (events & UV_READABLE))
		read_input(c);
	if (status < 0 && !c->closing) /* libuv has stopped polling */
		fail(c, CURLE_RECV_ERROR);
	if ((events & UV_WRITABLE) && !c->closing)
		flush(c);
	c->on->idle(c->arg);
}

/* ---- Connecting -------------------------------------------------------------------------- */

static void on_completed(struct http_transfer *t, bool ok)
{
	struct client_conn *c = container_of(t, struct client_conn, transfer);

	if (c->closing)
		return;
	if (!ok || curl_easy_getinfo(t->easy, CURLINFO_ACTIVESOCKET, &c->fd) ||
	    c->fd == CURL_SOCKET_BAD || uv_poll_init_socket(c->timer.loop, &c->poll, c->fd)) {
		fail(c, CURLE_COULDNT_CONNECT);
		return;
	}
	t->curl_error[0] = 0; /* an earlier address may have failed */
	c->poll.data = c;
	c->handles++;
	c->up = true;
	flush(c);
	c->on->connected(c->arg);
	c->on->idle(c->arg);
}

static void on_scheduled(struct http_transfer *t)
{
	if (!container_of(t, struct client_conn, transfer)->closing)
		http_transfer_start(t);
}

struct client_conn *client_conn_open(uv_loop_t *loop, const char *gateway, const char *ca,
				     const struct client_conn_events *on, void *arg)
{
	static const struct http_transfer_events events = { on_scheduled, on_completed };
	struct client_conn *c = xcalloc(1, sizeof *c);
	struct gateway_url url;
	CURL *easy;

	AZ(gateway_url_parse(&url, gateway, NULL));
	c->on = on;
	c->arg = arg;
	AZ(uv_timer_init(loop, &c->timer));
	c->timer.data = c;
	c->handles = 1;
	c->pool = http_pool_acquire(loop);
	c->cache = curl_share_init();
	AN(c->cache);
	AZ(curl_share_setopt(c->cache, CURLSHOPT_SHARE, CURL_LOCK_DATA_CONNECT));
	http_transfer_init(&c->transfer, c->pool, &events);
	http_transfer_prepare(&c->transfer, &url, UPGRADE_PATH, ca, false);
	easy = c->transfer.easy;
	curl_easy_setopt(easy, CURLOPT_SHARE, c->cache);
	curl_easy_setopt(easy, CURLOPT_CONNECT_ONLY, 1L);
	curl_easy_setopt(easy, CURLOPT_HTTPPROXYTUNNEL, 1L);
	curl_easy_setopt(easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
	http_transfer_schedule(&c->transfer);
	return c;
}
