/* The plaintext format of end-to-end encrypted messages.
 *
 * Message content is a deterministic CBOR map (notation in fields.h), which payload.h or
 * sender_key.h pads and encrypts. The server does not see the kind of a message, only the
 * record class (base/proto/message_class.h) derived from it.
 *
 *    1 kind u          see content.tbl
 *    2 conversation u  recipient account or group, also in copies to the sender's devices
 *    3 mid b16         message ID, equal to that of the envelope
 *    4 sent u          Unix time in ms by the sender's clock, for display only
 *    5 text s          message, edited text, reaction (empty removes it), group title or
 *                      call data
 *    6 reference       [sender u, mid b16]: the message replied to, changed or requested
 *    7 attachments     array of attachment pointers (attachment.h)
 *    8 timer u         seconds from reading until the message disappears; 0 disables it
 *    9 ranges b        the formatting and the mentions of the text (ranges.h)
 *   10 messages b      message IDs, 16 bytes each
 *   11 data b          sender key (sender_key.h), state delta (crdt.h), history (archive.h),
 *                      the key of a group title (title.h) or the content of a resent message
 *   12 reason u        reason for a retry request
 *   13 flags u         1: multiple choice; 2: video call; 4: call withdrawn for another one
 *   14 forwarded u     number of times that the message was forwarded
 *   15 call            [outcome u, device u, duration u]: the state of a call. The device is the
 *                      one selected to answer, or 0 if the call has ended. The duration is in ms.
 *   16 tree head b116  any kind: the latest signed head of the key transparency log that the sender
 *                      has verified (base/proto/keylog.h), which exposes a split view
 *   17 profile         [version u, key b16] of the sender's profile (profile.h)
 *   18 group u         the group that a one-to-one message is about
 *   19 picture b       the group's picture
 *   20 version u       the sender's epoch of that group, the Lamport timestamp of its timer, or
 *                      the number of an offer of the primary role
 *   21 hash b32        identifies an attachment
 *   22 table key b32   encrypts the profile keys of the group's members (profile_key.h)
 *   23 recipient b20   the identity and device list (group_change.h) for which a sender key is
 *                      meant
 *   24 identity u      the tag of the identity key that authenticated another account's resent
 *                      message: the first 8 bytes of its fingerprint, little-endian
 *   25 lamport u       the Lamport timestamp of a resent message that the server may have lost
 *   26 time u          the server's Unix time in ms of that message
 *   27 class u         the record class of that message, whose kind the reader may not know
 *   28 number u        the E.164 digits of the sender's phone number, which the reader must verify
 *   29 options s       the options of a poll, each followed by a line feed
 *   30 choices u       bit i is set if the sender votes for option i
 *   31 position        [latitude u, longitude u, accuracy u]: WGS 84, in units of 10^-7 degrees
 *                      from 90 degrees south and 180 degrees west. The accuracy is in meters, or 0.
 *   32 phone u         the E.164 digits of the number on a contact card
 *   33 description s   the group's description
 *
 * A reader skips the fields and flags that it does not know. In a kind that it does not know, it
 * still reads fields 2 to 4, 6, 8, 16 and 17, which mean the same in all kinds. See "Formats that
 * devices exchange" in docs/reference/message-format.md before changing anything.
 *
 * The recipient drops a message whose conversation or message ID differs from the envelope's. */
#ifndef QUIPU_CLIENT_CONTENT_CONTENT_H
#define QUIPU_CLIENT_CONTENT_CONTENT_H

#include "client/content/attachment.h"
#include "client/e2ee/group/title.h"

enum {
	CONTENT_MID_LEN = 16,
	/* The largest content that fits a 64 KiB body after padding and encryption. */
	CONTENT_MAX = 511 * 128 - 1,
	CONTENT_TEXT_MAX = 32768,
	CONTENT_REACTION_MAX = 64, /* enough for one emoji sequence */
	CONTENT_TITLE_MAX = TITLE_MAX,
	CONTENT_PICTURE_MAX = 12288,
	CONTENT_DESCRIPTION_MAX = 2048,
	CONTENT_PROFILE_KEY_LEN = 16,
	CONTENT_ATTACHMENTS_MAX = 10,
	CONTENT_RANGE_LEN = 5,
	CONTENT_RANGES_LEN_MAX = 256 * CONTENT_RANGE_LEN,
	CONTENT_MESSAGES_MAX = 256,
	CONTENT_OUTCOME_MAX = 5, /* see enum quipu_call_outcome */
	CONTENT_QUESTION_MAX = 1024,
	CONTENT_OPTIONS_MAX = 12,
	CONTENT_OPTION_MAX = 256, /* also the label of a location, and the name on a card */
	CONTENT_UNITS_PER_DEGREE = 10000000,
	/* Raise this when the decoder accepts more without a new kind or field, for example after
	 * a limit was raised. See content_format_level(). */
	CONTENT_REVISION = 1
};

enum content_field {
	CONTENT_F_KIND = 1,
	CONTENT_F_CONVERSATION,
	CONTENT_F_MID,
	CONTENT_F_SENT,
	CONTENT_F_TEXT,
	CONTENT_F_REF,
	CONTENT_F_ATTACHMENTS,
	CONTENT_F_TIMER,
	CONTENT_F_RANGES,
	CONTENT_F_MESSAGES,
	CONTENT_F_DATA,
	CONTENT_F_REASON,
	CONTENT_F_FLAGS,
	CONTENT_F_FORWARDED,
	CONTENT_F_CALL,
	CONTENT_F_HEAD,
	CONTENT_F_PROFILE,
	CONTENT_F_GROUP,
	CONTENT_F_PICTURE,
	CONTENT_F_VERSION,
	CONTENT_F_HASH,
	CONTENT_F_TABLE_KEY,
	CONTENT_F_RECIPIENT,
	CONTENT_F_IDENTITY,
	CONTENT_F_LAMPORT,
	CONTENT_F_TIME,
	CONTENT_F_CLASS,
	CONTENT_F_NUMBER,
	CONTENT_F_OPTIONS,
	CONTENT_F_CHOICES,
	CONTENT_F_POSITION,
	CONTENT_F_PHONE,
	CONTENT_F_DESCRIPTION,
	CONTENT_FIELDS
};

