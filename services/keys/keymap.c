/* The map of the key log (base/proto/keymap.h) as rows of 16 subtrees.  A change goes down to the
 * account's place, then up again, a row for each 4 levels: as many as log16(accounts). */
#include "base/assert.h"
#include "services/keys/keylog_impl.h"

/* What lies below a place: nothing (zeros), a leaf (`from` is 1 + its entry's index), or more. */
struct subtree {
	tlog_hash hash;
	uint64_t from;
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

static uint8_t *row_at(struct machine *m, const uint8_t *path, unsigned depth)
{
	uint8_t key[33];
	uint32_t len;

	return row_get(m->store, T_KEYMAP, key, row_key(key, path, depth), &len);
}

static uint8_t *row_make(struct machine *m, const uint8_t *path, unsigned depth)
{
	uint8_t key[33];

	return row_put(m->store, T_KEYMAP, key, row_key(key, path, depth), KEYMAP_ROW);
}

static unsigned slot_of(const uint8_t *path, unsigned depth)
{
	return depth % 8 ? path[depth / 8] & 15u : path[depth / 8] >> 4;
}

static void slot_put(uint8_t *row, unsigned slot, const tlog_hash hash, uint64_t from)
{
	memcpy(row + slot * KEYMAP_SLOT + KM_HASH, hash, SHA256_LEN);
	put_u64(row + slot * KEYMAP_SLOT + KM_FROM, from);
}

/* ---- the 4 levels of a row --------------------------------------------------------------- */

static bool is_empty(const struct subtree *p)
{
	return !p->from && keymap_is_empty(p->hash);
}

/* A leaf that is alone stands at the highest place where it is. */
static void join(const struct subtree *l, const struct subtree *r, struct subtree *out)
{
	if (is_empty(r) && (l->from || is_empty(l))) {
		*out = *l;
	} else if (is_empty(l) && r->from) {
		*out = *r;
	} else {
		keymap_node(l->hash, r->hash, out->hash);
		out->from = 0;
	}
}

/* As in a heap: 1 is the row's root, 16 to 31 its slots. */
static void levels(const uint8_t *row, struct subtree t[2 * KEYLOG_FAN])
{
	unsigned i;

	for (i = 0; i < KEYLOG_FAN; i++) {
		memcpy(t[KEYLOG_FAN + i].hash, row + i * KEYMAP_SLOT + KM_HASH, SHA256_LEN);
		t[KEYLOG_FAN + i].from = get_u64(row + i * KEYMAP_SLOT + KM_FROM);
	}
	for (i = KEYLOG_FAN - 1; i; i--)
		join(&t[2 * i], &t[2 * i + 1], &t[i]);
}

/* ---- a change ---------------------------------------------------------------------------- */

/* Down to the row that gets the leaf.  Somebody else's in its place moves one row down, as
 * often as their paths are the same. */
static unsigned descend(struct machine *m, const struct keymap_leaf *l, uint64_t *before)
{
	static const tlog_hash soon; /* set on the way up */
	struct keylog_entry other;
	unsigned depth, slot;
	struct subtree p;
	uint8_t *row;

	for (depth = 0;; depth += KEYLOG_BITS) {
		AN(depth <= KEYMAP_DEPTH_MAX - 3);
		row = row_at(m, l->path, depth);
		if (!row)
			row = row_make(m, l->path, depth);
		slot = slot_of(l->path, depth);
		memcpy(p.hash, row + slot * KEYMAP_SLOT + KM_HASH, SHA256_LEN);
		p.from = get_u64(row + slot * KEYMAP_SLOT + KM_FROM);
		*before = 0;
		if (is_empty(&p))
			return depth;
		if (!p.from)
			continue;
		machine_keylog_entry(m, p.from - 1, &other);
		if (memcmp(other.path, l->path, sizeof other.path) == 0) {
			*before = p.from;
			return depth;
		}
		row = row_at(m, l->path, depth);
		slot_put(row, slot, soon, 0);
		row_dirty(m->store, row);
		row = row_make(m, l->path, depth + KEYLOG_BITS);
		slot_put(row, slot_of(other.path, depth + KEYLOG_BITS), p.hash, p.from);
	}
}

uint64_t machine_keymap_set(struct machine *m, const struct keymap_leaf *l, tlog_hash root)
{
	struct subtree t[2 * KEYLOG_FAN];
	uint64_t before, from = l->index + 1;
	unsigned depth = descend(m, l, &before);
	tlog_hash h;
	uint8_t *row;

	keymap_leaf_hash(l, h);
	for (;; depth -= KEYLOG_BITS) {
		row = row_at(m, l->path, depth);
		slot_put(row, slot_of(l->path, depth), h, from);
		row_dirty(m->store, row);
		levels(row, t);
		memcpy(h, t[1].hash, sizeof h);
		from = 0;
		if (!depth)
			break;
	}
	memcpy(root, h, sizeof h);
	return before;
}

/* ---- a proof ----------------------------------------------------------------------------- */

void machine_keymap_prove(struct machine *m, const uint8_t path[SHA256_LEN], tlog_hash *beside,
			  struct keymap_proof *p)
{
	struct subtree t[2 * KEYLOG_FAN] = { 0 };
	const uint8_t *row = row_at(m, path, 0);
	struct keylog_entry e;
	unsigned at = 1, depth = 0;

	memset(p, 0, sizeof *p);
	p->beside = beside;
	if (row)
		levels(row, t);
	while (!t[at].from && !is_empty(&t[at])) {
		if (at >= KEYLOG_FAN) {
			row = row_at(m, path, depth);
			if (!row) /* damaged: store_check() says it */
				return;
			levels(row, t);
			at = 1;
		}
		at = 2 * at + keymap_bit(path, depth++);
		memcpy(beside[p->n++], t[at ^ 1].hash, sizeof *beside);
	}
	if (!t[at].from)
		return;
	machine_keylog_entry(m, t[at].from - 1, &e);
	p->has_leaf = true;
	memcpy(p->leaf.path, e.path, sizeof e.path);
	memcpy(p->leaf.list, e.list, sizeof e.list);
	p->leaf.epoch = e.epoch;
	p->leaf.index = t[at].from - 1;
}
