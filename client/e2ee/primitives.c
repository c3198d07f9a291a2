/* Wrappers around the libsodium and OpenSSL primitives used for end-to-end encryption. */
#include "client/e2ee/primitives.h"
#include "base/assert.h"
#include "base/err.h"

#include <openssl/evp.h>
#include <sodium.h>

#define ASSERT_SIZE(actual, expected) \
	static_assert((actual) == (expected), "size must match libsodium")
ASSERT_SIZE(PRIM_KEY, crypto_scalarmult_BYTES);
ASSERT_SIZE(PRIM_KEY, crypto_sign_PUBLICKEYBYTES);
ASSERT_SIZE(2 * PRIM_KEY, crypto_sign_SECRETKEYBYTES);
ASSERT_SIZE(PRIM_HMAC, crypto_auth_hmacsha256_BYTES);
ASSERT_SIZE(PRIM_HKDF_MAX, crypto_kdf_hkdf_sha256_BYTES_MAX);
ASSERT_SIZE(PRIM_KEM_SEED, crypto_kem_mlkem768_SEEDBYTES);
ASSERT_SIZE(PRIM_KEM_PK, crypto_kem_mlkem768_PUBLICKEYBYTES);
ASSERT_SIZE(PRIM_KEM_SK, crypto_kem_mlkem768_SECRETKEYBYTES);
ASSERT_SIZE(PRIM_KEM_CT, crypto_kem_mlkem768_CIPHERTEXTBYTES);
ASSERT_SIZE(PRIM_KEY, crypto_kem_mlkem768_SHAREDSECRETBYTES);
ASSERT_SIZE(PRIM_KEY, crypto_aead_xchacha20poly1305_ietf_KEYBYTES);
ASSERT_SIZE(PRIM_AEAD_NONCE, crypto_aead_xchacha20poly1305_ietf_NPUBBYTES);
ASSERT_SIZE(PRIM_AEAD_TAG, crypto_aead_xchacha20poly1305_ietf_ABYTES);

void prim_init(void)
{
	AN(sodium_init() >= 0);
}

/* ---- secrets in memory */

void prim_wipe(void *p, size_t n)
{
	if (n)
		sodium_memzero(p, n);
}

void prim_wipe_buf(struct buf *b)
{
	prim_wipe(b->data, b->cap);
	buf_release(b);
}

bool prim_equal(const void *a, const void *b, size_t n)
{
	return n == 0 || sodium_memcmp(a, b, n) == 0;
}

bool prim_is_zero(const void *p, size_t n)
{
	return sodium_is_zero(p, n) == 1;
}

/* ---- hashing and key derivation ---------------------------------------------------------- */

void prim_hmac(uint8_t out[PRIM_HMAC], const void *key, size_t key_len,
	       const struct hash_part *parts, size_t n)
{
	hmac_sha256(out, key, key_len, parts, n);
}

int prim_hkdf(uint8_t *out, size_t out_len, const void *salt, size_t salt_len, const void *ikm,
	      size_t ikm_len, const void *info, size_t info_len)
{
	uint8_t prk[PRIM_HMAC], block[PRIM_HMAC], counter = 0;
	struct hash_part parts[] = { { block, 0 }, { info, info_len }, { &counter, 1 } };
	size_t n;

	if (out_len > PRIM_HKDF_MAX)
		return ERR_INVALID;
	prim_hmac(prk, salt, salt_len, &(struct hash_part){ ikm, ikm_len }, 1);
	for (; out_len > 0; out += n, out_len -= n) {
		counter++;
		prim_hmac(block, prk, sizeof prk, parts, 3);
		parts[0].n = sizeof block;
		n = out_len < sizeof block ? out_len : sizeof block;
		memcpy(out, block, n);
	}
	sodium_memzero(prk, sizeof prk);
	sodium_memzero(block, sizeof block);
	return 0;
}

void prim_derive(uint8_t *out, size_t out_len, const void *ikm, size_t ikm_len, const char *label)
{
	AZ(prim_hkdf(out, out_len, NULL, 0, ikm, ikm_len, label, strlen(label)));
}

