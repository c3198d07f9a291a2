#include "tools/lib/keylog_replay.h"
#include "base/alloc.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Of the map's tree: a leaf, or a node with at least one child. */
struct place {
	struct place *child[2];
	tlog_hash hash;
	struct keymap_leaf leaf; /* epoch 0: none */
};

void replay_init(struct replay *r)
{
	memset(r, 0, sizeof *r);
}

static void drop(struct place *p)
{
	if (!p)
		return;
	drop(p->child[0]);
	drop(p->child[1]);
	free(p);
}

void replay_release(struct replay *r)
{
	drop(r->map);
	r->map = NULL;
}

/* ---- the map --------------------------------------------------------------------------- */

static const uint8_t *hash_of(const struct place *p)
{
	static const tlog_hash none;

	return p ? p->hash : none;
}

static struct place *new_leaf(const struct keymap_leaf *l)
{
	struct place *p = xcalloc(1, sizeof *p);

	p->leaf = *l;
	keymap_leaf_hash(l, p->hash);
	return p;
}

static void put(struct place **at, const struct keymap_leaf *l, unsigned depth)
{
	struct place *p = *at, *inner;

	if (!p) {
		*at = new_leaf(l);
		return;
	}
	if (p->leaf.epoch && memcmp(p->leaf.path, l->path, sizeof l->path) == 0) {
		p->leaf = *l;
		keymap_leaf_hash(l, p->hash);
		return;
	}
	if (p->leaf.epoch) { /* somebody else's moves down */
		inner = xcalloc(1, sizeof *inner);
		inner->child[keymap_bit(p->leaf.path, depth)] = p;
		*at = p = inner;
	}
	put(&p->child[keymap_bit(l->path, depth)], l, depth + 1);
	keymap_node(hash_of(p->child[0]), hash_of(p->child[1]), p->hash);
}

static const struct keymap_leaf *find(const struct place *p, const uint8_t *path)
{
	unsigned depth = 0;

	while (p && !p->leaf.epoch)
		p = p->child[keymap_bit(path, depth++)];
	return p && memcmp(p->leaf.path, path, SHA256_LEN) == 0 ? &p->leaf : NULL;
}

/* ---- the log --------------------------------------------------------------------------- */

static void grow(struct replay *r, const uint8_t *entry)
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
	bool any = false;
	unsigned i;

	keylog_no_root(root);
	for (i = 0; i < 64; i++) {
		if (!(r->size >> i & 1))
			continue;
		if (any)
			tlog_node(r->peak[i], root, root);
		else
			memcpy(root, r->peak[i], SHA256_LEN);
		any = true;
	}
}

int replay_add(struct replay *r, const uint8_t entry[KEYLOG_ENTRY_LEN], struct err *e)
{
	struct keymap_leaf l = { .index = r->size };
	const struct keymap_leaf *before;
	struct keylog_entry x;
	const char *wrong = NULL;

	keylog_entry_get(&x, entry);
	before = find(r->map, x.path);
	if (x.epoch != (before ? before->epoch : 0) + 1)
		wrong = "an epoch that does not follow the account's last one";
	else if (x.before != (before ? before->index + 1 : 0))
		wrong = "it names another entry than the account's last one";
	else if (x.time_ms < r->time_ms)
		wrong = "it is older than the one before it";
	if (!wrong) {
		memcpy(l.path, x.path, sizeof l.path);
		memcpy(l.list, x.list, sizeof l.list);
		l.epoch = x.epoch;
		r->accounts += !before;
		put(&r->map, &l, 0);
		if (memcmp(hash_of(r->map), x.map, sizeof x.map))
			wrong = "its map is not the one that follows from the entries";
	}
	if (wrong)
		return err_set(e, ERR_DAMAGED, "entry %" PRIu64 ": %s", r->size, wrong);
	r->time_ms = x.time_ms;
	grow(r, entry);
	return 0;
}
