/* The key agreement that begins a session, for both suites; docs/internals/encryption.md, "Session
 * set-up", has them side by side.
 *
 *   initiator A, with B's signed public keys     responder B, with the secret ones
 *     DH1 = IK_A x SPK_B   DH2 = EK_A x IK_B       the same four from the other side
 *     DH3 = EK_A x SPK_B   DH4 = EK_A x OPK_B
 *     ML-KEM-768: encapsulate to KEM_B             decapsulate
 *   secret = HKDF(FF * 32, DH1, DH2, DH3, [DH4], [KEM secret])
 *
 * Suite 1 always has DH4 and never a KEM secret; suite 2 the other way round: DH4 when
 * a one-time prekey was left, a KEM secret always.  Signatures over the prekeys are
 * checked before (base/proto/prekey.h).
 *
 * `ad` is what every MAC of the session covers: both identity keys, initiator first; in
 * suite 2 also accounts, devices and the KEM key, so none of them can be swapped. */
#ifndef QUIPU_CLIENT_E2EE_HANDSHAKE_H
#define QUIPU_CLIENT_E2EE_HANDSHAKE_H

#include "client/e2ee/identity.h"

enum {
	HANDSHAKE_AD_CLASSIC = 2 * PRIM_KEY,
	HANDSHAKE_AD_HYBRID = 1 + 2 * (PRIM_KEY + 8 + 4) + SHA256_LEN,
	HANDSHAKE_AD_MAX = HANDSHAKE_AD_HYBRID
};

struct handshake {
	uint8_t secret[PRIM_KEY];
	uint8_t ad[HANDSHAKE_AD_MAX];
	uint8_t ek[PRIM_KEY];	     /* initiator: to be sent */
	uint8_t kem_ct[PRIM_KEM_CT]; /* the same; suite 2 */
};

static inline size_t handshake_ad_len(enum suite suite)
{
	return suite == SUITE_HYBRID ? HANDSHAKE_AD_HYBRID : HANDSHAKE_AD_CLASSIC;
}

/* B's public keys; NULL where there is none. */
struct handshake_public {
	const uint8_t *spk, *opk, *kem;
};
/* B's secret ones, and what A sent. */
struct handshake_secret {
	const uint8_t *spk, *opk, *kem_seed;
	const uint8_t *ek, *kem_ct;
};

/* Both answer ERR_INVALID when a key is not canonical, of low order or missing; the
 * handshake is wiped then.  The initiator draws 32 bytes for EK and, in suite 2, 32 for
 * the encapsulation. */
int handshake_start(struct handshake *h, enum suite suite, const struct identity *self,
		    const struct peer *peer, const struct handshake_public *keys,
		    struct rand *rand);
int handshake_answer(struct handshake *h, enum suite suite, const struct identity *self,
		     const struct peer *peer, const struct handshake_secret *keys);
void handshake_release(struct handshake *h); /* wipes */

#endif
