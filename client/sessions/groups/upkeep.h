/* The group changes that a device signs without a request by the user. Both replace a secret that a
 * removed device may know. The primary device revokes the invite links that this account created
 * before the removal; that need follows from stored state, so it survives a restart. Any device
 * submits a rekey when client/groups/member_profiles.c asks for one.
 *
 * Such a change must never grant a right, because the server's statements shape that state. */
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
bool upkeep_wants_rekey(const struct session_manager *m, const struct sessions_group *g);

#endif
