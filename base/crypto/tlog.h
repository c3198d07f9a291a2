/* The Merkle tree of an append-only transparency log (RFC 9162, section 2.1). An inclusion
 * proof shows that a leaf is in a tree. A consistency proof shows that an earlier tree is a
 * prefix of a later one.
 *
 * This module stores nothing: the prover supplies subtree hashes through a callback. */
#ifndef QUIPU_BASE_CRYPTO_TLOG_H
#define QUIPU_BASE_CRYPTO_TLOG_H

#include "base/crypto/hash.h"

#define TLOG_SIZE_MAX (1ull << 62)
#define TLOG_PROOF_MAX 64 /* Maximum number of hashes in a proof. */
#define TLOG_RANGE_PROOF_MAX (2 * TLOG_PROOF_MAX)

typedef uint8_t tlog_hash[SHA256_LEN];

/* Compute the hash of a leaf or of an interior node. */
void tlog_leaf(const void *p, size_t n, tlog_hash out);
void tlog_node(const tlog_hash left, const tlog_hash right, tlog_hash out);

/* ---- Generating proofs (0 < size <= TLOG_SIZE_MAX) --------------------------------------- */

/* Reads the hash of the perfect subtree over the leaves [i << level, (i + 1) << level). */
typedef void tlog_read(void *arg, unsigned level, uint64_t i, tlog_hash out);

/* Computes the root hash of the tree of the first `size` leaves. */
void tlog_root(uint64_t size, tlog_read *read, void *arg, tlog_hash out);

/* Write a proof of at most TLOG_PROOF_MAX hashes and return its length. They require index <
 * size and 0 < from <= size, respectively. */
unsigned tlog_prove_inclusion(uint64_t index, uint64_t size, tlog_read *read, void *arg,
			      tlog_hash *proof);
unsigned tlog_prove_consistency(uint64_t from, uint64_t size, tlog_read *read, void *arg,
				tlog_hash *proof);

/* Writes a proof that the leaves [first, end) are in the tree, and returns its length, at most
 * TLOG_RANGE_PROOF_MAX. It consists of the roots of the largest subtrees outside that range, from
 * left to right. Requires first < end <= size. */
unsigned tlog_prove_range(uint64_t first, uint64_t end, uint64_t size, tlog_read *read, void *arg,
			  tlog_hash *proof);

/* ---- Verifying proofs -------------------------------------------------------------------- */

/* Returns true if the proof shows that `leaf` is at `index` in the tree with this size and
 * root. */
bool tlog_verify_inclusion(const tlog_hash leaf, uint64_t index, uint64_t size,
			   const tlog_hash root, const tlog_hash *proof, unsigned n);

/* Returns true if the proof shows that the tree of `from` leaves is a prefix of the tree of
 * `size` leaves. The empty tree is a prefix of every tree. */
bool tlog_verify_consistency(uint64_t from, const tlog_hash from_root, uint64_t size,
			     const tlog_hash root, const tlog_hash *proof, unsigned n);

/* Returns true if the proof shows that the `count` leaves are at index `first` and onward in the
 * tree with this size and root. `count` must not be 0. */
bool tlog_verify_range(const tlog_hash *leaves, uint64_t first, uint64_t count, uint64_t size,
		       const tlog_hash root, const tlog_hash *proof, unsigned n);

#endif
