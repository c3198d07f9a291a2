/* Lets backups, linking and groups store profiles through libquipu's profiles.c. */
#ifndef QUIPU_CLIENT_CONTACTS_PROFILES_H
#define QUIPU_CLIENT_CONTACTS_PROFILES_H

#include "client/contacts/profile_store.h"

/* Merges a profile from a backup or from another device of this account. Another account's profile
 * is ignored if a key other than key->signer is pinned. For this account, *key may be zeros. */
void profiles_import(struct quipu *q, uint64_t account, const struct user_profile *p,
		     const struct profile_key *key);

/* Merges the response for a group's member, given a key from an untrusted source. Returns false
 * unless the key decrypts a profile that a current device of that identity has signed. */
bool profiles_merge_member(struct quipu *q, uint64_t account, const struct group_identity *member,
			   const uint8_t key[PROFILE_KEY_LEN], const struct runtime_response *r);

#endif
