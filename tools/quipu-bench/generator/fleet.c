/* Connection management and event loop of the load generator. fleet_device.c implements the
 * messaging protocol on top of it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/os/addr.h"
#include "tools/quipu-bench/generator/fleet.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define TICK_US 5000
#define HANDSHAKE_TIMEOUT_US 10000000ull
#define HTTP_HEADER_MAX 4096
#define EVENTS 256
#define OUT_KEEP (64u << 10) /* a larger output buffer is freed once it is empty */

uint64_t bench_now_us(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (uint64_t)ts.tv_sec * 1000000u + (uint64_t)ts.tv_nsec / 1000u;
}

/* ---- Setup ------------------------------------------------------------------------------- */

static int add_gateway(struct fleet *f, const char *text, struct err *e)
{
	struct addrinfo hints = { .ai_family = AF_INET, .ai_socktype = SOCK_STREAM };
	struct addrinfo *ai;
	struct addr a;
	int rv = addr_parse(&a, text, e);

	if (rv)
		return rv;
	if (f->n_gateways == FLEET_GATEWAYS_MAX)
		return err_set(e, ERR_CONFIG, "too many gateways: the limit is %d",
			       FLEET_GATEWAYS_MAX);
	rv = getaddrinfo(a.host, NULL, &hints, &ai);
	if (rv)
		return err_set(e, ERR_CONFIG, "cannot resolve %s: %s", a.host, gai_strerror(rv));
	memcpy(&f->gateways[f->n_gateways], ai->ai_addr, sizeof f->gateways[0]);
	f->gateways[f->n_gateways].sin_port = htons(a.port);
	freeaddrinfo(ai);
	snprintf(f->names[f->n_gateways], sizeof f->names[0], "%.62s", text);
	f->n_gateways++;
	return 0;
}

int fleet_init(struct fleet *f, const char *gateways, unsigned window, struct err *e)
{
	char *copy = xstrdup(gateways), *save, *t;
	int rv = 0;

	memset(f, 0, sizeof *f);
	list_init(&f->all);
	list_init(&f->dirty);
	list_init(&f->wait);
	list_init(&f->connect_queue);
	f->window = window;
	f->epoll = -1;
	for (t = strtok_r(copy, ",", &save); t && !rv; t = strtok_r(NULL, ",", &save)) {
		if (strncmp(t, "ws://", 5) == 0)
			t += 5;
		rv = add_gateway(f, t, e);
	}
	free(copy);
	if (!rv && !f->n_gateways)
		rv = err_set(e, ERR_CONFIG, "no gateway address was given");
	if (rv)
		return rv;
	f->epoll = epoll_create1(EPOLL_CLOEXEC);
	if (f->epoll < 0)
		return err_errno(e, errno, "cannot create an epoll instance");
	f->in = xmalloc(FLEET_READ_BYTES);
	rand_seeded(&f->rand, rand_u64(&rand_real));
	rand_fill(&rand_real, f->nonce, sizeof f->nonce);
	f->now_us = f->tick_us = f->second_us = bench_now_us();
	return 0;
}

int fleet_use_tls(struct fleet *f, const char *ca, struct err *e)
{
	return ca ? tls_ctx_new(&f->tls, TLS_CLIENT, &(struct tls_files){ .ca = ca }, e) : 0;
}

void fleet_release(struct fleet *f)
{
	AN(list_empty(&f->all));
	if (f->epoll >= 0)
		close(f->epoll);
	free(f->in);
	tls_ctx_free(f->tls);
	buf_release(&f->decrypted);
	buf_release(&f->scratch);
}

void device_init(struct fleet_device *dev, struct fleet *f, uint64_t account, uint32_t device,
		 char *token, unsigned gateway)
{
	memset(dev, 0, sizeof *dev);
	dev->fleet = f;
	dev->fd = -1;
	list_append(&f->all, &dev->all);
	list_init(&dev->dirty);
	list_init(&dev->wait);
	dev->account = account;
	dev->device = device;
	dev->token = token;
	dev->gateway = gateway % f->n_gateways;
	dev->next_seq = dev->low_seq = 1;
	f->n_devices++;
}

void fleet_mark_dirty(struct fleet_device *dev)
{
	if (list_empty(&dev->dirty))
		list_append(&dev->fleet->dirty, &dev->dirty);
}

