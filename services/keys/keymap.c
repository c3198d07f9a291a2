/* Stores the key transparency map (base/proto/keymap.h), a sparse Merkle tree that maps each
 * account to its latest device list, so that a client can verify that a list is current. Each row
 * holds 16 subtrees. An update descends to the account's leaf and rehashes the rows up to the root,
 * so it touches about log16(accounts) rows. */
#include "services/keys/keymap.h"
#include "base/assert.h"
#include "services/keys/keylog.h"

/* An empty subtree is all zeros. For a single leaf, entry_ref is the index of its log entry +
 * 1. */
struct subtree {
	tlog_hash hash;
	uint64_t entry_ref;
};

static unsigned row_key(uint8_t key[33], const uint8_t *path, unsigned depth)
{
	unsigned n = (depth + 7) / 8;

	key[0] = (uint8_t)depth;
	memcpy(key + 1, path, n);
	if (depth % 8)
		key[n] &= 0xf0;
	return 1 + n;
}

static uint8_t *get_row(struct fsm *m, const uint8_t *path, unsigned depth)
{
	uint8_t key[33];

	return row_get(m->store, T_KEYMAP, key, row_key(key, path, depth), NULL);
}

static uint8_t *create_row(struct fsm *m, const uint8_t *path, unsigned depth)
{
	uint8_t key[33];

	return row_put(m->store, T_KEYMAP, key, row_key(key, path, depth), KEYMAP_ROW);
}

static unsigned slot_of(const uint8_t *path, unsigned depth)
{
	return depth % 8 ? path[depth / 8] & 15u : path[depth / 8] >> 4;
}

static void slot_put(uint8_t *row, unsigned slot, const tlog_hash hash, uint64_t entry_ref)
{
	memcpy(row + slot * KEYMAP_SLOT + KM_HASH, hash, SHA256_LEN);
	put_u64(row + slot * KEYMAP_SLOT + KM_ENTRY, entry_ref);
}

static bool is_empty(const struct subtree *p)
{
	return !p->entry_ref && keymap_is_empty(p->hash);
}

/* A subtree with a single leaf is represented by that leaf. */
static void join_subtrees(const struct subtree *l, const struct subtree *r, struct subtree *out)
{
	if (is_empty(r) && (l->entry_ref || is_empty(l))) {
		*out = *l;
	} else if (is_empty(l) && r->entry_ref) {
		*out = *r;
	} else {
		keymap_node(l->hash, r->hash, out->hash);
		out->entry_ref = 0;
	}
}

/* Computes the nodes of a row in binary heap order: t[1] is its root, and t[16] to t[31] are
 * its slots. */
static void expand_row(const uint8_t *row, struct subtree t[2 * KEYLOG_FANOUT])
{
	unsigned i;

	for (i = 0; i < KEYLOG_FANOUT; i++) {
		memcpy(t[KEYLOG_FANOUT + i].hash, row + i * KEYMAP_SLOT + KM_HASH, SHA256_LEN);
		t[KEYLOG_FANOUT + i].entry_ref = get_u64(row + i * KEYMAP_SLOT + KM_ENTRY);
	}
	for (i = KEYLOG_FANOUT - 1; i; i--)
		join_subtrees(&t[2 * i], &t[2 * i + 1], &t[i]);
}

/* Returns the depth of the row that receives the leaf. If another account's leaf occupies the
 * slot, it is pushed down until the two paths diverge. */
static unsigned find_leaf_row(struct fsm *m, const struct keymap_leaf *l, uint64_t *previous)
{
	static const tlog_hash zero_hash; /* the caller computes the real hash */
	struct keylog_entry other;
	unsigned depth, slot;
	struct subtree p;
	uint8_t *row;

	for (depth = 0;; depth += KEYLOG_BITS) {
		AN(depth <= KEYMAP_DEPTH_MAX - 3);
		row = get_row(m, l->path, depth);
		if (!row)
			row = create_row(m, l->path, depth);
		slot = slot_of(l->path, depth);
		memcpy(p.hash, row + slot * KEYMAP_SLOT + KM_HASH, SHA256_LEN);
		p.entry_ref = get_u64(row + slot * KEYMAP_SLOT + KM_ENTRY);
		*previous = 0;
		if (is_empty(&p))
			return depth;
		if (!p.entry_ref)
			continue;
		keylog_store_entry(m, p.entry_ref - 1, &other);
		if (memcmp(other.path, l->path, sizeof other.path) == 0) {
			*previous = p.entry_ref;
			return depth;
		}
		row = get_row(m, l->path, depth);
		slot_put(row, slot, zero_hash, 0);
		row_dirty(m->store, row);
		row = create_row(m, l->path, depth + KEYLOG_BITS);
		slot_put(row, slot_of(other.path, depth + KEYLOG_BITS), p.hash, p.entry_ref);
	}
}

uint64_t keymap_store_set(struct fsm *m, const struct keymap_leaf *l, tlog_hash root)
{
	struct subtree t[2 * KEYLOG_FANOUT];
	uint64_t previous, entry_ref = l->index + 1;
	unsigned depth = find_leaf_row(m, l, &previous);
	tlog_hash h;
	uint8_t *row;

	keymap_leaf_hash(l, h);
	for (;; depth -= KEYLOG_BITS) {
		row = get_row(m, l->path, depth);
		slot_put(row, slot_of(l->path, depth), h, entry_ref);
		row_dirty(m->store, row);
		expand_row(row, t);
		memcpy(h, t[1].hash, sizeof h);
		entry_ref = 0;
		if (!depth)
			break;
	}
	memcpy(root, h, sizeof h);
	return previous;
}

bool keymap_store_find(struct fsm *m, const uint8_t path[SHA256_LEN], struct keylog_entry *e)
{
	for (unsigned depth = 0; depth <= KEYMAP_DEPTH_MAX - 3; depth += KEYLOG_BITS) {
		const uint8_t *row = get_row(m, path, depth);
		uint64_t entry_ref;

		if (!row)
			break;
		entry_ref = get_u64(row + slot_of(path, depth) * KEYMAP_SLOT + KM_ENTRY);
		if (entry_ref) {
			keylog_store_entry(m, entry_ref - 1, e);
			return memcmp(e->path, path, sizeof e->path) == 0;
		}
	}
	return false;
}

void keymap_store_prove(struct fsm *m, const uint8_t path[SHA256_LEN], tlog_hash *siblings,
			struct keymap_proof *p)
{
	struct subtree t[2 * KEYLOG_FANOUT] = { 0 };
	const uint8_t *row = get_row(m, path, 0);
	struct keylog_entry e;
	unsigned at = 1, depth = 0;

	memset(p, 0, sizeof *p);
	p->siblings = siblings;
	if (row)
		expand_row(row, t);
	while (!t[at].entry_ref && !is_empty(&t[at])) {
		if (at >= KEYLOG_FANOUT) {
			row = get_row(m, path, depth);
			if (!row) /* the store is corrupt */
				return;
			expand_row(row, t);
			at = 1;
		}
		at = 2 * at + keymap_bit(path, depth++);
		memcpy(siblings[p->n++], t[at ^ 1].hash, sizeof *siblings);
	}
	if (!t[at].entry_ref)
		return;
	keylog_store_entry(m, t[at].entry_ref - 1, &e);
	p->has_leaf = true;
	memcpy(p->leaf.path, e.path, sizeof e.path);
	memcpy(p->leaf.list, e.list, sizeof e.list);
	p->leaf.epoch = e.epoch;
	p->leaf.index = t[at].entry_ref - 1;
}
