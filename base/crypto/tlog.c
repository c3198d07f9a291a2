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

/* ---- who keeps the tree -------------------------------------------------------------- */

/* The largest power of two below n; n > 1. */
static uint64_t split(uint64_t n)
{
	return 1ull << (63 - __builtin_clzll(n - 1));
}

/* Leaves [lo, hi), a subtree of the RFC's recursion: perfect, or split as a whole tree is.
 * Its left parts are perfect, so the depth is that of the right edge. */
static void range(uint64_t lo, uint64_t hi, tlog_read *read, void *arg, tlog_hash out)
{
	uint64_t n = hi - lo, k;
	tlog_hash left, right;

	if ((n & (n - 1)) == 0) {
		unsigned level = (unsigned)__builtin_ctzll(n);

		read(arg, level, lo >> level, out);
		return;
	}
	k = split(n);
	range(lo, lo + k, read, arg, left);
	range(lo + k, hi, read, arg, right);
	tlog_node(left, right, out);
}

void tlog_root(uint64_t size, tlog_read *read, void *arg, tlog_hash out)
{
	AN(size && size <= TLOG_SIZE_MAX);
	range(0, size, read, arg, out);
}

/* Proofs are found from the root down and told from the leaf up. */
static void turn(tlog_hash *proof, unsigned n)
{
	tlog_hash t;
	unsigned i;

	for (i = 0; i < n / 2; i++) {
		memcpy(t, proof[i], sizeof t);
		memcpy(proof[i], proof[n - 1 - i], sizeof t);
		memcpy(proof[n - 1 - i], t, sizeof t);
	}
}

unsigned tlog_prove_included(uint64_t index, uint64_t size, tlog_read *read, void *arg,
			     tlog_hash *proof)
{
	uint64_t lo = 0, hi = size;
	unsigned n = 0;

	AN(index < size && size <= TLOG_SIZE_MAX);
	while (hi - lo > 1) {
		uint64_t k = split(hi - lo);

		if (index - lo < k) {
			range(lo + k, hi, read, arg, proof[n++]);
			hi = lo + k;
		} else {
			range(lo, lo + k, read, arg, proof[n++]);
			lo += k;
		}
	}
	turn(proof, n);
	return n;
}

unsigned tlog_prove_extends(uint64_t from, uint64_t size, tlog_read *read, void *arg,
			    tlog_hash *proof)
{
	uint64_t lo = 0, hi = size;
	unsigned n = 0;

	AN(from && from <= size && size <= TLOG_SIZE_MAX);
	while (from != hi) {
		uint64_t k = split(hi - lo);

		if (from - lo <= k) {
			range(lo + k, hi, read, arg, proof[n++]);
			hi = lo + k;
		} else {
			range(lo, lo + k, read, arg, proof[n++]);
			lo += k;
		}
	}
	/* Where the old tree is a subtree of the new one its root is known. */
	if (lo)
		range(lo, hi, read, arg, proof[n++]);
	turn(proof, n);
	return n;
}

/* ---- who checks ------------------------------------------------------------------------ */

/* A place on the way up: the node and the last one of its level. */
struct climb {
	uint64_t at, last;
};

static void up(struct climb *c)
{
	c->at >>= 1;
	c->last >>= 1;
}

/* Is the next hash the left neighbour?  Where the right edge has none on a level, the
 * levels are passed over. */
static bool from_left(struct climb *c)
{
	if (!(c->at & 1) && c->at != c->last)
		return false;
	while (c->at && !(c->at & 1))
		up(c);
	return true;
}

/* RFC 9162 2.1.3.2 */
bool tlog_included(const tlog_hash leaf, uint64_t index, uint64_t size, const tlog_hash root,
		   const tlog_hash *proof, unsigned n)
{
	struct climb c = { index, size - 1 };
	tlog_hash r;
	unsigned i;

	if (index >= size || size > TLOG_SIZE_MAX)
		return false;
	memcpy(r, leaf, sizeof r);
	for (i = 0; i < n; i++) {
		if (c.last == 0)
			return false;
		if (from_left(&c))
			tlog_node(proof[i], r, r);
		else
			tlog_node(r, proof[i], r);
		up(&c);
	}
	return c.last == 0 && memcmp(r, root, sizeof r) == 0;
}

/* RFC 9162 2.1.4.2 */
bool tlog_extends(uint64_t from, const tlog_hash from_root, uint64_t size, const tlog_hash root,
		  const tlog_hash *proof, unsigned n)
{
	struct climb c = { from - 1, size - 1 };
	tlog_hash old, now;
	unsigned i = 0;

	if (from > size || size > TLOG_SIZE_MAX)
		return false;
	if (from == 0)
		return n == 0;
	if (from == size)
		return n == 0 && memcmp(from_root, root, SHA256_LEN) == 0;
	if (n == 0)
		return false;
	while (c.at & 1)
		up(&c);
	/* at 0: the old tree is perfect, and is its own first hash. */
	memcpy(old, c.at ? proof[i++] : from_root, sizeof old);
	memcpy(now, old, sizeof now);
	for (; i < n; i++) {
		if (c.last == 0)
			return false;
		if (from_left(&c)) {
			tlog_node(proof[i], old, old);
			tlog_node(proof[i], now, now);
		} else {
			tlog_node(now, proof[i], now);
		}
		up(&c);
	}
	return c.last == 0 && memcmp(old, from_root, sizeof old) == 0 &&
	       memcmp(now, root, sizeof now) == 0;
}
