/* The records in which contacts_export() passes pinned identity keys, profiles and group info to a
 * backup or a linked device. Integers are little-endian.
 *
 *   profile  1 u8 | account u64 | length-prefixed key (profile_store.h), or empty | profile
 *   group    2 u8 | group u64 | suffix u8 | member u8 | details (group_info.h)
 *            For an open invitation, `member` is 2, and is followed by `requested` (u64).
 *   pin      3 u8 | account u64 | fingerprint (16) | verified u8 | changed u8 */
#ifndef QUIPU_CLIENT_HISTORY_CONTACT_RECORDS_H
#define QUIPU_CLIENT_HISTORY_CONTACT_RECORDS_H

#include "client/contacts/group_info.h"
#include "client/contacts/profile_store.h"

/* The ranges point into the input. */
struct exported_record {
	enum { EXPORTED_PROFILE = 1, EXPORTED_GROUP, EXPORTED_PIN } type;
	uint64_t id;
	struct profile_key profile_key;
	struct user_profile profile;
	uint8_t suffix;
	bool member;	    /* this account belonged to the group at the time */
	uint64_t requested; /* the Lamport timestamp of an unanswered invitation, or 0 */
	struct group_details details;
	struct sessions_pin pin;
};

/* Returns false if the record is malformed or has an unknown type. */
bool exported_record_decode(struct exported_record *r, struct bytes bytes);

/* Append and merge the pins, the group titles and the profiles that this device knows, for a backup
 * or a linked device. Each record passed to `put` is at most 32 KiB, and is merged on its own. Only
 * the holder can merge. Pins are ignored unless `with_pins` is set. */
void contacts_export(struct quipu *q, void (*put)(void *arg, struct bytes record), void *arg);
void contacts_import(struct quipu *q, struct bytes record, bool with_pins);

#endif
