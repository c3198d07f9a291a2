/* Resources and limits that all client connections on one event loop share, whatever their
 * protocol. */
#ifndef QUIPU_GATEWAY_NET_IO_H
#define QUIPU_GATEWAY_NET_IO_H

#include "base/clock.h"
#include "base/rand.h"
#include "gateway/limits/scheduler.h"

#include <netinet/in.h>
#include <stdatomic.h>
#include <uv.h>

#define IO_READ_MAX (64u << 10)	   /* bytes per read */
#define IO_HEADER_TIMEOUT_MS 10000 /* for a PROXY header, TLS handshake or HTTP header */
#define IO_BODY_TIMEOUT_MS 30000   /* for the body of a request or response */
#define IO_TIMER_MS 250		   /* resolution of these timeouts */

/* Connections beyond gateway.max_connections, for one liveness probe or scrape each. Without them,
 * a supervisor would restart a full gateway, and its clients would fill the next one. */
#define IO_PROBE_SLOTS 8

struct io_context {
	uv_loop_t *loop;
	struct clock *clock;
	struct rand *rand;
	struct scheduler sched;
	uint32_t n_sockets;	       /* open client connections */
	uint32_t n_unadmitted;	       /* of those, in the PROXY or TLS layer or in a probe slot */
	atomic_uint n_on_other_loops;  /* open connections that were passed to gateway loops */
	uint32_t reserved_fds;	       /* other descriptors held for clients, such as media files */
	uint32_t max_slots;	       /* limit of io_slots_used(); may fall at any time */
	bool draining;		       /* the gateway is shutting down */
	uint8_t read_buf[IO_READ_MAX]; /* scratch space, valid during one callback */
};

/* Passes a non-blocking socket to the next protocol layer, which takes ownership of it. */
typedef void io_accept_cb(void *arg, int fd, const struct sockaddr_in6 *client);

/* Update the connection count. The layer that currently owns a socket counts it. */
void io_socket_opened(struct io_context *io);
void io_socket_closed(struct io_context *io);

/* Returns the number of open connections, including those that were passed to gateway loops. */
uint32_t io_connections(const struct io_context *io);

/* Returns how much of gateway.max_connections is in use. Reserved descriptors count too,
 * because that limit also keeps descriptors free for storage. */
uint32_t io_slots_used(const struct io_context *io);
/* Returns true if the admitted connections alone reach the limit. The others do not count, or
 * a burst of handshakes would prevent each of them from being admitted. */
bool io_is_full(const struct io_context *io);

#endif
