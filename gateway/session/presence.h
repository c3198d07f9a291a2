/* The part of a gateway session that handles ephemeral signals and its own device's presence. */
#ifndef QUIPU_GATEWAY_SESSION_PRESENCE_H
#define QUIPU_GATEWAY_SESSION_PRESENCE_H

#include "base/proto/wire.h"
#include "consensus/client/shard_client.h"

struct ws_session;

struct session_presence {
	uint64_t signals_ms; /* token bucket for ephemeral signals */
	bool online;	     /* the app is in the foreground */
};

void session_on_signal(struct ws_session *s, const struct wire *w);
void session_on_watch(struct ws_session *s, const struct wire *w);
void session_on_presence(struct ws_session *s, const struct wire *w);
void presence_on_datagram(struct shard_subscription *sub, const uint8_t *data, size_t len);
void session_presence_start(struct ws_session *s); /* after each start of the subscription */
void session_presence_stop(struct ws_session *s);

#endif
