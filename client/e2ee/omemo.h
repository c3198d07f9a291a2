/* The protobuf messages of OMEMO 2 (XEP-0384 0.9, section 4 and its schema), with the
 * two fields that suite 2 adds to the key exchange.
 *
 *   OMEMOMessage              1 n, 2 pn, 3 dh_pub (32), 4 ciphertext
 *   OMEMOAuthenticatedMessage 1 mac (16), 2 message: a serialised OMEMOMessage
 *   OMEMOKeyExchange          1 pk_id, 2 spk_id, 3 ik (32), 4 ek (32),
 *                             5 message: an OMEMOAuthenticatedMessage,
 *                             6 kem_id, 7 kem_ct (1,088)      suite 2 only
 *
 * Numbers are uint32 as varints.  Writers give every field, in this order.  Readers are
 * strict: each field once, in order, numbers in their shortest form, nothing unknown,
 * nothing behind the end.  So a message has one spelling, and nobody can change its
 * bytes without changing what the MAC covers.
 *
 * What is read borrows from the input. */
#ifndef QUIPU_CLIENT_E2EE_OMEMO_H
#define QUIPU_CLIENT_E2EE_OMEMO_H

#include "base/buf.h"
#include "client/e2ee/primitives.h"

/* A key, a tag and padding need 64; what a peer sends is bounded by `key` in
 * docs/reference/protocol.md. */
#define OMEMO_CIPHERTEXT_MAX 1024

struct omemo_message {
	uint32_t n;	     /* number in its chain, from 0 */
	uint32_t pn;	     /* messages of the sender's previous chain */
	const uint8_t *dh;   /* the sender's ratchet key, PRIM_KEY bytes */
	const uint8_t *text; /* ciphertext */
	size_t text_len;
};

struct omemo_sealed {
	const uint8_t *mac; /* PRIM_MAC bytes */
	const uint8_t *message;
	size_t message_len;
};

struct omemo_exchange {
	uint32_t pk_id; /* one-time prekey; 0: none (suite 2 only) */
	uint32_t spk_id;
	const uint8_t *ik;     /* the initiator's identity key, Ed25519 form */
	const uint8_t *ek;     /* its ephemeral X25519 key */
	const uint8_t *sealed; /* an OMEMOAuthenticatedMessage */
	size_t sealed_len;
	uint32_t kem_id;       /* 0 in suite 1 */
	const uint8_t *kem_ct; /* PRIM_KEM_CT bytes; NULL in suite 1 */
};

void omemo_put_message(struct buf *out, const struct omemo_message *m);
void omemo_put_sealed(struct buf *out, const struct omemo_sealed *s);
/* Fields 6 and 7 are written when kem_ct is there. */
void omemo_put_exchange(struct buf *out, const struct omemo_exchange *x);

/* 0 or ERR_FORMAT.  omemo_get_exchange() takes fields 6 and 7 only when `kem`, and
 * then wants them. */
int omemo_get_message(struct omemo_message *m, const void *in, size_t len);
int omemo_get_sealed(struct omemo_sealed *s, const void *in, size_t len);
int omemo_get_exchange(struct omemo_exchange *x, const void *in, size_t len, bool kem);

#endif
