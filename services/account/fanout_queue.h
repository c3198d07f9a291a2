/* The range of a shard's log that awaits group fan-out, and the notices with which an account
 * informs its groups of a change. services/chat/fanout.h delivers the records. */
#ifndef QUIPU_SERVICES_ACCOUNT_FANOUT_QUEUE_H
#define QUIPU_SERVICES_ACCOUNT_FANOUT_QUEUE_H

#include "services/service.h"

#define CHAT_GROUPS_MAX 4096 /* groups tracked per account */
#define CHAT_IGNORED_MAX 256 /* of those, groups whose records the account drops */

/* Marks a record that is in no inbox, and that fan-out turns into chat_notice commands.
 * Its `after` field holds the device list epoch. */
#define CHAT_FLAG_NOTICE (1u << 16)

/* With CHAT_FLAG_NOTICE: the account was re-registered. */
#define CHAT_FLAG_REREGISTERED (1u << 20)

/* With CHAT_FLAG_NOTICE: notify only the group whose ID is in the first 8 bytes of `mid`. */
#define CHAT_FLAG_ONE_GROUP (1u << 21)

/* Schedules fan-out of the record at `offset`, which is in the current batch. */
void chat_schedule_fanout(struct fsm *m, uint64_t offset);

/* Returns true if records await fan-out. Their offsets are in [*committed, *end). */
bool chat_fanout_pending(struct fsm *m, uint64_t *committed, uint64_t *end);

/* Marks the records before `offset` as copied. Returns ST_OK, or ST_BAD_REQUEST beyond the end. */
int chat_fanout_advance(struct fsm *m, uint64_t offset);

/* Makes fan-out copy the retained records from `offset` on again. Only for a restore. */
void chat_fanout_rewind(struct fsm *m, uint64_t offset);

/* Appends a record that notifies the account's groups of a new device list, or of its erasure
 * if list_epoch is 0. Returns the record, or NULL if the account is in no group. */
struct record *chat_notify_groups(struct fsm *m, uint64_t account, uint32_t list_epoch);
/* Likewise for the first list of another identity key. The groups drop the previous key. */
void chat_notify_new_identity(struct fsm *m, uint64_t account, uint32_t list_epoch);
/* Likewise, but only for one group, which the account's shard need not have recorded. */
struct record *chat_notify_group(struct fsm *m, uint64_t account, uint64_t group,
				 uint32_t list_epoch);

/* Lists the account's groups in ascending order, and returns their number (at most
 * CHAT_GROUPS_MAX). */
unsigned chat_account_groups(struct fsm *m, uint64_t account, uint64_t *groups);

#endif
