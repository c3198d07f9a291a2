/* A verification token identifies one attempt to verify a phone number by SMS. The token contains
 * the encrypted number, so any gateway can continue the attempt. Tokens use ChaCha20-Poly1305 (RFC
 * 8439) with a random nonce. IDs and code hashes use keyed BLAKE2b (RFC 7693). Each purpose has its
 * own key, derived from registration.key. */
#include "gateway/auth/verification_token.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/bytes.h"
#include "base/crypto/oprf.h"
#include "base/proto/phone_number.h"
#include "base/crypto/secret.h"

#include <sodium.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NONCE_LEN crypto_aead_chacha20poly1305_ietf_NPUBBYTES
#define PLAINTEXT_LEN 12 /* u64 phone number, u32 Unix time in seconds */
#define RAW_LEN (NONCE_LEN + PLAINTEXT_LEN + crypto_aead_chacha20poly1305_ietf_ABYTES)
static_assert((RAW_LEN * 4 + 2) / 3 == VERIFICATION_TOKEN_LEN,
	      "the text length must match the base64url encoding");

struct verification_key {
	uint8_t aead[32];	  /* encrypts tokens */
	uint8_t number[OPRF_KEY]; /* derives the tags of phone numbers */
	uint8_t number_public[OPRF_ELEMENT];
	uint8_t id[32];	  /* derives verification IDs */
	uint8_t code[32]; /* hashes verification codes */
};

static void derive_key(uint8_t out[32], const uint8_t key[32], const char *label)
{
	crypto_generichash(out, 32, (const uint8_t *)label, strlen(label), key, 32);
}

int verification_key_open(struct verification_key **out, const char *path, bool create,
			  struct rand *rand, struct err *e)
{
	uint8_t key[32];
	struct verification_key *k;

	AN(sodium_init() >= 0);
	if (secret_load_key(path, key, create, rand, e))
		return err_wrap(e, "cannot load registration.key");
	k = xcalloc(1, sizeof *k);
	derive_key(k->aead, key, "quipu/1 verification");
	oprf_derive_key(k->number, key, "quipu/1 number");
	oprf_public_key(k->number, k->number_public);
	derive_key(k->id, key, "quipu/1 verification-id");
	derive_key(k->code, key, "quipu/1 code");
	sodium_memzero(key, sizeof key);
	*out = k;
	return 0;
}

void verification_key_free(struct verification_key *k)
{
	if (k)
		sodium_memzero(k, sizeof *k);
	free(k);
}

void verification_oprf_key(const struct verification_key *k, uint8_t out[32])
{
	memcpy(out, k->number, OPRF_KEY);
}

const uint8_t *verification_oprf_public(const struct verification_key *k)
{
	return k->number_public;
}

static void derive_number_tag(const struct verification_key *k, struct verification_token *t)
{
	uint8_t out[OPRF_OUTPUT];
	char text[PHONE_E164_SIZE];

	snprintf(text, sizeof text, "+%" PRIu64, t->digits);
	AN(oprf(k->number, text, strlen(text), out));
	memcpy(t->tag, out, sizeof t->tag);
	memcpy(t->mask, out + sizeof t->tag, sizeof t->mask);
	sodium_memzero(out, sizeof out);
}

void verification_number_tag(const struct verification_key *k, uint64_t digits, uint8_t tag[16])
{
	struct verification_token t = { .digits = digits };

	derive_number_tag(k, &t);
	memcpy(tag, t.tag, sizeof t.tag);
}

void verification_token_create(const struct verification_key *k, uint64_t digits, uint64_t now_s,
			       struct rand *rand, char out[VERIFICATION_TOKEN_LEN + 1])
{
	uint8_t raw[RAW_LEN], in[PLAINTEXT_LEN];
	struct buf b = BUF_INIT;

	rand_fill(rand, raw, NONCE_LEN);
	put_u64(in, digits);
	put_u32(in + 8, (uint32_t)now_s);
	crypto_aead_chacha20poly1305_ietf_encrypt(raw + NONCE_LEN, NULL, in, PLAINTEXT_LEN, NULL, 0,
						  NULL, raw, k->aead);
	base64url_put(&b, raw, RAW_LEN);
	memcpy(out, b.data, VERIFICATION_TOKEN_LEN);
	out[VERIFICATION_TOKEN_LEN] = 0;
	buf_release(&b);
}

bool verification_token_decrypt(const struct verification_key *k, const char *text, uint64_t now_s,
				struct verification_token *t)
{
	struct buf b = BUF_INIT;
	uint8_t in[PLAINTEXT_LEN];
	uint64_t issued_s;
	bool valid;

	valid = strlen(text) == VERIFICATION_TOKEN_LEN &&
		base64url_get(&b, text, VERIFICATION_TOKEN_LEN) && b.len == RAW_LEN &&
		!crypto_aead_chacha20poly1305_ietf_decrypt(in, NULL, NULL, b.data + NONCE_LEN,
							   RAW_LEN - NONCE_LEN, NULL, 0, b.data,
							   k->aead);
	if (valid) {
		issued_s = get_u32(in + 8);
		t->expired = issued_s > now_s + 60 || issued_s + VERIFICATION_TTL_S <= now_s;
		t->digits = get_u64(in);
		derive_number_tag(k, t);
		crypto_generichash(t->id, 16, b.data, RAW_LEN, k->id, 32);
	}
	buf_release(&b);
	return valid;
}

void verification_hash_code(const struct verification_key *k, const struct verification_token *t,
			    const char code[VERIFICATION_CODE_LEN], uint8_t out[32])
{
	uint8_t in[16 + VERIFICATION_CODE_LEN];

	memcpy(in, t->id, 16);
	memcpy(in + 16, code, VERIFICATION_CODE_LEN);
	crypto_generichash(out, 32, in, sizeof in, k->code, 32);
	sodium_memzero(in, sizeof in);
}
