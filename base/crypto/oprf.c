#include "base/crypto/oprf.h"
#include "base/assert.h"

#include <sodium.h>
#include <string.h>

_Static_assert(OPRF_KEY == crypto_core_ristretto255_SCALARBYTES &&
		       OPRF_ELEMENT == crypto_core_ristretto255_BYTES &&
		       OPRF_OUTPUT == crypto_hash_sha512_BYTES,
	       "libsodium's sizes");

/* RFC 9497 3.1: "OPRFV1-", the mode as a byte (0: OPRF), "-", the suite. */
#define CONTEXT "OPRFV1-\0-ristretto255-SHA512"

static void add(crypto_hash_sha512_state *st, const void *p, size_t n)
{
	crypto_hash_sha512_update(st, p, n);
}

static void add_length(crypto_hash_sha512_state *st, size_t n)
{
	uint8_t two[2] = { (uint8_t)(n >> 8), (uint8_t)n };

	add(st, two, 2);
}

/* expand_message_xmd of RFC 9380 5.3.1 to 64 bytes: one block of SHA-512. */
static void expand(uint8_t out[64], const void *msg, size_t n, const char *dst, size_t dst_len)
{
	static const uint8_t block[128], length[3] = { 0, 64, 0 }, one = 1;
	uint8_t b0[64], dst_len1 = (uint8_t)dst_len;
	crypto_hash_sha512_state st;

	AN(dst_len < 256);
	crypto_hash_sha512_init(&st);
	add(&st, block, sizeof block);
	add(&st, msg, n);
	add(&st, length, sizeof length); /* 64 as two bytes, then 0 */
	add(&st, dst, dst_len);
	add(&st, &dst_len1, 1);
	crypto_hash_sha512_final(&st, b0);
	crypto_hash_sha512_init(&st);
	add(&st, b0, sizeof b0);
	add(&st, &one, 1);
	add(&st, dst, dst_len);
	add(&st, &dst_len1, 1);
	crypto_hash_sha512_final(&st, out);
	sodium_memzero(b0, sizeof b0);
	sodium_memzero(&st, sizeof st);
}

/* HashToGroup; false: the identity. */
static bool point_of(const void *input, size_t n, uint8_t point[32])
{
	static const char dst[] = "HashToGroup-" CONTEXT;
	uint8_t wide[64];

	AN(n <= OPRF_INPUT_MAX);
	expand(wide, input, n, dst, sizeof dst - 1);
	crypto_core_ristretto255_from_hash(point, wide);
	sodium_memzero(wide, sizeof wide);
	return !sodium_is_zero(point, 32);
}

void oprf_key(uint8_t key[OPRF_KEY], const uint8_t seed[32], const char *info)
{
	static const char dst[] = "DeriveKeyPair" CONTEXT;
	uint8_t in[32 + 2 + 64 + 1], wide[64];
	size_t n = strlen(info);

	AN(sodium_init() >= 0 && n <= 64);
	memcpy(in, seed, 32);
	in[32] = 0;
	in[33] = (uint8_t)n;
	memcpy(in + 34, info, n);
	in[34 + n] = 0; /* the counter: another than 0 is as likely as a guessed key */
	do {
		expand(wide, in, 35 + n, dst, sizeof dst - 1);
		crypto_core_ristretto255_scalar_reduce(key, wide);
	} while (sodium_is_zero(key, 32) && ++in[34 + n]);
	AZ(sodium_is_zero(key, 32));
	sodium_memzero(in, sizeof in);
	sodium_memzero(wide, sizeof wide);
}

bool oprf_blind_with(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		     uint8_t element[OPRF_ELEMENT])
{
	uint8_t point[32];
	bool good = point_of(input, n, point) &&
		    crypto_scalarmult_ristretto255(element, blind, point) == 0;

	sodium_memzero(point, sizeof point);
	return good;
}

bool oprf_blind(const void *input, size_t n, struct rand *r, uint8_t blind[OPRF_KEY],
		uint8_t element[OPRF_ELEMENT])
{
	uint8_t wide[64];

	AN(sodium_init() >= 0);
	do {
		rand_fill(r, wide, sizeof wide);
		crypto_core_ristretto255_scalar_reduce(blind, wide);
	} while (sodium_is_zero(blind, OPRF_KEY));
	sodium_memzero(wide, sizeof wide);
	return oprf_blind_with(input, n, blind, element);
}

bool oprf_evaluate(const uint8_t key[OPRF_KEY], const uint8_t element[OPRF_ELEMENT],
		   uint8_t out[OPRF_ELEMENT])
{
	/* Refuses what is no canonical encoding, and the identity as a result. */
	return crypto_scalarmult_ristretto255(out, key, element) == 0;
}

/* Finalize, RFC 9497 3.3.1 */
static void finalize(const void *input, size_t n, const uint8_t point[32], uint8_t out[OPRF_OUTPUT])
{
	crypto_hash_sha512_state st;

	crypto_hash_sha512_init(&st);
	add_length(&st, n);
	add(&st, input, n);
	add_length(&st, 32);
	add(&st, point, 32);
	add(&st, "Finalize", 8);
	crypto_hash_sha512_final(&st, out);
	sodium_memzero(&st, sizeof st);
}

bool oprf_finish(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		 const uint8_t answer[OPRF_ELEMENT], uint8_t out[OPRF_OUTPUT])
{
	uint8_t inverse[32], point[32];
	bool good = n <= OPRF_INPUT_MAX &&
		    crypto_core_ristretto255_scalar_invert(inverse, blind) == 0 &&
		    crypto_scalarmult_ristretto255(point, inverse, answer) == 0;

	if (good)
		finalize(input, n, point, out);
	sodium_memzero(inverse, sizeof inverse);
	sodium_memzero(point, sizeof point);
	return good;
}

bool oprf(const uint8_t key[OPRF_KEY], const void *input, size_t n, uint8_t out[OPRF_OUTPUT])
{
	uint8_t point[32];
	bool good = oprf_blind_with(input, n, key, point);

	if (good)
		finalize(input, n, point, out);
	sodium_memzero(point, sizeof point);
	return good;
}
