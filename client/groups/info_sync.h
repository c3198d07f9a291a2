/* Distributes a group's info to its members, for libquipu's group operations. */
#ifndef QUIPU_CLIENT_GROUPS_INFO_SYNC_H
#define QUIPU_CLIENT_GROUPS_INFO_SYNC_H

#include "client/contacts/group_info.h"

/* Stores the info that a requested change commits to. It takes effect, and is announced to the
 * members, when that change is applied, even if the process restarts in between. */
void groups_save_draft(struct quipu *q, uint64_t group, const struct group_details *d);

/* Returns true until the server has the group's announcement and the keys that decrypt it, or the
 * introductions. */
bool groups_announcing(struct quipu *q, uint64_t group);

#endif
