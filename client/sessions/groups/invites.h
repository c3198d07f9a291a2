/* A group's invitation, as far as this device knows it. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_INVITES_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_INVITES_H

#include "client/sessions/group_table.h"

/* Returns true if `c` creates this device's invite key but does not have the hash given in the
 * invitation, which means that the server substituted the group. */
bool groups_invite_hash_mismatch(const struct sessions_group *g, const struct groupchange *c);
/* Records the hash of a change that created an invite, to validate later invitations. */
void groups_on_invite_created(struct session_manager *m, struct sessions_group *g,
			      const struct groupchange *c);
void groups_store_invite(struct session_manager *m, struct sessions_group *g,
			 const struct invitation *i);
/* A device keeps the seed only of a link that its account can revoke when the device is removed. */
void groups_wipe_invite_seed(struct session_manager *m, struct sessions_group *g);
bool groups_is_joining(const struct sessions_group *g);
void groups_invite_public_key(uint8_t public[SIGN_PUBLIC_LEN], const struct invitation *i);
/* Returns true if the invitation has the group's current invite key but a different change
 * hash. */
bool groups_invite_conflicts(const struct sessions_group *g, const struct invitation *i);

#endif
