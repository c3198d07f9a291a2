/* All sessions with one device of a peer (or of our own account), as Sesame has it: the
 * active one sends, archived ones still receive, and the one that last opened a message
 * becomes the active one.  So when both sides begin at once, they soon use the same.
 *
 *        sessions_begin(), or a handshake of the peer
 *                     |
 *                     v        opened a message
 *                  ACTIVE <------------------------ ARCHIVED x 8, newest first
 *                     |       a newer one is active     ^   |
 *                     +---------------------------------+   +--> wiped, oldest first
 *
 * Row, version 1, little-endian, numbers as varints unless said:
 *   1 version, 1 count, then per session, the active one first:
 *     1 suite, 1 flags (1 we began it, 2 answered), made ms, sent, 32 EK,
 *     AD (64 or 121), while not answered: ids of the signed, one-time and KEM prekey,
 *     [1,088 KEM ciphertext]
 *     1 flags (1: next message turns), 32 root, 32 the peer's newest key, unless it turns:
 *     32 own key, 32 its secret, 32 sending chain; number of the next message, length of
 *     the previous chain
 *     1 count of receiving chains, newest first: 1 flags (1 closed), 32 key of the peer,
 *     unless closed: 32 chain key; number of the next message
 *     count of kept keys, oldest first: 1 chain, number, 32 message key
 *
 * The row holds secrets in the clear: the store seals it (client/e2ee/ has no disk), and
 * its buffer is to be wiped (prim_wipe_buf). */
#ifndef QUIPU_CLIENT_E2EE_SESSION_SET_H
#define QUIPU_CLIENT_E2EE_SESSION_SET_H

#include "client/e2ee/session.h"

enum {
	SESSIONS_ARCHIVED = 8,
	SESSIONS_RENEW_DAYS = 30, /* then a new handshake, also for new KEM secrets */
	SESSIONS_RENEW_MESSAGES = 10000,
	SESSIONS_UNANSWERED_DAYS = 30, /* an offered session sends no longer than that */
	SESSIONS_HEARTBEAT = 53	       /* messages without an answer, as in OMEMO 2 */
};

struct sessions {
	unsigned n;
	struct session *list[1 + SESSIONS_ARCHIVED]; /* the active one first */
};

void sessions_init(struct sessions *s);
void sessions_release(struct sessions *s); /* wipes */
void sessions_encode(const struct sessions *s, struct buf *out);
int sessions_decode(struct sessions *s, const void *in, size_t len, struct err *e);

enum sessions_need {
	SESSIONS_READY, /* sends */
	SESSIONS_STALE, /* sends, but a new handshake is due: take a bundle when you can */
	SESSIONS_NONE	/* does not send before sessions_begin() */
};
enum sessions_need sessions_need(const struct sessions *s, const struct identity *self,
				 const struct peer *peer, uint64_t now_ms);
/* Check the bundle that the server handed out for this device, and make a session with
 * it the active one.
 *   ERR_IDENTITY   it is another device's, or of another key than the list has
 *   ERR_DOWNGRADE  not of the suite that the two must speak (suite_between)
 *   ERR_SIGNATURE  a key is not signed by the device
 *   ERR_INVALID    a key is missing or no good */
int sessions_begin(struct sessions *s, const struct identity *self, const struct peer *peer,
		   const struct prekey_bundle *b, uint64_t now_ms, struct rand *rand,
		   struct err *e);

/* What one received key would change; sessions_take() or sessions_drop() ends it. */
struct sessions_step {
	unsigned at;		       /* in list[] */
	struct session *fresh;	       /* or one that the peer has just begun */
	struct keyring_seen handshake; /* of it */
	struct ratchet_step ratchet;
	bool heartbeat; /* to be answered by an empty message */
};

/* Open the bytes of a `key`; nothing changes.  `out` has RATCHET_TEXT_MAX + 16 bytes.
 *   ERR_FORMAT      not a message of the profile
 *   ERR_VERSION     a suite that we do not speak
 *   ERR_DOWNGRADE   a key exchange of suite 1 though both sides list 2
 *   ERR_IDENTITY    a key exchange with another identity key than the peer's list has
 *   ERR_PREKEY      it names a prekey that is not there (any more)
 *   ERR_NO_SESSION  none that could open it
 *   ERR_REPEATED    opened before, or given up
 *   ERR_TOO_LARGE   passes over too many messages
 *   ERR_CHECKSUM    does not authenticate */
int sessions_try(const struct sessions *s, const struct identity *self,
		 const struct keyring *keyring, const struct peer *peer, enum session_kind kind,
		 const void *in, size_t len, uint64_t now_ms, uint8_t *out, size_t *out_len,
		 struct sessions_step *step, struct err *e);
/* The session that opened it is the active one now.  True when `keyring` has changed
 * too. */
bool sessions_take(struct sessions *s, struct keyring *keyring, struct sessions_step *step);
void sessions_drop(struct sessions_step *step);

#endif
