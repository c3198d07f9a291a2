/* Encryption of the blobs that an account stores on the server: the snapshot of its account
 * state (crdt.h, /v1/state) and its profile (/v1/profile).
 *
 *   blob       random nonce (24) | XChaCha20-Poly1305 ciphertext and tag
 *   plaintext  data | 0x80 | zeros up to the Padmé size (attachment.h)
 *   key        HKDF-SHA-256(state key, "quipu/1 state-blob" or "quipu/1 profile-blob")
 *   AD         "quipu/1 blob" | 0x00 | account (8, big-endian)
 *
 * All devices of the account hold the state key. Contacts receive only the derived profile key.
 * The server cannot roll a device back with a stale snapshot, because snapshots are merged. */
#ifndef QUIPU_CLIENT_CONTENT_BLOB_H
#define QUIPU_CLIENT_CONTENT_BLOB_H

#include "client/e2ee/primitives.h"

enum {
	BLOB_ENCRYPTED_MAX = 1 << 20, /* the server's limit, in bytes */
	/* The largest plaintext: the last Padmé size below 1 MiB, less the 0x80 byte. */
	BLOB_MAX = BLOB_ENCRYPTED_MAX - (1 << 14) - 1
};

enum blob_kind { BLOB_STATE, BLOB_PROFILE };

void blob_derive_key(uint8_t key[PRIM_KEY], enum blob_kind kind, const uint8_t state_key[PRIM_KEY]);

/* Encrypts n <= BLOB_MAX bytes and appends the blob to `out`. */
void blob_encrypt(const uint8_t key[PRIM_KEY], uint64_t account, const void *p, size_t n,
		  struct rand *r, struct buf *out);

/* Decrypts a blob and appends the plaintext to `out`. Returns ERR_CHECKSUM if authentication
 * fails, or ERR_FORMAT if the padding is invalid. */
int blob_decrypt(const uint8_t key[PRIM_KEY], uint64_t account, const void *encrypted, size_t n,
		 struct buf *out);

#endif
