/* Protects phone numbers and verification codes with the cluster's secret (registration.key).
 *
 * Shards never store a phone number, only a tag derived from it with an OPRF. The OPRF also
 * lets a client obtain a tag without revealing the number (gateway/rest/chat/discovery.c).
 *
 * The client identifies a verification by a token that contains the encrypted number, so any
 * gateway can continue the verification. Codes are stored as keyed hashes, because an unkeyed
 * hash of six digits is trivial to reverse. */
#ifndef QUIPU_GATEWAY_AUTH_VERIFICATION_TOKEN_H
#define QUIPU_GATEWAY_AUTH_VERIFICATION_TOKEN_H

#include "base/err.h"
#include "base/rand.h"

#include <stddef.h>
#include <stdint.h>

/* Characters in the base64url of a 12-byte nonce, 12 bytes of ciphertext and a 16-byte MAC. */
#define VERIFICATION_TOKEN_LEN 54
#define VERIFICATION_TTL_S 3600 /* lifetime of a token */
#define VERIFICATION_CODE_LEN 6

struct verification_key;

/* The contents of a decrypted token, and the values derived from them. */
struct verification_token {
	uint64_t digits; /* the phone number */
	bool expired;	 /* or dated in the future; it then proves nothing */
	uint8_t tag[16]; /* stands for the number in shards; the start of its OPRF output */
	uint8_t mask[8]; /* the next bytes, which hide the account ID in contact discovery */
	uint8_t id[16];	 /* identifies the verification at the shard */
};

/* Loads the key file. If `create` is set, a missing file is created. */
int verification_key_open(struct verification_key **out, const char *path, bool create,
			  struct rand *rand, struct err *e);

/* Wipes and frees the key. Accepts NULL. */
void verification_key_free(struct verification_key *k);

/* Computes the tag of a phone number. */
void verification_number_tag(const struct verification_key *k, uint64_t digits, uint8_t tag[16]);

/* Writes a NUL-terminated token for a phone number. now_s is the Unix time. */
void verification_token_create(const struct verification_key *k, uint64_t digits, uint64_t now_s,
			       struct rand *rand, char out[VERIFICATION_TOKEN_LEN + 1]);

/* Decrypts a token. Returns false if it is malformed or forged. The caller checks t->expired. */
bool verification_token_decrypt(const struct verification_key *k, const char *text, uint64_t now_s,
				struct verification_token *t);

/* Copies the secret OPRF key. The caller wipes the copy after use. */
void verification_oprf_key(const struct verification_key *k, uint8_t out[32]);
/* Returns its public half, of 32 bytes. */
const uint8_t *verification_oprf_public(const struct verification_key *k);

/* Computes a keyed hash of `code` that is bound to the verification `t`. */
void verification_hash_code(const struct verification_key *k, const struct verification_token *t,
			    const char code[VERIFICATION_CODE_LEN], uint8_t out[32]);

#endif
