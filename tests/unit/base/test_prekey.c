/* Tests prekey uploads and bundles: their golden encoding, the rejection of invalid keys, and the
 * detection of keys that a malicious server has substituted. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/proto/prekey.h"
#include "tests/lib/golden.h"

#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/e2ee/prekey.json"

/* Derives a key from a seed of 32 bytes with the value k. */
static struct sign_key test_key(unsigned k)
{
	struct sign_key s;
	uint8_t seed[32];

	memset(seed, (int)k, sizeof seed);
	sign_key_from_seed(&s, seed);
	return s;
}

static void dh_key(uint8_t out[32], unsigned k)
{
	uint8_t secret[32];

	memset(secret, (int)k, sizeof secret);
	assert_int_equal(crypto_scalarmult_base(out, secret), 0);
}

/* Each prekey is derived from its ID, so the golden file needs to record only the IDs. */
static struct prekey_signed make_signed_prekey(uint8_t suite, uint32_t id,
					       const struct sign_key *ik)
{
	struct prekey_signed k = { .suite = suite, .id = id };

	dh_key(k.key, id);
	prekey_signed_sign(&k, ik);
	return k;
}

static struct prekey_one_time make_one_time_prekey(uint32_t id)
{
	struct prekey_one_time k = { .id = id };

	dh_key(k.key, id);
	return k;
}

static struct prekey_kem make_kem_prekey(uint8_t kind, uint32_t id, const struct sign_key *ik)
{
	struct prekey_kem k = { .kind = kind, .id = id };
	uint8_t seed[64], secret[crypto_kem_mlkem768_SECRETKEYBYTES];

	memset(seed, (int)id, sizeof seed);
	assert_int_equal(crypto_kem_mlkem768_seed_keypair(k.key, secret, seed), 0);
	prekey_kem_sign(&k, ik);
	return k;
}

static struct prekey_bundle make_bundle(uint8_t suite, bool one, uint8_t kind)
{
	struct sign_key ik = test_key(1);
	struct prekey_bundle b = { .device = 3,
				   .list_epoch = 7,
				   .has_one_time = one,
				   .has_kem = kind,
				   .signed_key = make_signed_prekey(suite, 21, &ik) };

	memcpy(b.identity, ik.public, 32);
	if (one)
		b.one_time = make_one_time_prekey(31);
	if (kind)
		b.kem = make_kem_prekey(kind, 41, &ik);
	return b;
}

static struct prekeys *make_upload(void)
{
	struct prekeys *k = xcalloc(1, sizeof *k);
	struct sign_key ik = test_key(1);

	k->n_signed = 2;
	k->signed_keys[0] = make_signed_prekey(1, 21, &ik);
	k->signed_keys[1] = make_signed_prekey(2, 22, &ik);
	k->n_kem = 3;
	k->kem[0] = make_kem_prekey(PREKEY_ONE_TIME, 41, &ik);
	k->kem[1] = make_kem_prekey(PREKEY_ONE_TIME, 42, &ik);
	k->kem[2] = make_kem_prekey(PREKEY_LAST_RESORT, 5, &ik);
	k->n_one_time = 2;
	k->one_time[0] = make_one_time_prekey(31);
	k->one_time[1] = make_one_time_prekey(32);
	return k;
}

/* ---- golden bytes ---------------------------------------------------------------- */

/* Checks that the bundle round-trips and fails to decode when truncated. Returns its entry for
 * the golden file. */
static json_t *bundle_to_json(const struct prekey_bundle *b)
{
	struct prekey_bundle *got = xmalloc(sizeof *got);
	struct buf out = BUF_INIT, reencoded = BUF_INIT;
	struct err e = { 0 };
	json_t *v;
	size_t i;

	prekey_bundle_encode(&out, b);
	assert_true(out.len <= PREKEY_BUNDLE_BYTES_MAX);
	assert_int_equal(prekey_bundle_decode(got, out.data, out.len, &e), 0);
	prekey_bundle_encode(&reencoded, got);
	assert_int_equal(reencoded.len, out.len);
	assert_memory_equal(reencoded.data, out.data, out.len);
	for (i = 0; i < out.len; i++)
		assert_int_equal(prekey_bundle_decode(got, out.data, i, &e), ERR_FORMAT);
	v = json_pack("{s:i,s:i,s:i,s:i,s:i,s:i,s:i,s:o}", "device", (int)b->device, "list",
		      (int)b->list_epoch, "suite", b->signed_key.suite, "signed",
		      (int)b->signed_key.id, "one_time", (int)b->one_time.id, "kem", (int)b->kem.id,
		      "kem_kind", b->kem.kind, "bytes", golden_hex(out.data, out.len));
	buf_release(&out);
	buf_release(&reencoded);
	free(got);
	return v;
}

