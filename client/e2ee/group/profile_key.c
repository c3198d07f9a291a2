/* Encrypts the profile keys of a group's members. profile_key.h describes the format. */
#include "client/e2ee/group/profile_key.h"

#include <string.h>

enum { RANDOM_LEN = 8 };

struct entry_cipher {
	uint8_t key[PRIM_KEY], nonce[PRIM_AEAD_NONCE];
};

static void derive_cipher(struct entry_cipher *c, const uint8_t table_key[PRIM_KEY], uint64_t group,
			  uint64_t account, const uint8_t *entry)
{
	prim_derive(c->key, sizeof c->key, table_key, PRIM_KEY, "quipu/1 group-profile-key");
	put_be64(c->nonce, group);
	put_be64(c->nonce + 8, account);
	memcpy(c->nonce + 16, entry, RANDOM_LEN);
}

void group_profile_key_encrypt(uint8_t entry[GROUP_PROFILE_ENTRY_LEN],
			       const uint8_t table_key[PRIM_KEY], uint64_t group, uint64_t account,
			       const uint8_t profile_key[GROUP_PROFILE_KEY_LEN], struct rand *r)
{
	struct entry_cipher c;

	rand_fill(r, entry, RANDOM_LEN);
	derive_cipher(&c, table_key, group, account, entry);
	prim_aead_encrypt(entry + RANDOM_LEN, c.key, c.nonce, NULL, 0, profile_key,
			  GROUP_PROFILE_KEY_LEN);
	prim_wipe(&c, sizeof c);
}

bool group_profile_key_decrypt(uint8_t profile_key[GROUP_PROFILE_KEY_LEN],
			       const uint8_t table_key[PRIM_KEY], uint64_t group, uint64_t account,
			       const uint8_t entry[GROUP_PROFILE_ENTRY_LEN])
{
	struct entry_cipher c;
	int rv;

	derive_cipher(&c, table_key, group, account, entry);
	rv = prim_aead_decrypt(profile_key, c.key, c.nonce, NULL, 0, entry + RANDOM_LEN,
			       GROUP_PROFILE_ENTRY_LEN - RANDOM_LEN);
	prim_wipe(&c, sizeof c);
	return rv == 0;
}
