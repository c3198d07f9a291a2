/* Encrypts a group title for a signed group change (base/proto/group_change.h). The server can
 * thus enforce the permission to set the title without reading it.
 *
 *   ciphertext  XChaCha20-Poly1305 with a zero nonce; each key encrypts only one title
 *   plaintext   UTF-8 title | 0x80 | zeros up to a multiple of 64 bytes
 *   AD          "quipu/1 group-title" | 0x00 | group (8, big-endian) | extras hash
 *   extras hash SHA-256(SHA-256(picture) | description), or nothing if both are empty
 *
 * Members receive the title, the picture, the description and the key in a CONTENT_GROUP or
 * CONTENT_GROUP_ANSWER message, and accept them if they match the ciphertext. */
#ifndef QUIPU_CLIENT_E2EE_GROUP_TITLE_H
#define QUIPU_CLIENT_E2EE_GROUP_TITLE_H

#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

#define TITLE_MAX 256

/* Appends the ciphertext of a title of at most TITLE_MAX bytes. `extras_hash` is NULL
 * if there is neither a picture nor a description. */
void title_encrypt(const uint8_t key[PRIM_KEY], uint64_t group, struct bytes text,
		   const uint8_t *extras_hash, struct buf *out);

/* Returns true if `ciphertext` is the encryption of `text` under `key`. */
bool title_matches(const void *ciphertext, size_t n, const struct bytes *key, uint64_t group,
		   struct bytes text, const uint8_t *extras_hash);

#endif
