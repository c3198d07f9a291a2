/* Access tokens: JWTs in compact serialization, signed with Ed25519 (RFC 7515, RFC 8037).
 *
 *   header   {"alg":"EdDSA","kid":THUMBPRINT,"typ":"quipu-at+jwt"}
 *   payload  {"aud":AUDIENCE,"dep":DEVICE_EPOCH,"did":DEVICE,"exp":S,"iat":S,
 *             "iss":ISSUER,"jti":RANDOM,"scope":"device","sub":ACCOUNT_HEX}
 *
 * The payload may also have "sole":1; see struct token_claims.
 *
 * The device epoch is a counter in the account's shard. Incrementing it revokes the device's
 * tokens. token_verify() does not check it; the caller compares it with the shard's value.
 *
 * Verification follows RFC 8725. The algorithm is fixed, and keys come only from the key file.
 * A token is rejected if it has a header parameter such as jwk, jku or crit, duplicate JSON
 * keys, non-canonical base64url, or more than TOKEN_MAX bytes.
 *
 * The key file is a JWK Set of private keys with mode 0600. The first key signs. All keys
 * verify and are published, which allows rotation without downtime.
 *
 * Media URLs are signed with keys that are derived from these. The file of a media worker has the
 * derived key (`url`) in place of each private key (`d`), so that it cannot issue tokens. */
#ifndef QUIPU_GATEWAY_AUTH_TOKEN_H
#define QUIPU_GATEWAY_AUTH_TOKEN_H

#include "base/buf.h"
#include "base/err.h"
#include "base/rand.h"

#include <stddef.h>
#include <stdint.h>

#define TOKEN_MAX 2048 /* bytes */
#define TOKEN_KEYS_MAX 8
#define TOKEN_SKEW_S 60
#define TOKEN_TTL_S 600 /* default lifetime */
#define TOKEN_TTL_MAX_S (366 * 86400)
#define TOKEN_ISSUER "quipu"
#define TOKEN_AUDIENCE "quipu"

struct token_claims {
	uint64_t account;
	uint32_t device;
	uint32_t epoch;		      /* device epoch (the `dep` claim) */
	uint64_t issued_s, expires_s; /* Unix time */
	bool sole; /* an operator has issued it while the account had no other device */
};

enum token_status {
	TOKEN_OK,
	TOKEN_MISSING,
	TOKEN_EXPIRED,
	TOKEN_INVALID,
};
/* Returns the problem type for a failure: "token-missing", "token-expired" or "token-invalid". */
const char *token_problem(enum token_status v);

struct token_keys;

/* Loads the key file. If it is missing and `create` is set, first creates it durably with one
 * key. Errors include ERR_NOT_FOUND, ERR_PERM if other users can read the file, ERR_TOO_LARGE
 * for more than TOKEN_KEYS_MAX keys, and ERR_FORMAT. */
int token_keys_open(struct token_keys **out, const char *path, bool create, struct rand *rand,
		    struct err *e);

/* Like token_keys_open(), but also accepts the file of a media worker. The result must not be
 * passed to token_create() or token_keys_hash(). */
int token_keys_open_media(struct token_keys **out, const char *path, struct err *e);

/* Writes the file of a media worker for the key file `path`. Replaces `output` atomically. */
int token_keys_export_media(const char *path, const char *output, struct err *e);

/* Returns a copy, which the caller frees. */
struct token_keys *token_keys_copy(const struct token_keys *k);
/* Wipes and frees the keys. Accepts NULL. */
void token_keys_free(struct token_keys *k);
unsigned token_keys_count(const struct token_keys *k);
/* Returns the public ID (`kid`) of key i, owned by `k`. Key 0 is the signing key. */
const char *token_keys_id(const struct token_keys *k, unsigned i);

/* The steps of a key rotation. ADD appends a new key, SWITCH makes the last key the signing
 * key, and RETIRE removes all other keys. Every gateway must reload the file between steps, and
 * the tokens of the old key must have expired before RETIRE. */
enum token_step { TOKEN_KEYS_ADD, TOKEN_KEYS_SWITCH, TOKEN_KEYS_RETIRE };

/* Applies one rotation step and replaces the key file atomically. */
int token_keys_rotate(const char *path, enum token_step step, struct rand *rand, struct err *e);

/* Appends the public keys as a JWK Set. */
void token_keys_jwks(const struct token_keys *k, struct buf *out);

/* Appends a signed token to `out`, without a terminating NUL. */
void token_create(const struct token_keys *k, const struct token_claims *c, struct rand *rand,
		  struct buf *out);

/* Verifies a token at the Unix time now_s, allowing TOKEN_SKEW_S of clock skew. Fills `claims`
 * only on success. Sets *reason to a static message. */
enum token_status token_verify(const struct token_keys *k, const char *token, size_t len,
			       uint64_t now_s, struct token_claims *claims, const char **reason);

/* Signs the text of a signed URL and appends KID "." SIGNATURE to `out`. The text must be
 * longer than 32 bytes, and contain no NUL. */
void token_sign_text(const struct token_keys *k, const void *p, size_t n, struct buf *out);

/* Verifies a signature from token_sign_text(). */
bool token_verify_text(const struct token_keys *k, const void *p, size_t n, const char *sig);

/* Returns the first 64 bits of HMAC-SHA-256 of a text, which must begin with its purpose. All
 * gateways get the same result until the signing key is rotated. */
uint64_t token_keys_hash(const struct token_keys *k, const char *text);

/* Issues a token directly from the key file, for offline tools. It is valid for ttl_s seconds
 * from now. Returns a string that the caller frees, or NULL with `e` set. */
char *token_issue(const char *key_file, uint64_t account, uint32_t device, uint32_t device_epoch,
		  uint32_t ttl_s, struct err *e);

#endif
