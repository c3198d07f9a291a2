/* Protects a short secret with a passphrase: Argon2id (RFC 9106) derives a key, and
 * XChaCha20-Poly1305 encrypts the secret. Used for the store's master key (vault.h) and for
 * account recovery (recovery.h).
 *
 * The format is the CBOR map {1 version u = 1, 2 passes u, 3 memory in KiB u, 4 salt b16, 5
 * nonce b24, 6 ciphertext b} (notation in fields.h). The associated data is the `purpose`
 * string with its terminating NUL. */
#ifndef QUIPU_CLIENT_E2EE_KEY_WRAP_H
#define QUIPU_CLIENT_E2EE_KEY_WRAP_H

#include "base/err.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

/* Argon2id cost parameters. */
struct key_wrap_cost {
	uint32_t passes, memory_kib;
};
extern const struct key_wrap_cost key_wrap_moderate;  /* 3 passes, 256 MiB */
extern const struct key_wrap_cost key_wrap_sensitive; /* 4 passes, 1 GiB */

enum { KEY_WRAP_SECRET_MAX = 1024 };

/* Wraps n <= KEY_WRAP_SECRET_MAX bytes and appends the result. The passphrase must be UTF-8 in
 * NFC, so that all input methods produce the same bytes. Returns ERR_INVALID if it is empty, or
 * ERR_NOMEM if Argon2id cannot allocate its memory. */
int key_wrap_encrypt(struct buf *out, const char *purpose, struct bytes passphrase,
		     struct key_wrap_cost cost, const void *secret, size_t n, struct rand *r,
		     struct err *e);

/* Unwraps a secret of at most `max` bytes. Returns ERR_PERM if the passphrase or purpose is
 * wrong or the ciphertext is corrupt, ERR_TOO_LARGE if the cost exceeds key_wrap_sensitive, or
 * ERR_FORMAT, ERR_VERSION or ERR_NOMEM. */
int key_wrap_decrypt(struct cursor *c, const char *purpose, struct bytes passphrase, void *secret,
		     size_t max, size_t *n, struct err *e);

/* Hashes a registration lock PIN for the server, using Argon2id with 3 passes over 64 MiB.
 * Returns 0 or ERR_NOMEM. */
int key_wrap_hash_pin(uint8_t lock[PRIM_KEY], struct bytes pin, const uint8_t salt[16],
		      struct err *e);

#endif
