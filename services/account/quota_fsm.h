/* Admission control in the state machine: the sender's storage quota and rate limits.
 *
 * These functions run while a command is applied, and may invalidate row pointers.
 * `bytes` is the size of a record's headers and body. */
#ifndef QUIPU_SERVICES_ACCOUNT_QUOTA_FSM_H
#define QUIPU_SERVICES_ACCOUNT_QUOTA_FSM_H

#include "base/codec/big_endian.h"
#include "base/proto/message_class.h"
#include "services/account/quota.h"
#include "services/service.h"

/* Returns true if `account` has used up its storage quota in this shard. A write that only
 * completes an earlier send (a cancellation or the sender's own copy) sets `reserve`, and may
 * exceed the quota by a sixteenth. */
bool storage_quota_exhausted(struct fsm *m, uint64_t account, bool reserve);

/* Charges one record to the account's storage quota. */
void storage_quota_charge(struct fsm *m, uint64_t account, uint32_t bytes);

/* Charges data that is kept in a row and never expires, at a higher rate. */
void storage_quota_charge_permanent(struct fsm *m, uint64_t account, uint32_t bytes);

/* Takes the tokens for one record from the bucket of `sender` at `recipient`, which is an
 * account or a group. Returns 0, or the milliseconds until enough tokens exist. */
uint64_t send_limit_take(struct fsm *m, enum send_limit limit, uint64_t recipient, uint64_t sender,
			 uint32_t bytes);

/* Deletes the quota, send limit, mailbox pool and invitation rows of an erased account. */
void quota_erase_account(struct fsm *m, uint64_t account);

/* Builds the 9-byte key of T_MAILBOX_POOL and T_SEND_LIMIT. */
static inline void quota_row_key(uint8_t key[9], uint64_t id, unsigned kind)
{
	put_be64(key, id);
	key[8] = (uint8_t)kind;
}

/* How T_STORAGE_QUOTA follows a slot move. */
extern const struct table_rule storage_quota_table_rule;

#endif
