/* Read access to the replicated chat state, for code that runs outside the state machine. */
#ifndef QUIPU_SERVICES_CHAT_CHAT_FSM_H
#define QUIPU_SERVICES_CHAT_CHAT_FSM_H

#include "services/service.h"

/* Records of groups from *mark on may have to be told; none from *end on.  false: there
 * is nothing. */
bool machine_fanout(struct machine *m, uint64_t *mark, uint64_t *end);
/* Who gets the group's record at `offset`, ascending, with CHAT_LEAVES (services/chat/group.h) who gets
 * none behind it; at most 2 * CHAT_MEMBERS_MAX.  Right as long as the mark is not beyond
 * it. */
unsigned machine_group_members(struct machine *m, uint64_t group, uint64_t offset,
			       uint64_t *members);
/* The groups of an account, ascending, at most CHAT_GROUPS_MAX. */
unsigned machine_groups_of(struct machine *m, uint64_t account, uint64_t *groups);
/* How an account stands to another one: CONTACT_* (services/account/contact.h), its settings, and when its
 * last device left the screen (ms; 0: never, or not told). */
uint32_t machine_contact(struct machine *m, uint64_t account, uint64_t other, uint32_t *settings,
			 uint64_t *seen_ms);

/* A repeat of this send would still be answered with this record's ack. */
bool machine_remembers(struct machine *m, uint64_t account, uint32_t device, uint64_t id,
		       uint64_t offset);
/* A record of this shard, as of what is applied. `ttl_ms`: machine_ttl_ms(). */
enum retain_verdict machine_judge(struct machine *m, const struct survey_fact *f, uint64_t now_ms,
				  uint64_t ttl_ms);

#endif
