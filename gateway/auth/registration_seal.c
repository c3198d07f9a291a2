/* A seal is a random nonce, then the encoded registration under ChaCha20-Poly1305 (RFC 8439). */
#include "gateway/auth/registration_seal.h"
#include "base/crypto/hash.h"

#include <sodium.h>

#define NONCE_LEN crypto_aead_chacha20poly1305_ietf_NPUBBYTES
#define TAG_LEN crypto_aead_chacha20poly1305_ietf_ABYTES
#define PLAIN_MAX 256

static void derive_key(uint8_t key[SHA256_LEN], const struct sign_key *log_key)
{
	static const char label[] = "quipu/1 registration-seal";

	hmac_sha256(key, log_key->secret, SIGN_SEED_LEN,
		    &(struct hash_part){ label, sizeof label - 1 }, 1);
}

void registration_seal(struct buf *out, const struct sign_key *log_key,
		       const struct auth_registration *registration, struct rand *rand)
{
	struct buf plain = BUF_INIT;
	uint8_t key[SHA256_LEN], *nonce;

	derive_key(key, log_key);
	auth_registration_put(&plain, registration);
	nonce = buf_extend(out, NONCE_LEN + plain.len + TAG_LEN);
	rand_fill(rand, nonce, NONCE_LEN);
	crypto_aead_chacha20poly1305_ietf_encrypt(nonce + NONCE_LEN, NULL, plain.data, plain.len,
						  NULL, 0, NULL, nonce, key);
	sodium_memzero(key, sizeof key);
	buf_release(&plain);
}

bool registration_unseal(struct auth_registration *out, const struct sign_key *log_key,
			 struct bytes seal)
{
	uint8_t key[SHA256_LEN], plain[PLAIN_MAX];
	bool valid;

	if (seal.len < NONCE_LEN + TAG_LEN || seal.len > NONCE_LEN + PLAIN_MAX + TAG_LEN)
		return false;
	derive_key(key, log_key);
	valid = !crypto_aead_chacha20poly1305_ietf_decrypt(plain, NULL, NULL, seal.data + NONCE_LEN,
							   seal.len - NONCE_LEN, NULL, 0, seal.data,
							   key);
	sodium_memzero(key, sizeof key);
	return valid && auth_registration_get(out, plain, seal.len - NONCE_LEN - TAG_LEN);
}
