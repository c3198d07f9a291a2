/* The limits on an account's unacknowledged records.
 *
 * These functions may invalidate row pointers. `bytes` is the size of a record's headers and body.
 * A function that takes a struct err returns 0 or an error of the store. */
#ifndef QUIPU_SERVICES_CHAT_MAILBOX_H
#define QUIPU_SERVICES_CHAT_MAILBOX_H

#include "base/proto/message_class.h"
#include "services/service.h"

/* Returns true for the message classes that the user sees, as opposed to receipts and keys. */
static inline bool class_is_visible(unsigned cls)
{
	return cls == CLASS_MESSAGE || cls == CLASS_CONTROL || cls == CLASS_CALL;
}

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

/* Raises `floor` past trimmed records, so that they no longer count as unacknowledged. */
int account_skip_trimmed(struct fsm *m, uint64_t account, struct err *e);

#endif
