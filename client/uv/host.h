/* The native host of libquipu (client/runtime/host.h), as seen by the other files in client/uv/.
 *
 * Code that changes the database or finishes an operation from its own libuv callback must call
 * runtime_wake(). quipu_close() releases the operations, which must begin closing their handles;
 * their close callbacks run later, and must not use the struct quipu. */
#ifndef QUIPU_CLIENT_UV_HOST_H
#define QUIPU_CLIENT_UV_HOST_H

#include "base/os/child.h"
#include "client/runtime/host.h"
#include "client/uv/files.h"
#include "client/uv/rest.h"

uv_loop_t *host_loop(struct runtime_host *h);
struct file_directory *host_files(struct runtime_host *h);
/* Returns the pool that runs quipu-image and quipu-video. */
struct child_pool *host_children(struct runtime_host *h);

/* Creates a REST client for this device's gateways. It is cheap, shares connections with the other
 * clients on the loop, and may outlive the host. Free it with client_rest_close(). */
struct client_rest *host_open_rest(struct runtime_host *h);

#endif
