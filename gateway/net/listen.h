/* Accepts TCP connections on gateway.listen, determines the client address and applies the
 * connection limits. */
#ifndef QUIPU_GATEWAY_NET_LISTEN_H
#define QUIPU_GATEWAY_NET_LISTEN_H

#include "base/conf.h"
#include "gateway/net/admission.h"
#include "gateway/net/io.h"

struct listener;

/* Starts listening and passes each admitted socket to `next`. Borrows all arguments until
 * listener_close(). Fails if the address cannot be bound, or if it would expose plain HTTP
 * beyond loopback without gateway.insecure. */
int listener_open(struct listener **out, struct io_context *io, const struct conf *conf,
		  struct admit *admit, io_accept_cb *next, void *arg, struct err *e);
/* Closes the socket. The memory is freed in a later loop iteration. Accepts NULL. */
void listener_close(struct listener *l);

/* Returns the bound port, which the kernel chooses if the configured port is 0. */
unsigned listener_port(const struct listener *l);

/* Call listener_tick() at this monotonic time, and at least once per second. */
uint64_t listener_deadline_ms(const struct listener *l);
void listener_tick(struct listener *l, uint64_t now_ms);

#endif
