/* A sparse Merkle tree that maps each account to its latest device list. The key transparency
 * log (keylog.h) commits to its root, so all clients see the same mapping.
 *
 * The bits of an account's path select a branch at each level, starting at the root. A subtree
 * with one account is replaced by its leaf, and an empty subtree hashes to 32 zeros. A path
 * that ends at an empty subtree or at another account's leaf proves that the account is absent.
 * Integers are big-endian.
 *
 *   path = SHA-256("quipu/1 map" | 0x00 | account u64)
 *   leaf = SHA-256(0x02 | path | index u64 | epoch u32 | list)
 *   node = SHA-256(0x03 | left | right) */
#ifndef QUIPU_BASE_PROTO_KEYMAP_H
#define QUIPU_BASE_PROTO_KEYMAP_H

#include "base/crypto/tlog.h"

#define KEYMAP_DEPTH_MAX 255

struct keymap_leaf {
	uint8_t path[SHA256_LEN];
	uint64_t index;		  /* Index of the account's latest log entry. */
	uint32_t epoch;		  /* Epoch of its latest device list. */
	uint8_t list[SHA256_LEN]; /* Hash of that list, or zeros if erased. */
};

struct keymap_proof {
	unsigned n; /* Number of sibling hashes, ordered from the root down. */
	const tlog_hash *siblings;
	bool has_leaf; /* False if the path ends at an empty subtree. */
	struct keymap_leaf leaf;
};

void keymap_path(uint64_t account, uint8_t path[SHA256_LEN]);
void keymap_leaf_hash(const struct keymap_leaf *l, tlog_hash out);
void keymap_node(const tlog_hash left, const tlog_hash right, tlog_hash out);
bool keymap_is_empty(const tlog_hash h);
static inline unsigned keymap_bit(const uint8_t path[SHA256_LEN], unsigned i)
{
	return path[i / 8] >> (7 - i % 8) & 1;
}

enum keymap_result {
	KEYMAP_INVALID, /* The proof does not match the root. */
	KEYMAP_ABSENT,
	KEYMAP_PRESENT, /* The proof's leaf belongs to the account. */
};

/* Verifies a proof that `path` is present in, or absent from, the tree with this root. */
enum keymap_result keymap_verify(const struct keymap_proof *p, const uint8_t path[SHA256_LEN],
				 const tlog_hash root);

#endif
