/* Keeps a group from continuing differently while its members replay the changes that a restore has
 * lost (decision 86).
 *
 * A hold starts with the first attempt to change the group after a restore, and again with each
 * replayed change. Meanwhile the group refuses new changes, and postpones the notices about its
 * members. It accepts no message while a postponed notice is missing from its history. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_HOLD_H
#define QUIPU_SERVICES_CHAT_GROUP_HOLD_H

#include "base/proto/group_rules.h"
#include "services/chat/group_fsm.h"

#define GROUP_HOLD_MS 180000 /* several of the longest pauses between a client's attempts */

/* The content of a chat_notice. A T_GROUP_POSTPONED row is an array of these, oldest first. */
struct member_notice {
	uint64_t account;
	uint32_t list_epoch;
	uint8_t reregistered;
} PACKED;

/* Returns the change by which a group in state `s` records the notice. */
enum groupchange_action member_notice_action(const struct groupstate *s,
					     const struct member_notice *notice);

void group_hold_start(struct fsm *m, struct group_row *row);
/* Also starts the hold, if this is the first call since a restore. */
bool group_hold_check(struct fsm *m, struct group_row *row);

/* Adds `notice` to the postponed ones unless it is NULL, and drops those that `s` includes. */
void group_hold_update(struct fsm *m, const struct groupstate *s,
		       const struct member_notice *notice);
/* Removes the oldest postponed notice. Returns false if there is none. */
bool group_hold_take(struct fsm *m, uint64_t group, struct member_notice *notice);

#endif
