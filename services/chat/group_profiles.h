/* A group's table of profile keys, which its members encrypt (client/groups/member_profiles.c). */
#ifndef QUIPU_SERVICES_CHAT_GROUP_PROFILES_H
#define QUIPU_SERVICES_CHAT_GROUP_PROFILES_H

#include "base/proto/group_rules.h"
#include "services/service.h"

/* Drops the entries that a change, which has resulted in `s`, makes obsolete. */
void group_profiles_on_change(struct fsm *m, const struct groupstate *s,
			      const struct groupchange *c);
/* Implement chat_put_profile_keys and chat_get_profile_keys. The latter returns the position. */
void group_profiles_put(struct fsm *m, const struct groupstate *s, uint64_t requester,
			struct bytes entries);
uint64_t group_profiles_get(struct fsm *m, uint64_t group, uint64_t after, struct buf *out);

#endif
