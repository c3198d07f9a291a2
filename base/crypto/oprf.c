/* The verifiable oblivious PRF of RFC 9497 with ristretto255-SHA512, built on libsodium. */
#include "base/crypto/oprf.h"
#include "base/assert.h"
#include "base/buf.h"

#include <sodium.h>
#include <string.h>

static_assert(OPRF_KEY == crypto_core_ristretto255_SCALARBYTES &&
		      OPRF_ELEMENT == crypto_core_ristretto255_BYTES &&
		      OPRF_OUTPUT == crypto_hash_sha512_BYTES,
	      "the OPRF sizes must match libsodium");

/* The contextString of RFC 9497, section 3.1. The byte 1 selects the verifiable mode. */
#define CONTEXT "OPRFV1-\1-ristretto255-SHA512"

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

static void hash_to_scalar(const void *input, size_t n, const char *dst, uint8_t out[OPRF_KEY])
{
	uint8_t uniform[64];

	expand_message_xmd(uniform, input, n, dst, strlen(dst));
	crypto_core_ristretto255_scalar_reduce(out, uniform);
	sodium_memzero(uniform, sizeof uniform);
}

void oprf_derive_key(uint8_t key[OPRF_KEY], const uint8_t seed[32], const char *info)
{
	uint8_t in[32 + 2 + 64 + 1];
	size_t n = strlen(info);

	AN(sodium_init() >= 0 && n <= 64);
	memcpy(in, seed, 32);
	in[32] = 0;
	in[33] = (uint8_t)n;
	memcpy(in + 34, info, n);
	in[34 + n] = 0; /* The retry counter; a retry has negligible probability. */
	do
		hash_to_scalar(in, 35 + n, "DeriveKeyPair" CONTEXT, key);
	while (sodium_is_zero(key, 32) && ++in[34 + n]);
	AZ(sodium_is_zero(key, 32));
	sodium_memzero(in, sizeof in);
}

void oprf_public_key(const uint8_t key[OPRF_KEY], uint8_t public[OPRF_ELEMENT])
{
	AZ(crypto_scalarmult_ristretto255_base(public, key));
}

void oprf_random_scalar(struct rand *r, uint8_t out[OPRF_KEY])
{
	uint8_t uniform[64];

	AN(sodium_init() >= 0);
	do {
		rand_fill(r, uniform, sizeof uniform);
		crypto_core_ristretto255_scalar_reduce(out, uniform);
	} while (sodium_is_zero(out, OPRF_KEY));
	sodium_memzero(uniform, sizeof uniform);
}

bool oprf_blind(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		uint8_t element[OPRF_ELEMENT])
{
	uint8_t point[32];
	bool ok = hash_to_group(input, n, point) &&
		  crypto_scalarmult_ristretto255(element, blind, point) == 0;

	sodium_memzero(point, sizeof point);
	return ok;
}

/* ---- Proofs of discrete logarithm equivalence (RFC 9497, section 2.2) -------------------- */

/* Appends a field of a transcript, after its length as a big-endian u16. */
static void put_field(struct buf *transcript, const void *p, uint8_t n)
{
	buf_put(transcript, (const uint8_t[]){ 0, n }, 2);
	buf_put(transcript, p, n);
}

static void finish_transcript(struct buf *transcript, const char *label, uint8_t out[OPRF_KEY])
{
	buf_puts(transcript, label);
	hash_to_scalar(transcript->data, transcript->len, "HashToScalar-" CONTEXT, out);
	buf_release(transcript);
}

/* libsodium rejects an invalid element, and a product that is the identity. */
static bool add_product(uint8_t sum[OPRF_ELEMENT], const uint8_t *scalar, const uint8_t *element)
{
	uint8_t product[OPRF_ELEMENT];

	return !crypto_scalarmult_ristretto255(product, scalar, element) &&
	       !crypto_core_ristretto255_add(sum, sum, product);
}

/* The points that the challenge covers: M, Z, t2 and t3 in the RFC. */
struct statement {
	uint8_t blinded[OPRF_ELEMENT], evaluated[OPRF_ELEMENT];
	uint8_t base_commitment[OPRF_ELEMENT], blinded_commitment[OPRF_ELEMENT];
};

