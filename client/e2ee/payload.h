/* A content, encrypted once for all devices, as OMEMO 2 has it: padded to a multiple of
 * 128 bytes, AES-256-CBC and a MAC under keys made from a random one.  The ciphertext is
 * the message's `body`; the random key and the tag travel to each device through its
 * session. */
#ifndef QUIPU_CLIENT_E2EE_PAYLOAD_H
#define QUIPU_CLIENT_E2EE_PAYLOAD_H

#include "base/buf.h"
#include "client/e2ee/primitives.h"

enum { PAYLOAD_PAD = 128, PAYLOAD_KEY = PRIM_KEY + PRIM_MAC };

/* Length of `body` for `len` bytes of content. */
static inline size_t payload_body_len(size_t len)
{
	return (len / PAYLOAD_PAD + 1) * PAYLOAD_PAD + PRIM_AES_BLOCK;
}

/* Appends to `body`; `key` is the random key and the tag.  Draws 32 bytes. */
void payload_seal(const void *content, size_t len, struct rand *rand, struct buf *body,
		  uint8_t key[PAYLOAD_KEY]);
/* Appends to `content` (wipe it after use).  ERR_CHECKSUM when key and body do not
 * belong together, ERR_FORMAT when the padding is no padding. */
int payload_open(const void *body, size_t len, const uint8_t key[PAYLOAD_KEY], struct buf *content);

#endif
