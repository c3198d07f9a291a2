/* Computes SHA-256 of many short, independent inputs, faster than one call of sha256() for each.
 * A batch keeps copies of its inputs and does not wipe them, so it is not suitable for secrets. */
#ifndef QUIPU_BASE_CRYPTO_SHA256_BATCH_H
#define QUIPU_BASE_CRYPTO_SHA256_BATCH_H

#include "base/crypto/hash.h"

#define SHA256_BATCH_BLOCKS 64

/* The fields are private. */
struct sha256_batch {
	uint8_t blocks[SHA256_BATCH_BLOCKS * 64]; /* the padded inputs */
	uint8_t *out[SHA256_BATCH_BLOCKS];
	uint8_t start[SHA256_BATCH_BLOCKS + 1]; /* input i is the blocks before start[i + 1] */
	unsigned n;
};

/* Makes the batch empty. This is faster than zeroing it. */
static inline void sha256_batch_init(struct sha256_batch *b)
{
	b->n = b->start[0] = 0;
}

/* Adds the concatenation of n pieces, of any length. They are read before the call returns, and may
 * overlap `out`. The hash is written to `out` at any time until the next flush returns. */
void sha256_batch_add(struct sha256_batch *b, const struct hash_part *parts, size_t n,
		      uint8_t out[SHA256_LEN]);

/* Writes all outstanding hashes, and leaves the batch empty. */
void sha256_batch_flush(struct sha256_batch *b);

#endif
