/* A pairwise session: the result of one handshake and the Double Ratchet derived from it.
 *
 * Until the session is confirmed by a message from the remote device, the initiator repeats the
 * key exchange in every message, so that any of them may arrive first. The responder's session
 * is confirmed from the start.
 *
 * A message is the suite number (1 byte) followed by an OMEMOKeyExchange or an
 * OMEMOAuthenticatedMessage (omemo.h). session_set.h describes the stored format. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_SESSION_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_SESSION_H

#include "client/e2ee/pairwise/handshake.h"
#include "client/e2ee/pairwise/keyring.h"
#include "client/e2ee/pairwise/omemo.h"
#include "client/e2ee/pairwise/ratchet.h"

/* Values of the `kind` field of a `key` in docs/reference/protocol.md. */
enum e2ee_message_kind { E2EE_KEY_EXCHANGE = 1, E2EE_RATCHET_MESSAGE = 2 };

struct e2ee_session {
	enum suite suite;
	bool initiator, confirmed;
	uint64_t created_ms;
	uint32_t sent;			 /* number of messages encrypted */
	uint8_t ek[PRIM_KEY];		 /* ephemeral public key; identifies the handshake */
	uint8_t ad[HANDSHAKE_AD_MAX];	 /* associated data (handshake.h) */
	uint32_t spk_id, opk_id, kem_id; /* the responder's signed, one-time and KEM prekeys */
	uint8_t kem_ct[PRIM_KEM_CT];	 /* held by a suite 2 initiator until confirmed */
	struct ratchet ratchet;
};

/* Creates a session from a verified prekey bundle. Returns NULL if a key is invalid. */
struct e2ee_session *e2ee_session_initiate(const struct device_identity *self,
					   const struct remote_device *peer,
					   const struct prekey_bundle *b, uint64_t now_ms,
					   struct rand *rand);

/* Creates a session from a received key exchange. Returns 0, ERR_PREKEY if a prekey that it
 * names is missing, or ERR_INVALID. On failure *session is NULL. */
int e2ee_session_respond(struct e2ee_session **session, enum suite suite,
			 const struct device_identity *self, const struct remote_device *peer,
			 const struct keyring *keyring, const struct omemo_key_exchange *x,
			 uint64_t now_ms);
void e2ee_session_free(struct e2ee_session *s); /* wipes the keys; accepts NULL */

/* Returns true if the session was established with the identity key of `peer`. */
bool e2ee_session_matches_peer(const struct e2ee_session *s, const struct remote_device *peer);

/* Appends an encrypted message and returns its kind. Call ratchet_prepare_send() first. */
enum e2ee_message_kind e2ee_session_encrypt(struct e2ee_session *s, const void *in, size_t len,
					    struct buf *out);

size_t e2ee_session_size_max(const struct e2ee_session *s);
void e2ee_session_encode(const struct e2ee_session *s, struct buf *out);
struct e2ee_session *e2ee_session_decode(struct cursor *c); /* returns NULL on corrupt input */

#endif
