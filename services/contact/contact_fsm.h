/* An account's contacts and settings in the state machine. */
#ifndef QUIPU_SERVICES_CONTACT_CONTACT_FSM_H
#define QUIPU_SERVICES_CONTACT_CONTACT_FSM_H

#include "services/contact/contact.h"

struct contact_entry {
	uint64_t account;
	uint32_t flags; /* CONTACT_*, and the time of a block */
} PACKED;

struct contacts_row {
	uint64_t version; /* of the contact list */
	uint64_t settings_version;
	uint64_t seen_ms;  /* Unix time; 0 if unknown or hidden */
	uint32_t settings; /* enum contact_setting */
	uint32_t count;
	uint32_t accepted; /* number of accepted contacts */
	uint32_t zero;
	struct contact_entry entries[]; /* sorted by account */
} PACKED;
static_assert(sizeof(struct contacts_row) + CONTACTS_MAX * CONTACT_SIZE <= 60u << 10,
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
struct contacts_row *contact_ensure_row(struct fsm *m, uint64_t account);

/* Returns the CONTACT_* flags (services/contact/contact.h) that `account` has set for `other`.
 * Also returns the account's settings and its last-seen time, in Unix milliseconds or 0. */
uint32_t contact_lookup(struct fsm *m, uint64_t account, uint64_t other, uint32_t *settings,
			uint64_t *seen_ms);

#define CONTACT_REQUEST 2u /* message flag: the recipient has not accepted the sender or group */

/* Returns true if `account` has blocked `other`. */
bool contact_is_blocked(struct fsm *m, uint64_t account, uint64_t other);

/* Resets the accepted contacts, profile and state of an account after a registration. */
void contact_reset_account(struct fsm *m, uint64_t account);

/* Returns true if the account has stored privacy settings in place of the defaults. */
bool contact_has_settings(struct fsm *m, uint64_t account);

#endif
