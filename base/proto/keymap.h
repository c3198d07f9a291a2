/* The map of a key log (base/proto/keylog.h): for each account which device list is its newest,
 * under one root, so that there is one answer for everybody who looks.
 *
 * A binary tree over the bits of SHA-256 of the account's number, the first bit at the
 * root.  Where only one account is left the tree ends with its leaf; where there is none
 * the hash is 32 zeros.  So the bits of a path lead from a root to one place and no
 * other: to its leaf, or to nothing or another's leaf, which proves that it is not there.
 *
 *   path   SHA-256("quipu/1 map" 0 account u64)         integers are big endian
 *   leaf   SHA-256(2 path index u64 epoch u32 list)
 *   node   SHA-256(3 left right) */
#ifndef QUIPU_BASE_PROTO_KEYMAP_H
#define QUIPU_BASE_PROTO_KEYMAP_H

#include "base/crypto/tlog.h"

#define KEYMAP_DEPTH_MAX 255

struct keymap_leaf {
	uint8_t path[SHA256_LEN];
	uint64_t index; /* of the log's entry that made it */
	uint32_t epoch; /* of the newest list */
	uint8_t list
		[SHA256_LEN]; /* its hash (base/proto/devlist.h); zeros: the account is erased */
};

struct keymap_proof {
	unsigned n; /* hashes beside the way, from the root down */
	const tlog_hash *beside;
	bool has_leaf; /* the way ends at a leaf; else at nothing */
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

enum keymap_answer {
	KEYMAP_WRONG, /* it does not lead to this root */
	KEYMAP_ABSENT,
	KEYMAP_THERE, /* p->leaf is the account's */
};
enum keymap_answer keymap_check(const struct keymap_proof *p, const uint8_t path[SHA256_LEN],
				const tlog_hash root);

#endif
