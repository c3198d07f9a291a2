/* Admission control in the state machine: the sender's storage quota and rate limits
 * (quota_fsm.c), the limits on a recipient's unacknowledged records (services/chat/mailbox.c),
 * and group invitations (services/chat/invitation.c).
 *
 * These functions run while a command is applied, and may invalidate row pointers.
 * `bytes` is the size of a record's headers and body. A function that takes a struct err returns
 * 0 or an error of the store. */
#ifndef QUIPU_SERVICES_ACCOUNT_QUOTA_FSM_H
#define QUIPU_SERVICES_ACCOUNT_QUOTA_FSM_H

#include "base/codec/big_endian.h"
#include "base/proto/message_class.h"
#include "services/account/quota.h"
#include "services/chat/chat_impl.h"

/* Returns true for the message classes that the user sees, as opposed to receipts and keys. */
static inline bool class_is_visible(unsigned cls)
{
	return cls == CLASS_MESSAGE || cls == CLASS_CONTROL || cls == CLASS_CALL;
}

/* ---- storage quota and send limits ---- */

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

/* ---- mailbox pools ---- */

/* An account's mailbox is the unacknowledged part of its inbox. Each of its records counts toward
 * one pool, which has its own limits, so non-contacts cannot crowd out contacts. The numbers are
 * stored on disk. */
enum mailbox_pool {
	POOL_CONTACTS = 0, /* from contacts, the account itself and the server */
	POOL_REQUESTS = 1, /* from non-contacts and unaccepted groups, if class_is_visible() */
	POOL_QUIET = 2,	   /* from the same senders: receipts, keys and group events */
	POOL_GROUPS = 3,   /* from accepted groups */
	MAILBOX_POOLS = 4,
};

static inline enum mailbox_pool non_contact_pool(unsigned cls)
{
	return class_is_visible(cls) ? POOL_REQUESTS : POOL_QUIET;
}

/* Sets *full if the pool has reached its limit of records or bytes. The account must exist. */
int mailbox_check(struct fsm *m, uint64_t account, enum mailbox_pool pool, bool *full,
		  struct err *e);
/* Counts the record that the caller is about to append, and returns its inbox sequence number. */
uint64_t mailbox_append(struct fsm *m, uint64_t account, enum mailbox_pool pool, uint32_t bytes);
/* Combines mailbox_check() and mailbox_append() for a copy from an accepted group, with fewer row
 * lookups. Returns the inbox number, or 0 without counting the record if the mailbox may be
 * full. */
uint64_t mailbox_try_append_copy(struct fsm *m, uint64_t account, uint32_t bytes);

/* Builds the 9-byte key of T_MAILBOX_POOL and T_SEND_LIMIT. */
static inline void quota_row_key(uint8_t key[9], uint64_t id, unsigned kind)
{
	put_be64(key, id);
	key[8] = (uint8_t)kind;
}

/* ---- invitations ---- */

struct chat_copy_request;
struct groupchange;

/* A group's record on its way into one member's mailbox. */
struct group_delivery {
	uint64_t group, account; /* the group, and the member that receives the record */
	const struct chat_copy_request *copy;
	const struct groupchange *change; /* NULL unless the record is a group change */
	bool leaves;			  /* the member leaves the group with this record */
};

/* Updates the member's groups and invitations, and decides whether the record is delivered.
 * Returns false to drop it. Otherwise *inviter is 0 if the member has accepted the group, or
 * else the inviting account, against whose rate limit the record counts. */
bool invitation_filter(struct fsm *m, const struct group_delivery *d, uint64_t *inviter);
/* Accepts or declines an invitation. Has no effect on an accepted group.
 * Returns ST_OK, or ST_NOT_FOUND if the group is neither pending nor accepted. */
int invitation_resolve(struct fsm *m, uint64_t account, uint64_t group, bool accept);
/* Appends the pending invitations to `out` (contact_get_invitations). Changes no row. */
void invitation_list(struct fsm *m, uint64_t account, struct buf *out);

#endif
