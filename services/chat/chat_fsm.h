/* Read access to the replicated chat state, for code that runs outside the state machine. */
#ifndef QUIPU_SERVICES_CHAT_CHAT_FSM_H
#define QUIPU_SERVICES_CHAT_CHAT_FSM_H

#include "services/service.h"

/* Returns true if records await fan-out. Their offsets are in [*committed, *end). */
bool chat_fanout_pending(struct fsm *m, uint64_t *committed, uint64_t *end);

/* Writes the account IDs of the recipients of the group record `rec` to `members`, in
 * ascending order, and returns their number. If the record ends a recipient's membership, the bit
 * CHAT_LEAVES (group.h) is set in that recipient's ID. `members` must have room for 2 *
 * CHAT_MEMBERS_MAX entries. The list is complete only until fan-out passes the record. */
unsigned chat_group_recipients(struct fsm *m, const struct record *rec, uint64_t *members);

/* Lists the account's groups in ascending order, and returns their number (at most
 * CHAT_GROUPS_MAX). */
unsigned chat_account_groups(struct fsm *m, uint64_t account, uint64_t *groups);

/* Returns the CONTACT_* flags (services/account/contact.h) that `account` has set for `other`.
 * Also returns the account's settings and its last-seen time, in Unix milliseconds or 0. */
uint32_t contact_lookup(struct fsm *m, uint64_t account, uint64_t other, uint32_t *settings,
			uint64_t *seen_ms);

/* Returns true if the send `id` is still among the device's recent sends that are kept for
 * deduplication, and its record is at `offset`. `id` is seq << 1 | part, from struct cmd_send:
 * `seq` is the device's send counter, and `part` is 0 for the message to the recipient, or 1 for
 * the copy in the sender's own inbox. */
bool dedupe_contains(struct fsm *m, uint64_t account, uint32_t device, uint64_t id,
		     uint64_t offset);

/* Implements fsm_retention_ops.classify. A record is dead once it has expired or all devices
 * have acknowledged it, unless it awaits fan-out or its account is on audit hold. */
enum retain_verdict chat_classify_record(struct fsm *m, const struct record_summary *f,
					 uint64_t now_ms, uint64_t ttl_ms);

#endif