static void test_encoding_matches_golden_file(void **state)
{
	struct prekey_bundle b[] = { make_bundle(1, true, 0), make_bundle(2, true, PREKEY_ONE_TIME),
				     make_bundle(2, false, PREKEY_LAST_RESORT) };
	struct prekeys *k = make_upload();
	json_t *bundles = json_array(), *o;
	struct buf out = BUF_INIT;
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++)
		json_array_append_new(bundles, bundle_to_json(&b[i]));
	prekeys_encode(&out, k);
	o = json_pack("{s:s,s:i,s:o,s:{s:[[ii][ii]],s:[[ii][ii][ii]],s:[ii],s:o}}", "about",
		      "Prekeys (docs/protocol.md). IK is made from 32 bytes of the number "
		      "`identity_seed`; X25519 secrets are 32 and ML-KEM seeds 64 bytes of "
		      "the key's id. id 0: there is none. In `published`, signed is "
		      "[suite, id], kem [kind, id].",
		      "identity_seed", 1, "bundles", bundles, "published", "signed", 1, 21, 2, 22,
		      "kem", 1, 41, 1, 42, 2, 5, "one_time", 31, 32, "bytes",
		      golden_hex(out.data, out.len));
	assert_true(golden_matches(GOLDEN, o));
	buf_release(&out);
	free(k);
}

/* ---- prekey uploads --------------------------------------------------------------- */

/* Encodes `k` and returns the result of decoding and verifying it. */
static int decode_and_verify(const struct prekeys *k)
{
	struct prekeys *got = xmalloc(sizeof *got);
	struct sign_key ik = test_key(1);
	struct buf out = BUF_INIT, reencoded = BUF_INIT;
	struct err e = { 0 };
	int rv;

	prekeys_encode(&out, k);
	assert_true(out.len <= PREKEYS_BYTES_MAX);
	rv = prekeys_decode(got, out.data, out.len, &e);
	if (rv == 0) {
		prekeys_encode(&reencoded, got);
		assert_int_equal(reencoded.len, out.len);
		assert_memory_equal(reencoded.data, out.data, out.len);
		rv = prekeys_verify(got, ik.public, &e);
	} else {
		assert_int_equal(got->n_one_time + got->n_kem + got->n_signed, 0);
	}
	assert_true(rv == 0 || e.msg[0]);
	buf_release(&out);
	buf_release(&reencoded);
	free(got);
	return rv;
}

static void test_invalid_uploads_are_rejected(void **state)
{
	struct prekeys *good = make_upload(), *x = xcalloc(1, sizeof *x);
	struct sign_key other = test_key(2);

	(void)state;
	assert_int_equal(decode_and_verify(x), 0); /* an empty upload is valid */
#define EXPECT_RESULT(want, ...)                              \
	do {                                                  \
		memcpy(x, good, sizeof *x);                   \
		__VA_ARGS__;                                  \
		assert_int_equal(decode_and_verify(x), want); \
	} while (0)
	EXPECT_RESULT(0, (void)0);
	EXPECT_RESULT(ERR_FORMAT, x->signed_keys[1] = x->signed_keys[0]);
	EXPECT_RESULT(ERR_FORMAT, x->signed_keys[0].suite = 3);
	EXPECT_RESULT(ERR_FORMAT, x->signed_keys[0].id = 0);
	EXPECT_RESULT(ERR_FORMAT, x->one_time[0].id = 0);
	EXPECT_RESULT(ERR_FORMAT, x->one_time[1].id = 31);
	EXPECT_RESULT(ERR_FORMAT, x->one_time[1].id = 30);
	EXPECT_RESULT(ERR_FORMAT, memset(x->one_time[1].key, 0, 32));
	EXPECT_RESULT(ERR_FORMAT, x->kem[1].id = 41);
	EXPECT_RESULT(ERR_FORMAT, x->kem[0].kind = PREKEY_LAST_RESORT);
	EXPECT_RESULT(ERR_FORMAT, x->kem[1].kind = PREKEY_LAST_RESORT); /* two last-resort keys */
	EXPECT_RESULT(ERR_FORMAT, x->kem[2].kind = 3);
	EXPECT_RESULT(ERR_FORMAT, x->kem[2].key[0] = 0xff; x->kem[2].key[1] |= 0x0f);
	/* Signatures made for a different ID, kind or suite, or by a different identity key. */
	EXPECT_RESULT(ERR_SIGNATURE, x->kem[0].id--);
	EXPECT_RESULT(ERR_SIGNATURE, x->kem[1].kind = 2; x->n_kem = 2);
	EXPECT_RESULT(ERR_SIGNATURE, x->signed_keys[1].id++);
	EXPECT_RESULT(ERR_SIGNATURE, x->signed_keys[0].suite = 2; x->n_signed = 1);
	EXPECT_RESULT(ERR_SIGNATURE, x->signed_keys[1].suite = 1;
		      x->signed_keys[0] = x->signed_keys[1]; x->n_signed = 1);
	EXPECT_RESULT(ERR_SIGNATURE, prekey_signed_sign(&x->signed_keys[0], &other));
	EXPECT_RESULT(ERR_SIGNATURE, prekey_kem_sign(&x->kem[2], &other));
#undef EXPECT_RESULT
	free(good);
	free(x);
}

