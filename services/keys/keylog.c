/* Stores the Merkle trees of the key transparency log: that of its entries, and each label's
 * history.
 *
 * The rows of a tree in T_KEYLOG share a key prefix. The prefix alone is the key of the tree's
 * size. With a leaf's index appended, it is the key of that leaf, which is followed by the hashes
 * of the perfect subtrees that end with it, smallest first. */
#include "services/keys/keylog.h"
#include "base/codec/big_endian.h"
#include "services/keys/keymap.h"

#include <string.h>

struct tree {
	struct fsm *m;
	struct bytes prefix;
	uint32_t leaf_len;
};

static struct tree log_tree(struct fsm *m)
{
	return (struct tree){ m, bytes_text("log"), sizeof(struct keylog_entry) };
}

static struct tree history_tree(struct fsm *m, const uint8_t path[SHA256_LEN])
{
	return (struct tree){ m, bytes_of(path, SHA256_LEN), sizeof(struct keylog_record) };
}

/* ---- Trees ------------------------------------------------------------------------------- */

static unsigned leaf_key(uint8_t key[SHA256_LEN + 8], const struct tree *t, uint64_t index)
{
	memcpy(key, t->prefix.data, t->prefix.len);
	put_be64(key + t->prefix.len, index);
	return (unsigned)t->prefix.len + 8;
}

static uint64_t tree_size(struct tree t)
{
	const uint8_t *row = row_get(t.m->store, T_KEYLOG, t.prefix.data, (unsigned)t.prefix.len,
				     NULL);

	return row ? get_u64(row) : 0;
}

/* Copies a part of a leaf's row. Returns zeros for a missing row, which only a corrupt store can
 * cause. */
static void read_row(struct tree t, uint64_t index, uint32_t at, void *out, uint32_t n)
{
	uint8_t key[SHA256_LEN + 8];
	uint32_t len;
	const uint8_t *row = row_get(t.m->store, T_KEYLOG, key, leaf_key(key, &t, index), &len);

	if (row && len >= at + n)
		memcpy(out, row + at, n);
	else
		memset(out, 0, n);
}

static void read_hash(struct tree t, unsigned level, uint64_t i, tlog_hash out)
{
	read_row(t, ((i + 1) << level) - 1, t.leaf_len + level * SHA256_LEN, out, SHA256_LEN);
}

/* Returns the new size. */
static uint64_t append_leaf(struct tree t, const void *leaf)
{
	uint8_t row[KEYLOG_ENTRY_LEN + TLOG_PROOF_MAX * SHA256_LEN], key[SHA256_LEN + 8];
	tlog_hash *hashes = (tlog_hash *)(row + t.leaf_len), left;
	uint64_t index = tree_size(t);
	unsigned level;

	memcpy(row, leaf, t.leaf_len);
	tlog_leaf(leaf, t.leaf_len, hashes[0]);
	for (level = 0; index >> level & 1; level++) {
		read_hash(t, level, (index >> level) - 1, left);
		tlog_node(left, hashes[level], hashes[level + 1]);
	}
	row_set(t.m->store, T_KEYLOG, key, leaf_key(key, &t, index), row,
		t.leaf_len + (level + 1) * SHA256_LEN);
	put_u64(row_put(t.m->store, T_KEYLOG, t.prefix.data, (unsigned)t.prefix.len, 8), index + 1);
	return index + 1;
}

/* ---- The prover's source ----------------------------------------------------------------- */

static void read_log(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	const struct keylog_reader *r = arg;

	read_hash(log_tree(r->m), level, i, out);
}

static void read_history(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	const struct keylog_reader *r = arg;

	read_hash(history_tree(r->m, r->path), level, i, out);
}

static void read_entry(void *arg, uint64_t index, struct keylog_entry *out)
{
	const struct keylog_reader *r = arg;

	read_row(log_tree(r->m), index, 0, out, sizeof *out);
}

static void read_record(void *arg, uint32_t index, struct keylog_record *out)
{
	const struct keylog_reader *r = arg;

	read_row(history_tree(r->m, r->path), index, 0, out, sizeof *out);
}

static void prove_map(void *arg, uint64_t size, struct keymap_proof *out)
{
	const struct keylog_reader *r = arg;

	keymap_store_prove(r->m, r->path, size, out);
}

struct keylog_source keylog_store_source(struct keylog_reader *reader)
{
	return (struct keylog_source){ read_log,    read_history, read_entry,
				       read_record, prove_map,	  reader };
}

/* ---- The log ----------------------------------------------------------------------------- */

uint64_t keylog_store_size(struct fsm *m)
{
	return tree_size(log_tree(m));
}

uint32_t keylog_store_latest(struct fsm *m, const uint8_t path[SHA256_LEN], uint64_t size,
			     uint8_t value[SHA256_LEN])
{
	struct keylog_record record = { 0 };
	struct keymap_proof map;
	uint32_t versions;

	keymap_store_prove(m, path, size, &map);
	versions = keymap_find(&map, path)->versions;
	if (versions)
		read_row(history_tree(m, path), versions - 1, 0, &record, sizeof record);
	memcpy(value, record.value, SHA256_LEN);
	return versions;
}

void keylog_store_add(struct fsm *m, const uint8_t path[SHA256_LEN],
		      const uint8_t value[SHA256_LEN])
{
	struct keylog_reader reader = { .m = m };
	struct keylog_entry entry;
	struct keymap_leaf leaf;

	memcpy(reader.path, path, SHA256_LEN);
	memcpy(entry.path, path, SHA256_LEN);
	memcpy(leaf.path, path, SHA256_LEN);
	put_be64(entry.record.time_ms, m->time_ms);
	memcpy(entry.record.value, value, SHA256_LEN);
	leaf.versions = (uint32_t)append_leaf(history_tree(m, path), &entry.record);
	tlog_root(leaf.versions, read_history, &reader, leaf.history);
	keymap_store_set(m, keylog_store_size(m) + 1, &leaf, entry.map);
	append_leaf(log_tree(m), &entry);
}
