/* Payload encryption for Web Push: the aes128gcm content coding of RFC 8188 with the key
 * derivation of RFC 8291. The functions are pure; the caller supplies the random bytes. */
#ifndef QUIPU_PUSH_PROVIDER_WEBPUSH_CRYPTO_H
#define QUIPU_PUSH_PROVIDER_WEBPUSH_CRYPTO_H

#include "base/buf.h"

#define WEB_POINT_LEN 65
#define WEB_AUTH_LEN 16
#define WEB_SALT_LEN 16
#define WEB_RECORD_MAX 4096 /* body size that push services must accept (RFC 8030, section 7.2) */

/* Returns true if `point` is an uncompressed point on P-256. */
bool webpush_point_is_valid(const uint8_t point[WEB_POINT_LEN]);

/* Appends an RFC 8188 header and one encrypted record that holds `n` bytes of `p` and `pad`
 * bytes of padding. The record must fit in WEB_RECORD_MAX. The key ID `id` has at most 255
 * bytes. */
void webpush_encrypt_record(struct buf *out, const void *ikm, size_t ikm_len,
			    const uint8_t salt[WEB_SALT_LEN], const void *id, size_t id_len,
			    const void *p, size_t n, size_t pad);

/* Appends a message encrypted for the subscription with public key `point` and secret `auth`
 * (RFC 8291). `scalar` and `salt` must be fresh random bytes. Returns false if `scalar` is not
 * a valid private key (probability 2^-32); the caller then retries with another one. */
bool webpush_encrypt(struct buf *out, const uint8_t point[WEB_POINT_LEN],
		     const uint8_t auth[WEB_AUTH_LEN], const uint8_t scalar[32],
		     const uint8_t salt[WEB_SALT_LEN], const void *p, size_t n, size_t pad);

#endif
