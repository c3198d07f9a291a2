/* Cryptographic primitives for end-to-end encryption (docs/internals/encryption.md). These are
 * wrappers around libsodium, and OpenSSL for AES-256-CBC, that include the required input
 * validation. They keep no global state and take randomness from a struct rand.
 *
 * Lengths are in bytes. Functions that return int return 0 or a negative error code, and leave
 * no partial secret in their outputs on failure. Integers in signed or authenticated data are
 * big-endian. */
#ifndef QUIPU_CLIENT_E2EE_PRIMITIVES_H
#define QUIPU_CLIENT_E2EE_PRIMITIVES_H

#include "base/buf.h"
#include "base/codec/big_endian.h"
#include "base/crypto/hash.h"
#include "base/rand.h"

enum {
	PRIM_KEY = 32, /* of X25519, Ed25519 (public), AES-256, XChaCha20-Poly1305 */
	PRIM_HMAC = 32,
	PRIM_MAC = 16, /* truncated HMAC */
	PRIM_IV = 16,
	PRIM_AES_BLOCK = 16,
	PRIM_HKDF_MAX = 255 * 32,
	PRIM_KEM_SEED = 64, /* ML-KEM-768; private keys are stored as seeds */
	PRIM_KEM_PK = 1184,
	PRIM_KEM_SK = 2400,
	PRIM_KEM_CT = 1088,
	PRIM_AEAD_NONCE = 24, /* XChaCha20-Poly1305 */
	PRIM_AEAD_TAG = 16
};

/* Initializes libsodium, which then selects the fastest code for this CPU. Call it before
 * starting threads. */
void prim_init(void);

/* ---- secrets in memory */

void prim_wipe(void *p, size_t n);

/* Wipes the buffer's entire capacity and frees it. Reallocation leaves unwiped copies, so
 * reserve the full size before writing secrets to a buffer. */
void prim_wipe_buf(struct buf *b);

/* These comparisons take constant time for a given length. */
bool prim_equal(const void *a, const void *b, size_t n);
bool prim_is_zero(const void *p, size_t n);

/* ---- hashing and key derivation ---------------------------------------------------------- */

/* HKDF-SHA-256 (RFC 5869). An empty salt is equivalent to 32 zero bytes. Returns ERR_INVALID if
 * out_len exceeds PRIM_HKDF_MAX. */
int prim_hkdf(uint8_t *out, size_t out_len, const void *salt, size_t salt_len, const void *ikm,
	      size_t ikm_len, const void *info, size_t info_len);

/* HKDF-SHA-256 with an empty salt and `label` as the info string. */
void prim_derive(uint8_t *out, size_t out_len, const void *ikm, size_t ikm_len, const char *label);
/* HMAC-SHA-256 with a key of any length over the concatenation of 1 to 4 parts. */
void prim_hmac(uint8_t out[PRIM_HMAC], const void *key, size_t key_len,
	       const struct hash_part *parts, size_t n);

/* HMAC-SHA-256 truncated to PRIM_MAC bytes. */
void prim_mac(uint8_t out[PRIM_MAC], const uint8_t key[PRIM_KEY], const struct hash_part *parts,
	      size_t n);

/* Incremental SHA-256. base/crypto/hash.h has the one-shot form. */
struct prim_sha256 {
	alignas(8) uint8_t state[104]; /* a crypto_hash_sha256_state */
};
void prim_sha256_init(struct prim_sha256 *h);
void prim_sha256_update(struct prim_sha256 *h, const void *p, size_t n);
void prim_sha256_final(struct prim_sha256 *h, uint8_t out[SHA256_LEN]);

/* ---- AES-256-CBC with PKCS#7 */

/* Returns the ciphertext length for `len` bytes, which includes 1 to 16 bytes of padding. */
static inline size_t prim_cbc_len(size_t len)
{
	return (len / PRIM_AES_BLOCK + 1) * PRIM_AES_BLOCK;
}
/* Writes prim_cbc_len(len) bytes to `out`, which must not overlap `in`. */
void prim_cbc_encrypt(uint8_t *out, const uint8_t key[PRIM_KEY], const uint8_t iv[PRIM_IV],
		      const void *in, size_t len);

