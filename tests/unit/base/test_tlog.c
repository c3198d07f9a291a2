/* Tests the Merkle tree of the transparency log. Roots and proofs are compared with the eight-leaf
 * vectors of Google's certificate-transparency project, and with a recursive reference
 * implementation for all trees of up to 70 leaves. */
#include "base/rand.h"
#include "base/crypto/tlog.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#define LEAVES 70

static tlog_hash leaves[LEAVES];

/* ---- reference implementation: MTH, PATH and SUBPROOF of RFC 9162, section 2.1 ---------- */

/* Returns the largest power of two that is smaller than n. */
static uint64_t split_point(uint64_t n)
{
	uint64_t k = 1;

	while (2 * k < n)
		k *= 2;
	return k;
}

static void mth(uint64_t lo, uint64_t hi, tlog_hash out)
{
	tlog_hash l, r;
	uint64_t k;

	if (hi - lo == 1) {
		memcpy(out, leaves[lo], SHA256_LEN);
		return;
	}
	k = split_point(hi - lo);
	mth(lo, lo + k, l);
	mth(lo + k, hi, r);
	tlog_node(l, r, out);
}

static unsigned path(uint64_t m, uint64_t lo, uint64_t hi, tlog_hash *out)
{
	uint64_t k = split_point(hi - lo);
	unsigned n;

	if (hi - lo == 1)
		return 0;
	if (m < k) {
		n = path(m, lo, lo + k, out);
		mth(lo + k, hi, out[n]);
	} else {
		n = path(m - k, lo + k, hi, out);
		mth(lo, lo + k, out[n]);
	}
	return n + 1;
}

static unsigned subproof(uint64_t m, uint64_t lo, uint64_t hi, bool known, tlog_hash *out)
{
	uint64_t k = split_point(hi - lo);
	unsigned n;

	if (m == hi - lo) {
		if (!known)
			mth(lo, hi, out[0]);
		return !known;
	}
	if (m <= k) {
		n = subproof(m, lo, lo + k, known, out);
		mth(lo + k, hi, out[n]);
	} else {
		n = subproof(m - k, lo + k, hi, false, out);
		mth(lo, lo + k, out[n]);
	}
	return n + 1;
}

static void read_leaf(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	(void)arg;
	mth(i << level, (i + 1) << level, out);
}

/* ---- published vectors ------------------------------------------------------------------- */

/* clang-format off */
static const char *const known_leaves[] = {
	"", "00", "10", "2021", "3031", "40414243", "5051525354555657",
	"606162636465666768696a6b6c6d6e6f",
};
/* clang-format on */
static const char *const known_roots[] = {
	"6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
	"fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
	"aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
	"d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
	"4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
	"76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
	"ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
	"5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
};
static const struct {
	unsigned index, size, n; /* index: zero-based leaf, or old size for a consistency proof */
	const char *hash[3];
} known_inclusion_proofs[] = {
	{ 0, 1, 0, { NULL } },
	{ 0, 8, 3, { "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7",
		     "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
		     "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4" } },
	{ 5, 8, 3, { "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b",
		     "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0",
		     "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7" } },
	{ 2, 3, 1, { "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125" } },
	{ 1, 5, 3, { "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
		     "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
		     "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b" } },
}, known_consistency_proofs[] = {
	{ 1, 1, 0, { NULL } },
	{ 1, 8, 3, { "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7",
		     "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
		     "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4" } },
	{ 6, 8, 3, { "0ebc5d3437fbe2db158b9f126a1d118e308181031d0a949f8dededebc558ef6a",
		     "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0",
		     "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7" } },
	{ 2, 5, 2, { "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
		     "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b" } },
};

static void assert_hash(const char *hex, const tlog_hash h)
{
	assert_true(hex_equals(h, SHA256_LEN, hex));
}

static void test_roots_and_proofs_match_published_vectors(void **state)
{
	tlog_hash root, proof[TLOG_PROOF_MAX];
	struct buf b = BUF_INIT;
	unsigned i, k, n;

	(void)state;
	for (i = 0; i < 8; i++) {
		buf_clear(&b);
		hex_put(&b, known_leaves[i]);
		tlog_leaf(b.data, b.len, leaves[i]);
		tlog_root(i + 1, read_leaf, NULL, root);
		assert_hash(known_roots[i], root);
	}
	buf_release(&b);
	for (i = 0; i < sizeof known_inclusion_proofs / sizeof *known_inclusion_proofs; i++) {
		n = tlog_prove_inclusion(known_inclusion_proofs[i].index,
					 known_inclusion_proofs[i].size, read_leaf, NULL, proof);
		assert_int_equal(n, known_inclusion_proofs[i].n);
		for (k = 0; k < n; k++)
			assert_hash(known_inclusion_proofs[i].hash[k], proof[k]);
	}
	for (i = 0; i < sizeof known_consistency_proofs / sizeof *known_consistency_proofs; i++) {
		n = tlog_prove_consistency(known_consistency_proofs[i].index,
					   known_consistency_proofs[i].size, read_leaf, NULL,
					   proof);
		assert_int_equal(n, known_consistency_proofs[i].n);
		for (k = 0; k < n; k++)
			assert_hash(known_consistency_proofs[i].hash[k], proof[k]);
	}
}

