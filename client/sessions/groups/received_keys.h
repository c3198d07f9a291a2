/* The sender keys that this device has received from other devices. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_RECEIVED_KEYS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_RECEIVED_KEYS_H

#include "client/sessions/group_table.h"

/* Stores the key in a distribution message, and resumes the group messages that wait for it. */
void received_keys_add(struct session_manager *m, uint64_t account, uint32_t device,
		       const struct bytes *data);
/* Like sender_key_decrypt(), with a key that the record's device has sent under `identity`. */
int received_keys_decrypt(struct session_manager *m, const struct client_record *r,
			  const struct sender_key_context *from,
			  const struct group_identity *identity, struct buf *content);
void received_keys_delete(struct session_manager *m, const struct sessions_group *g);

#endif