/* ComputeComposites. With the `key`, it is ComputeCompositesFast. */
static bool compute_composites(const uint8_t *key, const uint8_t public[OPRF_ELEMENT],
			       const struct oprf_batch *b, struct statement *out)
{
	static const char dst[] = "Seed-" CONTEXT;
	uint8_t seed[crypto_hash_sha512_BYTES], weight[OPRF_KEY];
	struct buf t = BUF_INIT;

	put_field(&t, public, OPRF_ELEMENT);
	put_field(&t, dst, sizeof dst - 1);
	crypto_hash_sha512(seed, t.data, t.len);
	buf_release(&t);
	for (size_t i = 0; i < b->n; i++) {
		put_field(&t, seed, sizeof seed);
		buf_put(&t, (const uint8_t[]){ (uint8_t)(i >> 8), (uint8_t)i }, 2);
		put_field(&t, b->blinded[i], OPRF_ELEMENT);
		put_field(&t, b->evaluated[i], OPRF_ELEMENT);
		finish_transcript(&t, "Composite", weight);
		if (!add_product(out->blinded, weight, b->blinded[i]) ||
		    (!key && !add_product(out->evaluated, weight, b->evaluated[i])))
			return false;
	}
	return !key || add_product(out->evaluated, key, out->blinded);
}

static void compute_challenge(const uint8_t public[OPRF_ELEMENT], const struct statement *s,
			      uint8_t out[OPRF_KEY])
{
	struct buf t = BUF_INIT;

	put_field(&t, public, OPRF_ELEMENT);
	put_field(&t, s->blinded, OPRF_ELEMENT);
	put_field(&t, s->evaluated, OPRF_ELEMENT);
	put_field(&t, s->base_commitment, OPRF_ELEMENT);
	put_field(&t, s->blinded_commitment, OPRF_ELEMENT);
	finish_transcript(&t, "Challenge", out);
}

bool oprf_evaluate(const uint8_t key[OPRF_KEY], const uint8_t nonce[OPRF_KEY], struct oprf_batch *b)
{
	uint8_t public[OPRF_ELEMENT], product[OPRF_KEY];
	struct statement s = { 0 };

	for (size_t i = 0; i < b->n; i++)
		if (crypto_scalarmult_ristretto255(b->evaluated[i], key, b->blinded[i]))
			return false;
	oprf_public_key(key, public);
	if (!compute_composites(key, public, b, &s) ||
	    !add_product(s.blinded_commitment, nonce, s.blinded))
		return false;
	oprf_public_key(nonce, s.base_commitment);
	compute_challenge(public, &s, b->proof);
	crypto_core_ristretto255_scalar_mul(product, b->proof, key);
	crypto_core_ristretto255_scalar_sub(b->proof + OPRF_KEY, nonce, product);
	sodium_memzero(product, sizeof product);
	return true;
}

static bool scalar_is_canonical(const uint8_t scalar[OPRF_KEY])
{
	uint8_t wide[64] = { 0 }, reduced[OPRF_KEY];

	memcpy(wide, scalar, OPRF_KEY);
	crypto_core_ristretto255_scalar_reduce(reduced, wide);
	return memcmp(reduced, scalar, OPRF_KEY) == 0;
}

bool oprf_verify(const uint8_t public[OPRF_ELEMENT], const struct oprf_batch *b)
{
	const uint8_t *challenge = b->proof, *response = b->proof + OPRF_KEY;
	uint8_t expected[OPRF_KEY];
	struct statement s = { 0 };

	if (!scalar_is_canonical(response) || !compute_composites(NULL, public, b, &s) ||
	    crypto_scalarmult_ristretto255_base(s.base_commitment, response) ||
	    !add_product(s.base_commitment, challenge, public) ||
	    !add_product(s.blinded_commitment, response, s.blinded) ||
	    !add_product(s.blinded_commitment, challenge, s.evaluated))
		return false;
	compute_challenge(public, &s, expected);
	return memcmp(expected, challenge, OPRF_KEY) == 0;
}

/* ---- Outputs ----------------------------------------------------------------------------- */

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
	bool ok = oprf_blind(input, n, key, point);

	if (ok)
		finalize(input, n, point, out);
	sodium_memzero(point, sizeof point);
	return ok;
}
