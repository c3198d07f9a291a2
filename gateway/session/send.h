/* The part of a gateway session that processes `send` frames. */
#ifndef QUIPU_GATEWAY_SESSION_SEND_H
#define QUIPU_GATEWAY_SESSION_SEND_H

#include "base/list.h"
#include "base/proto/wire.h"

struct ws_session;

struct session_sends {
	struct list list;	       /* in flight, oldest first */
	struct router_call *info_call; /* reloads n_devices; NULL if not in flight */
	uint64_t info_ms;	       /* when n_devices was loaded */
	uint32_t n_devices;	       /* of the account */
	uint32_t bytes;		       /* total size of the sends in flight */
	uint8_t count;
	uint8_t n_parked; /* sends that wait for their predecessor */
};

void session_on_send(struct ws_session *s, const struct wire *w);
void session_cancel_sends(struct ws_session *s);

/* Refreshes the cached number of the account's devices. */
void session_set_device_count(struct ws_session *s, uint32_t n_devices);

#endif
