/* Extends a shard's Merkle tree, and stores and reads its hashes. See tree.h. */
#include "log/store/tree.h"
#include "base/bytes.h"
#include "base/codec/big_endian.h"
#include "log/store/store_impl.h"
#include "log/store/tier.h"

#include <string.h>

#define KEY_LEN 9
#define ROW_TIME (TREE_ROW_HASHES * SHA256_LEN) /* Position of the time in a row of hashes. */
#define ROW_LEN (ROW_TIME + 8)
#define KEPT_MARK 255	    /* In place of the level. */
#define PRUNE_ROWS_MAX 1024 /* Per call, to bound the time for which it blocks. */

static void row_key(uint8_t key[KEY_LEN], unsigned level, uint64_t i)
{
	key[0] = (uint8_t)level;
	put_be64(key + 1, i / TREE_ROW_HASHES);
}

/* ---- Writing ----------------------------------------------------------------------------- */

/* Stores n hashes of one row, starting with number i of the level. */
static void put_hashes(struct store *s, unsigned level, uint64_t i, const uint8_t *hashes, size_t n)
{
	uint8_t key[KEY_LEN], *row;

	row_key(key, level, i);
	row = row_put(s, T_STORE_TREE, key, KEY_LEN, ROW_LEN);
	memcpy(row + i % TREE_ROW_HASHES * SHA256_LEN, hashes, n * SHA256_LEN);
	put_u64(row + ROW_TIME, s->meta.last_time_ms);
}

static void on_subtree(void *arg, unsigned level, uint64_t i, const tlog_hash hash)
{
	if (level % TREE_ROW_HEIGHT == 0)
		put_hashes(arg, level, i, hash, 1);
}

void tree_append(struct store *s, const uint8_t *leaves, unsigned n)
{
	for (uint64_t i = 0, room; i < n; i += room) {
		room = TREE_ROW_HASHES - (s->tree.size + i) % TREE_ROW_HASHES;
		put_hashes(s, 0, s->tree.size + i, leaves + i * SHA256_LEN,
			   n - i < room ? n - i : room);
	}
	frontier_extend(&s->tree, leaves, n, on_subtree, s);
}

void store_keep_leaf(struct store *s, uint64_t offset)
{
	uint8_t key[KEY_LEN];

	row_key(key, KEPT_MARK, offset);
	row_put(s, T_STORE_TREE, key, KEY_LEN, 1);
}

static bool is_kept(struct store *s, uint64_t offset)
{
	uint8_t key[KEY_LEN];

	row_key(key, KEPT_MARK, offset);
	return row_get(s, T_STORE_TREE, key, KEY_LEN, NULL);
}

uint64_t store_pruned_leaves(struct store *s)
{
	const uint8_t *row = row_get(s, T_STORE_TREE, "pruned", 6, NULL);

	return row ? get_u64(row) : 0;
}

static const uint8_t *leaf_row(struct store *s, uint64_t offset)
{
	uint8_t key[KEY_LEN];

	row_key(key, 0, offset);
	return row_get(s, T_STORE_TREE, key, KEY_LEN, NULL);
}

uint64_t tree_leaf_time(struct store *s, uint64_t offset)
{
	const uint8_t *row = leaf_row(s, offset);

	return row ? get_u64(row + ROW_TIME) : 0;
}

void tree_delete_leaves(struct store *s, uint64_t base, uint64_t end)
{
	uint8_t key[KEY_LEN];

	for (; base < end; base += TREE_ROW_HASHES) {
		row_key(key, 0, base);
		if (!is_kept(s, base))
			row_del(s, T_STORE_TREE, key, KEY_LEN);
	}
}

void store_prune_leaves(struct store *s, uint64_t before_ms)
{
	uint64_t first = store_pruned_leaves(s), next = first;
	struct tier_state tier = store_tier_state(s);
	struct tier_object tile;

	for (unsigned i = 0; i < PRUNE_ROWS_MAX && next + TREE_ROW_HASHES <= s->trim; i++) {
		if (next < tier.tiles_end &&
		    store_get_object(s, TIER_TILE, next - next % tier.tile, &tile)) {
			if (tile.end > s->trim || tile.time_ms >= before_ms)
				break;
			tier_drop(s, TIER_TILE, tile.base);
			next = tile.end;
			continue;
		}
		if (tree_leaf_time(s, next) >= before_ms)
			break;
		tree_delete_leaves(s, next, next + TREE_ROW_HASHES);
		next += TREE_ROW_HASHES;
	}
	if (next != first)
		put_u64(row_put(s, T_STORE_TREE, "pruned", 6, 8), next);
}

