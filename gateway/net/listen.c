/* Accepts connections on the gateway, Kafka and admin ports. SO_REUSEPORT is deliberately not set,
 * so that startup fails if another process is using the port. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/os/addr.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/net/listen.h"
#include "gateway/net/proxy.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ACCEPT_PAUSE_MS 100
#define ACCEPTS_MAX 16 /* per poll event */
/* Unsent bytes that the kernel holds for a connection. Its default is megabytes, which a client
 * without an account could occupy by requesting the web app and not reading it. */
#define KERNEL_UNSENT_MAX (256 << 10)

struct listener {
	struct io_context *io;
	struct listener_config config;
	struct admit *admit;
	struct proxy_reader *proxy;
	io_accept_cb *next;
	void *arg;
	uv_poll_t poll;
	int fd;
	unsigned port;
	uint64_t resume_ms; /* end of a pause in accepting, or UINT64_MAX */
};

static void reject_socket(int fd)
{
	metric_add(M_CONNECTIONS_REJECTED, 1);
	close(fd);
}

static void admit_socket(void *arg, int fd, const struct sockaddr_in6 *sa)
{
	struct listener *l = arg;
	const struct in6_addr *client = &sa->sin6_addr;
	int one = 1, unsent_max = KERNEL_UNSENT_MAX;

	/* A PROXY header may have revealed that a probe slot went to a public client. */
	if (io_slots_used(l->io) >= l->io->max_slots && !ipaddr_is_private(client)) {
		reject_socket(fd);
		return;
	}
	/* For a client behind a proxy, http_admit_proxied() applies the limit once a request
	 * identifies the client. */
	if (!admit_is_shared_address(l->admit, client) && admit_limits_apply(l->admit, client) &&
	    !admit_connect(l->admit, client, clock_ms(l->io->clock))) {
		reject_socket(fd);
		return;
	}
	metric_add(M_CONNECTIONS_ACCEPTED, 1);
	setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent_max, sizeof unsent_max);
	l->next(l->arg, fd, sa);
}

static void on_accepted(struct listener *l, int fd, const struct sockaddr *sa)
{
	struct sockaddr_in6 peer = { .sin6_family = AF_INET6,
				     .sin6_addr = ipaddr_from_sockaddr(sa) };
	uint64_t probe_slots = ipaddr_is_private(&peer.sin6_addr) ? l->config.probe_slots : 0;

	if (io_slots_used(l->io) >= l->io->max_slots + probe_slots)
		reject_socket(fd);
	else if (l->config.proxy_protocol &&
		 cidr_list_contains(&l->admit->trusted, &peer.sin6_addr))
		proxy_read_header(l->proxy, fd);
	else
		admit_socket(l, fd, &peer);
}

static void on_readable(uv_poll_t *p, int status, int events)
{
	struct listener *l = p->data;
	unsigned i;

	(void)events;
	if (status < 0)
		return;
	for (i = 0; i < ACCEPTS_MAX; i++) {
		struct sockaddr_storage ss;
		socklen_t len = sizeof ss;
		int fd = accept4(l->fd, (struct sockaddr *)&ss, &len, SOCK_NONBLOCK | SOCK_CLOEXEC);

		if (fd >= 0) {
			on_accepted(l, fd, (struct sockaddr *)&ss);
			continue;
		}
		if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
			/* The socket stays readable, so pause to avoid a busy loop. */
			log_event(LOG_WARN, "accept_failed", "error=%s",
				  log_quote(strerror(errno)));
			metric_add(M_CONNECTIONS_REJECTED, 1);
			uv_poll_stop(&l->poll);
			l->resume_ms = clock_ms(l->io->clock) + ACCEPT_PAUSE_MS;
		}
		if (errno != EINTR && errno != ECONNABORTED)
			break;
	}
}

static int bind_address(struct listener *l, const struct addrinfo *ai, const char *text,
			struct err *e)
{
	union {
		struct sockaddr sa;
		struct sockaddr_in v4;
		struct sockaddr_in6 v6;
	} bound = { 0 };
	socklen_t len = sizeof bound;
	int one = 1, zero = 0, rv;
	int fd = socket(ai->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return err_errno(e, errno, "cannot create a socket for %s %s", l->config.setting,
				 text);
	setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
	if (ai->ai_family == AF_INET6) /* [::] accepts IPv4 too, whatever the system's default */
		setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof zero);
	if (bind(fd, ai->ai_addr, ai->ai_addrlen) || listen(fd, 4096) ||
	    getsockname(fd, &bound.sa, &len)) {
		rv = err_errno(e, errno, "cannot bind %s %s", l->config.setting, text);
		close(fd);
		return rv;
	}
	l->port = ntohs(bound.sa.sa_family == AF_INET6 ? bound.v6.sin6_port : bound.v4.sin_port);
	l->fd = fd;
	return 0;
}

static int open_socket(struct listener *l, struct err *e)
{
	const char *text = l->config.address;
	struct addrinfo hints = { .ai_socktype = SOCK_STREAM,
				  .ai_flags = AI_PASSIVE | AI_NUMERICSERV };
	struct addrinfo *list = NULL;
	struct addr a;
	char port[8];
	int rv = addr_parse(&a, text, e);

	if (rv)
		return err_wrap(e, "invalid %s", l->config.setting);
	snprintf(port, sizeof port, "%u", a.port);
	rv = getaddrinfo(a.host, port, &hints, &list);
	if (rv)
		return err_set(e, ERR_CONFIG, "cannot resolve %s %s: %s", l->config.setting, text,
			       gai_strerror(rv));
	rv = bind_address(l, list, text, e);
	freeaddrinfo(list);
	return rv;
}

int listener_open(struct listener **out, struct io_context *io,
		  const struct listener_config *config, struct admit *admit, io_accept_cb *next,
		  void *arg, struct err *e)
{
	struct listener *l = xmalloc(sizeof *l);
	int rv;

	*l = (struct listener){
		.io = io, .config = *config, .admit = admit, .next = next, .arg = arg
	};
	rv = open_socket(l, e);
	if (rv) {
		free(l);
		return rv;
	}
	l->resume_ms = UINT64_MAX;
	l->proxy = proxy_reader_new(io, admit_socket, l);
	AZ(uv_poll_init(io->loop, &l->poll, l->fd));
	l->poll.data = l;
	uv_poll_start(&l->poll, UV_READABLE, on_readable);
	*out = l;
	return 0;
}

unsigned listener_port(const struct listener *l)
{
	return l->port;
}

uint64_t listener_deadline_ms(const struct listener *l)
{
	return l->resume_ms;
}

void listener_tick(struct listener *l, uint64_t now_ms)
{
	proxy_expire(l->proxy, now_ms);
	if (l->resume_ms > now_ms)
		return;
	l->resume_ms = UINT64_MAX;
	uv_poll_start(&l->poll, UV_READABLE, on_readable);
}

static void on_closed(uv_handle_t *handle)
{
	free(handle->data);
}

void listener_close(struct listener *l)
{
	if (!l)
		return;
	uv_close((uv_handle_t *)&l->poll, on_closed);
	close(l->fd);
	proxy_reader_free(l->proxy);
}