void prim_mac(uint8_t out[PRIM_MAC], const uint8_t key[PRIM_KEY], const struct hash_part *parts,
	      size_t n)
{
	uint8_t full[PRIM_HMAC];

	prim_hmac(full, key, PRIM_KEY, parts, n);
	memcpy(out, full, PRIM_MAC);
	sodium_memzero(full, sizeof full);
}

static_assert(sizeof(struct prim_sha256) == sizeof(crypto_hash_sha256_state),
	      "size must match libsodium");

void prim_sha256_init(struct prim_sha256 *h)
{
	crypto_hash_sha256_init((crypto_hash_sha256_state *)h);
}

void prim_sha256_update(struct prim_sha256 *h, const void *p, size_t n)
{
	if (n)
		crypto_hash_sha256_update((crypto_hash_sha256_state *)h, p, n);
}

void prim_sha256_final(struct prim_sha256 *h, uint8_t out[SHA256_LEN])
{
	crypto_hash_sha256_final((crypto_hash_sha256_state *)h, out);
}

/* AES-256-CBC. The EVP interface takes lengths as int. Message bodies are at most 64 KiB, far
 * below this limit. */

#define CBC_MAX (1u << 30)

static EVP_CIPHER_CTX *cbc_start(const uint8_t *key, const uint8_t *iv, int encrypting)
{
	/* Finding the cipher takes longer than a message. Threads that race get the same object. */
	static EVP_CIPHER *_Atomic cipher;
	EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();

	AN(ctx != NULL);
	if (!cipher)
		cipher = EVP_CIPHER_fetch(NULL, "AES-256-CBC", NULL);
	AN(EVP_CipherInit_ex(ctx, cipher, NULL, key, iv, encrypting) == 1);
	return ctx;
}

void prim_cbc_encrypt(uint8_t *out, const uint8_t key[PRIM_KEY], const uint8_t iv[PRIM_IV],
		      const void *in, size_t len)
{
	EVP_CIPHER_CTX *ctx = cbc_start(key, iv, 1);
	int n = 0, last = 0;

	AN(len < CBC_MAX);
	if (len)
		AN(EVP_EncryptUpdate(ctx, out, &n, in, (int)len) == 1);
	AN(EVP_EncryptFinal_ex(ctx, out + n, &last) == 1);
	AN((size_t)(n + last) == prim_cbc_len(len));
	EVP_CIPHER_CTX_free(ctx); /* wipes the key schedule */
}

int prim_cbc_decrypt(uint8_t *out, size_t *out_len, const uint8_t key[PRIM_KEY],
		     const uint8_t iv[PRIM_IV], const void *in, size_t len)
{
	EVP_CIPHER_CTX *ctx;
	uint8_t tail[PRIM_AES_BLOCK];
	int n = 0, last = 0, ok;

	*out_len = 0;
	if (len == 0 || len % PRIM_AES_BLOCK || len >= CBC_MAX)
		return ERR_FORMAT;
	ctx = cbc_start(key, iv, 0);
	/* EVP holds the last block back until it has seen the padding. */
	AN(EVP_DecryptUpdate(ctx, out, &n, in, (int)len) == 1);
	ok = EVP_DecryptFinal_ex(ctx, tail, &last) == 1;
	EVP_CIPHER_CTX_free(ctx);
	if (ok) {
		memcpy(out + n, tail, (size_t)last);
		*out_len = (size_t)(n + last);
	} else {
		sodium_memzero(out, len);
	}
	sodium_memzero(tail, sizeof tail);
	return ok ? 0 : ERR_FORMAT;
}

/* ---- XChaCha20-Poly1305 */

void prim_aead_encrypt(uint8_t *out, const uint8_t key[PRIM_KEY],
		       const uint8_t nonce[PRIM_AEAD_NONCE], const void *ad, size_t ad_len,
		       const void *in, size_t len)
{
	AZ(crypto_aead_xchacha20poly1305_ietf_encrypt(out, NULL, in, len, ad, ad_len, NULL, nonce,
						      key));
}

int prim_aead_decrypt(uint8_t *out, const uint8_t key[PRIM_KEY],
		      const uint8_t nonce[PRIM_AEAD_NONCE], const void *ad, size_t ad_len,
		      const void *in, size_t len)
{
	if (len < PRIM_AEAD_TAG)
		return ERR_CHECKSUM;
	if (crypto_aead_xchacha20poly1305_ietf_decrypt(out, NULL, NULL, in, len, ad, ad_len, nonce,
						       key) == 0)
		return 0;
	prim_wipe(out, len - PRIM_AEAD_TAG);
	return ERR_CHECKSUM;
}

