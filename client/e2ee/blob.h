/* What the server keeps for an account without being able to read it: the snapshot of
 * its devices' state (crdt.h) and its profile (protocol.md 12, /v1/state, /v1/profile).
 *
 *	blob = nonce (24, random) | XChaCha20-Poly1305 box
 *	box  = bytes | 0x80 | zeros up to the Padmé size (attachment.h)
 *	key  = HKDF-SHA-256(state key, "quipu/1 state-blob" or "quipu/1 profile-blob")
 *	AD   = "quipu/1 blob" 0 account (8, big-endian)
 *
 * All devices of the account have the state key.  Contacts are given the profile's key
 * alone.  A server that hands out an old snapshot takes nothing away from a device that
 * has a newer one, as merging is a maximum. */
#ifndef QUIPU_CLIENT_E2EE_BLOB_H
#define QUIPU_CLIENT_E2EE_BLOB_H

#include "client/e2ee/primitives.h"

enum {
	BLOB_SEALED_MAX = 1 << 20, /* what the server takes */
	/* Padded and sealed it fits: the Padmé size below 1 MiB, without the 0x80. */
	BLOB_MAX = BLOB_SEALED_MAX - (1 << 14) - 1
};

enum blob_kind { BLOB_STATE, BLOB_PROFILE };

void blob_key(uint8_t key[PRIM_KEY], enum blob_kind kind, const uint8_t state_key[PRIM_KEY]);
/* Appends.  n <= BLOB_MAX. */
void blob_seal(const uint8_t key[PRIM_KEY], uint64_t account, const void *p, size_t n,
	       struct rand *r, struct buf *out);
/* Appends the bytes.  ERR_CHECKSUM when key, account or a byte is another; ERR_FORMAT
 * when its padding is none. */
int blob_open(const uint8_t key[PRIM_KEY], uint64_t account, const void *sealed, size_t n,
	      struct buf *out);

#endif
