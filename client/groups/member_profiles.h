/* What the rest of client/groups/ reports to member_profiles.c. */
#ifndef QUIPU_CLIENT_GROUPS_MEMBER_PROFILES_H
#define QUIPU_CLIENT_GROUPS_MEMBER_PROFILES_H

#include "client/contacts/group_info.h"

/* Handles a change that was just applied. The caller saves `info`. */
void member_profiles_on_change(struct quipu *q, struct group_info *info,
			       const struct groupchange *c);
/* The application shows the group's members, so missing profiles are looked for soon. */
void member_profiles_on_shown(struct quipu *q, uint64_t group);

#endif
