/* The native host of libquipu (client/core/host.h), as seen by the other files in client/uv/.
 *
 * Code that changes the database or finishes an operation from its own libuv callback must call
 * core_wake(). quipu_close() calls the modules' close() hooks, which must begin closing their
 * handles; their close callbacks run later, and must not use the struct quipu. */
#ifndef QUIPU_CLIENT_UV_HOST_H
#define QUIPU_CLIENT_UV_HOST_H

#include "client/quipu.h"
#include "client/uv/rest.h"

uv_loop_t *host_loop(const struct quipu *q);

/* Returns the absolute path of the device's directory, or NULL if the device is in memory. */
const char *host_directory(const struct quipu *q);

/* Creates a REST client for this device's gateways. It is cheap, shares connections with the other
 * clients on the loop, and may outlive `q`. Free it with client_rest_close(). */
struct client_rest *host_open_rest(const struct quipu *q);

#endif
