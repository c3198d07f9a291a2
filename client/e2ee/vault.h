/* A device's rows at rest: sessions, keys, messages.  Each row is sealed by itself under
 * one master key, and says where it belongs, so that no row can stand in another's place.
 *
 *	sealed row = nonce (24, random) | XChaCha20-Poly1305 box
 *	AD = "quipu/1 store" 0 table (4) row (its key, any length) version (8), big-endian
 *
 * The version is the caller's: a number that it knows from elsewhere makes an old copy of
 * the row fail; without one it is 0.  A whole store that went back in time shows at the
 * server (docs/reference/protocol.md: rollback).
 *
 * The master key lies in a key file of mode 0600 that the caller reads and writes, either
 * behind a passphrase or, where the device itself is trusted, as it is. */
#ifndef QUIPU_CLIENT_E2EE_VAULT_H
#define QUIPU_CLIENT_E2EE_VAULT_H

#include "client/e2ee/key_wrap.h"

enum { VAULT_OVERHEAD = PRIM_AEAD_NONCE + PRIM_AEAD_TAG, VAULT_ROW_KEY_MAX = 256 };

/* Holds the master key in memory that is locked where allowed, left out of core dumps,
 * fenced by pages that cannot be read, and wiped by vault_free(). */
struct vault;

struct vault *vault_new(struct rand *r); /* with a new master key */
void vault_free(struct vault *v);

struct vault_place {
	uint32_t table;
	struct span row; /* at most VAULT_ROW_KEY_MAX */
	uint64_t version;
};
/* Appends n + VAULT_OVERHEAD bytes. */
void vault_seal(const struct vault *v, const struct vault_place *at, const void *data, size_t n,
		struct rand *r, struct buf *out);
/* Appends the row's bytes (secret).  ERR_CHECKSUM: damaged, of another place or version,
 * or sealed under another key. */
int vault_open(const struct vault *v, const struct vault_place *at, const void *sealed, size_t n,
	       struct buf *out);

/* The key file: CBOR {1 version u 1, 2 key b32, 3 check b8} as it is, the check being the
 * start of the key's SHA-256; or {1 version u 1, 4 key_wrap.h's map} behind a passphrase.
 * Appends; without a passphrase the bytes are the secret. */
int vault_key_put(const struct vault *v, const struct span *passphrase, struct passbox_cost cost,
		  struct rand *r, struct buf *out, struct err *e);
/* ERR_PERM: this passphrase does not open it, or it wants one and there is none. */
int vault_key_get(struct vault **out, const void *file, size_t n, const struct span *passphrase,
		  struct err *e);

#endif
