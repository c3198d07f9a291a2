/* Accepts TCP connections on one address, determines the client address and applies the
 * connection limits. */
#ifndef QUIPU_GATEWAY_NET_LISTEN_H
#define QUIPU_GATEWAY_NET_LISTEN_H

#include "gateway/limits/admission.h"
#include "gateway/net/io.h"

struct listener;

struct listener_config {
	const char *setting;  /* the name of the setting, for error messages */
	const char *address;  /* its value: host:port */
	bool proxy_protocol;  /* trusted proxies send a PROXY header */
	uint32_t probe_slots; /* beyond the connection limit, for peers in private networks */
};

/* Starts listening and passes each admitted socket to `next`. Borrows `io` and `admit` until
 * listener_close(). Fails if the address cannot be bound. */
int listener_open(struct listener **out, struct io_context *io,
		  const struct listener_config *config, struct admit *admit, io_accept_cb *next,
		  void *arg, struct err *e);
/* Closes the socket. The memory is freed in a later loop iteration. Accepts NULL. */
void listener_close(struct listener *l);

/* Returns the bound port, which the kernel chooses if the configured port is 0. */
unsigned listener_port(const struct listener *l);

/* Call listener_tick() at this monotonic time, and at least once per second. */
uint64_t listener_deadline_ms(const struct listener *l);
void listener_tick(struct listener *l, uint64_t now_ms);

#endif
