/* Stores the map of the key transparency log (base/proto/keymap.h) as a persistent tree, by path
 * copying.
 *
 * Each version has one row in T_KEYMAP, which never changes. It holds the leaf that the version has
 * set and that leaf's proof. For each sibling it also names the last version that changed the
 * sibling's subtree, whose row describes that subtree in turn. A search therefore follows a row
 * until the paths diverge, and continues in the row that the sibling names. It reads about
 * log2(labels) / 2 rows. */
#include "services/keys/keymap.h"

#include <string.h>

struct stored_sibling {
	tlog_hash hash;
	uint64_t version; /* 0 for an empty subtree */
} PACKED;

/* A proof, with the versions of its siblings. */
struct trail {
	struct keymap_proof proof;
	uint64_t versions[KEYMAP_DEPTH_MAX];
};

/* Replaces the leaf of `t`, and its siblings from `depth` on, by those of a version. */
static void load_version(struct fsm *m, uint64_t version, unsigned depth, struct trail *t)
{
	uint32_t len = 0;
	const uint8_t *row = version ? row_get_id(m->store, T_KEYMAP, version, &len) : NULL;
	struct stored_sibling sibling;

	t->proof.n = depth;
	t->proof.has_leaf = row != NULL;
	if (!row)
		return;
	memcpy(&t->proof.leaf, row, sizeof t->proof.leaf);
	for (size_t at = sizeof t->proof.leaf + depth * sizeof sibling; at < len;
	     at += sizeof sibling) {
		memcpy(&sibling, row + at, sizeof sibling);
		memcpy(t->proof.siblings[t->proof.n], sibling.hash, SHA256_LEN);
		t->versions[t->proof.n++] = sibling.version;
	}
}

/* Returns the version that set the leaf at which the search ends, or 0. */
static uint64_t search(struct fsm *m, const uint8_t path[SHA256_LEN], uint64_t version,
		       struct trail *t)
{
	struct keymap_proof *p = &t->proof;
	unsigned fork;

	load_version(m, version, 0, t);
	while (p->has_leaf && (fork = keymap_common_bits(p->leaf.path, path)) < p->n) {
		uint64_t next = t->versions[fork];

		keymap_subtree(p, p->leaf.path, fork + 1, p->siblings[fork]);
		t->versions[fork] = version;
		version = next;
		load_version(m, version, fork + 1, t);
	}
	return version;
}

void keymap_store_prove(struct fsm *m, const uint8_t path[SHA256_LEN], uint64_t version,
			struct keymap_proof *p)
{
	struct trail t;

	search(m, path, version, &t);
	*p = t.proof;
}

/* Moves another label's leaf down to where the paths diverge, and makes it the last sibling. */
static void push_down(struct trail *t, uint64_t version, unsigned fork)
{
	for (; t->proof.n < fork; t->proof.n++) {
		memset(t->proof.siblings[t->proof.n], 0, SHA256_LEN);
		t->versions[t->proof.n] = 0;
	}
	keymap_leaf_hash(&t->proof.leaf, t->proof.siblings[fork]);
	t->versions[t->proof.n++] = version;
}

void keymap_store_set(struct fsm *m, uint64_t version, const struct keymap_leaf *leaf,
		      tlog_hash root)
{
	struct stored_sibling sibling;
	struct trail t;
	uint64_t found = search(m, leaf->path, version - 1, &t);
	uint8_t *row;

	if (t.proof.has_leaf &&
	    keymap_common_bits(t.proof.leaf.path, leaf->path) < KEYMAP_DEPTH_MAX)
		push_down(&t, found, keymap_common_bits(t.proof.leaf.path, leaf->path));
	t.proof.has_leaf = true;
	t.proof.leaf = *leaf;
	keymap_subtree(&t.proof, leaf->path, 0, root);
	row = row_put_id(m->store, T_KEYMAP, version,
			 (uint32_t)(sizeof *leaf + t.proof.n * sizeof sibling));
	row = mempcpy(row, leaf, sizeof *leaf);
	for (unsigned i = 0; i < t.proof.n; i++) {
		memcpy(sibling.hash, t.proof.siblings[i], SHA256_LEN);
		sibling.version = t.versions[i];
		row = mempcpy(row, &sibling, sizeof sibling);
	}
}
