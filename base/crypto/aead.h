/* Authenticated encryption with XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha). Its nonces are long
 * enough to be chosen at random. `ad` is associated data: authenticated, but not encrypted. */
#ifndef QUIPU_BASE_CRYPTO_AEAD_H
#define QUIPU_BASE_CRYPTO_AEAD_H

#include <stddef.h>
#include <stdint.h>

#define AEAD_KEY_LEN 32
#define AEAD_NONCE_LEN 24
#define AEAD_TAG_LEN 16

/* Writes the ciphertext and the tag, n + AEAD_TAG_LEN bytes, to `out`. */
void aead_encrypt(uint8_t *out, const uint8_t *in, size_t n, const uint8_t *ad, size_t ad_len,
		  const uint8_t nonce[AEAD_NONCE_LEN], const uint8_t key[AEAD_KEY_LEN]);

/* Writes n - AEAD_TAG_LEN bytes to `out`. Returns false if the input is not authentic. */
bool aead_decrypt(uint8_t *out, const uint8_t *in, size_t n, const uint8_t *ad, size_t ad_len,
		  const uint8_t nonce[AEAD_NONCE_LEN], const uint8_t key[AEAD_KEY_LEN]);

#endif
