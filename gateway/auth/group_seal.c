/* HMAC-SHA-256 of a group change, under a key that derives from the log key. See group_seal.h. */
#include "gateway/auth/group_seal.h"
#include "base/crypto/hash.h"

#include <sodium.h>
#include <string.h>

void group_seal(uint8_t out[GROUPCHANGE_SEAL_LEN], const struct sign_key *log_key,
		struct bytes change)
{
	static const char label[] = "quipu/1 group-seal";
	uint8_t mac[SHA256_LEN];

	hmac_sha256(mac, log_key->secret, SIGN_SEED_LEN,
		    &(struct hash_part){ label, sizeof label - 1 }, 1);
	hmac_sha256(mac, mac, sizeof mac, &(struct hash_part){ change.data, change.len }, 1);
	memcpy(out, mac, GROUPCHANGE_SEAL_LEN);
}

bool group_seal_is_valid(struct bytes seal, const struct sign_key *log_key, struct bytes change)
{
	uint8_t expected[GROUPCHANGE_SEAL_LEN];

	group_seal(expected, log_key, change);
	return seal.len == sizeof expected && !sodium_memcmp(seal.data, expected, sizeof expected);
}
