/* The stored hashes of a shard's Merkle tree (RFC 6962), from which proofs are computed. They are
 * state rows, so they outlive the records and are part of every snapshot and backup.
 *
 * Rows of T_STORE_TREE, with big-endian integers in their keys:
 *
 *   key                  value
 *   level u8, index u64  up to TREE_ROW_HASHES hashes of the subtrees of 2^level leaves, from
 *                        number index * TREE_ROW_HASHES, then the Unix time in ms of the last (u64)
 *   255, index u64       a zero byte; the row of leaf hashes with this index is never deleted
 *   "pruned"             the offset before which leaf hashes have been deleted (u64)
 *
 * `level` is a multiple of TREE_ROW_HEIGHT; the levels in between are computed. Unused slots
 * are zero. Only leaf hashes are deleted or moved to a bucket (tier.h); the higher levels are kept
 * forever. */
#ifndef QUIPU_LOG_STORE_TREE_H
#define QUIPU_LOG_STORE_TREE_H

#include "base/buf.h"
#include "base/crypto/tlog.h"

#define TREE_ROW_HEIGHT 4
#define TREE_ROW_HASHES (1u << TREE_ROW_HEIGHT)

/* Reads hashes from the rows of a store (see store_tree_reader()) or of a backup. */
struct tree_reader {
	/* Returns the value of a T_STORE_TREE row, valid until the next call, or NULL. */
	const void *(*get)(void *arg, const void *key, unsigned klen, uint32_t *len);
	void *arg;
	bool missing; /* Set when a hash is not stored; results are then meaningless. */
};

/* A tlog_read function, whose `reader` is a struct tree_reader. */
void tree_read(void *reader, unsigned level, uint64_t i, tlog_hash out);

/* Computes the root of the first `size` leaves from one pass over the rows, in constant memory.
 * Set `size` and zero the rest, then pass each row of T_STORE_TREE to tree_prefix_add_row(). */
struct tree_prefix {
	uint64_t size;
	struct tree_prefix_row {
		uint32_t len;
		uint8_t value[TREE_ROW_HASHES * SHA256_LEN + 8];
	} levels[64 / TREE_ROW_HEIGHT];
};
void tree_prefix_add_row(struct tree_prefix *p, const void *key, unsigned klen, const void *val,
			 uint32_t len);

/* Returns false if a required hash is not stored, or if the prefix is empty. */
bool tree_prefix_root(struct tree_prefix *p, tlog_hash out);

/* A tile of tiered storage has the leaves of consecutive rows. Replaces `out` with the value of the
 * row that has the given TREE_ROW_HASHES leaves. */
void tree_row_of_leaves(struct buf *out, const void *leaves);

struct store;

/* Deletes the rows of the leaves [base, end), except for those that are kept. */
void tree_delete_leaves(struct store *s, uint64_t base, uint64_t end);

/* Returns the Unix time of the row that has a leaf, or 0 if there is no such row. */
uint64_t tree_leaf_time(struct store *s, uint64_t offset);

/* Extends the tree of a store by n leaf hashes, and stores the new hashes. For store_append(). */
void tree_append(struct store *s, const uint8_t *leaves, unsigned n);

#endif
