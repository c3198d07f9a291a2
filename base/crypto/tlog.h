/* The Merkle tree of a transparency log (RFC 9162 2.1): a list of leaves that only grows.
 * Its root says what all of them are; a few hashes prove that one is in it (inclusion),
 * or that a later tree has all of an earlier one (consistency).
 *
 * Who keeps the tree gives hashes of perfect subtrees by a callback; who checks a proof
 * needs nothing but the roots. */
#ifndef QUIPU_BASE_CRYPTO_TLOG_H
#define QUIPU_BASE_CRYPTO_TLOG_H

#include "base/crypto/hash.h"

#include <stdbool.h>

#define TLOG_SIZE_MAX (1ull << 62)
#define TLOG_PROOF_MAX 64 /* hashes of a proof of either kind */

typedef uint8_t tlog_hash[SHA256_LEN];

void tlog_leaf(const void *p, size_t n, tlog_hash out);
void tlog_node(const tlog_hash left, const tlog_hash right, tlog_hash out);

/* ---- who keeps the tree.  0 < size <= TLOG_SIZE_MAX */

/* The hash of leaves [i << level, (i + 1) << level), which are all there. */
typedef void tlog_read(void *arg, unsigned level, uint64_t i, tlog_hash out);

void tlog_root(uint64_t size, tlog_read *read, void *arg, tlog_hash out);
/* Hashes in the order of the RFC, at most TLOG_PROOF_MAX; how many.  index < size;
 * 0 < from <= size. */
unsigned tlog_prove_included(uint64_t index, uint64_t size, tlog_read *read, void *arg,
			     tlog_hash *proof);
unsigned tlog_prove_extends(uint64_t from, uint64_t size, tlog_read *read, void *arg,
			    tlog_hash *proof);

/* ---- who checks */

bool tlog_included(const tlog_hash leaf, uint64_t index, uint64_t size, const tlog_hash root,
		   const tlog_hash *proof, unsigned n);
/* The tree of `size` leaves begins with that of `from`.  An empty one is the beginning of
 * all. */
bool tlog_extends(uint64_t from, const tlog_hash from_root, uint64_t size, const tlog_hash root,
		  const tlog_hash *proof, unsigned n);

#endif