/* Writes *out_len bytes to `out`, which must hold `len` bytes and not overlap `in`. Returns
 * ERR_FORMAT for an invalid length or padding. Verify a MAC first, to avoid a padding oracle. */
int prim_cbc_decrypt(uint8_t *out, size_t *out_len, const uint8_t key[PRIM_KEY],
		     const uint8_t iv[PRIM_IV], const void *in, size_t len);

/* ---- XChaCha20-Poly1305 */

/* Writes len + PRIM_AEAD_TAG bytes to `out`, which may equal `in`. */
void prim_aead_encrypt(uint8_t *out, const uint8_t key[PRIM_KEY],
		       const uint8_t nonce[PRIM_AEAD_NONCE], const void *ad, size_t ad_len,
		       const void *in, size_t len);

/* Writes len - PRIM_AEAD_TAG bytes to `out`, which may equal `in`. Returns ERR_CHECKSUM if
 * authentication fails. */
int prim_aead_decrypt(uint8_t *out, const uint8_t key[PRIM_KEY],
		      const uint8_t nonce[PRIM_AEAD_NONCE], const void *ad, size_t ad_len,
		      const void *in, size_t len);

/* ---- X25519 (RFC 7748) */

void prim_dh_keypair(uint8_t pk[PRIM_KEY], uint8_t sk[PRIM_KEY], struct rand *r);
void prim_dh_public(uint8_t pk[PRIM_KEY], const uint8_t sk[PRIM_KEY]);

/* Returns true if the key is canonically encoded, that is, below 2^255 - 19. */
bool prim_dh_canonical(const uint8_t pk[PRIM_KEY]);

/* Computes the shared secret. Returns ERR_INVALID if `pk` is not canonical or has low order. */
int prim_dh(uint8_t out[PRIM_KEY], const uint8_t sk[PRIM_KEY], const uint8_t pk[PRIM_KEY]);

/* ---- conversion of Ed25519 keys to X25519 ------------------------------------------------ */

/* Returns ERR_INVALID if `ed` is not a point of the prime-order subgroup. */
int prim_dh_from_sign_pk(uint8_t dh[PRIM_KEY], const uint8_t ed[PRIM_KEY]);
/* `ed` is the secret of a struct sign_key: seed, then public key. */
void prim_dh_from_sign_sk(uint8_t dh[PRIM_KEY], const uint8_t ed[2 * PRIM_KEY]);

/* ---- ML-KEM-768 (FIPS 203) */

/* Expands a seed into the encapsulation key `pk` and the decapsulation key `sk`. */
void prim_kem_from_seed(uint8_t pk[PRIM_KEM_PK], uint8_t sk[PRIM_KEM_SK],
			const uint8_t seed[PRIM_KEM_SEED]);

/* Encapsulates a secret to an untrusted public key. Returns ERR_INVALID if the key has the
 * wrong length or fails the modulus check. */
int prim_kem_encaps(uint8_t ct[PRIM_KEM_CT], uint8_t secret[PRIM_KEY], const void *pk,
		    size_t pk_len, struct rand *r);

/* Encapsulates with the given randomness `m`, for test vectors. */
int prim_kem_encaps_deterministic(uint8_t ct[PRIM_KEM_CT], uint8_t secret[PRIM_KEY], const void *pk,
				  size_t pk_len, const uint8_t m[PRIM_KEY]);

/* Decapsulates a secret. Returns ERR_INVALID for a wrong length. Any other invalid ciphertext
 * yields an unrelated secret (implicit rejection), so the first MAC check fails. */
int prim_kem_decaps(uint8_t secret[PRIM_KEY], const void *ct, size_t ct_len,
		    const uint8_t seed[PRIM_KEM_SEED]);

#endif
