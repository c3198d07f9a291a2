/* Signed tokens by which push carriers and CDNs know us: JWS compact (RFC 7515) with ES256 or RS256
 * (RFC 7518, 3.3 and 3.4), as the key is.  We only make them. */
#ifndef QUIPU_BASE_CRYPTO_JWS_H
#define QUIPU_BASE_CRYPTO_JWS_H

#include "base/buf.h"
#include "base/err.h"

enum jws_alg { JWS_ES256, JWS_RS256 };

struct jws_key;

/* A private key in PEM, of the kind that `alg` wants: P-256, or RSA of 2048 to 8192
 * bits.  ERR_FORMAT says what it is instead.  `pem` is not kept. */
int jws_key_read(struct jws_key **out, enum jws_alg alg, const void *pem, size_t n, struct err *e);
void jws_key_free(struct jws_key *k);
/* The public key of ES256 as a point, uncompressed. */
void jws_key_point(const struct jws_key *k, uint8_t out[65]);

/* Appends the token: {"alg":..,"typ":"JWT" `header`} and `claims`, both JSON as they
 * are; `header` begins with a comma, or is empty. */
void jws_put(struct buf *out, const struct jws_key *k, const char *header, const char *claims);
/* Appends the bare signature of RS256 over something else than a token. */
void jws_sign(struct buf *out, const struct jws_key *k, const void *p, size_t n);

#endif
