/* Hashing and proof verification for the sparse Merkle tree of key transparency (keymap.h). */
#include "base/proto/keymap.h"

#include <string.h>

void keymap_leaf_hash(const struct keymap_leaf *l, tlog_hash out)
{
	static const uint8_t leaf = 2;
	uint32_t versions = __builtin_bswap32(l->versions);
	const struct hash_part parts[] = { { &leaf, 1 },
					   { l->path, sizeof l->path },
					   { &versions, 4 },
					   { l->history, sizeof l->history } };

	sha256_parts(parts, 4, out);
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

unsigned keymap_common_bits(const uint8_t a[SHA256_LEN], const uint8_t b[SHA256_LEN])
{
	unsigned n = 0;

	while (n < 8 * SHA256_LEN && keymap_bit(a, n) == keymap_bit(b, n))
		n++;
	return n;
}

void keymap_subtree(const struct keymap_proof *p, const uint8_t path[SHA256_LEN], unsigned depth,
		    tlog_hash out)
{
	memset(out, 0, SHA256_LEN);
	if (p->has_leaf)
		keymap_leaf_hash(&p->leaf, out);
	for (unsigned i = p->n; i-- > depth;) {
		if (keymap_bit(path, i))
			keymap_node(p->siblings[i], out, out);
		else
			keymap_node(out, p->siblings[i], out);
	}
}

bool keymap_verify(const struct keymap_proof *p, const uint8_t path[SHA256_LEN],
		   const tlog_hash root)
{
	tlog_hash hash;

	if (p->has_leaf && keymap_common_bits(p->leaf.path, path) < p->n)
		return false;
	keymap_subtree(p, path, 0, hash);
	return memcmp(hash, root, sizeof hash) == 0;
}

const struct keymap_leaf *keymap_find(const struct keymap_proof *p, const uint8_t path[SHA256_LEN])
{
	static const struct keymap_leaf absent;

	return p->has_leaf && memcmp(p->leaf.path, path, SHA256_LEN) == 0 ? &p->leaf : &absent;
}
