/* Reports the events after which the native client's connections may be dead: the system has
 * resumed from suspend, or its network addresses have changed. Nothing is polled. An event that the
 * kernel or a sandbox does not provide is not reported. */
#ifndef QUIPU_CLIENT_UV_NETWORK_WATCH_H
#define QUIPU_CLIENT_UV_NETWORK_WATCH_H

#include <uv.h>

struct network_watch;

/* `changed` runs from the loop, and may close the watch. */
struct network_watch *network_watch_open(uv_loop_t *loop, void (*changed)(void *arg), void *arg);
/* The memory is freed in a later loop iteration. Accepts NULL. */
void network_watch_close(struct network_watch *w);

#endif
