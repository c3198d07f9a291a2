/* The profiles (client/content/profile.h) and profile keys in the database. */
#ifndef QUIPU_CLIENT_CONTACTS_PROFILE_STORE_H
#define QUIPU_CLIENT_CONTACTS_PROFILE_STORE_H

#include "client/content/profile.h"
#include "client/runtime/runtime.h"

/* For another account, the newest key and version that it has announced. For this account, those
 * that the server is known to have. Encoded as key (16), version u64, flags u8 and the signer. */
struct profile_key {
	uint8_t key[PROFILE_KEY_LEN];
	uint64_t version;	      /* 0 if there is no key */
	bool pending;		      /* no fetch has completed since the announcement */
	bool replaced;		      /* the stored profile belongs to an earlier key */
	bool direct;		      /* the account has written to this one, outside a group */
	struct group_identity signer; /* the device list of the last profile that was fetched */
};

void profile_key_encode(const struct profile_key *k, struct buf *out);
/* The getters yield zeros if there is no valid value. The caller wipes *k and `storage`. */
void profile_key_decode(struct profile_key *k, struct bytes value);
void profile_key_get(struct quipu *q, uint64_t account, struct profile_key *k);
void profile_key_put(struct quipu *q, uint64_t account, const struct profile_key *k);

void profile_get(struct quipu *q, uint64_t account, struct user_profile *p, struct buf *storage);
/* Returns the version of the stored profile, or 0. */
uint64_t profile_version(struct quipu *q, uint64_t account);
/* Replaces a profile, and emits QUIPU_EVENT_PROFILE. */
void profile_put(struct quipu *q, uint64_t account, const struct user_profile *p);
/* Deletes a profile and its key. */
void profile_forget(struct quipu *q, uint64_t account);

#endif
