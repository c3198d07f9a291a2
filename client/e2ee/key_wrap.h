/* A few secret bytes behind a passphrase: Argon2id makes the key, XChaCha20-Poly1305
 * closes the box.  For the master key of a store (vault.h) and for what brings an
 * account back (recovery.h).
 *
 * CBOR {1 version u 1, 2 passes u, 3 memory u KiB, 4 salt b16, 5 nonce b24, 6 box b};
 * the box's associated data is the purpose and a zero byte. */
#ifndef QUIPU_CLIENT_E2EE_KEY_WRAP_H
#define QUIPU_CLIENT_E2EE_KEY_WRAP_H

#include "base/err.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

/* What one guess costs, for us and for a thief. */
struct passbox_cost {
	uint32_t passes, memory_kib;
};
extern const struct passbox_cost passbox_interactive; /* 2,  64 MiB: in a browser */
extern const struct passbox_cost passbox_moderate;    /* 3, 256 MiB */
extern const struct passbox_cost passbox_sensitive;   /* 4,   1 GiB: seconds */

enum { PASSBOX_SECRET_MAX = 1024 };

/* Appends one map.  The passphrase is UTF-8 in normal form C, so that another keyboard
 * types the same bytes; there is none by default, and an empty one is ERR_INVALID.
 * ERR_NOMEM when the machine has not the memory. */
int passbox_seal(struct buf *out, const char *purpose, struct span passphrase,
		 struct passbox_cost cost, const void *secret, size_t n, struct rand *r,
		 struct err *e);
/* Reads one map; the secret has `max` bytes at most.  ERR_PERM: another passphrase or
 * purpose, or damaged.  ERR_TOO_LARGE: it wants more than passbox_sensitive, which
 * nobody should be made to compute.  ERR_FORMAT, ERR_VERSION, ERR_NOMEM. */
int passbox_open(struct cursor *c, const char *purpose, struct span passphrase, void *secret,
		 size_t max, size_t *n, struct err *e);
/* What the server knows of the PIN that an account's number is locked with (protocol.md,
 * "Registration"): Argon2id, 3 passes over 64 MiB.  ERR_NOMEM. */
int passbox_lock(uint8_t lock[PRIM_KEY], struct span pin, const uint8_t salt[16], struct err *e);

#endif
