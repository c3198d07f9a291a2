/* Private contact discovery: finds the accounts of phone numbers without revealing to the server
 * the numbers that have none.
 *
 * The server evaluates a verifiable oblivious PRF (base/crypto/oprf.h) on the blinded numbers. The
 * client then downloads one bucket of the directory for each and searches it locally:
 *
 *   1. discovery_add(), then POST the blinded elements to /v1/discovery/evaluate.
 *   2. discovery_finalize() with the response, and the public key in the key transparency log.
 *   3. discovery_prefix(), then GET /v1/discovery/{prefix}.
 *   4. discovery_lookup() with the returned entries.
 *   5. Compare discovery_log_value() of a match with the value of its label in the key log.
 *
 * If step 3 returns a longer prefix length instead of entries, repeat it with that length. */
#ifndef QUIPU_CLIENT_ACCOUNT_DISCOVERY_H
#define QUIPU_CLIENT_ACCOUNT_DISCOVERY_H

#include "base/err.h"
#include "base/crypto/hash.h"
#include "base/crypto/oprf.h"
#include "base/proto/phone_number.h"

#define DISCOVERY_BITS_MIN 4 /* prefix length of the first request */
#define DISCOVERY_BITS_MAX 32

struct discovery_number {
	char e164[PHONE_E164_SIZE]; /* for example "+4915112345678" */
	uint8_t blind[OPRF_KEY];
	uint8_t tag[16], mask[8]; /* directory key, and XOR mask of the account ID */
};

/* Starts as zeros. batch.n is the number of phone numbers. */
struct discovery {
	struct discovery_number numbers[OPRF_BATCH_MAX];
	struct oprf_batch batch;
};

/* Normalizes and blinds a phone number; the batch must have room. Returns ERR_FORMAT if
 * phone_number_parse() rejects it. */
int discovery_add(struct discovery *d, const char *number, struct rand *r, struct err *e);

/* Verifies the evaluated elements and the proof in d->batch, and derives the tags and masks.
 * Returns false if the server did not use the key of `public`. */
bool discovery_finalize(struct discovery *d, const uint8_t public[OPRF_ELEMENT]);

/* Writes the first `bits` bits of the tag as a string of '0' and '1'. */
void discovery_prefix(const struct discovery_number *number, unsigned bits,
		      char out[DISCOVERY_BITS_MAX + 1]);

/* Searches a bucket of n bytes for the number. Returns 0 with *account set, ERR_NOT_FOUND, or
 * ERR_FORMAT if the bucket is malformed. */
int discovery_lookup(const struct discovery_number *number, const void *entries, size_t n,
		     uint64_t *account);

/* Computes the value that the number's label has while the number belongs to `account`. */
void discovery_log_value(const struct discovery_number *number, uint64_t account,
			 uint8_t out[SHA256_LEN]);

#endif
