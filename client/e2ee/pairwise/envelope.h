/* Encrypts one message for many devices, and decrypts it on one. This is the entry point of
 * pairwise end-to-end encryption; see docs/internals/encryption.md.
 *
 * The functions perform no I/O, so the caller must persist state in this order:
 *
 * - To send, load the session set of every recipient device, call envelope_encrypt(), and
 *   commit the sessions, body and keys in one transaction before transmitting. A retransmission
 *   must reuse those bytes.
 * - To receive, load the keyring and the session set of the sending device, call
 *   envelope_decrypt(), and commit the content and the changed state in one transaction before
 *   acknowledging.
 *
 * If a commit fails, discard the objects in memory and reload them. They are not thread-safe. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_ENVELOPE_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_ENVELOPE_H

#include "client/e2ee/pairwise/session_set.h"

/* A device of the recipient, or another device of the sender's account. */
struct envelope_recipient {
	const struct remote_device *peer;
	struct session_set *sessions; /* modified; must be distinct for each recipient */
	enum e2ee_message_kind kind;  /* output: the type of `key` */
	struct buf key; /* output: the encrypted payload key; the caller releases it */
	bool withheld;	/* the device gets an empty message in place of the content */
};

/* Encrypts `content` for n devices and appends the ciphertext to `body`. NULL content produces
 * an OMEMO empty message, which has keys but no body. Consumes 32 random bytes for the payload,
 * then 32 for each DH ratchet step.
 *
 * On failure nothing may be committed or sent, and *failed is the index of the device:
 *   ERR_NO_SESSION  fetch a prekey bundle and call session_set_initiate() first
 *   ERR_CORRUPT     the stored session contains an invalid key */
int envelope_encrypt(const struct device_identity *self, struct envelope_recipient *to, unsigned n,
		     const void *content, size_t len, uint64_t now_ms, struct rand *rand,
		     struct buf *body, unsigned *failed, struct err *e);

struct envelope_plaintext {
	struct buf content;   /* the caller must wipe it with prim_wipe_buf() */
	bool empty;	      /* the message has no content */
	bool keyring_changed; /* a new session used prekeys; store the keyring too */
	bool heartbeat;	      /* reply with an empty message to advance the DH ratchet */
};

/* Decrypts an envelope from `from`, which must come from a verified device list. On failure no
 * state changes. Returns the errors of session_set_try_decrypt(), and also ERR_CHECKSUM if the
 * body does not match the key. */
int envelope_decrypt(const struct device_identity *self, struct keyring *keyring,
		     const struct remote_device *from, struct session_set *sessions,
		     enum e2ee_message_kind kind, const void *key, size_t key_len, const void *body,
		     size_t body_len, uint64_t now_ms, struct envelope_plaintext *result,
		     struct err *e);

#endif
