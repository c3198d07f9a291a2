/* Encryption at rest for a device's sessions, keys and messages. Each row is encrypted
 * separately under one master key. The associated data binds it to its table and row key, so
 * rows cannot be swapped.
 *
 *   row  random nonce (24) | XChaCha20-Poly1305 ciphertext and tag
 *   AD   "quipu/1 store" | 0x00 | table (4) | row key | version (8), big-endian
 *
 * A caller that tracks row versions elsewhere can use `version` to reject old copies; others
 * pass 0. A rollback of the entire store is detected by the server
 * (docs/reference/protocol.md).
 *
 * The caller keeps the master key in a key file of mode 0600, optionally protected by a
 * passphrase. */
#ifndef QUIPU_CLIENT_E2EE_VAULT_H
#define QUIPU_CLIENT_E2EE_VAULT_H

#include "client/e2ee/key_wrap.h"

enum { VAULT_OVERHEAD = PRIM_AEAD_NONCE + PRIM_AEAD_TAG, VAULT_ROW_KEY_MAX = 256 };

/* Holds the master key in memory that is locked if possible, excluded from core dumps,
 * surrounded by guard pages, and wiped by vault_free(). */
struct vault;

struct vault *vault_new(struct rand *r); /* generates a master key */
void vault_free(struct vault *v);

struct vault_context {
	uint32_t table;
	struct bytes row; /* row key, at most VAULT_ROW_KEY_MAX bytes */
	uint64_t version;
};
/* Encrypts a row and appends n + VAULT_OVERHEAD bytes to `out`. */
void vault_encrypt(const struct vault *v, const struct vault_context *context, const void *data,
		   size_t n, struct rand *r, struct buf *out);

/* Appends the plaintext to `out`, which the caller must wipe. Returns ERR_CHECKSUM if the row
 * is corrupt, or was encrypted with a different context or key. */
int vault_decrypt(const struct vault *v, const struct vault_context *context, const void *encrypted,
		  size_t n, struct buf *out);

/* Derives a secret for another purpose, which `label` names, from the master key. */
void vault_derive(const struct vault *v, const char *label, uint8_t *out, size_t n);

/* Appends the contents of the key file (CBOR, notation in fields.h). With a passphrase this is
 * {1 version u = 1, 4 wrapped key (key_wrap.h)}. If `passphrase` is NULL it is {1 version u =
 * 1, 2 key b32, 3 truncated SHA-256 of the key b8}, and `out` must be wiped. */
int vault_export_key(const struct vault *v, const struct bytes *passphrase,
		     struct key_wrap_cost cost, struct rand *r, struct buf *out, struct err *e);

/* Creates a vault from the contents of a key file. Returns ERR_PERM if the passphrase is wrong
 * or missing, or another error of key_wrap_decrypt(). */
int vault_import_key(struct vault **out, const void *file, size_t n, const struct bytes *passphrase,
		     struct err *e);

#endif
