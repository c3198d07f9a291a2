/* The part of a gateway session that reports the presence of other accounts. */
#ifndef QUIPU_GATEWAY_SESSION_WATCH_H
#define QUIPU_GATEWAY_SESSION_WATCH_H

#include "base/proto/wire.h"
#include "services/chat/ephemeral.h"

struct ws_session;

struct session_watch {
	struct watch *list; /* the watched accounts, or NULL */
	uint64_t round_ms;  /* monotonic time at which to request their presence, or 0 */
};

void session_watch_replace(struct ws_session *s, const struct wire *w);
void session_watch_update(struct ws_session *s, const struct ephemeral *response);
/* Repeats the unanswered requests soon, after the inbox subscription has restarted. */
void session_watch_resume(struct ws_session *s);
void session_watch_tick(struct ws_session *s, uint64_t now_ms);
void session_watch_stop(struct ws_session *s);

#endif