/* CONTENT_TEXT and the other kinds are generated from content.tbl. */
enum content_kind {
	CONTENT_UNKNOWN = 0, /* only from content_read() */
#define X(num, NAME, class, timeline, needed, optional) CONTENT_##NAME = num,
#include "client/content/content.tbl"
	CONTENT_KINDS
};

enum { CONTENT_MULTIPLE = 1, CONTENT_VIDEO = 2, CONTENT_WITHDRAWN = 4 };

/* What a CONTENT_RETRY asks for. */
enum content_reason { CONTENT_UNDECRYPTABLE = 1, CONTENT_NO_SENDER_KEY, CONTENT_MISSED };

/* Decoded content, with the fields listed at the top of this file. Absent fields are zero or
 * empty. The struct does not own its ranges; after decoding they point into the input. */
struct content {
	enum content_kind kind;
	uint64_t conversation;
	uint8_t mid[CONTENT_MID_LEN];
	uint64_t sent_ms;
	struct bytes text;
	struct {
		uint64_t sender; /* 0 if there is no reference */
		uint8_t mid[CONTENT_MID_LEN];
	} ref;
	unsigned attachments_n;
	struct attachment attachments[CONTENT_ATTACHMENTS_MAX];
	uint32_t timer_s;
	struct bytes ranges;   /* read with ranges_decode() */
	struct bytes messages; /* read with content_message() */
	struct bytes data;
	uint32_t reason, flags, forwarded;
	struct bytes head;	  /* KEYLOG_GOSSIP_LEN bytes, or empty */
	uint64_t profile_version; /* 0 if there is no profile */
	uint8_t profile_key[CONTENT_PROFILE_KEY_LEN];
	uint64_t group, version, identity, lamport, time_ms, cls, number;
	struct bytes picture, description, hash, table_key, recipient;
	struct {
		uint32_t outcome; /* 0 if the field is absent */
		uint32_t device, duration_ms;
	} call;
	struct bytes options; /* read with content_next_option() */
	uint32_t choices;
	struct {
		bool present;
		uint32_t latitude, longitude, accuracy_m;
	} position;
	uint64_t phone;
};

/* Appends the encoding to `out`. If the content is invalid for its kind or exceeds a limit,
 * returns ERR_INVALID with a message suitable for users and leaves `out` unchanged. */
int content_encode(const struct content *c, struct buf *out, struct err *e);

/* The part of the format that a device knows. All zeros is the entire format. A device that lacks
 * a kind or an optional field reads content like a version from before its introduction, so that
 * tests can run several versions in one process. */
struct content_format {
	uint64_t missing_kinds;	 /* bit 1 << enum content_kind */
	uint64_t missing_fields; /* bit 1 << enum content_field */
};

/* Returns a nonzero number that is higher in each version that can decode more. */
unsigned content_format_level(const struct content_format *format);

/* Decodes content, skipping unknown fields and flags. Returns ERR_VERSION for an unknown kind, or
 * ERR_FORMAT for any other input that content_encode() would not produce. */
int content_decode(struct content *c, const void *p, size_t n, struct err *e);

/* Decodes content from another device. Content that content_decode() rejects may be valid in a
 * later version, so it yields CONTENT_UNKNOWN with only the fields that all kinds share. Returns
 * false if even those are malformed. */
bool content_read(struct content *c, const struct content_format *format, struct bytes encoded);

/* Appends the form in which a device stores content that content_read() has accepted. It has the
 * given conversation and message ID, and lacks the fields that concern only the transmission.
 * Everything else is copied, including unknown fields. */
void content_encode_for_storage(struct bytes encoded, uint64_t conversation,
				const uint8_t mid[CONTENT_MID_LEN], struct buf *out);

/* Returns true if the envelope's destination and message ID match the authenticated content. */
bool content_matches_envelope(const struct content *c, uint64_t to,
			      const uint8_t mid[CONTENT_MID_LEN]);

/* Returns the record class of a valid kind, or 0 if it is sent as an ephemeral signal. */
unsigned content_class(enum content_kind kind);
/* Returns the record class of the content in a CONTENT_RESEND. The sender's claim counts only for
 * an unknown kind. */
unsigned content_resent_class(const struct content *answer, const struct content *resent);
/* Returns true if a record of this class may carry the content, as any may CONTENT_UNKNOWN. */
bool content_fits_class(const struct content *c, unsigned cls);
const char *content_kind_name(enum content_kind kind); /* for example "TEXT" */
/* Returns true if a user may send a copy of such content to another conversation. */
bool content_is_forwardable(enum content_kind kind);

/* Takes the next of a poll's options from *rest. Returns false if there is none. */
bool content_next_option(struct bytes *rest, struct bytes *option);

static inline size_t content_message_count(const struct content *c)
{
	return c->messages.len / CONTENT_MID_LEN;
}
static inline const uint8_t *content_message(const struct content *c, size_t i)
{
	return c->messages.data + CONTENT_MID_LEN * i;
}

#endif