/* ---- X25519 */

void prim_dh_keypair(uint8_t pk[PRIM_KEY], uint8_t sk[PRIM_KEY], struct rand *r)
{
	rand_fill(r, sk, PRIM_KEY);
	prim_dh_public(pk, sk);
}

void prim_dh_public(uint8_t pk[PRIM_KEY], const uint8_t sk[PRIM_KEY])
{
	AZ(crypto_scalarmult_base(pk, sk));
}

bool prim_dh_canonical(const uint8_t pk[PRIM_KEY])
{
	size_t i;

	/* Compare with p = 2^255 - 19, which is ed ff .. ff 7f in little-endian order. The key
	 * is public, so branching on it is safe. */
	if (pk[31] != 0x7f)
		return pk[31] < 0x7f;
	for (i = 30; i > 0; i--)
		if (pk[i] != 0xff)
			return true;
	return pk[0] < 0xed;
}

int prim_dh(uint8_t out[PRIM_KEY], const uint8_t sk[PRIM_KEY], const uint8_t pk[PRIM_KEY])
{
	if (prim_dh_canonical(pk) && crypto_scalarmult(out, sk, pk) == 0 &&
	    !sodium_is_zero(out, PRIM_KEY))
		return 0;
	sodium_memzero(out, PRIM_KEY);
	return ERR_INVALID;
}

/* ---- conversion of Ed25519 keys to X25519 ------------------------------------------------ */

int prim_dh_from_sign_pk(uint8_t dh[PRIM_KEY], const uint8_t ed[PRIM_KEY])
{
	if (crypto_sign_ed25519_pk_to_curve25519(dh, ed) == 0)
		return 0;
	sodium_memzero(dh, PRIM_KEY);
	return ERR_INVALID;
}

void prim_dh_from_sign_sk(uint8_t dh[PRIM_KEY], const uint8_t ed[2 * PRIM_KEY])
{
	AZ(crypto_sign_ed25519_sk_to_curve25519(dh, ed));
}

/* ---- ML-KEM-768 */

void prim_kem_from_seed(uint8_t pk[PRIM_KEM_PK], uint8_t sk[PRIM_KEM_SK],
			const uint8_t seed[PRIM_KEM_SEED])
{
	AZ(crypto_kem_mlkem768_seed_keypair(pk, sk, seed));
}

int prim_kem_encaps_deterministic(uint8_t ct[PRIM_KEM_CT], uint8_t secret[PRIM_KEY], const void *pk,
				  size_t pk_len, const uint8_t m[PRIM_KEY])
{
	if (pk_len == PRIM_KEM_PK && crypto_kem_mlkem768_enc_deterministic(ct, secret, pk, m) == 0)
		return 0;
	sodium_memzero(ct, PRIM_KEM_CT);
	sodium_memzero(secret, PRIM_KEY);
	return ERR_INVALID;
}

int prim_kem_encaps(uint8_t ct[PRIM_KEM_CT], uint8_t secret[PRIM_KEY], const void *pk,
		    size_t pk_len, struct rand *r)
{
	uint8_t m[PRIM_KEY];
	int rv;

	rand_fill(r, m, sizeof m);
	rv = prim_kem_encaps_deterministic(ct, secret, pk, pk_len, m);
	sodium_memzero(m, sizeof m);
	return rv;
}

int prim_kem_decaps(uint8_t secret[PRIM_KEY], const void *ct, size_t ct_len,
		    const uint8_t seed[PRIM_KEM_SEED])
{
	uint8_t pk[PRIM_KEM_PK], sk[PRIM_KEM_SK];
	int rv;

	sodium_memzero(secret, PRIM_KEY);
	if (ct_len != PRIM_KEM_CT)
		return ERR_INVALID;
	prim_kem_from_seed(pk, sk, seed);
	rv = crypto_kem_mlkem768_dec(secret, ct, sk);
	sodium_memzero(sk, sizeof sk);
	return rv ? ERR_INVALID : 0;
}
