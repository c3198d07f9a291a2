/* The protobuf messages of OMEMO 2 (XEP-0384 version 0.9), plus two fields that suite 2 adds to
 * the key exchange.
 *
 *   OMEMOMessage               1 n, 2 pn, 3 dh_pub (32), 4 ciphertext
 *   OMEMOAuthenticatedMessage  1 mac (16), 2 message (a serialized OMEMOMessage)
 *   OMEMOKeyExchange           1 pk_id, 2 spk_id, 3 ik (32), 4 ek (32),
 *                              5 message (an OMEMOAuthenticatedMessage),
 *                              in suite 2 also 6 kem_id, 7 kem_ct (1,088)
 *
 * Integers are uint32 varints. The decoders accept only the canonical encoding: every field
 * once and in order, minimal varints, and no unknown fields or trailing bytes. The encoding is
 * therefore not malleable. Decoded structs point into the input. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_OMEMO_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_OMEMO_H

#include "base/buf.h"
#include "client/e2ee/primitives.h"

/* A padded payload key and tag need only 64 bytes. The wire protocol also limits the size of
 * its `key` field. */
#define OMEMO_CIPHERTEXT_MAX 1024

struct omemo_message {
	uint32_t n;	       /* message number in the sending chain, from 0 */
	uint32_t pn;	       /* length of the previous sending chain */
	const uint8_t *dh_pub; /* the sender's ratchet key, PRIM_KEY bytes */
	const uint8_t *ciphertext;
	size_t ciphertext_len;
};

struct omemo_authenticated {
	const uint8_t *mac; /* PRIM_MAC bytes */
	const uint8_t *message;
	size_t message_len;
};

struct omemo_key_exchange {
	uint32_t pk_id; /* one-time prekey; suite 2 allows 0 for none */
	uint32_t spk_id;
	const uint8_t *ik;	/* the initiator's identity key, Ed25519 form */
	const uint8_t *ek;	/* its ephemeral X25519 key */
	const uint8_t *message; /* an OMEMOAuthenticatedMessage */
	size_t message_len;
	uint32_t kem_id;       /* 0 in suite 1 */
	const uint8_t *kem_ct; /* PRIM_KEM_CT bytes; NULL in suite 1 */
};

void omemo_encode_message(struct buf *out, const struct omemo_message *m);
void omemo_encode_authenticated(struct buf *out, const struct omemo_authenticated *auth);

/* Fields 6 and 7 are encoded only if kem_ct is set. */
void omemo_encode_key_exchange(struct buf *out, const struct omemo_key_exchange *x);

/* The decoders return 0 or ERR_FORMAT. Fields 6 and 7 are required if `kem` is set, and
 * rejected otherwise. */
int omemo_decode_message(struct omemo_message *m, const void *in, size_t len);
int omemo_decode_authenticated(struct omemo_authenticated *auth, const void *in, size_t len);
int omemo_decode_key_exchange(struct omemo_key_exchange *x, const void *in, size_t len, bool kem);

#endif
