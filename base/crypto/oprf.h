/* An oblivious pseudorandom function: two parties compute a keyed hash of an input that
 * only the one knows, with a key that only the other has (RFC 9497, mode OPRF, suite
 * ristretto255-SHA512).
 *
 *	client                                   server
 *	oprf_blind(input) -> blind, element --->
 *	                                 <------ oprf_evaluate(key, element)
 *	oprf_finish(input, blind, answer) == oprf(key, input)
 *
 * An element is a random point to whoever has not its blind: it tells nothing of the
 * input, and what the client learns is this one output.  Which key the server used it
 * does not prove (that would be mode VOPRF): a client has no other source for it. */
#ifndef QUIPU_BASE_CRYPTO_OPRF_H
#define QUIPU_BASE_CRYPTO_OPRF_H

#include "base/rand.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
	OPRF_KEY = 32,	   /* a scalar, not 0 */
	OPRF_ELEMENT = 32, /* a point of ristretto255, not the identity */
	OPRF_OUTPUT = 64,
	OPRF_INPUT_MAX = 65535
};

/* DeriveKeyPair: the same seed and info give the same key. */
void oprf_key(uint8_t key[OPRF_KEY], const uint8_t seed[32], const char *info);
/* `blind` is secret, and good for one use.  false: an input that hashes to the identity,
 * which nobody can find. */
bool oprf_blind(const void *input, size_t n, struct rand *r, uint8_t blind[OPRF_KEY],
		uint8_t element[OPRF_ELEMENT]);
/* The same with a given blind: for test vectors. */
bool oprf_blind_with(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		     uint8_t element[OPRF_ELEMENT]);
/* false: no element.  About 0.1 ms; in constant time over the key. */
bool oprf_evaluate(const uint8_t key[OPRF_KEY], const uint8_t element[OPRF_ELEMENT],
		   uint8_t out[OPRF_ELEMENT]);
/* false: the answer is no element. */
bool oprf_finish(const void *input, size_t n, const uint8_t blind[OPRF_KEY],
		 const uint8_t answer[OPRF_ELEMENT], uint8_t out[OPRF_OUTPUT]);
/* What the client ends with, for who has the key and the input. */
bool oprf(const uint8_t key[OPRF_KEY], const void *input, size_t n, uint8_t out[OPRF_OUTPUT]);

#endif
