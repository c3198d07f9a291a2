/* An account's contacts and settings in the state machine. The enum gives byte offsets,
 * followed by the size of the fixed part. */
#ifndef QUIPU_SERVICES_CONTACT_CONTACT_FSM_H
#define QUIPU_SERVICES_CONTACT_CONTACT_FSM_H

#include "services/contact/contact.h"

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

/* Returns the CONTACT_* flags (services/contact/contact.h) that `account` has set for `other`.
 * Also returns the account's settings and its last-seen time, in Unix milliseconds or 0. */
uint32_t contact_lookup(struct fsm *m, uint64_t account, uint64_t other, uint32_t *settings,
			uint64_t *seen_ms);

#define CONTACT_REQUEST 2u /* message flag: the recipient has not accepted the sender or group */

/* Returns true if `account` has blocked `other`. */
bool contact_is_blocked(struct fsm *m, uint64_t account, uint64_t other);

/* Resets the accepted contacts, profile and state of an account after a registration. */
void contact_reset_account(struct fsm *m, uint64_t account);

#endif
