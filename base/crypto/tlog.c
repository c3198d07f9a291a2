/* Generates and verifies Merkle inclusion and consistency proofs (RFC 9162, section 2.1). */
#include "base/crypto/tlog.h"
#include "base/assert.h"

#include <string.h>

void tlog_leaf(const void *p, size_t n, tlog_hash out)
{
	static const uint8_t leaf = 0;
	const struct hash_part parts[] = { { &leaf, 1 }, { p, n } };

	sha256_parts(parts, 2, out);
}

void tlog_node(const tlog_hash left, const tlog_hash right, tlog_hash out)
{
	static const uint8_t node = 1;
	const struct hash_part parts[] = { { &node, 1 },
					   { left, SHA256_LEN },
					   { right, SHA256_LEN } };

	sha256_parts(parts, 3, out);
}

/* ---- Generating proofs ------------------------------------------------------------------- */

/* Returns the largest power of two below n, which must be greater than 1. */
static uint64_t split_point(uint64_t n)
{
	return 1ull << (63 - __builtin_clzll(n - 1));
}

/* Computes MTH(D[lo:hi]). Left subtrees are always perfect and are read directly, so the
 * recursion follows only the right edge. */
static void subtree_hash(uint64_t lo, uint64_t hi, tlog_read *read, void *arg, tlog_hash out)
{
	uint64_t n = hi - lo, k;
	tlog_hash left, right;

	if ((n & (n - 1)) == 0) {
		unsigned level = (unsigned)__builtin_ctzll(n);

		read(arg, level, lo >> level, out);
		return;
	}
	k = split_point(n);
	subtree_hash(lo, lo + k, read, arg, left);
	subtree_hash(lo + k, hi, read, arg, right);
	tlog_node(left, right, out);
}

void tlog_root(uint64_t size, tlog_read *read, void *arg, tlog_hash out)
{
	AN(size && size <= TLOG_SIZE_MAX);
	subtree_hash(0, size, read, arg, out);
}

/* Proofs are computed from the root down, but the RFC lists them from the leaf up. */
static void reverse_proof(tlog_hash *proof, unsigned n)
{
	tlog_hash t;
	unsigned i;

	for (i = 0; i < n / 2; i++) {
		memcpy(t, proof[i], sizeof t);
		memcpy(proof[i], proof[n - 1 - i], sizeof t);
		memcpy(proof[n - 1 - i], t, sizeof t);
	}
}

unsigned tlog_prove_inclusion(uint64_t index, uint64_t size, tlog_read *read, void *arg,
			      tlog_hash *proof)
{
	uint64_t lo = 0, hi = size;
	unsigned n = 0;

	AN(index < size && size <= TLOG_SIZE_MAX);
	while (hi - lo > 1) {
		uint64_t k = split_point(hi - lo);

		if (index - lo < k) {
			subtree_hash(lo + k, hi, read, arg, proof[n++]);
			hi = lo + k;
		} else {
			subtree_hash(lo, lo + k, read, arg, proof[n++]);
			lo += k;
		}
	}
	reverse_proof(proof, n);
	return n;
}

unsigned tlog_prove_consistency(uint64_t from, uint64_t size, tlog_read *read, void *arg,
				tlog_hash *proof)
{
	uint64_t lo = 0, hi = size;
	unsigned n = 0;

	AN(from && from <= size && size <= TLOG_SIZE_MAX);
	while (from != hi) {
		uint64_t k = split_point(hi - lo);

		if (from - lo <= k) {
			subtree_hash(lo + k, hi, read, arg, proof[n++]);
			hi = lo + k;
		} else {
			subtree_hash(lo, lo + k, read, arg, proof[n++]);
			lo += k;
		}
	}
	/* If lo is 0, this subtree is the old tree, whose root the verifier already has. */
	if (lo)
		subtree_hash(lo, hi, read, arg, proof[n++]);
	reverse_proof(proof, n);
	return n;
}

struct range_prover {
	uint64_t first, end;
	tlog_read *read;
	void *arg;
	tlog_hash *proof;
	unsigned n;
};

static void prove_range(struct range_prover *p, uint64_t lo, uint64_t hi)
{
	if (hi <= p->first || lo >= p->end) {
		subtree_hash(lo, hi, p->read, p->arg, p->proof[p->n++]);
	} else if (lo < p->first || hi > p->end) {
		prove_range(p, lo, lo + split_point(hi - lo));
		prove_range(p, lo + split_point(hi - lo), hi);
	}
}

