/* Hashing and proof verification for the sparse Merkle tree of key transparency (keymap.h). */
#include "base/proto/keymap.h"

#include <string.h>

void keymap_path(uint64_t account, uint8_t path[SHA256_LEN])
{
	static const char label[] = "quipu/1 map"; /* The terminating NUL is hashed too. */
	uint64_t id = __builtin_bswap64(account);
	const struct hash_part parts[] = { { label, sizeof label }, { &id, 8 } };

	sha256_parts(parts, 2, path);
}

void keymap_leaf_hash(const struct keymap_leaf *l, tlog_hash out)
{
	static const uint8_t leaf = 2;
	uint64_t index = __builtin_bswap64(l->index);
	uint32_t epoch = __builtin_bswap32(l->epoch);
	const struct hash_part parts[] = { { &leaf, 1 },
					   { l->path, sizeof l->path },
					   { &index, 8 },
					   { &epoch, 4 },
					   { l->list, sizeof l->list } };

	sha256_parts(parts, 5, out);
}

void keymap_node(const tlog_hash left, const tlog_hash right, tlog_hash out)
{
	static const uint8_t node = 3;
	const struct hash_part parts[] = { { &node, 1 },
					   { left, SHA256_LEN },
					   { right, SHA256_LEN } };

	sha256_parts(parts, 3, out);
}

bool keymap_is_empty(const tlog_hash h)
{
	static const tlog_hash zeros;

	return memcmp(h, zeros, sizeof zeros) == 0;
}

static bool share_prefix(const uint8_t *a, const uint8_t *b, unsigned bits)
{
	unsigned i;

	for (i = 0; i < bits; i++)
		if (keymap_bit(a, i) != keymap_bit(b, i))
			return false;
	return true;
}

enum keymap_result keymap_verify(const struct keymap_proof *p, const uint8_t path[SHA256_LEN],
				 const tlog_hash root)
{
	tlog_hash hash = { 0 };
	unsigned i;

	if (p->n > KEYMAP_DEPTH_MAX)
		return KEYMAP_INVALID;
	if (p->has_leaf) {
		if (!share_prefix(p->leaf.path, path, p->n))
			return KEYMAP_INVALID;
		keymap_leaf_hash(&p->leaf, hash);
	}
	for (i = p->n; i-- > 0;) {
		if (keymap_bit(path, i))
			keymap_node(p->siblings[i], hash, hash);
		else
			keymap_node(hash, p->siblings[i], hash);
	}
	if (memcmp(hash, root, sizeof hash))
		return KEYMAP_INVALID;
	return p->has_leaf && memcmp(p->leaf.path, path, SHA256_LEN) == 0 ? KEYMAP_PRESENT :
									    KEYMAP_ABSENT;
}
