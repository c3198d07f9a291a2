/* What push services carry and cannot read: RFC 8188 (aes128gcm) with the keys of
 * RFC 8291.  Pure functions; who calls has the dice. */
#ifndef QUIPU_PUSH_PROVIDER_WEBPUSH_CRYPTO_H
#define QUIPU_PUSH_PROVIDER_WEBPUSH_CRYPTO_H

#include "base/buf.h"

#include <stdbool.h>

#define WEB_POINT_LEN 65
#define WEB_AUTH_LEN 16
#define WEB_SALT_LEN 16
#define WEB_RECORD_MAX 4096 /* of a body: push services must take that (RFC 8030, 7.2) */

/* Is it a point on P-256, uncompressed? */
bool web_point_ok(const uint8_t point[WEB_POINT_LEN]);

/* RFC 8188 with one record: appends header and ciphertext of `n` bytes and `pad` zeros.
 * Key material of any length; `id` of at most 255 bytes. */
void web_record_put(struct buf *out, const void *ikm, size_t ikm_len,
		    const uint8_t salt[WEB_SALT_LEN], const void *id, size_t id_len, const void *p,
		    size_t n, size_t pad);

/* RFC 8291: for the browser that has the keys to `point` and `auth`.  `scalar` and `salt`
 * are random, new for each message; false: the scalar is no private key (one of 2^32),
 * draw again. */
bool web_seal(struct buf *out, const uint8_t point[WEB_POINT_LEN], const uint8_t auth[WEB_AUTH_LEN],
	      const uint8_t scalar[32], const uint8_t salt[WEB_SALT_LEN], const void *p, size_t n,
	      size_t pad);

#endif
