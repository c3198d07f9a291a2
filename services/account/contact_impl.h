/* Row layouts and internal functions of the contact service. The enums give byte offsets,
 * followed by the size of the fixed part. */
#ifndef QUIPU_SERVICES_ACCOUNT_CONTACT_IMPL_H
#define QUIPU_SERVICES_ACCOUNT_CONTACT_IMPL_H

#include "services/account/contact.h"
#include "services/chat/chat_impl.h"

enum contacts_row {
	CR_VERSION = 0,		 /* u64, version of the contact list */
	CR_SETTINGS_VERSION = 8, /* u64 */
	CR_SEEN = 16,		 /* u64, last-seen time in Unix ms; 0 if unknown or hidden */
	CR_SETTINGS = 24,	 /* u32, enum contact_setting */
	CR_COUNT = 28,		 /* u32, number of contacts; they follow, sorted by ID */
	CR_ACCEPTED = 32,	 /* u32, number of accepted contacts */
	CONTACTS_ROW = 40,
};
_Static_assert(CONTACTS_ROW + CONTACTS_MAX * CONTACT_SIZE <= 60u << 10,
	       "the largest contact list must fit into one row");

/* The account state is double-buffered: one slot holds the current parts while an upload fills
 * the other. */
enum state_row {
	SR_VERSION = 0, /* u64 */
	SR_UPLOAD = 8,	/* u64, ID of the upload that produced the current state */
	SR_NEXT = 16,	/* u64, ID of the upload in progress, or 0 */
	SR_BYTES = 24,	/* u32, size of the current state; 0 if there is none */
	SR_SLOT = 28,	/* u32, the current slot: 0 or 1 */
	STATE_ROW = 32,
};

/* Returns true if the request's precondition holds for an object with the given version.
 *
 * `expect` is the expected version plus 1, which leaves 0 to mean "no precondition". An
 * `expect` of 1 (version 0) requires that the object does not exist. That is tested with `exists`,
 * because a deleted object keeps a nonzero version. */
static inline bool contact_version_matches(uint64_t expect, uint64_t version, bool exists)
{
	return !expect || (expect == 1 ? !exists : expect - 1 == version);
}

/* Returns the T_CONTACTS row of an existing account, and creates it if necessary. An account with a
 * profile or a state must have this row, or its erasure would skip them. */
uint8_t *contact_ensure_row(struct fsm *m, uint64_t account, uint32_t *len);

/* Deletes the account's profile and state. */
void encrypted_state_clear(struct fsm *m, uint64_t account);

#endif
