/* Rebuilds the two Merkle trees of a key transparency log in memory: the append-only log (RFC
 * 6962) and the prefix tree that maps each account to its latest device list. */
#include "base/alloc.h"
#include "tools/quipu-audit/reader/keylog_replay.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* A node of the prefix tree: a leaf, or an inner node with at least one child. */
struct replay_node {
	struct replay_node *child[2];
	tlog_hash hash;
	struct keymap_leaf leaf; /* leaf.epoch is 0 in an inner node */
};

void replay_init(struct replay *r)
{
	memset(r, 0, sizeof *r);
}

static void free_tree(struct replay_node *p)
{
	if (!p)
		return;
	free_tree(p->child[0]);
	free_tree(p->child[1]);
	free(p);
}

void replay_release(struct replay *r)
{
	free_tree(r->map);
	r->map = NULL;
}

/* ---- Prefix tree ------------------------------------------------------------------------- */

static const uint8_t *subtree_hash(const struct replay_node *p)
{
	static const tlog_hash none;

	return p ? p->hash : none;
}

static struct replay_node *new_leaf(const struct keymap_leaf *l)
{
	struct replay_node *p = xcalloc(1, sizeof *p);

	p->leaf = *l;
	keymap_leaf_hash(l, p->hash);
	return p;
}

static void insert_leaf(struct replay_node **slot, const struct keymap_leaf *l, unsigned depth)
{
	struct replay_node *p = *slot, *inner;

	if (!p) {
		*slot = new_leaf(l);
		return;
	}
	if (p->leaf.epoch && memcmp(p->leaf.path, l->path, sizeof l->path) == 0) {
		p->leaf = *l;
		keymap_leaf_hash(l, p->hash);
		return;
	}
	if (p->leaf.epoch) { /* move the other account's leaf down one level */
		inner = xcalloc(1, sizeof *inner);
		inner->child[keymap_bit(p->leaf.path, depth)] = p;
		*slot = p = inner;
	}
	insert_leaf(&p->child[keymap_bit(l->path, depth)], l, depth + 1);
	keymap_node(subtree_hash(p->child[0]), subtree_hash(p->child[1]), p->hash);
}

static const struct keymap_leaf *find_leaf(const struct replay_node *p, const uint8_t *path)
{
	unsigned depth = 0;

	while (p && !p->leaf.epoch)
		p = p->child[keymap_bit(path, depth++)];
	return p && memcmp(p->leaf.path, path, SHA256_LEN) == 0 ? &p->leaf : NULL;
}

/* ---- Log --------------------------------------------------------------------------------- */

static void append_to_log(struct replay *r, const uint8_t *entry)
{
	tlog_hash h;
	unsigned i;

	tlog_leaf(entry, KEYLOG_ENTRY_LEN, h);
	for (i = 0; r->size >> i & 1; i++)
		tlog_node(r->peak[i], h, h);
	memcpy(r->peak[i], h, sizeof h);
	r->size++;
}

void replay_root(const struct replay *r, tlog_hash root)
{
	bool has_root = false;
	unsigned i;

	keylog_empty_root(root);
	for (i = 0; i < 64; i++) {
		if (!(r->size >> i & 1))
			continue;
		if (has_root)
			tlog_node(r->peak[i], root, root);
		else
			memcpy(root, r->peak[i], SHA256_LEN);
		has_root = true;
	}
}

int replay_add(struct replay *r, const uint8_t entry[KEYLOG_ENTRY_LEN], struct err *e)
{
	struct keymap_leaf l = { .index = r->size };
	const struct keymap_leaf *previous;
	struct keylog_entry x;
	const char *violation = NULL;

	keylog_entry_get(&x, entry);
	previous = find_leaf(r->map, x.path);
	if (x.epoch != (previous ? previous->epoch : 0) + 1)
		violation = "the entry's epoch does not follow the account's previous epoch";
	else if (x.previous != (previous ? previous->index + 1 : 0))
		violation = "the entry does not refer to the account's previous entry";
	else if (x.time_ms < r->time_ms)
		violation = "the entry's timestamp is older than that of the preceding entry";
	if (!violation) {
		memcpy(l.path, x.path, sizeof l.path);
		memcpy(l.list, x.list, sizeof l.list);
		l.epoch = x.epoch;
		r->accounts += !previous;
		insert_leaf(&r->map, &l, 0);
		if (memcmp(subtree_hash(r->map), x.map, sizeof x.map))
			violation = "the entry's map root does not match the recomputed root";
	}
	if (violation)
		return err_set(e, ERR_CORRUPT, "entry %" PRIu64 ": %s", r->size, violation);
	r->time_ms = x.time_ms;
	append_to_log(r, entry);
	return 0;
}
