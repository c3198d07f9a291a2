/* The key agreement that starts a session: X3DH in suite 1, and a PQXDH-style hybrid in suite
 * 2. A is the initiator and B the responder, as in the Signal specifications:
 *
 *   DH1 = DH(IK_A, SPK_B)    DH2 = DH(EK_A, IK_B)
 *   DH3 = DH(EK_A, SPK_B)    DH4 = DH(EK_A, OPK_B)
 *   SS  = ML-KEM-768 shared secret, encapsulated to B's KEM prekey
 *   SK  = HKDF(32 bytes of 0xFF | DH1 | DH2 | DH3 | [DH4] | [SS])
 *
 * Suite 1 requires DH4 and has no SS. Suite 2 requires SS, and includes DH4 if a one-time
 * prekey was available. The caller verifies the prekey signatures first (base/proto/prekey.h).
 *
 * Every MAC of the session covers the associated data `ad`, which holds both identity keys, the
 * initiator's first. In suite 2 it also binds the account IDs, device IDs and KEM prekey. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_HANDSHAKE_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_HANDSHAKE_H

#include "client/e2ee/pairwise/identity.h"

enum {
	HANDSHAKE_AD_CLASSIC = 2 * PRIM_KEY,
	HANDSHAKE_AD_HYBRID = 1 + 2 * (PRIM_KEY + 8 + 4) + SHA256_LEN,
	HANDSHAKE_AD_MAX = HANDSHAKE_AD_HYBRID
};

struct handshake {
	uint8_t secret[PRIM_KEY];
	uint8_t ad[HANDSHAKE_AD_MAX];
	uint8_t ek[PRIM_KEY];	     /* the initiator's ephemeral public key */
	uint8_t kem_ct[PRIM_KEM_CT]; /* KEM ciphertext to send; suite 2 only */
};

static inline size_t handshake_ad_len(enum suite suite)
{
	return suite == SUITE_HYBRID ? HANDSHAKE_AD_HYBRID : HANDSHAKE_AD_CLASSIC;
}

/* The responder's public prekeys. An absent key is NULL. */
struct handshake_public {
	const uint8_t *spk, *opk, *kem; /* signed, one-time and KEM prekey */
};
/* The responder's private prekeys, and the values that the initiator sent. */
struct handshake_secret {
	const uint8_t *spk, *opk, *kem_seed;
	const uint8_t *ek, *kem_ct;
};

/* Compute the shared secret as initiator and as responder. Both return ERR_INVALID and wipe `h`
 * if a key is missing, not canonical or of low order. The initiator consumes 32 random bytes
 * for EK, and in suite 2 another 32 for the encapsulation. */
int handshake_initiate(struct handshake *h, enum suite suite, const struct device_identity *self,
		       const struct remote_device *peer, const struct handshake_public *keys,
		       struct rand *rand);
int handshake_respond(struct handshake *h, enum suite suite, const struct device_identity *self,
		      const struct remote_device *peer, const struct handshake_secret *keys);
void handshake_release(struct handshake *h); /* wipes the secret */

#endif
