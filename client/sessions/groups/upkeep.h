/* Finds the group changes that this device signs without a request by the user:
 *
 * - After it has removed a device, the primary device revokes the invite links that this account
 *   created before. The removed device may know them.
 * - Before the only admin leaves, its device gives its role to the longest-standing approved
 *   member.
 *
 * Both follow from stored state, so they need no queue and survive a restart. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_UPKEEP_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_UPKEEP_H

#include "client/sessions/group_table.h"

void upkeep_load(struct session_manager *m, struct sessions_group *g);
void upkeep_store(struct session_manager *m, const struct sessions_group *g);
/* Call it after each applied change. The caller stores the result. */
void upkeep_on_applied(struct session_manager *m, struct sessions_group *g,
		       const struct groupchange *c);

/* Returns true if this device must revoke the group's invite link, and has the right to. */
bool upkeep_must_revoke_invite(const struct session_manager *m, const struct sessions_group *g);
/* Returns the member to promote before this account leaves, or 0 if there is no need or none. */
uint64_t upkeep_successor(const struct session_manager *m, const struct sessions_group *g);

#endif