unsigned tlog_prove_range(uint64_t first, uint64_t end, uint64_t size, tlog_read *read, void *arg,
			  tlog_hash *proof)
{
	struct range_prover p = { first, end, read, arg, proof, 0 };

	AN(first < end && end <= size && size <= TLOG_SIZE_MAX);
	prove_range(&p, 0, size);
	return p.n;
}

/* ---- Verifying proofs -------------------------------------------------------------------- */

/* The index of the current node and of the last node on its level (fn and sn in the RFC). */
struct tree_position {
	uint64_t index, last;
};

static void move_to_parent(struct tree_position *c)
{
	c->index >>= 1;
	c->last >>= 1;
}

/* Returns true if the next proof hash is a left sibling. On the right edge of the tree, first
 * skips the levels at which the node has no sibling. */
static bool next_sibling_is_left(struct tree_position *c)
{
	if (!(c->index & 1) && c->index != c->last)
		return false;
	while (c->index && !(c->index & 1))
		move_to_parent(c);
	return true;
}

/* RFC 9162 2.1.3.2 */
bool tlog_verify_inclusion(const tlog_hash leaf, uint64_t index, uint64_t size,
			   const tlog_hash root, const tlog_hash *proof, unsigned n)
{
	struct tree_position c = { index, size - 1 };
	tlog_hash r;
	unsigned i;

	if (index >= size || size > TLOG_SIZE_MAX)
		return false;
	memcpy(r, leaf, sizeof r);
	for (i = 0; i < n; i++) {
		if (c.last == 0)
			return false;
		if (next_sibling_is_left(&c))
			tlog_node(proof[i], r, r);
		else
			tlog_node(r, proof[i], r);
		move_to_parent(&c);
	}
	return c.last == 0 && memcmp(r, root, sizeof r) == 0;
}

/* RFC 9162 2.1.4.2 */
bool tlog_verify_consistency(uint64_t from, const tlog_hash from_root, uint64_t size,
			     const tlog_hash root, const tlog_hash *proof, unsigned n)
{
	struct tree_position c = { from - 1, size - 1 };
	tlog_hash old_hash, new_hash;
	unsigned i = 0;

	if (from > size || size > TLOG_SIZE_MAX)
		return false;
	if (from == 0)
		return n == 0;
	if (from == size)
		return n == 0 && memcmp(from_root, root, SHA256_LEN) == 0;
	if (n == 0)
		return false;
	while (c.index & 1)
		move_to_parent(&c);
	/* At index 0 the old tree is perfect, and the proof omits its root. */
	memcpy(old_hash, c.index ? proof[i++] : from_root, sizeof old_hash);
	memcpy(new_hash, old_hash, sizeof new_hash);
	for (; i < n; i++) {
		if (c.last == 0)
			return false;
		if (next_sibling_is_left(&c)) {
			tlog_node(proof[i], old_hash, old_hash);
			tlog_node(proof[i], new_hash, new_hash);
		} else {
			tlog_node(new_hash, proof[i], new_hash);
		}
		move_to_parent(&c);
	}
	return c.last == 0 && memcmp(old_hash, from_root, sizeof old_hash) == 0 &&
	       memcmp(new_hash, root, sizeof new_hash) == 0;
}

struct range_verifier {
	const tlog_hash *leaves, *proof;
	uint64_t first, end;
	unsigned left; /* Unused hashes in `proof`. */
};

/* Computes MTH(D[lo:hi]). Returns false if the proof is too short. */
static bool hash_range(struct range_verifier *v, uint64_t lo, uint64_t hi, tlog_hash out)
{
	tlog_hash right;

	if (hi <= v->first || lo >= v->end) {
		if (!v->left)
			return false;
		memcpy(out, *v->proof++, SHA256_LEN);
		v->left--;
	} else if (hi - lo == 1) {
		memcpy(out, v->leaves[lo - v->first], SHA256_LEN);
	} else {
		uint64_t middle = lo + split_point(hi - lo);

		if (!hash_range(v, lo, middle, out) || !hash_range(v, middle, hi, right))
			return false;
		tlog_node(out, right, out);
	}
	return true;
}

bool tlog_verify_range(const tlog_hash *leaves, uint64_t first, uint64_t count, uint64_t size,
		       const tlog_hash root, const tlog_hash *proof, unsigned n)
{
	struct range_verifier v = { leaves, proof, first, first + count, n };
	tlog_hash computed;

	return size <= TLOG_SIZE_MAX && first < size && count && count <= size - first &&
	       hash_range(&v, 0, size, computed) && !v.left && !memcmp(computed, root, SHA256_LEN);
}
