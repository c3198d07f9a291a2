/* An oblivious pseudorandom function (RFC 9497, base mode, ristretto255-SHA512). The client
 * obtains a keyed hash of its input without learning the key, and the server does not learn the
 * input.
 *
 *   client:  oprf_blind(input)                       -> blind, element
 *   server:  oprf_evaluate(key, element)             -> evaluated
 *   client:  oprf_finalize(input, blind, evaluated)  == oprf(key, input)
 *
 * The server does not prove which key it used. The verifiable mode would not help, because
 * clients have no independent source for the public key. */
#ifndef QUIPU_BASE_CRYPTO_OPRF_H
#define QUIPU_BASE_CRYPTO_OPRF_H

#include "base/rand.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
	OPRF_KEY = 32,	   /* Bytes in a key or blind, which is a non-zero scalar. */
	OPRF_ELEMENT = 32, /* Bytes in a ristretto255 element. */
	OPRF_OUTPUT = 64,
	OPRF_INPUT_MAX = 65535
};

/* DeriveKeyPair: derives a key deterministically. `info` is at most 64 bytes. */
void oprf_derive_key(uint8_t key[OPRF_KEY], const uint8_t seed[32], const char *info);

/* Blind: generates a secret, single-use `blind` and the element to send to the server. n must
 * not exceed OPRF_INPUT_MAX. Returns false if the input hashes to the identity, which has
 * negligible probability. */
bool oprf_blind(const void *input, size_t n, struct rand *r, uint8_t blind[OPRF_KEY],
		uint8_t element[OPRF_ELEMENT]);

/* Like oprf_blind(), but with a given blind, for test vectors. */
bool oprf_blind_with(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		     uint8_t element[OPRF_ELEMENT]);

/* BlindEvaluate. Returns false if `element` is invalid. Takes about 0.1 ms, independent of the
 * key. */
bool oprf_evaluate(const uint8_t key[OPRF_KEY], const uint8_t element[OPRF_ELEMENT],
		   uint8_t out[OPRF_ELEMENT]);

/* Finalize. Returns false if `evaluated` is not a valid element or the input is too long. */
bool oprf_finalize(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		   const uint8_t evaluated[OPRF_ELEMENT], uint8_t out[OPRF_OUTPUT]);

/* Evaluate: computes the output directly from the key and the input. */
bool oprf(const uint8_t key[OPRF_KEY], const void *input, size_t n, uint8_t out[OPRF_OUTPUT]);

#endif
