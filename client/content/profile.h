/* An account's profile: the name and picture that it shows to the recipients of its messages.
 *
 * The profile is a CBOR map (notation in fields.h), which the server stores as a blob (blob.h):
 *
 *   profile      {1 version u, 2 name s, 3 picture b}; an empty name or picture is omitted
 *   profile key  the first 16 bytes of the state key's "quipu/1 profile-blob" derivation
 *   blob key     HKDF-SHA-256(profile key, "quipu/1 profile")
 *
 * Every chat message carries the profile key and the version, which is why the key is short. The
 * version is the Unix time of the change in seconds, or else one more than the previous version.
 * It is encrypted with the profile, so the server cannot present an old profile as a newer one. */
#ifndef QUIPU_CLIENT_CONTENT_PROFILE_H
#define QUIPU_CLIENT_CONTENT_PROFILE_H

#include "client/content/content.h"

enum { PROFILE_KEY_LEN = CONTENT_PROFILE_KEY_LEN, PROFILE_NAME_LEN_MAX = 128 };

/* The struct does not own its ranges; after decoding they point into the input. */
struct user_profile {
	uint64_t version; /* not 0 */
	struct bytes name, picture;
	/* The encoded fields of a later version. They are kept, so that changing the name on an
	 * older device does not remove them. */
	struct bytes unknown;
	uint64_t n_unknown;
};

void profile_encode(const struct user_profile *p, struct buf *out);
/* Returns 0, or ERR_FORMAT after zeroing *p. */
int profile_decode(struct user_profile *p, struct bytes bytes);

void profile_derive_key(uint8_t key[PROFILE_KEY_LEN], const uint8_t state_key[PRIM_KEY]);

/* Appends the blob of a profile to `out`. */
void profile_encrypt(const uint8_t key[PROFILE_KEY_LEN], uint64_t account,
		     const struct user_profile *p, struct rand *r, struct buf *out);
/* Decrypts a blob into the empty `storage`, which the caller wipes, and decodes it. Returns 0,
 * ERR_CHECKSUM or ERR_FORMAT. */
int profile_decrypt(const uint8_t key[PROFILE_KEY_LEN], uint64_t account, struct bytes blob,
		    struct user_profile *p, struct buf *storage);

#endif