/* ---- all small trees ---------------------------------------------------------------------- */

static void generate_leaves(void)
{
	struct rand r;
	unsigned i;

	rand_seeded(&r, 9162);
	for (i = 0; i < LEAVES; i++)
		rand_fill(&r, leaves[i], SHA256_LEN);
}

static void test_inclusion_proofs_match_reference(void **state)
{
	tlog_hash root, want[TLOG_PROOF_MAX], proof[TLOG_PROOF_MAX];
	uint64_t size, i, other;

	(void)state;
	generate_leaves();
	for (size = 1; size <= LEAVES; size++) {
		mth(0, size, root);
		for (i = 0; i < size; i++) {
			unsigned n = tlog_prove_inclusion(i, size, read_leaf, NULL, proof);

			assert_int_equal(n, path(i, 0, size, want));
			assert_memory_equal(proof, want, n * sizeof *proof);
			assert_true(tlog_verify_inclusion(leaves[i], i, size, root, proof, n));
			/* The proof is valid only for this index and with this length. */
			for (other = 0; other < size; other++)
				assert_int_equal(tlog_verify_inclusion(leaves[i], other, size, root,
								       proof, n),
						 other == i);
			assert_false(tlog_verify_inclusion(leaves[i], i, size, root, proof, n + 1));
			if (n)
				assert_false(tlog_verify_inclusion(leaves[i], i, size, root, proof,
								   n - 1));
		}
		assert_false(tlog_verify_inclusion(leaves[0], size, size, root, proof, 0));
	}
}

static void test_consistency_proofs_match_reference(void **state)
{
	tlog_hash root, old, want[TLOG_PROOF_MAX], proof[TLOG_PROOF_MAX];
	uint64_t size, from;

	(void)state;
	generate_leaves();
	for (size = 1; size <= LEAVES; size++) {
		mth(0, size, root);
		for (from = 1; from <= size; from++) {
			unsigned n = tlog_prove_consistency(from, size, read_leaf, NULL, proof);

			mth(0, from, old);
			assert_int_equal(n, subproof(from, 0, size, true, want));
			assert_memory_equal(proof, want, n * sizeof *proof);
			assert_true(tlog_verify_consistency(from, old, size, root, proof, n));
			assert_false(
				tlog_verify_consistency(from, leaves[0], size, root, proof, n) &&
				from > 1);
			assert_false(tlog_verify_consistency(from, old, size, root, proof, n + 1));
			if (n)
				assert_false(tlog_verify_consistency(from, old, size, root, proof,
								     n - 1));
		}
		assert_true(tlog_verify_consistency(0, root, size, root, NULL, 0));
		assert_false(tlog_verify_consistency(size + 1, root, size, root, NULL, 0));
	}
}

static void test_any_bit_flip_invalidates_a_proof(void **state)
{
	tlog_hash root, old, proof[TLOG_PROOF_MAX];
	uint64_t size = 67, from = 38, i = 41;
	uint8_t *p = (uint8_t *)proof;
	unsigned n, bit;

	(void)state;
	generate_leaves();
	mth(0, size, root);
	mth(0, from, old);
	n = tlog_prove_inclusion(i, size, read_leaf, NULL, proof);
	for (bit = 0; bit < n * 256; bit++) {
		p[bit / 8] ^= (uint8_t)(1u << bit % 8);
		assert_false(tlog_verify_inclusion(leaves[i], i, size, root, proof, n));
		p[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_true(tlog_verify_inclusion(leaves[i], i, size, root, proof, n));
	n = tlog_prove_consistency(from, size, read_leaf, NULL, proof);
	for (bit = 0; bit < n * 256; bit++) {
		p[bit / 8] ^= (uint8_t)(1u << bit % 8);
		assert_false(tlog_verify_consistency(from, old, size, root, proof, n));
		p[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_true(tlog_verify_consistency(from, old, size, root, proof, n));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_roots_and_proofs_match_published_vectors),
		cmocka_unit_test(test_inclusion_proofs_match_reference),
		cmocka_unit_test(test_consistency_proofs_match_reference),
		cmocka_unit_test(test_any_bit_flip_invalidates_a_proof),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
