/* Verified group changes in the timeline, and the admins that they appoint. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_GROUP_CHANGES_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_GROUP_CHANGES_H

#include "client/timeline/model/rows.h"

void group_changes_on_notice(struct quipu *q, const struct client_record *r);
void group_changes_on_applied(struct quipu *q, const struct groupchange *c);
/* Stores a change that another device has verified. Returns true if it was new. */
bool group_changes_import(struct quipu *q, const struct groupchange *c, uint64_t lamport,
			  uint64_t time_ms);
/* Decides the deletions by admins. Only in the holder, when it has caught up. */
void group_changes_check_deletions(struct quipu *q);
/* Returns true if this account has changed the group since a time of the server. */
bool group_changes_made_since(struct quipu *q, uint64_t group, uint64_t since_ms);

#endif
