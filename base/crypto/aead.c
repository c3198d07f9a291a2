/* XChaCha20-Poly1305, from libsodium. */
#include "base/crypto/aead.h"
#include "base/assert.h"

#include <sodium.h>

void aead_encrypt(uint8_t *out, const uint8_t *in, size_t n, const uint8_t *ad, size_t ad_len,
		  const uint8_t nonce[AEAD_NONCE_LEN], const uint8_t key[AEAD_KEY_LEN])
{
	AZ(crypto_aead_xchacha20poly1305_ietf_encrypt(out, NULL, in, n, ad, ad_len, NULL, nonce,
						      key));
}

bool aead_decrypt(uint8_t *out, const uint8_t *in, size_t n, const uint8_t *ad, size_t ad_len,
		  const uint8_t nonce[AEAD_NONCE_LEN], const uint8_t key[AEAD_KEY_LEN])
{
	return !crypto_aead_xchacha20poly1305_ietf_decrypt(out, NULL, NULL, in, n, ad, ad_len,
							   nonce, key);
}
