/* Commands and queries of the group chat service.
 *
 * A group lives in one shard, which orders its messages and membership changes. That shard's leader
 * reads the new records (fanout.c) and proposes a chat_copy to each member's shard, where a
 * high-water mark discards duplicates. A chat_notice travels the opposite way, from an account to
 * its groups. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_H
#define QUIPU_SERVICES_CHAT_GROUP_H

#include "consensus/fsm/fsm.h"
#include "services/account/fanout_queue.h"
#include "services/operation.h"

/* Fan-out sets this bit in a recipient's account ID if the record being copied is the last one that
 * the recipient receives as a member, because the record ends its membership. */
#define CHAT_LEAVES (1ull << 63)
#define CHAT_MEMBERS_MAX 1024
#define CHAT_RECIPIENTS_MAX CHAT_GROUPS_MAX /* fan-out recipients of one record */
/* Message flags that the state machine sets on copies (gateway/messaging/deliver.h). */
#define CHAT_FLAG_OWN 1u	  /* the recipient is the sender */
#define CHAT_FLAG_POINTER 32u	  /* the body was left out; fetch it with chat_get_record */
#define CHAT_FLAG_ACCEPT 64u	  /* set by the sender, whose user consents to the conversation */
#define CHAT_FLAG_REPLAYED 128u	  /* a group change that a member has returned after a restore */
#define CHAT_PROFILE_ENTRY_LEN 48 /* a big-endian account ID and its encrypted profile key */
#define CHAT_RECORD_OVERHEAD FSM_RECORD_OVERHEAD /* bytes per copy, besides its body */

#define TABLE "services/chat/group.tbl"
#include "services/operation_declare.inc"

static inline bool chat_position_before(struct chat_position a, struct chat_position b)
{
	return a.offset < b.offset || (a.offset == b.offset && a.member < b.member);
}

/* The headers of a copy carry the group ID instead of per-device keys
 * (gateway/messaging/deliver.h): marker (2 bytes, 0 and 255), group ID (u64), Unix time of the
 * original in ms (u64). */
#define CHAT_HEADERS 18
void chat_headers(uint8_t out[CHAT_HEADERS], uint64_t group, uint64_t time_ms);
/* Returns the group ID, or 0 if these are not the headers of a copy. */
uint64_t chat_headers_group(const uint8_t *p, size_t n);

extern const struct service_ops group_service;

#endif
