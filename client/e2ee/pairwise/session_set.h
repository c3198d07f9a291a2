/* All sessions with one remote device, managed as in Signal's Sesame algorithm.
 *
 * The active session encrypts, and up to 8 archived sessions can still decrypt. A new session,
 * or one that decrypts a message, becomes the active one. Two devices that initiate at the same
 * time therefore converge on one session.
 *
 * Stored format, version 1. Sizes are in bytes, and other integers are varints:
 *   version (1), count (1), then per session, the active one first:
 *     suite (1), flags (1; 1 initiator, 2 confirmed), creation time in ms, messages sent,
 *       EK (32), AD (64 or 121)
 *     if unconfirmed: signed, one-time and KEM prekey IDs, [KEM ciphertext (1,088)]
 *     flags (1; 1 DH step pending), RK (32), DHr (32)
 *     unless a DH step is pending: public DHs (32), private DHs (32), CKs (32)
 *     Ns, PN
 *     count (1), then per receiving chain, newest first:
 *       flags (1; 1 closed), ratchet public key (32), CKr (32) unless closed, Nr
 *     count, then per skipped key, oldest first: chain index (1), number, message key (32)
 *
 * The encoding contains unencrypted secrets. The caller must encrypt it for storage and wipe
 * the buffer. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_SESSION_SET_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_SESSION_SET_H

#include "client/e2ee/pairwise/session.h"

enum {
	SESSION_ARCHIVED = 8,
	SESSION_RENEW_DAYS = 30, /* a new handshake also refreshes the KEM secret */
	SESSION_RENEW_MESSAGES = 10000,
	SESSION_UNCONFIRMED_DAYS = 30, /* how long an unconfirmed session may send */
	SESSION_HEARTBEAT = 53	       /* messages without a reply before a heartbeat (OMEMO 2) */
};

struct session_set {
	unsigned n;
	struct e2ee_session *list[1 + SESSION_ARCHIVED]; /* the active one first */
};

void session_set_init(struct session_set *s);
void session_set_release(struct session_set *s); /* wipes the keys */
void session_set_encode(const struct session_set *s, struct buf *out);
int session_set_decode(struct session_set *s, const void *in, size_t len, struct err *e);

enum session_set_status {
	SESSION_READY, /* the active session can encrypt */
	SESSION_STALE, /* it can encrypt, but should be replaced soon */
	SESSION_NONE   /* call session_set_initiate() before encrypting */
};
enum session_set_status session_set_status(const struct session_set *s,
					   const struct device_identity *self,
					   const struct remote_device *peer, uint64_t now_ms);

/* Verifies a prekey bundle of `peer` and creates a new active session from it.
 *   ERR_IDENTITY   the device ID or identity key differs from the device list
 *   ERR_DOWNGRADE  the bundle is not for the negotiated suite
 *   ERR_SIGNATURE  a prekey signature is invalid
 *   ERR_INVALID    a key is missing or invalid */
int session_set_initiate(struct session_set *s, const struct device_identity *self,
			 const struct remote_device *peer, const struct prekey_bundle *b,
			 uint64_t now_ms, struct rand *rand, struct err *e);

/* The state change caused by a received message. It must be passed to session_set_commit() or
 * session_set_abort(). */
struct session_set_update {
	unsigned index;			    /* index in list[] of the session that decrypted */
	struct e2ee_session *new_session;   /* set instead if the message starts a session */
	struct keyring_handshake handshake; /* the handshake of new_session */
	struct ratchet_update ratchet;
	bool heartbeat; /* the caller should reply with an empty message */
};

/* Decrypts an envelope's key into `out` (RATCHET_PLAINTEXT_MAX + 16 bytes) without changing
 * state.
 *   ERR_FORMAT      the message is malformed
 *   ERR_VERSION     its suite is not supported
 *   ERR_DOWNGRADE   the key exchange uses suite 1 although both devices support suite 2
 *   ERR_IDENTITY    its identity key differs from the device list
 *   ERR_PREKEY      it names an unknown or deleted prekey
 *   ERR_NO_SESSION  no session matches
 *   ERR_REPEATED    its message key was already used or evicted
 *   ERR_TOO_LARGE   it skips too many messages
 *   ERR_CHECKSUM    authentication failed */
int session_set_try_decrypt(const struct session_set *s, const struct device_identity *self,
			    const struct keyring *keyring, const struct remote_device *peer,
			    enum e2ee_message_kind kind, const void *in, size_t len,
			    uint64_t now_ms, uint8_t *out, size_t *out_len,
			    struct session_set_update *update, struct err *e);

/* Applies the update and activates its session. Returns true if the keyring changed too. */
bool session_set_commit(struct session_set *s, struct keyring *keyring,
			struct session_set_update *update);
void session_set_abort(struct session_set_update *update);

#endif
