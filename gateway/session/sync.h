/* The part of a gateway session that processes `sync` frames, which read pages of the inbox. */
#ifndef QUIPU_GATEWAY_SESSION_SYNC_H
#define QUIPU_GATEWAY_SESSION_SYNC_H

#include "base/list.h"
#include "base/proto/wire.h"

struct ws_session;

struct session_pages {
	struct list list; /* requests in flight */
	uint8_t count;
};

void session_on_sync(struct ws_session *s, const struct wire *w);
void session_cancel_syncs(struct ws_session *s);

#endif
