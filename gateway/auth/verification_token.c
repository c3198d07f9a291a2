/* ChaCha20-Poly1305 (RFC 8439) with a random nonce, BLAKE2b (RFC 7693) keyed; each use
 * has a key of its own, made of the file's. */
#include "gateway/auth/verification_token.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/bytes.h"
#include "base/crypto/oprf.h"
#include "gateway/auth/phone.h"
#include "base/crypto/secret.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#define NONCE crypto_aead_chacha20poly1305_ietf_NPUBBYTES
#define INSIDE 12 /* number u64, time u32 in s */
#define WHOLE (NONCE + INSIDE + crypto_aead_chacha20poly1305_ietf_ABYTES)
_Static_assert((WHOLE * 4 + 2) / 3 == TICKET_LEN, "as base64url");

struct ticket_key {
	uint8_t seal[32], number[OPRF_KEY], id[32], code[32];
};

static void derive(uint8_t out[32], const uint8_t key[32], const char *use)
{
	crypto_generichash(out, 32, (const uint8_t *)use, strlen(use), key, 32);
}

int ticket_key_open(struct ticket_key **out, const char *path, bool create, struct rand *rand,
		    struct err *e)
{
	uint8_t key[32];
	struct ticket_key *k;

	AN(sodium_init() >= 0);
	if (secret_key(path, key, create, rand, e))
		return err_wrap(e, "registration.key");
	k = xcalloc(1, sizeof *k);
	derive(k->seal, key, "quipu/1 verification");
	oprf_key(k->number, key, "quipu/1 number");
	derive(k->id, key, "quipu/1 verification-id");
	derive(k->code, key, "quipu/1 code");
	sodium_memzero(key, sizeof key);
	*out = k;
	return 0;
}

void ticket_key_free(struct ticket_key *k)
{
	if (k)
		sodium_memzero(k, sizeof *k);
	free(k);
}

void ticket_number_key(const struct ticket_key *k, uint8_t out[32])
{
	memcpy(out, k->number, OPRF_KEY);
}

static void number(const struct ticket_key *k, struct ticket *t)
{
	uint8_t out[OPRF_OUTPUT];
	char text[PHONE_MAX];

	phone_text(t->digits, text);
	AN(oprf(k->number, text, strlen(text), out));
	memcpy(t->tag, out, sizeof t->tag);
	memcpy(t->cover, out + sizeof t->tag, sizeof t->cover);
	sodium_memzero(out, sizeof out);
}

void ticket_make(const struct ticket_key *k, uint64_t digits, uint64_t now_s, struct rand *rand,
		 char out[TICKET_LEN + 1])
{
	uint8_t whole[WHOLE], in[INSIDE];
	struct buf b = BUF_INIT;

	rand_fill(rand, whole, NONCE);
	put_u64(in, digits);
	put_u32(in + 8, (uint32_t)now_s);
	crypto_aead_chacha20poly1305_ietf_encrypt(whole + NONCE, NULL, in, INSIDE, NULL, 0, NULL,
						  whole, k->seal);
	base64url_put(&b, whole, WHOLE);
	memcpy(out, b.data, TICKET_LEN);
	out[TICKET_LEN] = 0;
	buf_release(&b);
}

bool ticket_open(const struct ticket_key *k, const char *text, uint64_t now_s, struct ticket *t)
{
	struct buf b = BUF_INIT;
	uint8_t in[INSIDE];
	uint64_t made;
	bool good;

	good = strlen(text) == TICKET_LEN && base64url_get(&b, text, TICKET_LEN) &&
	       b.len == WHOLE &&
	       !crypto_aead_chacha20poly1305_ietf_decrypt(in, NULL, NULL, b.data + NONCE,
							  WHOLE - NONCE, NULL, 0, b.data, k->seal);
	if (good) {
		made = get_u32(in + 8);
		good = made <= now_s + 60 && made + TICKET_MAX_S > now_s;
		t->digits = get_u64(in);
		number(k, t);
		crypto_generichash(t->id, 16, b.data, WHOLE, k->id, 32);
	}
	buf_release(&b);
	return good;
}

void ticket_code(const struct ticket_key *k, const struct ticket *t,
		 const char code[TICKET_CODE_LEN], uint8_t out[32])
{
	uint8_t in[16 + TICKET_CODE_LEN];

	memcpy(in, t->id, 16);
	memcpy(in + 16, code, TICKET_CODE_LEN);
	crypto_generichash(out, 32, in, sizeof in, k->code, 32);
	sodium_memzero(in, sizeof in);
}
