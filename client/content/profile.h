/* An account's profile: the name and picture that it shows to the recipients of its messages.
 *
 * The profile is a CBOR map (notation in fields.h), which the server stores as a blob (blob.h):
 *
 *   profile      {1 version u, 2 name s, 3 picture b}; an empty name or picture is omitted
 *   plaintext    {1 profile b, 2 device list b, 3 device u} | signature (64)
 *   signature    Ed25519 over that map by the device's IK, with the label "quipu/1 profile"
 *   profile key  the first 16 bytes of the state key's "quipu/1 profile-blob" derivation
 *   blob key     HKDF-SHA-256(profile key, "quipu/1 profile")
 *
 * Every chat message carries the profile key and the version, which is why the key is short. The
 * version is the Unix time of the change in seconds, or else one more than the previous version.
 * The signature keeps the other holders of the key, such as group members and removed devices, from
 * writing a profile. */
#ifndef QUIPU_CLIENT_CONTENT_PROFILE_H
#define QUIPU_CLIENT_CONTENT_PROFILE_H

#include "base/proto/devlist.h"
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

struct profile_signer {
	struct devlist list;
	uint32_t device;
};

void profile_encode(const struct user_profile *p, struct buf *out);
/* Returns 0, or ERR_FORMAT after zeroing *p. */
int profile_decode(struct user_profile *p, struct bytes bytes);

void profile_derive_key(uint8_t key[PROFILE_KEY_LEN], const uint8_t state_key[PRIM_KEY]);

/* Decodes a blob's plaintext, and verifies it against the device list that it contains. The caller
 * must check that list's identity key and epoch. Returns 0, ERR_FORMAT or ERR_SIGNATURE. */
int profile_verify(struct user_profile *p, struct profile_signer *signer, struct bytes plaintext);

/* Appends the blob of a profile to `out`. `ik` is the signing device's identity key. */
void profile_encrypt(const uint8_t key[PROFILE_KEY_LEN], const struct user_profile *p,
		     const struct profile_signer *signer, const struct sign_key *ik, struct rand *r,
		     struct buf *out);
/* Decrypts a blob into the empty `storage`, which the caller wipes, and calls profile_verify().
 * Returns its errors, or ERR_CHECKSUM. */
int profile_decrypt(const uint8_t key[PROFILE_KEY_LEN], uint64_t account, struct bytes blob,
		    struct user_profile *p, struct profile_signer *signer, struct buf *storage);

#endif
