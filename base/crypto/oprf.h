/* A verifiable oblivious pseudorandom function (RFC 9497, VOPRF mode, ristretto255-SHA512). The
 * client obtains a keyed hash of its input without learning the key, and the server does not learn
 * the input. The server proves that it used the key whose public half the client knows.
 *
 *   client:  oprf_blind(input, blind)                -> blinded
 *   server:  oprf_evaluate(key, blinded)             -> evaluated, proof
 *   client:  oprf_verify(public, blinded, evaluated, proof)
 *            oprf_finalize(input, blind, evaluated)  == oprf(key, input)
 *
 * The functions keep no state and are thread-safe. */
#ifndef QUIPU_BASE_CRYPTO_OPRF_H
#define QUIPU_BASE_CRYPTO_OPRF_H

#include "base/rand.h"

#include <stddef.h>
#include <stdint.h>

enum {
	OPRF_KEY = 32,	   /* Bytes in a key, blind or nonce, each of which is a non-zero scalar. */
	OPRF_ELEMENT = 32, /* Bytes in a ristretto255 element. */
	OPRF_PROOF = 64,
	OPRF_OUTPUT = 64,
	OPRF_INPUT_MAX = 65535,
	OPRF_BATCH_MAX = 200
};

/* Elements that are evaluated together, under one proof. */
struct oprf_batch {
	size_t n; /* From 1 to OPRF_BATCH_MAX. */
	uint8_t blinded[OPRF_BATCH_MAX][OPRF_ELEMENT], evaluated[OPRF_BATCH_MAX][OPRF_ELEMENT];
	uint8_t proof[OPRF_PROOF];
};

/* DeriveKeyPair: derives a key deterministically. `info` is at most 64 bytes. */
void oprf_derive_key(uint8_t key[OPRF_KEY], const uint8_t seed[32], const char *info);
void oprf_public_key(const uint8_t key[OPRF_KEY], uint8_t public[OPRF_ELEMENT]);

/* Generates a blind or a nonce. Both are secret. A repeated nonce reveals the key. */
void oprf_random_scalar(struct rand *r, uint8_t out[OPRF_KEY]);

/* Blind: computes the element to send to the server. n must not exceed OPRF_INPUT_MAX. Returns
 * false if the input hashes to the identity, which has negligible probability. */
bool oprf_blind(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		uint8_t element[OPRF_ELEMENT]);

/* BlindEvaluate: fills in b->evaluated and b->proof. Returns false if a blinded element is invalid.
 * Takes about 0.2 ms per element, independent of the key. */
bool oprf_evaluate(const uint8_t key[OPRF_KEY], const uint8_t nonce[OPRF_KEY],
		   struct oprf_batch *b);

/* VerifyProof: returns true if all elements are valid, and were evaluated with the key of
 * `public`. */
bool oprf_verify(const uint8_t public[OPRF_ELEMENT], const struct oprf_batch *b);

/* The rest of Finalize. Returns false if `evaluated` is invalid or the input is too long. */
bool oprf_finalize(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		   const uint8_t evaluated[OPRF_ELEMENT], uint8_t out[OPRF_OUTPUT]);

/* Evaluate: computes the output directly from the key and the input. */
bool oprf(const uint8_t key[OPRF_KEY], const void *input, size_t n, uint8_t out[OPRF_OUTPUT]);

#endif
