/* A group's row, and its part in sends and notices. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_FSM_H
#define QUIPU_SERVICES_CHAT_GROUP_FSM_H

#include "services/chat/group.h"
#include "services/service.h"

enum group_row {
	G_EPOCH = 0,	/* u32, group epoch */
	G_RULES = 4,	/* u32, GROUPRULES_* */
	G_LAST_N = 8,	/* u64, sequence number of the group's latest record */
	G_CREATED = 16, /* u64, Unix ms */
	GROUP_ROW = 24,
};

bool chat_group_exists(struct fsm *m, uint64_t group);

/* Checks the sender's membership, role and group epoch, and returns the status. */
int chat_group_check_send(struct fsm *m, const struct cmd_send *s, struct send_result *r);

/* Allocates the next sequence number of an existing group. */
uint64_t chat_group_next_sequence(struct fsm *m, uint64_t group);

/* Appends the group change that a chat_notice reports about a member: its devices
 * changed, it was re-registered, or it was erased. Fails only if the group's row is corrupt. */
int chat_group_apply_notice(struct fsm *m, uint64_t group, const struct chat_notice_request *notice,
			    const uint8_t nonce[16], struct err *e);

#endif
