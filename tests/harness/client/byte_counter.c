/* Relays TCP connections with blocking writes, and counts their bytes. See byte_counter.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/os/addr.h"
#include "base/os/file.h"
#include "tests/harness/client/byte_counter.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SOCKETS_MAX 32 /* two per connection */

struct byte_counter {
	/* Sockets i and i ^ 1 are the two sides of a connection. The last one listens. */
	struct pollfd fds[SOCKETS_MAX + 1];
	struct addrinfo *gateway;
	char address[32];
	pthread_t thread;
	atomic_bool stop;
	atomic_uint_fast64_t bytes;
};

static void close_connection(struct byte_counter *c, unsigned i)
{
	close(c->fds[i].fd);
	close(c->fds[i ^ 1].fd);
	c->fds[i].fd = c->fds[i ^ 1].fd = -1;
}

static void accept_connection(struct byte_counter *c)
{
	int client = accept4(c->fds[SOCKETS_MAX].fd, NULL, NULL, SOCK_CLOEXEC), on = 1, server;
	unsigned i = 0;

	while (i < SOCKETS_MAX && c->fds[i].fd >= 0)
		i += 2;
	if (client < 0 || i == SOCKETS_MAX) {
		close(client);
		return;
	}
	server = socket(c->gateway->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	c->fds[i].fd = client;
	c->fds[i + 1].fd = server;
	setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
	setsockopt(server, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
	if (connect(server, c->gateway->ai_addr, c->gateway->ai_addrlen))
		close_connection(c, i);
}

static void relay(struct byte_counter *c, unsigned i)
{
	char data[65536];
	ssize_t n = read(c->fds[i].fd, data, sizeof data);

	if (n > 0)
		atomic_fetch_add(&c->bytes, (uint64_t)n);
	if (n <= 0 || file_write_all(c->fds[i ^ 1].fd, data, (size_t)n, "socket", NULL))
		close_connection(c, i);
}

static void *run_relay(void *arg)
{
	struct byte_counter *c = arg;
	unsigned i;

	while (!atomic_load(&c->stop)) {
		if (poll(c->fds, SOCKETS_MAX + 1, 100) <= 0)
			continue;
		for (i = 0; i < SOCKETS_MAX; i++)
			if (c->fds[i].fd >= 0 && c->fds[i].revents)
				relay(c, i);
		if (c->fds[SOCKETS_MAX].revents)
			accept_connection(c);
	}
	return NULL;
}

static int resolve_first(struct addrinfo **out, const char *gateways, struct err *e)
{
	const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
	char *first = xasprintf("%.*s", (int)strcspn(gateways, ","), gateways), port[8];
	struct addr a;
	int rv = addr_parse(&a, first + (strncmp(first, "ws://", 5) ? 0 : 5), e);

	free(first);
	if (rv)
		return rv;
	snprintf(port, sizeof port, "%u", a.port);
	rv = getaddrinfo(a.host, port, &hints, out);
	return rv ? err_set(e, ERR_CONFIG, "cannot resolve %s: %s", a.host, gai_strerror(rv)) : 0;
}

int byte_counter_start(struct byte_counter **out, const char *gateways, struct err *e)
{
	struct sockaddr_in at = { .sin_family = AF_INET, .sin_addr = { htonl(INADDR_LOOPBACK) } };
	socklen_t size = sizeof at;
	struct addrinfo *gateway;
	struct byte_counter *c;
	unsigned i;
	int fd;

	if (resolve_first(&gateway, gateways, e))
		return e->code;
	fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (fd < 0 || bind(fd, (struct sockaddr *)&at, size) || listen(fd, SOCKETS_MAX) ||
	    getsockname(fd, (struct sockaddr *)&at, &size)) {
		err_set(e, ERR_IO, "cannot listen on the loopback interface: %s", strerror(errno));
		close(fd);
		freeaddrinfo(gateway);
		return ERR_IO;
	}
	*out = c = xcalloc(1, sizeof *c);
	c->gateway = gateway;
	snprintf(c->address, sizeof c->address, "127.0.0.1:%u", ntohs(at.sin_port));
	for (i = 0; i <= SOCKETS_MAX; i++)
		c->fds[i] = (struct pollfd){ .fd = i < SOCKETS_MAX ? -1 : fd, .events = POLLIN };
	AZ(pthread_create(&c->thread, NULL, run_relay, c));
	return 0;
}

void byte_counter_stop(struct byte_counter *c)
{
	unsigned i;

	if (!c)
		return;
	atomic_store(&c->stop, true);
	AZ(pthread_join(c->thread, NULL));
	for (i = 0; i <= SOCKETS_MAX; i++)
		if (c->fds[i].fd >= 0)
			close(c->fds[i].fd);
	freeaddrinfo(c->gateway);
	free(c);
}

const char *byte_counter_address(const struct byte_counter *c)
{
	return c->address;
}

uint64_t byte_counter_take(struct byte_counter *c)
{
	return atomic_exchange(&c->bytes, 0);
}