void fleet_schedule(struct fleet_device *dev, uint64_t at_us)
{
	if (list_empty(&dev->wait)) {
		list_append(&dev->fleet->wait, &dev->wait);
		dev->wake_us = at_us;
	} else if (at_us < dev->wake_us) {
		dev->wake_us = at_us;
	}
}

/* ---- Connections ------------------------------------------------------------------------- */

static void set_epoll_events(struct fleet_device *dev, uint32_t events)
{
	struct epoll_event ev = { .events = events, .data.ptr = dev };

	AZ(epoll_ctl(dev->fleet->epoll, EPOLL_CTL_MOD, dev->fd, &ev));
	dev->writable = events & EPOLLOUT;
}

static void close_connection(struct fleet_device *dev)
{
	struct fleet *f = dev->fleet;

	if (dev->state == DEVICE_LIVE)
		f->live--;
	else if (dev->state >= DEVICE_UPGRADE)
		f->connecting--;
	dev->state = DEVICE_OFF;
	if (dev->fd >= 0)
		close(dev->fd); /* also removes it from epoll */
	dev->fd = -1;
	dev->writable = false;
	list_remove(&dev->dirty);
	list_remove(&dev->wait);
	ws_reader_release(&dev->ws);
	buf_release(&dev->header);
	buf_release(&dev->out);
	buf_release(&dev->encrypted);
	dev->out_at = 0;
	tls_free(dev->tls);
	dev->tls = NULL;
}

void device_connection_lost(struct fleet_device *dev, const char *reason)
{
	struct fleet *f = dev->fleet;
	unsigned shift = dev->attempts < 6 ? dev->attempts : 6;
	uint64_t ms = (uint64_t)FLEET_BACKOFF_MIN_MS << shift;

	snprintf(f->stats.last_error, sizeof f->stats.last_error, "%s: %.130s",
		 f->names[dev->gateway], reason);
	close_connection(dev);
	if (ms > FLEET_BACKOFF_MAX_MS)
		ms = FLEET_BACKOFF_MAX_MS;
	dev->attempts++;
	dev->gateway = (dev->gateway + 1) % f->n_gateways;
	dev->state = DEVICE_BACKOFF;
	fleet_schedule(dev, f->now_us + 1000 * (ms / 2 + rand_below(&f->rand, ms)));
}

void device_connect(struct fleet_device *dev)
{
	AN(dev->state == DEVICE_OFF);
	dev->state = DEVICE_BACKOFF;
	fleet_schedule(dev, dev->fleet->now_us);
}

void device_release(struct fleet_device *dev)
{
	close_connection(dev);
	list_remove(&dev->all);
	dev->fleet->n_devices--;
	free(dev->token);
}

static void send_upgrade_request(struct fleet_device *dev)
{
	uint8_t key[16];
	struct buf text = BUF_INIT;

	rand_fill(&dev->fleet->rand, key, sizeof key);
	base64_put(&text, key, sizeof key);
	ws_accept((const char *)text.data, text.len, dev->accept);
	buf_printf(&dev->out,
		   "GET /v1/stream HTTP/1.1\r\nHost: %s\r\n"
		   "Upgrade: websocket\r\nConnection: Upgrade\r\n"
		   "Sec-WebSocket-Key: %.*s\r\nSec-WebSocket-Version: 13\r\n"
		   "Sec-WebSocket-Protocol: " WIRE_SUBPROTOCOL_CBOR "\r\n\r\n",
		   dev->fleet->names[dev->gateway], (int)text.len, (const char *)text.data);
	buf_release(&text);
	fleet_mark_dirty(dev);
}

static void start_tls(struct fleet_device *dev)
{
	char host[INET_ADDRSTRLEN];
	struct err e;

	inet_ntop(AF_INET, &dev->fleet->gateways[dev->gateway].sin_addr, host, sizeof host);
	if (tls_new(&dev->tls, dev->fleet->tls, host, &e) ||
	    tls_start(dev->tls, &dev->encrypted, &e))
		device_connection_lost(dev, e.msg);
}

/* Replaces `*n` received bytes at `*at` by their plaintext. Returns false if there is none. */
static bool decrypt_input(struct fleet_device *dev, uint8_t **at, size_t *n)
{
	struct buf *plain = &dev->fleet->decrypted;
	struct err e;
	int rv;

	buf_clear(plain);
	rv = tls_feed(dev->tls, *at, *n, plain, &dev->encrypted, &e);
	if (rv && rv != ERR_CLOSED) { /* after close_notify, the socket is closed too */
		device_connection_lost(dev, e.msg);
		return false;
	}
	if (dev->encrypted.len)
		fleet_mark_dirty(dev);
	*at = plain->data;
	*n = plain->len;
	return *n > 0;
}

