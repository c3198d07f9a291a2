/* Connects quipud to its service manager, and checks the limits under which it was started. */
#ifndef QUIPU_TOOLS_QUIPUD_PLATFORM_H
#define QUIPU_TOOLS_QUIPUD_PLATFORM_H

#include "base/server/conf.h"

#include <uv.h>

/* Sends a state change to the service manager, if there is one. See sd_notify(3). */
void notify_service_manager(const char *state);

/* If the service manager has a watchdog, initializes `timer` to send it keepalives from `loop`, so
 * that it detects a blocked event loop. The caller closes the timer. See sd_watchdog_enabled(3). */
void watchdog_start(uv_loop_t *loop, uv_timer_t *timer);

/* Sets node.loops to the number of event loops that the process will run. */
void platform_choose_loops(struct conf *c);

/* Returns true if the process has enough event loops, and therefore CPUs, for a peer thread. */
bool platform_has_peer_thread(const struct conf *c);

/* Returns 0, or ERR_CONFIG if the limit on threads or on file size would stop the server later. */
int platform_check_limits(const struct conf *c, struct err *e);

/* Raises RLIMIT_NOFILE to its hard limit. Call it before the first thread starts. */
void platform_raise_descriptor_limit(const struct conf *c, uint64_t shards);

/* Returns gateway.max_connections, or with a warning the lower limit that leaves descriptors for
 * the storage of `shards` shards. A checkpoint that fails for lack of a descriptor is fatal. */
uint64_t platform_connection_limit(const struct conf *c, uint64_t shards);

/* Blocks until the name in the peer listen address resolves, for at most a minute. Kubernetes
 * publishes the name of a pod only some time after it has started the pod. */
void platform_wait_for_own_name(const struct conf *c);

#endif
