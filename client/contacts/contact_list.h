/* This device's copy of the server's list of accepted and blocked accounts (/v1/contacts).
 *
 * Every saved contact should be accepted unless it is blocked. The holder compares them with
 * the copy, and accepts the missing accounts in the background. That also restores the server's
 * list after a new registration, which keeps only the blocks. */
#ifndef QUIPU_CLIENT_CONTACTS_CONTACT_LIST_H
#define QUIPU_CLIENT_CONTACTS_CONTACT_LIST_H

#include "client/runtime/runtime.h"

/* Makes the background work check the account's status on the server again. */
void contact_list_recheck(struct quipu *q, uint64_t account);

/* Makes it accept a group on the server again, which a restore may have lost. `limited_ms` is the
 * server's time since which it has limited the group's records like an invitation's, or 0. */
void contact_list_repeat_acceptance(struct quipu *q, uint64_t group, uint64_t limited_ms);

/* For an on_consent() hook. If the change has repaired consent that a restore had lost, returns the
 * server's time since which the messages of that account or group may have been dropped, or else
 * 0. */
uint64_t contacts_dropped_since_s(struct quipu *q, uint64_t id);

/* Appends the IDs of the blocked accounts, as u64. */
void contact_list_blocked(struct quipu *q, struct buf *ids);

/* These consult this device's copy of the server's list. */
bool contacts_is_accepted(struct quipu *q, uint64_t account);
bool contacts_is_blocked(struct quipu *q, uint64_t account);
/* Returns true for a record of a blocked account that the server has accepted only because a
 * restore had lost the block. Only in the holder. */
bool contacts_block_was_lost(struct quipu *q, const struct client_record *r);

#endif