static void encrypt_output(struct fleet_device *dev)
{
	struct err e;

	if (tls_write(dev->tls, dev->out.data, dev->out.len, &dev->encrypted, &e))
		device_connection_lost(dev, e.msg);
	buf_clear(&dev->out);
}

static void start_connect(struct fleet_device *dev)
{
	struct fleet *f = dev->fleet;
	struct epoll_event ev = { .events = EPOLLIN, .data.ptr = dev };
	int one = 1, fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	dev->state = DEVICE_UPGRADE;
	f->connecting++;
	dev->connect_us = f->now_us;
	dev->fd = fd;
	if (fd < 0 || setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one) ||
	    (connect(fd, (struct sockaddr *)&f->gateways[dev->gateway], sizeof f->gateways[0]) &&
	     errno != EINPROGRESS) ||
	    epoll_ctl(f->epoll, EPOLL_CTL_ADD, fd, &ev)) {
		device_connection_lost(dev, strerror(errno));
		return;
	}
	send_upgrade_request(dev);
	if (f->tls)
		start_tls(dev);
}

/* Consumes the HTTP response to the WebSocket upgrade. Returns how many of the `n` new bytes
 * belong to its header, or 0 if the header is incomplete or the upgrade failed. */
static size_t read_upgrade_response(struct fleet_device *dev, const uint8_t *in, size_t n)
{
	size_t before = dev->header.len, used;
	const char *text, *end, *field;
	char reason[120];

	buf_put(&dev->header, in, n);
	buf_u8(&dev->header, 0);
	dev->header.len--;
	text = (const char *)dev->header.data;
	end = strstr(text, "\r\n\r\n");
	if (!end) {
		if (dev->header.len > HTTP_HEADER_MAX)
			device_connection_lost(dev, "the HTTP response header is too long");
		return 0;
	}
	used = (size_t)(end + 4 - text) - before;
	field = strcasestr(text, "\r\nSec-WebSocket-Accept:");
	if (strncmp(text, "HTTP/1.1 101 ", 13) != 0 || !field || !strstr(field, dev->accept)) {
		int line = (int)strcspn(text, "\r\n");

		snprintf(reason, sizeof reason, "WebSocket upgrade failed: %.*s",
			 line < 60 ? line : 60, text);
		device_connection_lost(dev, reason);
		return 0;
	}
	buf_release(&dev->header);
	ws_reader_init(&dev->ws, false, 512u << 10);
	dev->state = DEVICE_HELLO;
	device_send_hello(dev);
	return used;
}

static void on_readable(struct fleet_device *dev)
{
	struct fleet *f = dev->fleet;
	struct ws_message m;
	const char *reason = NULL;
	unsigned code;
	uint8_t *at = f->in;
	size_t left;
	ssize_t n = recv(dev->fd, f->in, FLEET_READ_BYTES, 0);
	int rv;

	if (n <= 0) {
		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return;
		device_connection_lost(dev, n == 0 ? "closed" : strerror(errno));
		return;
	}
	f->stats.reads++;
	left = (size_t)n;
	if (dev->tls && !decrypt_input(dev, &at, &left))
		return;
	if (dev->state == DEVICE_UPGRADE) {
		size_t used = read_upgrade_response(dev, at, left);

		if (!used)
			return;
		at += used;
		left -= used;
	}
	while (dev->fd >= 0) {
		rv = ws_read(&dev->ws, &at, &left, &m, &code, &reason);
		if (rv < 0)
			device_connection_lost(dev, reason);
		if (rv <= 0)
			break;
		device_handle_message(dev, &m);
	}
}

static void flush_output(struct fleet_device *dev)
{
	struct buf *out = dev->tls ? &dev->encrypted : &dev->out;
	size_t n;
	ssize_t w;

	if (dev->tls && dev->out.len && tls_is_established(dev->tls))
		encrypt_output(dev);
	n = out->len - dev->out_at;
	if (dev->fd < 0 || !n)
		return;
	w = send(dev->fd, out->data + dev->out_at, n, MSG_NOSIGNAL);
	dev->fleet->stats.writes++;
	if (w < 0) {
		/* ENOTCONN and EAGAIN can mean that connect() is still in progress. */
		if (errno != EAGAIN && errno != EINTR && errno != ENOTCONN) {
			device_connection_lost(dev, strerror(errno));
			return;
		}
		w = 0;
	}
	dev->fleet->stats.bytes_out += (size_t)w;
	dev->write_us = dev->fleet->now_us;
	dev->out_at += (size_t)w;
	if (dev->out_at < out->len) {
		if (!dev->writable)
			set_epoll_events(dev, EPOLLIN | EPOLLOUT);
		return;
	}
	if (dev->writable)
		set_epoll_events(dev, EPOLLIN);
	dev->out_at = out->len = 0;
	if (out->cap > OUT_KEEP)
		buf_release(out);
}

