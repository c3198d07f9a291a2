/* Adds content to the delivery engine's outbox. */
#ifndef QUIPU_CLIENT_SESSIONS_OUTGOING_H
#define QUIPU_CLIENT_SESSIONS_OUTGOING_H

#include "client/sessions/manager_impl.h"

/* Like sessions_send(), but does not apply the conversation's timer. */
int outgoing_send(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		  uint64_t *seq, struct err *e);
/* Likewise, within the caller's store transaction. */
int outgoing_add(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		 uint64_t *seq, struct err *e);
/* Appends the content of an outbox entry for its encryption. Returns 0 or ERR_CHECKSUM. */
int outgoing_load(const struct session_manager *m, const struct client_entry *e, struct buf *out);

#endif
