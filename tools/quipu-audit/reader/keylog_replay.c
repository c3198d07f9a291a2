/* Rebuilds the Merkle trees of a key transparency log in memory: the append-only log and each
 * label's history (RFC 6962), and the prefix tree that maps labels to their histories. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/proto/keymap.h"
#include "tools/quipu-audit/reader/keylog_replay.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* A node of the prefix tree: a leaf, or an inner node with at least one child. */
struct replay_node {
	struct replay_node *child[2];
	tlog_hash hash;
	struct keymap_leaf leaf; /* leaf.versions is 0 in an inner node */
	struct buf peaks;	 /* of the leaf's history */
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
	buf_release(&p->peaks);
	free(p);
}

void replay_release(struct replay *r)
{
	free_tree(r->map);
	buf_release(&r->peaks);
	r->map = NULL;
}

/* ---- Append-only trees ------------------------------------------------------------------- */

/* Adds a leaf to the peaks of a tree that has `size` leaves. */
static void append_leaf(struct buf *peaks, uint64_t size, const void *leaf, size_t n)
{
	tlog_hash h;

	tlog_leaf(leaf, n, h);
	for (; size & 1; size >>= 1) {
		peaks->len -= sizeof h;
		tlog_node(peaks->data + peaks->len, h, h);
	}
	buf_put(peaks, h, sizeof h);
}

static void compute_root(const struct buf *peaks, tlog_hash root)
{
	keylog_empty_root(root);
	for (size_t end = peaks->len; end; end -= SHA256_LEN) {
		if (end == peaks->len)
			memcpy(root, peaks->data + end - SHA256_LEN, SHA256_LEN);
		else
			tlog_node(peaks->data + end - SHA256_LEN, root, root);
	}
}

void replay_root(const struct replay *r, tlog_hash root)
{
	compute_root(&r->peaks, root);
}

/* ---- Prefix tree ------------------------------------------------------------------------- */

static const uint8_t *subtree_hash(const struct replay_node *p)
{
	static const tlog_hash none;

	return p ? p->hash : none;
}

/* Returns true if the entry's label is new. */
static bool add_version(struct replay_node **slot, const struct keylog_entry *x, unsigned depth)
{
	struct replay_node *p = *slot;
	bool is_new = !p;

	if (is_new) {
		*slot = p = xcalloc(1, sizeof *p);
		memcpy(p->leaf.path, x->path, sizeof x->path);
	}
	if (is_new || (p->leaf.versions && memcmp(p->leaf.path, x->path, sizeof x->path) == 0)) {
		append_leaf(&p->peaks, p->leaf.versions++, &x->record, sizeof x->record);
		compute_root(&p->peaks, p->leaf.history);
		keymap_leaf_hash(&p->leaf, p->hash);
		return is_new;
	}
	if (p->leaf.versions) { /* move the other label's leaf down one level */
		*slot = xcalloc(1, sizeof *p);
		(*slot)->child[keymap_bit(p->leaf.path, depth)] = p;
		p = *slot;
	}
	is_new = add_version(&p->child[keymap_bit(x->path, depth)], x, depth + 1);
	keymap_node(subtree_hash(p->child[0]), subtree_hash(p->child[1]), p->hash);
	return is_new;
}

int replay_add(struct replay *r, const struct keylog_entry *entry, struct err *e)
{
	const char *violation = NULL;

	r->labels += add_version(&r->map, entry, 0);
	if (get_be64(entry->record.time_ms) < r->time_ms)
		violation = "the entry's timestamp is older than that of the preceding entry";
	else if (memcmp(subtree_hash(r->map), entry->map, sizeof entry->map) != 0)
		violation = "the entry's map root does not match the recomputed root";
	if (violation)
		return err_set(e, ERR_CORRUPT, "entry %" PRIu64 ": %s", r->size, violation);
	r->time_ms = get_be64(entry->record.time_ms);
	append_leaf(&r->peaks, r->size++, entry, sizeof *entry);
	return 0;
}
