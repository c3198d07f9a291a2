/* A sparse Merkle tree that maps each label of the key transparency log (keylog.h) to its history.
 *
 * The bits of a label's path select a branch at each level, starting at the root. A subtree with
 * one label is replaced by its leaf, and an empty subtree hashes to 32 zeros. A path that ends at
 * an empty subtree or at another label's leaf proves that the label is absent.
 *
 *   leaf = SHA-256(0x02 | path | versions, as a big-endian u32 | history)
 *   node = SHA-256(0x03 | left | right) */
#ifndef QUIPU_BASE_PROTO_KEYMAP_H
#define QUIPU_BASE_PROTO_KEYMAP_H

#include "base/crypto/tlog.h"

#define KEYMAP_DEPTH_MAX 255

struct keymap_leaf {
	uint8_t path[SHA256_LEN];
	uint32_t versions; /* The size of the label's history. */
	tlog_hash history; /* Its root. */
};

struct keymap_proof {
	unsigned n; /* Number of siblings, which are ordered from the root down. */
	tlog_hash siblings[KEYMAP_DEPTH_MAX];
	bool has_leaf; /* False if the path ends at an empty subtree. */
	struct keymap_leaf leaf;
};

void keymap_leaf_hash(const struct keymap_leaf *l, tlog_hash out);
void keymap_node(const tlog_hash left, const tlog_hash right, tlog_hash out);
bool keymap_is_empty(const tlog_hash h);
static inline unsigned keymap_bit(const uint8_t path[SHA256_LEN], unsigned i)
{
	return path[i / 8] >> (7 - i % 8) & 1;
}

/* Returns the number of leading bits that two paths have in common. */
unsigned keymap_common_bits(const uint8_t a[SHA256_LEN], const uint8_t b[SHA256_LEN]);

/* Computes the hash of the subtree that a proof for `path` passes at `depth`, which is at most
 * p->n. Depth 0 is the root. */
void keymap_subtree(const struct keymap_proof *p, const uint8_t path[SHA256_LEN], unsigned depth,
		    tlog_hash out);

/* Verifies a proof that `path` is present in, or absent from, the tree with this root. */
bool keymap_verify(const struct keymap_proof *p, const uint8_t path[SHA256_LEN],
		   const tlog_hash root);

/* Returns the proof's leaf if it has this path, and otherwise a leaf of zeros. */
const struct keymap_leaf *keymap_find(const struct keymap_proof *p, const uint8_t path[SHA256_LEN]);

#endif
