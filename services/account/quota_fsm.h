/* Admission control in the state machine: the sender's storage quota and send limits
 * (quota_fsm.c), the partition of a mailbox (services/chat/mailbox.c), and group invitations
 * (services/chat/invitation.c).
 *
 * All of it runs during apply, and changes no row below FEATURE_ISOLATION. Every function may
 * invalidate row pointers. `bytes` is the size of a record's keys and body. A function that
 * takes a struct err returns 0 or an error of the store. */
#ifndef QUIPU_SERVICES_ACCOUNT_QUOTA_FSM_H
#define QUIPU_SERVICES_ACCOUNT_QUOTA_FSM_H

#include "base/codec/big_endian.h"
#include "services/account/quota.h"
#include "services/chat/chat_impl.h"

/* True for the classes that a person sees: messages, controls and calls. */
static inline bool class_is_visible(unsigned cls)
{
	return cls == 1 || cls == 3 || cls == 5;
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

/* Each unacknowledged record belongs to one pool. The numbers are part of row keys. */
enum mailbox_pool {
	POOL_CONTACTS = 0, /* from contacts, the account itself and the server */
	POOL_REQUESTS = 1, /* from non-contacts and invitations: visible classes */
	POOL_QUIET = 2,	   /* from non-contacts and invitations: other classes */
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
/* Counts the batch's next record in the pool, and returns the record's inbox number. */
uint64_t mailbox_append(struct fsm *m, uint64_t account, enum mailbox_pool pool, uint32_t bytes);

/* Builds the 9-byte key of T_MAILBOX_POOL and T_SEND_LIMIT. */
static inline void quota_row_key(uint8_t key[9], uint64_t id, unsigned kind)
{
	put_be64(key, id);
	key[8] = (uint8_t)kind;
}

/* ---- invitations ---- */

struct chat_copy;
struct groupchange;

/* A group's record on its way into one member's mailbox. */
struct group_delivery {
	uint64_t group, account;
	const struct chat_copy *copy;
	const struct groupchange *change; /* NULL unless the record is a group change */
	bool leaves;			  /* it is the member's last record */
};

/* Updates the member's groups and invitations, and decides whether the record is delivered.
 * Returns false to drop it. Otherwise *inviter is the account whose budget pays for the
 * record, or 0 if the member has accepted the group. */
bool invitation_filter(struct fsm *m, const struct group_delivery *d, uint64_t *inviter);
/* Accepts or declines an invitation. Has no effect on an accepted group.
 * Returns ST_OK, or ST_NOT_FOUND if the group is neither pending nor accepted. */
int invitation_resolve(struct fsm *m, uint64_t account, uint64_t group, bool accept);
/* Appends the pending invitations to `out` (CONTACT_QUERY_INVITATIONS). Changes no row. */
void invitation_list(struct fsm *m, uint64_t account, struct buf *out);

#endif