static void test_upload_key_counts_are_limited(void **state)
{
	struct prekeys *k = xcalloc(1, sizeof *k);
	uint8_t three[] = { 3, 0, 0 }, kem[] = { 0, 22, 0 }, one[] = { 0, 0, 101 };
	struct sign_key ik = test_key(1);
	unsigned i;

	(void)state;
	assert_int_equal(prekeys_decode(k, three, 3, NULL), ERR_FORMAT);
	assert_int_equal(prekeys_decode(k, kem, 3, NULL), ERR_FORMAT);
	assert_int_equal(prekeys_decode(k, one, 3, NULL), ERR_FORMAT);
	k->n_one_time = PREKEYS_ONE_TIME_MAX;
	k->n_kem = PREKEYS_KEM_MAX;
	for (i = 0; i < PREKEYS_ONE_TIME_MAX; i++)
		k->one_time[i] = make_one_time_prekey(i + 1);
	for (i = 0; i < PREKEYS_KEM_MAX; i++)
		k->kem[i] = make_kem_prekey(i == PREKEYS_KEM_MAX - 1 ? 2 : 1, i + 1, &ik);
	assert_int_equal(decode_and_verify(k), 0);
	free(k);
}

/* prekey_dh_key_ok() rejects the same low-order points as libsodium's X25519. It also rejects
 * non-canonical encodings, which libsodium accepts. */
static void test_weak_and_noncanonical_dh_keys_are_rejected(void **state)
{
	static const char *const order8[] = {
		"e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800",
		"5f9c95bca3508c24b1d0b1559c83ef5b04445cc4581c8e86d8224eddd09f1157"
	};
	uint8_t k[32], out[32], secret[32] = { 8 };
	unsigned low, top, i, rejected = 0;
	struct rand r;

	(void)state;
	for (low = 0; low < 256; low++) {
		for (top = 0; top < 2; top++) {
			memset(k, top ? 0xff : 0, 32);
			k[0] = (uint8_t)low;
			k[31] &= 0x7f;
			if (top && low >= 0xed) {
				assert_false(prekey_dh_key_ok(k));
				continue;
			}
			rejected += !prekey_dh_key_ok(k);
			assert_int_equal(prekey_dh_key_ok(k),
					 crypto_scalarmult(out, secret, k) == 0);
			k[31] |= 0x80;
			assert_false(prekey_dh_key_ok(k));
		}
	}
	assert_int_equal(rejected, 3);
	for (i = 0; i < 2; i++) {
		sodium_hex2bin(k, 32, order8[i], 64, NULL, NULL, NULL);
		assert_int_not_equal(crypto_scalarmult(out, secret, k), 0);
		assert_false(prekey_dh_key_ok(k));
		k[0] ^= 1;
		assert_true(prekey_dh_key_ok(k));
	}
	rand_seeded(&r, 1);
	for (i = 0; i < 1000; i++) {
		rand_fill(&r, k, 32);
		assert_int_equal(prekey_dh_key_ok(k), !(k[31] & 0x80));
	}
}

/* ---- bundles ---------------------------------------------------------------------- */

static void test_malformed_bundles_are_rejected(void **state)
{
	struct prekey_bundle good = make_bundle(2, true, PREKEY_ONE_TIME), x;
	struct prekey_bundle classic = make_bundle(1, true, 0);
	struct buf out = BUF_INIT;

	(void)state;
	/* Bundles with a missing or an unexpected field. */
#define EXPECT_MALFORMED(from, ...)                                                              \
	do {                                                                                     \
		x = from;                                                                        \
		__VA_ARGS__;                                                                     \
		buf_clear(&out);                                                                 \
		prekey_bundle_encode(&out, &x);                                                  \
		assert_int_equal(prekey_bundle_decode(&x, out.data, out.len, NULL), ERR_FORMAT); \
	} while (0)
	EXPECT_MALFORMED(good, x.has_kem = false);
	EXPECT_MALFORMED(good, x.device = 0);
	EXPECT_MALFORMED(good, x.list_epoch = 0);
	EXPECT_MALFORMED(classic, x.has_one_time = false);
	EXPECT_MALFORMED(classic, x.has_kem = true; x.kem = good.kem);
#undef EXPECT_MALFORMED
	buf_release(&out);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_encoding_matches_golden_file),
		cmocka_unit_test(test_invalid_uploads_are_rejected),
		cmocka_unit_test(test_upload_key_counts_are_limited),
		cmocka_unit_test(test_weak_and_noncanonical_dh_keys_are_rejected),
		cmocka_unit_test(test_malformed_bundles_are_rejected),
	};
	return cmocka_run_group_tests(tests, NULL, NULL);
}
