/* Creates the signed tokens that authenticate the server to push providers and CDNs: JWS
 * compact serialization (RFC 7515) with ES256 or RS256 (RFC 7518). Verification is not
 * implemented. */
#ifndef QUIPU_BASE_CRYPTO_JWS_H
#define QUIPU_BASE_CRYPTO_JWS_H

#include "base/buf.h"
#include "base/err.h"

enum jws_alg { JWS_ES256, JWS_RS256 };

struct jws_key;

/* Parses an unencrypted PEM private key: P-256 for ES256, or RSA of 2048 to 8192 bits for
 * RS256. Returns 0 or ERR_FORMAT. `pem` is not retained; free the key with jws_key_free(). */
int jws_key_read(struct jws_key **out, enum jws_alg alg, const void *pem, size_t n, struct err *e);
void jws_key_free(struct jws_key *k);

/* Writes the public key of an ES256 key as an uncompressed point. */
void jws_key_point(const struct jws_key *k, uint8_t out[65]);

/* Appends a signed JWT. `claims` is a JSON object, and is not validated. `key_id` is the
 * header's "kid", or NULL. */
void jws_put(struct buf *out, const struct jws_key *k, const char *key_id, const char *claims);

/* Appends the raw signature of arbitrary bytes. The key must be RS256. */
void jws_sign(struct buf *out, const struct jws_key *k, const void *p, size_t n);

#endif
