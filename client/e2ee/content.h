/* What one device tells another inside the ciphertext: the content of a message.
 *
 * Deterministic CBOR, a map with the fields below (fields.h); padding and encryption are
 * payload.h's and sender_key.h's.  The class, which the server sees, follows from the
 * kind, which it does not.
 *
 *	 1 kind u          content.tbl
 *	 2 conversation u  where it was sent to: the recipient's account, or the group;
 *	                   an own copy names the same one
 *	 3 mid b16         the message's id, as on the envelope
 *	 4 sent u          ms since 1970 by the sender's clock, for display only
 *	 5 text s          message, new text, reaction (empty: withdrawn), title of a group
 *	 6 reference       [sender account u, mid b16]: what is answered, changed, missed
 *	 7 attachments     [attachment.h ...]; a group's picture
 *	 8 timer u         s from reading to vanishing; 0: off
 *	 9 mentions b      accounts, 8 bytes each, big-endian; the text names each as "@"
 *	                   and its 16 hex digits
 *	10 messages b      message ids, 16 bytes each
 *	11 data b          a sender key (sender_key.h), device-owned state (crdt.h), old
 *	                   messages (archive.h)
 *	12 reason u        why a message is asked for again
 *	13 flags u         bits: 1 view once
 *	14 forwarded u     times
 *	15 resend b16      any kind: this is again what was once sent as that message, and
 *	                   belongs in its place
 *	16 head            any kind: [size u, root b32], the newest checkpoint that the
 *	                   sender has checked, so that contacts find out when a server
 *	                   shows them different logs
 *
 * The receiver compares conversation and mid with the envelope (content_fits) and the
 * sender with the session; a difference is dropped and counted. */
#ifndef QUIPU_CLIENT_E2EE_CONTENT_H
#define QUIPU_CLIENT_E2EE_CONTENT_H

#include "client/e2ee/attachment.h"

enum {
	CONTENT_MID = 16,
	/* Padded and encrypted it fits a body of 64 KiB (protocol.md 3). */
	CONTENT_MAX = 511 * 128 - 1,
	CONTENT_TEXT_MAX = 32768,
	CONTENT_REACTION_MAX = 64, /* one emoji with all its parts */
	CONTENT_TITLE_MAX = 256,
	CONTENT_ATTACHMENTS_MAX = 10,
	CONTENT_MENTIONS_MAX = 64,
	CONTENT_MESSAGES_MAX = 256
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
	CONTENT_F_MENTIONS,
	CONTENT_F_MESSAGES,
	CONTENT_F_DATA,
	CONTENT_F_REASON,
	CONTENT_F_FLAGS,
	CONTENT_F_FORWARDED,
	CONTENT_F_RESEND,
	CONTENT_F_HEAD
};

/* CONTENT_TEXT = 1 ... */
enum content_kind {
#define X(num, NAME, class, needed, optional) CONTENT_##NAME = num,
#include "client/e2ee/content.tbl"
	CONTENT_KINDS
};

enum { CONTENT_VIEW_ONCE = 1 };

enum content_reason { /* of CONTENT_RETRY */
		      CONTENT_NO_SESSION = 1,
		      CONTENT_BAD_MAC,
		      CONTENT_NO_PREKEY,
		      CONTENT_NO_SENDER_KEY,
		      CONTENT_DAMAGED
};

/* A field that is absent is zero or empty here.  Spans are borrowed: from the composer,
 * or from the decoded bytes. */
struct content {
	enum content_kind kind;
	uint64_t conversation;
	uint8_t mid[CONTENT_MID];
	uint64_t sent_ms;
	struct span text;
	struct {
		uint64_t sender; /* 0: none */
		uint8_t mid[CONTENT_MID];
	} ref;
	unsigned attachments_n;
	struct attachment attachments[CONTENT_ATTACHMENTS_MAX];
	uint32_t timer_s;
	struct span mentions; /* content_mention() */
	struct span messages; /* content_message() */
	struct span data;
	uint32_t reason, flags, forwarded;
	bool resent;
	uint8_t resend[CONTENT_MID];
	uint64_t head_size; /* 0: none */
	uint8_t head_root[SHA256_LEN];
};

/* Appends the encoding.  ERR_INVALID, with a message that a user may see, when the
 * content breaks a rule of its kind or a limit: the buffer is then as before. */
int content_encode(const struct content *c, struct buf *out, struct err *e);
/* ERR_VERSION for a kind that came after this program: show that a newer one is needed.
 * ERR_FORMAT for everything else that content_encode() does not write. */
int content_decode(struct content *c, const void *p, size_t n, struct err *e);

/* The envelope's destination and message id are those that the sender meant. */
bool content_fits(const struct content *c, uint64_t to, const uint8_t mid[CONTENT_MID]);
/* The class of protocol.md 9; 0 for what travels as a signal.  Kinds are valid ones. */
unsigned content_class(enum content_kind kind);
const char *content_kind_name(enum content_kind kind); /* "TEXT" */

static inline size_t content_mentions(const struct content *c)
{
	return c->mentions.n / 8;
}
static inline uint64_t content_mention(const struct content *c, size_t i)
{
	return get_be64(c->mentions.p + 8 * i);
}
static inline size_t content_messages(const struct content *c)
{
	return c->messages.n / CONTENT_MID;
}
static inline const uint8_t *content_message(const struct content *c, size_t i)
{
	return c->messages.p + CONTENT_MID * i;
}

#endif
