/* The IDs of media objects. An ID hashes to the same slot as its owner's account ID, so the ID
 * alone locates the object's metadata. Its last bit marks a public image. */
#ifndef QUIPU_MEDIA_STORE_OBJECT_ID_H
#define QUIPU_MEDIA_STORE_OBJECT_ID_H

#include "base/crypto/hash.h"
#include "base/rand.h"

#include <stdint.h>

#define MEDIA_ID 16 /* bytes in an object ID */

/* Returns the key that selects the object's shard. */
uint64_t media_routing_key(const uint8_t id[MEDIA_ID]);

/* Generates a random ID in the slot of `account`. */
void media_id_generate(uint8_t id[MEDIA_ID], uint64_t account, struct rand *r);

/* Derives an ID in the slot of `account` from an idempotency key and the content's digest. The
 * ID cannot be predicted without knowing the content. */
void media_id_derive(uint8_t id[MEDIA_ID], uint64_t account, const char *key,
		     const uint8_t digest[SHA256_LEN]);

/* Replaces the part of an ID that does not select its slot with 63 bits that are unpredictable
 * without `secret`. The result is not that of a public image. */
void media_id_conceal(uint8_t id[MEDIA_ID], const uint8_t secret[16]);

/* Marks an ID as that of a public image that a gateway has sanitized. Only such objects are
 * served for inline display. */
void media_id_set_public(uint8_t id[MEDIA_ID]);
bool media_id_is_public(const uint8_t id[MEDIA_ID]);

/* Returns true if the ID hashes to the slot of `account`. */
bool media_id_matches_slot(const uint8_t id[MEDIA_ID], uint64_t account);

/* Formats an ID as an object name: 32 hex digits and a NUL. */
void media_id_format(char name[2 * MEDIA_ID + 1], const uint8_t id[MEDIA_ID]);

/* Parses an object name. Returns false if it is invalid. */
bool media_id_parse(uint8_t id[MEDIA_ID], const char *name);

#endif
