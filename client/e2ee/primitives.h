/* The primitives of the encryption profile (docs/internals/encryption.md), one call each:
 * libsodium's, and AES-256-CBC from OpenSSL, behind checks that no caller may forget.
 * Nothing here allocates for its caller, keeps state or reads a clock; randomness
 * comes in as a struct rand.
 *
 * Lengths are in bytes.  Where a function answers an int, 0 is good and anything else
 * is a negative ERR_*; its outputs are then wiped, so a forgotten check meets zeros
 * and not half a secret.  Functions without an answer cannot fail.
 *
 * Integers inside signed and authenticated data are big-endian: put_be32, put_be64. */
#ifndef QUIPU_CLIENT_E2EE_PRIMITIVES_H
#define QUIPU_CLIENT_E2EE_PRIMITIVES_H

#include "base/buf.h"
#include "base/codec/big_endian.h"
#include "base/crypto/hash.h"
#include "base/rand.h"

#include <stdbool.h>

enum {
	PRIM_KEY = 32, /* of X25519, Ed25519 (public), AES-256, XChaCha20-Poly1305 */
	PRIM_HMAC = 32,
	PRIM_MAC = 16, /* where the profile cuts an HMAC */
	PRIM_IV = 16,
	PRIM_AES_BLOCK = 16,
	PRIM_HKDF_MAX = 255 * 32,
	PRIM_KEM_SEED = 64, /* ML-KEM-768; private keys are kept as the seed alone */
	PRIM_KEM_PK = 1184,
	PRIM_KEM_SK = 2400,
	PRIM_KEM_CT = 1088,
	PRIM_AEAD_NONCE = 24, /* XChaCha20-Poly1305 */
	PRIM_AEAD_TAG = 16
};

/* Once per process, before threads start: libsodium then picks this processor's
 * fastest code.  Without it everything works, slower. */
void prim_init(void);

/* ---- big-endian numbers of signed data */

/* ---- secrets in memory */

void prim_wipe(void *p, size_t n);
/* Wipe all that the buffer ever held (its whole capacity), then free it.  Growing
 * leaves copies behind: reserve the full size first when the content is secret. */
void prim_wipe_buf(struct buf *b);
/* Constant-time; the length is public. */
bool prim_equal(const void *a, const void *b, size_t n);
bool prim_is_zero(const void *p, size_t n);

/* ---- derivation */

/* HKDF-SHA-256, RFC 5869: extract, then expand.  No salt (NULL, 0) is the same as 32
 * zero bytes.  ERR_INVALID when more than PRIM_HKDF_MAX bytes are wanted. */
int prim_hkdf(uint8_t *out, size_t out_len, const void *salt, size_t salt_len, const void *ikm,
	      size_t ikm_len, const void *info, size_t info_len);
/* The same as the profile uses it: no salt, a label as info. */
void prim_derive(uint8_t *out, size_t out_len, const void *ikm, size_t ikm_len, const char *label);
/* HMAC-SHA-256 with a key of any length over the concatenation of 1 to 4 parts. */
void prim_hmac(uint8_t out[PRIM_HMAC], const void *key, size_t key_len,
	       const struct hash_part *parts, size_t n);
/* The same, cut to PRIM_MAC. */
void prim_mac(uint8_t out[PRIM_MAC], const uint8_t key[PRIM_KEY], const struct hash_part *parts,
	      size_t n);

/* SHA-256 of what comes in pieces; base/crypto/hash.h has it for what is there at once. */
struct prim_sha256 {
	_Alignas(8) uint8_t state[104]; /* libsodium's */
};
void prim_sha256_start(struct prim_sha256 *h);
void prim_sha256_feed(struct prim_sha256 *h, const void *p, size_t n);
void prim_sha256_end(struct prim_sha256 *h, uint8_t out[SHA256_LEN]);

/* ---- AES-256-CBC with PKCS#7 */

