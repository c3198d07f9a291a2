/* OMEMO 2 payload encryption (XEP-0384). The content is padded to a multiple of 128 bytes and
 * encrypted once for all devices, with AES-256-CBC and HMAC keys derived from a random key. The
 * ciphertext becomes the message body. The random key and the MAC are sent to each device
 * through its ratchet session. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_PAYLOAD_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_PAYLOAD_H

#include "base/buf.h"
#include "client/e2ee/primitives.h"

enum { PAYLOAD_PAD = 128, PAYLOAD_KEY = PRIM_KEY + PRIM_MAC };

/* Appends the ciphertext to `body`, and writes the 32-byte random key and the MAC to `key`. */
void payload_encrypt(const void *content, size_t len, struct rand *rand, struct buf *body,
		     uint8_t key[PAYLOAD_KEY]);

/* Appends the plaintext to `content`, which the caller must wipe. Returns ERR_CHECKSUM if the
 * MAC does not match, or ERR_FORMAT if the padding is invalid. */
int payload_decrypt(const void *body, size_t len, const uint8_t key[PAYLOAD_KEY],
		    struct buf *content);

#endif