void store_read_tile(struct store *s, const struct tier_object *o, struct buf *out)
{
	static const uint8_t pruned[ROW_TIME];

	for (uint64_t offset = o->base; offset < o->end; offset += TREE_ROW_HASHES) {
		const uint8_t *row = leaf_row(s, offset);

		buf_put(out, row ? row : pruned, ROW_TIME);
	}
}

/* ---- Reading ----------------------------------------------------------------------------- */

/* Computes a hash from the row of the nearest stored level. Returns false if it lacks one of the
 * hashes. */
static bool read_from_row(struct tree_reader *r, unsigned level, uint64_t i, tlog_hash out)
{
	static const tlog_hash empty;
	unsigned height = level % TREE_ROW_HEIGHT;
	const uint8_t *row;
	uint8_t key[KEY_LEN];
	uint32_t len;

	i <<= height;
	row_key(key, level - height, i);
	row = r->get(r->arg, key, KEY_LEN, &len);
	if (!row || len != ROW_LEN)
		return false;
	row += i % TREE_ROW_HASHES * SHA256_LEN;
	for (size_t k = 0; k < 1u << height; k++)
		if (!memcmp(row + k * SHA256_LEN, empty, SHA256_LEN))
			return false;
	merkle_root(row, 1u << height, out);
	return true;
}

void tree_read(void *reader, unsigned level, uint64_t i, tlog_hash out)
{
	struct tree_reader *r = reader;

	if (level < 63 && i < TLOG_SIZE_MAX >> level && read_from_row(r, level, i, out))
		return;
	memset(out, 0, SHA256_LEN);
	r->missing = true;
}

void tree_row_of_leaves(struct buf *out, const void *leaves)
{
	buf_clear(out);
	buf_put(out, leaves, ROW_TIME);
	buf_u64(out, 0);
}

static const void *get_remote_row(struct store *s, uint64_t offset, uint32_t *len)
{
	struct tier_state tier = store_tier_state(s);
	uint8_t leaves[ROW_TIME];
	struct tier_object tile;
	int rv;

	if (offset >= tier.tiles_end ||
	    !store_get_object(s, TIER_TILE, offset - offset % tier.tile, &tile))
		return NULL;
	rv = tier_read(s, &tile, leaves, sizeof leaves, (offset - tile.base) * SHA256_LEN, NULL);
	if (rv) {
		s->tree_status = rv;
		return NULL;
	}
	tree_row_of_leaves(&s->out, leaves);
	*len = ROW_LEN;
	return s->out.data;
}

static const void *get_row(void *arg, const void *key, unsigned klen, uint32_t *len)
{
	const void *row = row_get(arg, T_STORE_TREE, key, klen, len);
	const uint8_t *level = key;

	return row || *level ? row :
			       get_remote_row(arg, get_be64(level + 1) * TREE_ROW_HASHES, len);
}

struct tree_reader store_tree_reader(struct store *s)
{
	s->tree_status = 0;
	return (struct tree_reader){ .get = get_row, .arg = s };
}

int store_tree_status(const struct store *s)
{
	return s->tree_status;
}

/* ---- The root of a prefix ------------------------------------------------------------------- */

/* Returns the slot for a row, or NULL if the root does not depend on it. The peaks of a tree are
 * computed from the last, incomplete row of each level. */
static struct tree_prefix_row *prefix_slot(struct tree_prefix *p, const uint8_t *key, unsigned klen)
{
	if (klen != KEY_LEN || key[0] >= 64 ||
	    get_be64(key + 1) != (p->size >> key[0]) / TREE_ROW_HASHES)
		return NULL;
	return &p->levels[key[0] / TREE_ROW_HEIGHT];
}

void tree_prefix_add_row(struct tree_prefix *p, const void *key, unsigned klen, const void *val,
			 uint32_t len)
{
	struct tree_prefix_row *row = prefix_slot(p, key, klen);

	if (row && len <= sizeof row->value) {
		memcpy(row->value, val, len);
		row->len = len;
	}
}

static const void *get_prefix_row(void *arg, const void *key, unsigned klen, uint32_t *len)
{
	const struct tree_prefix_row *row = prefix_slot(arg, key, klen);

	if (!row || !row->len)
		return NULL;
	*len = row->len;
	return row->value;
}

bool tree_prefix_root(struct tree_prefix *p, tlog_hash out)
{
	struct tree_reader r = { .get = get_prefix_row, .arg = p };

	if (!p->size || p->size > TLOG_SIZE_MAX)
		return false;
	tlog_root(p->size, tree_read, &r, out);
	return !r.missing;
}
