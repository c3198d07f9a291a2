/* The members of a group as of each of its records. Call these functions from the state machine of
 * the group's shard. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_MEMBERS_H
#define QUIPU_SERVICES_CHAT_GROUP_MEMBERS_H

#include "base/proto/group_rules.h"
#include "services/service.h"

/* In place of the role of a member that has asked to join. It receives only the group's changes. */
#define GROUP_MEMBER_WAITING 0x80u

/* Returns the account's role, GROUP_MEMBER_WAITING, or 0 if it is not a member. */
unsigned group_member_role(struct fsm *m, uint64_t group, uint64_t account);

/* Returns true if the account was a member when the group record `rec` was appended. A membership
 * that has ended may have been forgotten. */
bool group_member_received(struct fsm *m, uint64_t account, const struct record *rec);

/* Returns true if a held account is a member, or was one when the group's record at `offset` had
 * been appended. That includes the records that a group has left behind in a slot move. */
bool group_has_held_member(struct fsm *m, uint64_t group, uint64_t offset);

/* Makes the members of `state` effective from the group's n-th record, which is at `offset`. It is
 * the last record that departing members receive, so their entries stay until fan-out has passed
 * it. Returns false, and changes nothing, if there are too many such entries. */
bool group_members_update(struct fsm *m, const struct groupstate *state, uint64_t offset,
			  uint64_t n);

/* Implements table_rule.export_row for T_GROUP_MEMBERS. */
void group_members_export(struct fsm *m, const struct moved_row *row, struct buf *value);

/* Implements table_rule.purge_row for it. */
void group_members_purge(struct fsm *m, const struct moved_row *row);

/* Writes the account IDs of the recipients of the group record `rec` to `members`, in
 * ascending order, and returns their number. If the record ends a recipient's membership, the bit
 * CHAT_LEAVES (group.h) is set in that recipient's ID. `members` must have room for 2 *
 * CHAT_MEMBERS_MAX entries. The list is complete only until fan-out passes the record. */
unsigned chat_group_recipients(struct fsm *m, const struct record *rec, uint64_t *members);

/* Estimates the bytes of all copies of a record with a body of `body_len` bytes. */
uint64_t chat_group_copy_bytes(struct fsm *m, uint64_t group, size_t body_len);

#endif
