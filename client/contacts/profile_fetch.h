/* Requests and decrypts the profile that the server stores for an account. */
#ifndef QUIPU_CLIENT_CONTACTS_PROFILE_FETCH_H
#define QUIPU_CLIENT_CONTACTS_PROFILE_FETCH_H

#include "client/contacts/profile_store.h"

/* A profile from the server, whose signatures are valid. */
struct remote_profile {
	struct user_profile profile;
	struct profile_signer signer;
	struct buf storage;
};

void profile_request(struct runtime_op *op, uint64_t account,
		     void (*done)(struct runtime_op *op, const struct runtime_response *r));
/* Returns false unless the response has such a profile. The caller wipes remote->storage, and must
 * check the signer's identity. */
bool profile_read_response(const struct runtime_response *r, uint64_t account,
			   const uint8_t key[PROFILE_KEY_LEN], struct remote_profile *remote);
/* Returns the account's pinned identity, or zeros. */
struct group_identity profile_pinned_identity(struct quipu *q, uint64_t account);

#endif
