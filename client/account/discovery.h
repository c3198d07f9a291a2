/* Private contact discovery: finds the account of a phone number without revealing the number
 * to the server.
 *
 * The server evaluates an oblivious PRF (RFC 9497, base/crypto/oprf.h) on the blinded number.
 * The client then downloads one bucket of the directory and searches it locally:
 *
 *   1. discovery_begin(), then POST the blinded element to /v1/discovery/evaluate.
 *   2. discovery_finalize() with the evaluated element.
 *   3. discovery_prefix(), then GET /v1/discovery/{prefix}.
 *   4. discovery_lookup() with the returned entries.
 *
 * If step 3 returns a longer prefix length instead of entries, repeat it with that length. */
#ifndef QUIPU_CLIENT_ACCOUNT_DISCOVERY_H
#define QUIPU_CLIENT_ACCOUNT_DISCOVERY_H

#include "base/err.h"
#include "base/crypto/oprf.h"
#include "base/proto/phone_number.h"

#define DISCOVERY_MAX 200    /* phone numbers per evaluation request */
#define DISCOVERY_BITS_MIN 4 /* prefix length of the first request */
#define DISCOVERY_BITS_MAX 32

struct discovery {
	char number[PHONE_E164_SIZE]; /* E.164, for example "+4915112345678" */
	uint8_t blind[OPRF_KEY], element[OPRF_ELEMENT];
	uint8_t tag[16], mask[8]; /* directory key, and XOR mask of the account ID */
};

/* Normalizes and blinds a phone number. Returns ERR_FORMAT if phone_number_parse() rejects it. */
int discovery_begin(struct discovery *d, const char *number, struct rand *r, struct err *e);

/* Derives the tag and mask from the server's evaluated element. Returns ERR_FORMAT if the
 * element is invalid. */
int discovery_finalize(struct discovery *d, const uint8_t evaluated[OPRF_ELEMENT], struct err *e);

/* Writes the first `bits` bits of the tag as a string of '0' and '1'. */
void discovery_prefix(const struct discovery *d, unsigned bits, char out[DISCOVERY_BITS_MAX + 1]);

/* Searches a bucket of n bytes for the number. Returns 0 with *account set, ERR_NOT_FOUND, or
 * ERR_FORMAT if the bucket is malformed. */
int discovery_lookup(const struct discovery *d, const void *entries, size_t n, uint64_t *account);

#endif
