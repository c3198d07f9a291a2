/* The commands of family CONTACT (services/service.tbl): how an account stands to others, and what
 * it keeps here for its own devices.
 *
 *   whom it knows     accepted and blocked accounts; who writes to somebody accepts them
 *   settings          what the server must know to keep them
 *   profile           sealed: who has its key asks for it by the account's id
 *   state             a sealed snapshot of the devices' common state, in parts, because
 *                     rows and commands are small: CONTACT_PART..., then CONTACT_STATE
 *                     puts all of them in the place of the one before, or none
 *
 * Each has a version, which rises with every change.  A change that was made from another
 * version than the present one is ST_IF_MATCH: two devices do not undo each other.
 *
 * The rules are in force for accounts that registered a number, and for others from their
 * first such command on (bare accounts of tests and tools take what comes). */
#ifndef QUIPU_SERVICES_ACCOUNT_CONTACT_H
#define QUIPU_SERVICES_ACCOUNT_CONTACT_H

#include "base/buf.h"

#include <stdbool.h>
#include <stdint.h>

#define CONTACTS_MAX 5000	   /* of an account */
#define CONTACTS_ACCEPTED_MAX 4500 /* there is always room to block somebody */
#define CONTACT_PROFILE_MAX (16u << 10)
#define CONTACT_STATE_MAX (1u << 20)
#define CONTACT_PART_MAX (54u << 10) /* bytes of each part but the last */
#define CONTACT_PARTS ((CONTACT_STATE_MAX + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX)

#define CONTACT_ACCEPTED 1u
#define CONTACT_BLOCKED 2u

enum contact_setting {
	SETTING_NO_RECEIPTS = 1, /* none come in; its devices send none */
	SETTING_HIDDEN = 2,	 /* nobody sees when it is here, and it sees nobody */
	SETTING_OPEN = 4,	 /* strangers write to it as if they were accepted */
	SETTING_UNFOUND = 8,	 /* who has its number does not find it (auth.h) */
	SETTINGS_ALL = 15,
};

enum contact_op {
	CONTACT_MET = 1,	/* other: something is being sent to them.  ST_NOT_FOUND:
				 no rules are in force here */
	CONTACT_SET = 2,	/* other, flags; 0: forget them */
	CONTACT_SETTINGS = 3,	/* flags */
	CONTACT_PROFILE = 4,	/* bytes; none: no profile */
	CONTACT_PART = 5,	/* upload, n: which, bytes */
	CONTACT_STATE = 6,	/* upload, n: bytes in all; 0: no state */
	CONTACT_SEEN = 7,	/* its last device has left the screen */
	CONTACT_INVITATION = 8, /* other: a group; flags: CONTACT_ACCEPTED, or 0 to decline */
	CONTACT_OPS = 9,
};

struct contact {
	enum contact_op op;
	uint32_t epoch; /* of the device that asks; ST_DEVICE_REMOVED */
	uint32_t flags;
	uint64_t other;
	uint64_t expect; /* version + 1 that it was made from; 0: any */
	uint64_t upload; /* random, not 0: one device's parts are not another's */
	uint64_t n;
	const uint8_t *bytes; /* borrowed */
	uint32_t bytes_len;
};

/* The bytes of a command: op u8, epoch varint, flags varint, other u64, expect varint,
 * upload u64, n varint, bytes lv. */
void contact_encode(struct buf *out, const struct contact *c);
bool contact_decode(struct contact *c, const uint8_t *p, size_t n);

/* Does the command bring sealed bytes?  Those wait while the disks are nearly full. */
bool contact_adds(const uint8_t *p, size_t n);

/* result.n of a change is the version that it made, of ST_IF_MATCH the present one. */

/* What QUERY_CONTACT is asked for: the first byte of the key.  Answers, little endian: */
enum contact_ask {
	CONTACT_ASK_ALL = 'c',	       /* version u64, n x (account u64, flags u32) */
	CONTACT_ASK_SETTINGS = 's',    /* version u64, flags u32 */
	CONTACT_ASK_PROFILE = 'p',     /* who asks u64 BE -> version u64, bytes */
	CONTACT_ASK_ADD = 'g',	       /* who asks u64 BE: may he put it into a group?  Nothing,
				       or ST_NOT_FOUND */
	CONTACT_ASK_STATE = 't',       /* part u8 -> version u64, bytes in all u32, part */
	CONTACT_ASK_INVITATIONS = 'i', /* n x (group u64, inviter u64), oldest first */
};
#define CONTACT_SIZE 12 /* of one in the answer and in the row */
#define INVITATION_SIZE 16
#define INVITATIONS_MAX 256 /* pending for one account */

#endif
