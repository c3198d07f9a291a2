/* Commands and queries of the contact service, which stores four objects per account:
 *
 *   contacts   accepted and blocked accounts; a send can also accept its recipient
 *   settings   the privacy settings that the server enforces
 *   profile    encrypted; other accounts fetch it by account ID
 *   state      an encrypted snapshot of the state that the account's devices share
 *
 * The state can exceed the size of a command, so it is uploaded in parts and then committed.
 *
 * Each object has a version. A change based on an outdated version fails with ST_IF_MATCH, so
 * devices cannot overwrite each other's changes. Responses have the current version.
 *
 * An account that an operator created has no contact list until it changes one of these
 * objects. Until then it accepts messages from every sender. */
#ifndef QUIPU_SERVICES_CONTACT_CONTACT_H
#define QUIPU_SERVICES_CONTACT_CONTACT_H

#include "services/operation.h"

#define CONTACTS_MAX 5000	   /* per account */
#define CONTACTS_ACCEPTED_MAX 4500 /* leaves space for blocked accounts */
#define CONTACT_PROFILE_MAX (16u << 10)
#define CONTACT_STATE_MAX (1u << 20)
#define CONTACT_PART_MAX (54u << 10) /* bytes of each part but the last */
#define CONTACT_PARTS ((CONTACT_STATE_MAX + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX)

/* The flags of an entry in a contact list. */
#define CONTACT_ACCEPTED 1u
#define CONTACT_BLOCKED 2u
#define CONTACT_FLAGS 3u
/* Above its flags, a blocked contact has the time of the block, in seconds since 2020 began. */
#define CONTACT_TIME_SHIFT 2
#define CONTACT_TIME_MIN_S 1577836800u
#define CONTACT_TIME_MAX_S (CONTACT_TIME_MIN_S + (UINT32_MAX >> CONTACT_TIME_SHIFT))

enum contact_setting {
	SETTING_NO_RECEIPTS = 1,    /* clients neither send nor show read receipts */
	SETTING_HIDE_PRESENCE = 2,  /* presence is neither shared nor received */
	SETTING_OPEN = 4,	    /* messages from non-contacts are not marked as requests */
	SETTING_UNDISCOVERABLE = 8, /* the account is hidden from phone number discovery */
	SETTINGS_ALL = 15,
};

#define CONTACT_SIZE 12	    /* bytes per contact, in responses and rows */
#define INVITATION_SIZE 20  /* bytes per invitation */
#define INVITATIONS_MAX 256 /* pending for one account */

#define TABLE "services/contact/contact.tbl"
#include "services/operation_declare.inc"

extern const struct service_ops contact_service;

#endif
