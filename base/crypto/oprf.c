/* The oblivious PRF of contact discovery (RFC 9497, ristretto255-SHA512), built on libsodium. */
#include "base/crypto/oprf.h"
#include "base/assert.h"

#include <sodium.h>
#include <string.h>

_Static_assert(OPRF_KEY == crypto_core_ristretto255_SCALARBYTES &&
		       OPRF_ELEMENT == crypto_core_ristretto255_BYTES &&
		       OPRF_OUTPUT == crypto_hash_sha512_BYTES,
	       "the OPRF sizes must match libsodium");

/* The contextString of RFC 9497, section 3.1. The zero byte selects the base mode. */
#define CONTEXT "OPRFV1-\0-ristretto255-SHA512"

static void hash_update(crypto_hash_sha512_state *st, const void *p, size_t n)
{
	crypto_hash_sha512_update(st, p, n);
}

static void hash_length(crypto_hash_sha512_state *st, size_t n)
{
	uint8_t encoded[2] = { (uint8_t)(n >> 8), (uint8_t)n };

	hash_update(st, encoded, 2);
}

/* RFC 9380, section 5.3.1, specialized to 64 bytes of output, which is one SHA-512 digest. */
static void expand_message_xmd(uint8_t out[64], const void *msg, size_t n, const char *dst,
			       size_t dst_len)
{
	static const uint8_t block[128], length[3] = { 0, 64, 0 }, one = 1;
	uint8_t b0[64], dst_len1 = (uint8_t)dst_len;
	crypto_hash_sha512_state st;

	AN(dst_len < 256);
	crypto_hash_sha512_init(&st);
	hash_update(&st, block, sizeof block);
	hash_update(&st, msg, n);
	hash_update(&st, length, sizeof length); /* I2OSP(64, 2) || I2OSP(0, 1) */
	hash_update(&st, dst, dst_len);
	hash_update(&st, &dst_len1, 1);
	crypto_hash_sha512_final(&st, b0);
	crypto_hash_sha512_init(&st);
	hash_update(&st, b0, sizeof b0);
	hash_update(&st, &one, 1);
	hash_update(&st, dst, dst_len);
	hash_update(&st, &dst_len1, 1);
	crypto_hash_sha512_final(&st, out);
	sodium_memzero(b0, sizeof b0);
	sodium_memzero(&st, sizeof st);
}

/* HashToGroup. Returns false if the result is the identity element. */
static bool hash_to_group(const void *input, size_t n, uint8_t point[32])
{
	static const char dst[] = "HashToGroup-" CONTEXT;
	uint8_t uniform[64];

	AN(n <= OPRF_INPUT_MAX);
	expand_message_xmd(uniform, input, n, dst, sizeof dst - 1);
	crypto_core_ristretto255_from_hash(point, uniform);
	sodium_memzero(uniform, sizeof uniform);
	return !sodium_is_zero(point, 32);
}

void oprf_derive_key(uint8_t key[OPRF_KEY], const uint8_t seed[32], const char *info)
{
	static const char dst[] = "DeriveKeyPair" CONTEXT;
	uint8_t in[32 + 2 + 64 + 1], uniform[64];
	size_t n = strlen(info);

	AN(sodium_init() >= 0 && n <= 64);
	memcpy(in, seed, 32);
	in[32] = 0;
	in[33] = (uint8_t)n;
	memcpy(in + 34, info, n);
	in[34 + n] = 0; /* The retry counter; a retry has negligible probability. */
	do {
		expand_message_xmd(uniform, in, 35 + n, dst, sizeof dst - 1);
		crypto_core_ristretto255_scalar_reduce(key, uniform);
	} while (sodium_is_zero(key, 32) && ++in[34 + n]);
	AZ(sodium_is_zero(key, 32));
	sodium_memzero(in, sizeof in);
	sodium_memzero(uniform, sizeof uniform);
}

bool oprf_blind_with(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		     uint8_t element[OPRF_ELEMENT])
{
	uint8_t point[32];
	bool ok = hash_to_group(input, n, point) &&
		  crypto_scalarmult_ristretto255(element, blind, point) == 0;

	sodium_memzero(point, sizeof point);
	return ok;
}

bool oprf_blind(const void *input, size_t n, struct rand *r, uint8_t blind[OPRF_KEY],
		uint8_t element[OPRF_ELEMENT])
{
	uint8_t uniform[64];

	AN(sodium_init() >= 0);
	do {
		rand_fill(r, uniform, sizeof uniform);
		crypto_core_ristretto255_scalar_reduce(blind, uniform);
	} while (sodium_is_zero(blind, OPRF_KEY));
	sodium_memzero(uniform, sizeof uniform);
	return oprf_blind_with(input, n, blind, element);
}

bool oprf_evaluate(const uint8_t key[OPRF_KEY], const uint8_t element[OPRF_ELEMENT],
		   uint8_t out[OPRF_ELEMENT])
{
	/* libsodium rejects non-canonical encodings and an identity result. */
	return crypto_scalarmult_ristretto255(out, key, element) == 0;
}

/* The hashing step of Finalize (RFC 9497, section 3.3.1). */
static void finalize(const void *input, size_t n, const uint8_t point[32], uint8_t out[OPRF_OUTPUT])
{
	crypto_hash_sha512_state st;

	crypto_hash_sha512_init(&st);
	hash_length(&st, n);
	hash_update(&st, input, n);
	hash_length(&st, 32);
	hash_update(&st, point, 32);
	hash_update(&st, "Finalize", 8);
	crypto_hash_sha512_final(&st, out);
	sodium_memzero(&st, sizeof st);
}

bool oprf_finalize(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		   const uint8_t evaluated[OPRF_ELEMENT], uint8_t out[OPRF_OUTPUT])
{
	uint8_t inverse[32], point[32];
	bool ok = n <= OPRF_INPUT_MAX &&
		  crypto_core_ristretto255_scalar_invert(inverse, blind) == 0 &&
		  crypto_scalarmult_ristretto255(point, inverse, evaluated) == 0;

	if (ok)
		finalize(input, n, point, out);
	sodium_memzero(inverse, sizeof inverse);
	sodium_memzero(point, sizeof point);
	return ok;
}

bool oprf(const uint8_t key[OPRF_KEY], const void *input, size_t n, uint8_t out[OPRF_OUTPUT])
{
	uint8_t point[32];
	bool ok = oprf_blind_with(input, n, key, point);

	if (ok)
		finalize(input, n, point, out);
	sodium_memzero(point, sizeof point);
	return ok;
}
