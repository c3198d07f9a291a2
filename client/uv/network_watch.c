/* Detects when the native client's connections may be dead. Watches for a resume with a timerfd,
 * which Linux cancels whenever the wall clock jumps relative to the monotonic one
 * (timerfd_create(2)), and for address changes with rtnetlink(7). */
#include "client/uv/network_watch.h"
#include "base/alloc.h"

#include <errno.h>
#include <linux/rtnetlink.h>
#include <stdlib.h>
#include <sys/timerfd.h>
#include <unistd.h>

#define READS_MAX 64 /* netlink messages per loop iteration */

struct source {
	uv_poll_t poll; /* initialized if fd >= 0 */
	int fd;
};

struct network_watch {
	struct source clock, netlink;
	unsigned refs;	    /* the owner and the open handles */
	uint64_t addresses; /* as last returned by hash_addresses() */
	void (*changed)(void *arg);
	void *arg;
};

/* FNV-1a. */
static uint64_t hash_bytes(const void *p, size_t n)
{
	uint64_t hash = 0xcbf29ce484222325;

	for (size_t i = 0; i < n; i++)
		hash = (hash ^ ((const uint8_t *)p)[i]) * 0x100000001b3;
	return hash;
}

/* Link-local addresses are omitted, because they come and go with every container on the host. */
static uint64_t hash_addresses(void)
{
	uv_interface_address_t *list;
	uint64_t sum = 0;
	int n;

	if (uv_interface_addresses(&list, &n))
		return 0;
	for (int i = 0; i < n; i++) {
		const struct sockaddr_in *v4 = &list[i].address.address4;
		const struct sockaddr_in6 *v6 = &list[i].address.address6;

		if (v4->sin_family == AF_INET)
			sum += hash_bytes(&v4->sin_addr, sizeof v4->sin_addr);
		else if (!IN6_IS_ADDR_LINKLOCAL(&v6->sin6_addr))
			sum += hash_bytes(&v6->sin6_addr, sizeof v6->sin6_addr);
	}
	uv_free_interface_addresses(list, n);
	return sum;
}

/* Most notifications only renew the lifetime of an address, so the addresses are compared. */
static void on_netlink(uv_poll_t *poll, int status, int events)
{
	struct network_watch *w = poll->data;
	uint64_t before = w->addresses;
	char discarded;

	(void)events;
	for (unsigned i = 0; i < READS_MAX; i++)
		if (recv(w->netlink.fd, &discarded, 1, 0) < 0 && errno != ENOBUFS)
			break;
	if (status < 0) /* the socket's queue has overflowed, and libuv has stopped polling */
		uv_poll_start(poll, UV_READABLE, on_netlink);
	w->addresses = hash_addresses();
	if (w->addresses != before)
		w->changed(w->arg);
}

static void on_clock(uv_poll_t *poll, int status, int events)
{
	struct network_watch *w = poll->data;
	uint64_t expirations;

	(void)status;
	(void)events;
	if (read(w->clock.fd, &expirations, sizeof expirations) < 0 && errno == ECANCELED)
		w->changed(w->arg);
}

static int close_unless(bool ok, int fd)
{
	if (!ok && fd >= 0)
		close(fd);
	return ok ? fd : -1;
}

static int open_clock(void)
{
	const struct itimerspec never = { .it_value.tv_sec = sizeof(time_t) > 4 ?
								     (time_t)UINT32_MAX :
								     INT32_MAX };
	int fd = timerfd_create(CLOCK_REALTIME, TFD_NONBLOCK | TFD_CLOEXEC);
	int flags = TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET;

	return close_unless(fd >= 0 && timerfd_settime(fd, flags, &never, NULL) == 0, fd);
}

static int open_netlink(void)
{
	const struct sockaddr_nl local = { .nl_family = AF_NETLINK,
					   .nl_groups = RTMGRP_LINK | RTMGRP_IPV4_IFADDR |
							RTMGRP_IPV6_IFADDR };
	int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC, NETLINK_ROUTE);

	return close_unless(fd >= 0 && !bind(fd, (const struct sockaddr *)&local, sizeof local),
			    fd);
}

static void start_source(struct network_watch *w, struct source *s, uv_loop_t *loop, int fd,
			 uv_poll_cb ready)
{
	s->fd = close_unless(fd >= 0 && uv_poll_init(loop, &s->poll, fd) == 0, fd);
	if (s->fd < 0)
		return;
	w->refs++;
	s->poll.data = w;
	uv_poll_start(&s->poll, UV_READABLE, ready);
	uv_unref((uv_handle_t *)&s->poll);
}

struct network_watch *network_watch_open(uv_loop_t *loop, void (*changed)(void *arg), void *arg)
{
	struct network_watch *w = xmalloc(sizeof *w);

	*w = (struct network_watch){ .refs = 1, .changed = changed, .arg = arg };
	start_source(w, &w->clock, loop, open_clock(), on_clock);
	start_source(w, &w->netlink, loop, open_netlink(), on_netlink);
	w->addresses = hash_addresses();
	return w;
}

static void release(struct network_watch *w)
{
	if (--w->refs == 0)
		free(w);
}

static void on_closed(uv_handle_t *handle)
{
	release(handle->data);
}

static void stop_source(struct source *s)
{
	if (s->fd < 0)
		return;
	uv_close((uv_handle_t *)&s->poll, on_closed);
	close(s->fd);
}

void network_watch_close(struct network_watch *w)
{
	if (!w)
		return;
	stop_source(&w->clock);
	stop_source(&w->netlink);
	release(w);
}
