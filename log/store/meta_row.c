/* Encodes and decodes the metadata row that each checkpoint of a shard's store writes. */
#include "log/store/meta_row.h"

#include <string.h>

#define STATE_VERSION 1
#define META_INTEGERS offsetof(struct store_meta, chain)

/* The row contains, in order:
 *
 *   u32  version, configuration length
 *   u64  applied index, applied term, Lamport clock, next offset, last time, digest,
 *        configuration index
 *   u64  the open segment's base (UINT64_MAX if none), size and uncompressed size
 *        chain hash[32], Merkle root[32], n u32, n frontier hashes, Raft configuration */
void meta_row_encode(const struct meta_row *row, struct buf *b)
{
	const struct store_meta *m = &row->meta;
	uint8_t root[32];

	buf_u32(b, STATE_VERSION);
	buf_u32(b, m->conf_len);
	buf_put(b, m, META_INTEGERS);
	buf_put(b, &row->open, sizeof row->open);
	buf_put(b, m->chain, 32);
	frontier_root(&row->tree, root);
	buf_put(b, root, 32);
	buf_u32(b, row->tree.n);
	buf_put(b, row->tree.peak, row->tree.n * sizeof row->tree.peak[0]);
	buf_put(b, m->conf, m->conf_len);
}

int meta_row_decode(struct meta_row *row, uint32_t shard, const void *p, size_t n, struct err *e)
{
	struct store_meta *m = &row->meta;
	struct cursor c = cursor_of(p, n);
	uint32_t version = cursor_u32(&c), peaks;
	uint8_t root[32];

	if (version != STATE_VERSION)
		return err_set(e, ERR_VERSION,
			       "shard %u: unsupported state format version %u (expected %d)", shard,
			       version, STATE_VERSION);
	m->conf_len = cursor_u32(&c);
	cursor_copy(&c, m, META_INTEGERS);
	cursor_copy(&c, &row->open, sizeof row->open);
	cursor_copy(&c, m->chain, 32);
	cursor_copy(&c, m->root, 32);
	peaks = cursor_u32(&c);
	if (peaks > 64 || m->conf_len > sizeof m->conf)
		goto corrupt;
	cursor_copy(&c, row->tree.peak, peaks * sizeof row->tree.peak[0]);
	row->tree.n = peaks;
	row->tree.size = m->next_offset;
	cursor_copy(&c, m->conf, m->conf_len);
	if (!cursor_done(&c))
		goto corrupt;
	frontier_root(&row->tree, root);
	if (peaks != (unsigned)__builtin_popcountll(m->next_offset) || memcmp(root, m->root, 32))
		goto corrupt;
	return 0;
corrupt:
	return err_set(e, ERR_CORRUPT, "shard %u: the metadata row is corrupt", shard);
}