/* What `len` bytes become: 1 to 16 more, a multiple of 16. */
static inline size_t prim_cbc_len(size_t len)
{
	return (len / PRIM_AES_BLOCK + 1) * PRIM_AES_BLOCK;
}
/* `out` has prim_cbc_len(len) bytes and does not overlap `in`. */
void prim_cbc_seal(uint8_t *out, const uint8_t key[PRIM_KEY], const uint8_t iv[PRIM_IV],
		   const void *in, size_t len);
/* `out` has `len` bytes and does not overlap `in`; *out_len is the true length.
 * ERR_FORMAT when length or padding is wrong.  Callers have checked a MAC before:
 * an answer that tells about padding alone would be an oracle. */
int prim_cbc_open(uint8_t *out, size_t *out_len, const uint8_t key[PRIM_KEY],
		  const uint8_t iv[PRIM_IV], const void *in, size_t len);

/* ---- XChaCha20-Poly1305 */

/* `out` has len + PRIM_AEAD_TAG bytes; may be `in`. */
void prim_aead_seal(uint8_t *out, const uint8_t key[PRIM_KEY], const uint8_t nonce[PRIM_AEAD_NONCE],
		    const void *ad, size_t ad_len, const void *in, size_t len);
/* `out` has len - PRIM_AEAD_TAG bytes; may be `in`.  ERR_CHECKSUM when key, nonce, ad
 * or a byte is another. */
int prim_aead_open(uint8_t *out, const uint8_t key[PRIM_KEY], const uint8_t nonce[PRIM_AEAD_NONCE],
		   const void *ad, size_t ad_len, const void *in, size_t len);

/* ---- X25519 (RFC 7748) */

void prim_dh_keypair(uint8_t pk[PRIM_KEY], uint8_t sk[PRIM_KEY], struct rand *r);
void prim_dh_public(uint8_t pk[PRIM_KEY], const uint8_t sk[PRIM_KEY]);
/* A number below 2^255 - 19: the one spelling of that key. */
bool prim_dh_canonical(const uint8_t pk[PRIM_KEY]);
/* ERR_INVALID when `pk` is not canonical or the result is zero (a point of low
 * order): the handshake ends there. */
int prim_dh(uint8_t out[PRIM_KEY], const uint8_t sk[PRIM_KEY], const uint8_t pk[PRIM_KEY]);

/* ---- Ed25519 keys (base/crypto/sign.h) for X25519 */

/* ERR_INVALID when `ed` is no point of the main subgroup. */
int prim_dh_from_sign_pk(uint8_t dh[PRIM_KEY], const uint8_t ed[PRIM_KEY]);
/* `ed` is the secret of a struct sign_key: seed, then public key. */
void prim_dh_from_sign_sk(uint8_t dh[PRIM_KEY], const uint8_t ed[2 * PRIM_KEY]);

/* ---- ML-KEM-768 (FIPS 203) */

/* The private key is 2,400 bytes made from its seed when it is needed. */
void prim_kem_from_seed(uint8_t pk[PRIM_KEM_PK], uint8_t sk[PRIM_KEM_SK],
			const uint8_t seed[PRIM_KEM_SEED]);
void prim_kem_keypair(uint8_t pk[PRIM_KEM_PK], uint8_t seed[PRIM_KEM_SEED], struct rand *r);
/* Lengths are those of bytes that a peer sent.  ERR_INVALID when one is wrong or the
 * public key is not made of reduced numbers. */
int prim_kem_enc(uint8_t ct[PRIM_KEM_CT], uint8_t secret[PRIM_KEY], const void *pk, size_t pk_len,
		 struct rand *r);
/* The same with the 32 random bytes given, for test vectors. */
int prim_kem_enc_with(uint8_t ct[PRIM_KEM_CT], uint8_t secret[PRIM_KEY], const void *pk,
		      size_t pk_len, const uint8_t m[PRIM_KEY]);
/* A ciphertext for another key gives an unrelated secret, not an error: the first
 * MAC finds it out. */
int prim_kem_dec(uint8_t secret[PRIM_KEY], const void *ct, size_t ct_len,
		 const uint8_t seed[PRIM_KEM_SEED]);

#endif
