/* Commands and queries of the contact service, which stores four objects per account:
 *
 *   contacts   accepted and blocked accounts; a send can also accept its recipient
 *   settings   the privacy settings that the server enforces
 *   profile    encrypted; other accounts fetch it by account ID
 *   state      an encrypted snapshot of the state that the account's devices share
 *
 * The state can exceed the size of a command, so it is uploaded with several CONTACT_PART
 * commands and then committed atomically by CONTACT_STATE.
 *
 * Each object has a version. A change based on an outdated version fails with ST_IF_MATCH, so
 * devices cannot overwrite each other's changes. result.n returns the current version.
 *
 * An account that an operator created has no contact list until it changes one of these
 * objects. Until then it accepts messages from every sender. */
#ifndef QUIPU_SERVICES_ACCOUNT_CONTACT_H
#define QUIPU_SERVICES_ACCOUNT_CONTACT_H

#include "base/buf.h"

#include <stdbool.h>
#include <stdint.h>

#define CONTACTS_MAX 5000	   /* per account */
#define CONTACTS_ACCEPTED_MAX 4500 /* leaves space for blocked accounts */
#define CONTACT_PROFILE_MAX (16u << 10)
#define CONTACT_STATE_MAX (1u << 20)
#define CONTACT_PART_MAX (54u << 10) /* bytes of each part but the last */
#define CONTACT_PARTS ((CONTACT_STATE_MAX + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX)

/* The flags of an entry in a contact list. */
#define CONTACT_ACCEPTED 1u
#define CONTACT_BLOCKED 2u

enum contact_setting {
	SETTING_NO_RECEIPTS = 1,    /* receipts are neither sent nor delivered */
	SETTING_HIDE_PRESENCE = 2,  /* presence is neither shared nor received */
	SETTING_OPEN = 4,	    /* messages from non-contacts are not marked as requests */
	SETTING_UNDISCOVERABLE = 8, /* the account is hidden from phone number discovery */
	SETTINGS_ALL = 15,
};

enum contact_op {
	/* Accepts `other` because the account sends to it. Returns ST_NOT_FOUND without a
	 * contact list. */
	CONTACT_AUTO_ACCEPT = 1,
	CONTACT_SET = 2,      /* sets the `flags` of `other`; 0 removes the entry */
	CONTACT_SETTINGS = 3, /* sets the settings to `flags` */
	CONTACT_PROFILE = 4,  /* sets the profile to `bytes`; empty deletes it */
	CONTACT_PART = 5,     /* stores `bytes` as part n of `upload` */
	CONTACT_STATE = 6,    /* commits `upload`, of n bytes; 0 deletes the state */
	CONTACT_SEEN = 7,     /* updates the last-seen time */
	/* Accepts the invitation to group `other` if `flags` is CONTACT_ACCEPTED, or declines
	 * it. */
	CONTACT_INVITATION = 8,
	CONTACT_OPS = 9,
};

struct contact_cmd {
	enum contact_op op;
	uint32_t epoch;	      /* the requesting device's epoch */
	uint32_t flags;	      /* CONTACT_ACCEPTED and CONTACT_BLOCKED, or enum contact_setting */
	uint64_t other;	      /* the account or group that the command concerns */
	uint64_t expect;      /* expected version + 1; 0 matches any version */
	uint64_t upload;      /* random nonzero ID of a state upload */
	uint64_t n;	      /* CONTACT_PART: index of the part; CONTACT_STATE: total bytes */
	const uint8_t *bytes; /* not owned */
	uint32_t bytes_len;
};

/* Appends the encoding of `c`, for use as cmd.bytes: op (u8), epoch (varint), flags (varint),
 * other (u64), expect (varint), upload (u64), n (varint), bytes_len (varint), bytes (bytes_len
 * bytes). A varint is an unsigned LEB128 integer, and a u64 is little-endian. */
void contact_encode(struct buf *out, const struct contact_cmd *c);

/* Decodes a command; `c` points into the input. Returns false if it is malformed. */
bool contact_decode(struct contact_cmd *c, const uint8_t *p, size_t n);

/* Returns true if the encoded command uploads data, and must be rejected when the disks are
 * nearly full. */
bool contact_needs_space(const uint8_t *p, size_t n);

/* Kinds of QUERY_CONTACT. The kind is the first byte of query.key, and arguments follow it.
 * Responses are little-endian. */
enum contact_query_kind {
	/* Returns version (u64), then for each contact: account (u64), flags (u32). */
	CONTACT_QUERY_ALL = 'c',
	/* Returns version (u64), flags (u32). */
	CONTACT_QUERY_SETTINGS = 's',
	/* Takes requester (big-endian u64). Returns version (u64), profile (the remaining
	 * bytes). */
	CONTACT_QUERY_PROFILE = 'p',
	/* Takes requester (big-endian u64). Returns ST_NOT_FOUND if the requester may not add this
	 * account to a group. */
	CONTACT_QUERY_ADD = 'g',
	/* Takes part index (u8). Returns version (u64), total size in bytes (u32), part (the
	 * remaining bytes). */
	CONTACT_QUERY_STATE = 't',
	/* Returns for each invitation, oldest first: group (u64), inviter (u64). */
	CONTACT_QUERY_INVITATIONS = 'i',
};
#define CONTACT_SIZE 12	    /* bytes per contact, in responses and rows */
#define INVITATION_SIZE 16  /* bytes per invitation */
#define INVITATIONS_MAX 256 /* pending for one account */

#endif