static void flush_all(struct fleet *f)
{
	struct list *l;

	while ((l = list_pop(&f->dirty)))
		flush_output(container_of(l, struct fleet_device, dirty));
}

/* ---- Event loop -------------------------------------------------------------------------- */

static void check_timeouts(struct fleet *f)
{
	LIST_FOREACH(l, &f->all) {
		struct fleet_device *dev = container_of(l, struct fleet_device, all);
		struct pending_send *s = &dev->ring[dev->low_seq % DEVICE_SEND_WINDOW];

		if ((dev->state == DEVICE_UPGRADE || dev->state == DEVICE_HELLO) &&
		    f->now_us - dev->connect_us > HANDSHAKE_TIMEOUT_US)
			device_connection_lost(dev, "the handshake did not complete within 10 s");
		else if (dev->state >= DEVICE_CATCHUP && dev->in_flight && s->pending &&
			 !s->retry_us && f->now_us - s->sent_us > FLEET_ACK_TIMEOUT_MS * 1000ull)
			device_connection_lost(dev, "timed out waiting for an ack");
		else if (dev->state >= DEVICE_CATCHUP &&
			 f->now_us - dev->write_us > FLEET_PING_S * 1000000ull)
			device_send_ping(dev);
	}
}

static void run_timers(struct fleet *f)
{
	struct list due;

	list_init(&due);
	LIST_FOREACH_SAFE(l, &f->wait) {
		struct fleet_device *dev = container_of(l, struct fleet_device, wait);

		if (dev->wake_us > f->now_us)
			continue;
		list_remove(l);
		list_append(&due, l);
	}
	while (!list_empty(&due)) {
		struct fleet_device *dev = container_of(list_pop(&due), struct fleet_device, wait);

		if (dev->state != DEVICE_BACKOFF)
			device_tick(dev);
		else
			list_append(&f->connect_queue, &dev->wait);
	}
	if (f->now_us - f->second_us > 1000000) {
		f->second_us = f->now_us;
		check_timeouts(f);
	}
}

void fleet_poll(struct fleet *f, int ms)
{
	struct epoll_event ev[EVENTS];
	int i, n;

	flush_all(f);
	if (!list_empty(&f->wait) && ms > TICK_US / 1000)
		ms = TICK_US / 1000;
	n = epoll_wait(f->epoll, ev, EVENTS, ms);
	f->now_us = bench_now_us();
	for (i = 0; i < n; i++) {
		struct fleet_device *dev = ev[i].data.ptr;

		if (dev->fd < 0)
			continue;
		if (ev[i].events & EPOLLOUT)
			flush_output(dev);
		if (dev->fd >= 0 && ev[i].events & ~EPOLLOUT)
			on_readable(dev);
	}
	if (f->now_us - f->tick_us >= TICK_US) {
		f->tick_us = f->now_us;
		run_timers(f);
	}
	while (f->connecting < FLEET_CONNECTING_MAX && !list_empty(&f->connect_queue))
		start_connect(container_of(list_pop(&f->connect_queue), struct fleet_device, wait));
	flush_all(f);
}

void fleet_sleep(struct fleet *f, uint64_t until_us)
{
	struct pollfd events = { .fd = f->epoll, .events = POLLIN };
	uint64_t now = bench_now_us(), us = until_us > now ? until_us - now : 0;
	struct timespec timeout = { (time_t)(us / 1000000), (long)(us % 1000000 * 1000) };

	flush_all(f);
	if (us)
		ppoll(&events, 1, &timeout, NULL);
}

bool fleet_wait_live(struct fleet *f, unsigned n, unsigned ms)
{
	uint64_t end = bench_now_us() + ms * 1000ull;

	while (f->live < n && bench_now_us() < end)
		fleet_poll(f, 10);
	return f->live >= n;
}
