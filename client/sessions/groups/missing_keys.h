/* Waits for the sender keys of received group messages. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_MISSING_KEYS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_MISSING_KEYS_H

#include "client/sessions/group_table.h"

/* Defers a message whose key is unknown, or reports it as undecryptable after 30 days. */
enum delivery_decrypt_result missing_keys_await(struct session_manager *m, struct sessions_group *g,
						const struct delivery_in_envelope *envelope);
/* Requests the keys that are still missing. Call it when g->key_request_us is due. */
void missing_keys_check(struct session_manager *m, struct sessions_group *g);

#endif
