/* Encrypts a member's profile key for a group, under the group's table key. That is the key of its
 * title (title.h), unless a later rekey change (base/proto/group_change.h) has named another.
 *
 *   key    HKDF-SHA-256(table key, "quipu/1 group-profile-key")
 *   nonce  group (8, big-endian) | account (8, big-endian) | random (8)
 *   entry  that random part | XChaCha20-Poly1305 of the profile key (16) */
#ifndef QUIPU_CLIENT_E2EE_GROUP_PROFILE_KEY_H
#define QUIPU_CLIENT_E2EE_GROUP_PROFILE_KEY_H

#include "client/e2ee/primitives.h"

enum {
	GROUP_PROFILE_KEY_LEN = 16,
	GROUP_PROFILE_ENTRY_LEN = 8 + GROUP_PROFILE_KEY_LEN + PRIM_AEAD_TAG
};

void group_profile_key_encrypt(uint8_t entry[GROUP_PROFILE_ENTRY_LEN],
			       const uint8_t table_key[PRIM_KEY], uint64_t group, uint64_t account,
			       const uint8_t profile_key[GROUP_PROFILE_KEY_LEN], struct rand *r);
/* Returns false if the entry is not one of that table key, group and account. */
bool group_profile_key_decrypt(uint8_t profile_key[GROUP_PROFILE_KEY_LEN],
			       const uint8_t table_key[PRIM_KEY], uint64_t group, uint64_t account,
			       const uint8_t entry[GROUP_PROFILE_ENTRY_LEN]);

#endif
