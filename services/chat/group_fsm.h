/* A chat group's row in its shard, and the handling of its members' sends and account changes. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_FSM_H
#define QUIPU_SERVICES_CHAT_GROUP_FSM_H

#include "services/chat/group.h"
#include "services/service.h"

struct group_row {
	uint32_t epoch;
	uint32_t rules;		    /* GROUPRULES_* */
	uint64_t last_n;	    /* sequence number of the group's latest record */
	uint64_t reserved_until_ms; /* Unix time until which the group is reserved for admins */
	uint64_t held_until_ms;	    /* this and the next two: see group_hold.h */
	uint32_t restore_epoch;	    /* of the latest restore for which it was held */
	uint8_t has_postponed;	    /* its T_GROUP_POSTPONED row exists */
	uint8_t state[];	    /* see groupstate_encode() */
} PACKED;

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
