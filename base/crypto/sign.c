/* Domain-separated Ed25519 signatures, built on libsodium. */
#include "base/crypto/sign.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"

#include <sodium.h>
#include <string.h>

static_assert(crypto_sign_PUBLICKEYBYTES == SIGN_PUBLIC_LEN &&
		      crypto_sign_SEEDBYTES == SIGN_SEED_LEN && crypto_sign_BYTES == SIGN_LEN &&
		      crypto_sign_SECRETKEYBYTES == SIGN_SEED_LEN + SIGN_PUBLIC_LEN,
	      "the Ed25519 sizes must match libsodium");

void sign_key_from_seed(struct sign_key *k, const uint8_t seed[SIGN_SEED_LEN])
{
	AZ(crypto_sign_seed_keypair(k->public, k->secret, seed));
}

void sign_key_generate(struct sign_key *k, struct rand *r)
{
	uint8_t seed[SIGN_SEED_LEN];

	rand_fill(r, seed, sizeof seed);
	sign_key_from_seed(k, seed);
	sodium_memzero(seed, sizeof seed);
}

void sign_key_wipe(struct sign_key *k)
{
	sodium_memzero(k, sizeof *k);
}

bool sign_public_key_valid(const uint8_t public[SIGN_PUBLIC_LEN])
{
	return crypto_core_ed25519_is_valid_point(public) == 1;
}

/* Ed25519 makes two passes over its message, so the label and body must be in one buffer. */
static void build_message(struct buf *m, const char *label, const void *body, size_t n)
{
	buf_init(m);
	buf_put(m, label, strlen(label) + 1);
	buf_put(m, body, n);
}

/* The message may contain a secret, such as a refresh token. */
static void wipe_message(struct buf *m)
{
	sodium_memzero(m->data, m->len);
	buf_release(m);
}

void sign_message(uint8_t sig[SIGN_LEN], const char *label, const void *body, size_t n,
		  const struct sign_key *k)
{
	struct buf m;

	build_message(&m, label, body, n);
	AN(m.len != 32); /* that length is reserved for signed keys; see sign_key32() */
	AZ(crypto_sign_detached(sig, NULL, m.data, m.len, k->secret));
	wipe_message(&m);
}

bool sign_verify(const uint8_t sig[SIGN_LEN], const char *label, const void *body, size_t n,
		 const uint8_t public[SIGN_PUBLIC_LEN])
{
	struct buf m;
	bool ok;

	build_message(&m, label, body, n);
	ok = m.len != 32 && crypto_sign_verify_detached(sig, m.data, m.len, public) == 0;
	wipe_message(&m);
	return ok;
}

void sign_key32(uint8_t sig[SIGN_LEN], const uint8_t key[32], const struct sign_key *k)
{
	AZ(crypto_sign_detached(sig, NULL, key, 32, k->secret));
}

bool sign_verify_key32(const uint8_t sig[SIGN_LEN], const uint8_t key[32],
		       const uint8_t public[SIGN_PUBLIC_LEN])
{
	return crypto_sign_verify_detached(sig, key, 32, public) == 0;
}

void sign_text(uint8_t sig[SIGN_LEN], const void *text, size_t n, const struct sign_key *k)
{
	AN(n != 32 && !memchr(text, 0, n));
	AZ(crypto_sign_detached(sig, NULL, text, n, k->secret));
}

/* Every labeled message contains a NUL, so a text without one cannot be confused with it. */
bool sign_verify_text(const uint8_t sig[SIGN_LEN], const void *text, size_t n,
		      const uint8_t public[SIGN_PUBLIC_LEN])
{
	return n != 32 && !memchr(text, 0, n) &&
	       crypto_sign_verify_detached(sig, text, n, public) == 0;
}

void sign_u32(struct buf *body, uint32_t v)
{
	put_be32(buf_extend(body, 4), v);
}

void sign_u64(struct buf *body, uint64_t v)
{
	put_be64(buf_extend(body, 8), v);
}
