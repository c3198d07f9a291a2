/* Compares this device's history of a group with the states that other members name in messages.
 *
 * A difference means that the server has forked the history, or that the member lies. The server
 * does not sign the history, so the device cannot distinguish the two, and reports both as
 * SESSIONS_EV_GROUP_CONFLICT. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_FORKS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_FORKS_H

#include "client/sessions/group_table.h"

void forks_load(struct session_manager *m, struct sessions_group *g);
void forks_store(struct session_manager *m, const struct sessions_group *g);
/* Returns the `sub` of the row in KEYSTORE_GROUP_EPOCHS that has the hash of an epoch. */
uint32_t forks_hash_row(uint32_t epoch);

/* Call it after each applied change. The caller stores the result. */
void forks_on_applied(struct session_manager *m, struct sessions_group *g);
/* Call it when a fetch has reached the group's last change. */
void forks_on_fetched(struct session_manager *m, struct sessions_group *g);
void forks_poll(struct session_manager *m, struct sessions_group *g);

/* Returns true if this device knows an applied epoch under another hash. */
bool forks_hash_differs(const struct session_manager *m, const struct sessions_group *g,
			uint32_t epoch, const uint8_t hash[SENDER_KEY_STATE_HASH]);
/* Returns false in that case, and reports the member that has named the hash. */
bool forks_check_hash(struct session_manager *m, struct sessions_group *g, uint64_t member,
		      uint32_t epoch, const uint8_t hash[SENDER_KEY_STATE_HASH]);

#endif
