/* Tests the Ed25519 wrapper: the key vectors of RFC 8032, domain separation by label, and strict
 * verification of keys and signatures. */
#include "base/crypto/sign.h"

#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static void unhex(uint8_t *out, size_t n, const char *hex)
{
	size_t got;

	assert_int_equal(sodium_hex2bin(out, n, hex, strlen(hex), NULL, &got, NULL), 0);
	assert_int_equal(got, n);
}

static void test_public_keys_match_rfc8032(void **state)
{
	/* Seeds and public keys of TEST 1 and TEST SHA(abc) in RFC 8032, section 7.1. The RFC's
	 * signatures are not used; signing a 32-byte key is checked by verifying the result. */
	static const char *const
		seeds[] = { "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
			    "833fe62409237b9d62ec77587520911e9a759cec1d19755b7da901b96dca3d42" },
		*const publics[] = {
			"d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
			"ec172b93ad5e563bf4932c70e1245034c35467ef2efd4d64ebf819683467e2bf"
		};
	uint8_t seed[32], public[32], sig[64];
	struct sign_key k;
	int i;

	(void)state;
	for (i = 0; i < 2; i++) {
		unhex(seed, 32, seeds[i]);
		unhex(public, 32, publics[i]);
		sign_key_from_seed(&k, seed);
		assert_memory_equal(k.public, public, 32);
		assert_true(sign_public_key_valid(public));
		sign_key32(sig, seed, &k);
		assert_true(sign_verify_key32(sig, seed, public));
	}
	sign_key_wipe(&k);
	assert_true(sodium_is_zero((uint8_t *)&k, sizeof k));
}

static void test_signature_is_bound_to_key_label_and_body(void **state)
{
	static const char body[] = "the very same body, and more than 32 bytes of it";
	struct sign_key a, b;
	struct rand r;
	uint8_t sig[64], msg[100];
	size_t n;
	int i;

	(void)state;
	rand_seeded(&r, 1);
	sign_key_generate(&a, &r);
	sign_key_generate(&b, &r);
	assert_memory_not_equal(a.public, b.public, 32);
	sign_message(sig, SIGN_DEVICE, body, sizeof body, &a);
	assert_true(sign_verify(sig, SIGN_DEVICE, body, sizeof body, a.public));
	assert_false(sign_verify(sig, SIGN_DEVICE, body, sizeof body, b.public));
	assert_false(sign_verify(sig, SIGN_DEVICE, body, sizeof body - 1, a.public));
	assert_false(sign_verify(sig, SIGN_DEVICE_LIST, body, sizeof body, a.public));
	for (i = 0; i < 64 * 8; i++) {
		sig[i / 8] ^= (uint8_t)(1 << i % 8);
		assert_false(sign_verify(sig, SIGN_DEVICE, body, sizeof body, a.public));
		sig[i / 8] ^= (uint8_t)(1 << i % 8);
	}
	/* Plain Ed25519 verifies the signature over the label, a zero byte and the body. */
	n = sizeof SIGN_DEVICE;
	memcpy(msg, SIGN_DEVICE, n);
	memcpy(msg + n, body, sizeof body);
	assert_int_equal(crypto_sign_verify_detached(sig, msg, n + sizeof body, a.public), 0);

	/* A signature over a bare 32-byte key (suite 1) must not verify as a labeled message. */
	memcpy(msg, SIGN_DEVICE, n);
	memset(msg + n, 7, 32 - n);
	sign_key32(sig, msg, &a);
	assert_true(sign_verify_key32(sig, msg, a.public));
	assert_false(sign_verify(sig, SIGN_DEVICE, msg + n, 32 - n, a.public));
}

/* The order L of the Ed25519 base point, little-endian. */
static const uint8_t order[32] = { 0xed, 0xd3, 0xf5, 0x5c, 0x1a, 0x63, 0x12, 0x58, 0xd6, 0x9c, 0xf7,
				   0xa2, 0xde, 0xf9, 0xde, 0x14, 0,    0,    0,	   0,	 0,    0,
				   0,	 0,    0,    0,	   0,	 0,    0,    0,	   0,	 0x10 };

static void test_weak_keys_and_malleable_signatures_are_rejected(void **state)
{
	/* Points of order 1, 2, 4 and 8, then non-canonical encodings: y = p, y = p + 1, x = -0. */
	static const char *const bad[] = {
		"0100000000000000000000000000000000000000000000000000000000000000",
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"0000000000000000000000000000000000000000000000000000000000000000",
		"0000000000000000000000000000000000000000000000000000000000000080",
		"26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
		"c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"0100000000000000000000000000000000000000000000000000000000000080",
	};
	uint8_t key[32], sig[64] = { 1 }, torsion[32], mixed[32];
	struct sign_key k;
	struct rand r;
	unsigned carry = 0, i;

	(void)state;
	rand_seeded(&r, 2);
	sign_key_generate(&k, &r);
	/* The signature has R = identity and S = 0. It is valid for every message if the verifier
	 * accepts a key of order 1. */
	for (i = 0; i < sizeof bad / sizeof *bad; i++) {
		unhex(key, 32, bad[i]);
		assert_false(sign_public_key_valid(key));
		assert_false(sign_verify(sig, SIGN_DEVICE, "any", 3, key));
		assert_false(sign_verify(sig, SIGN_DEVICE, "other", 5, key));
	}
	/* Malleability: S + L is congruent to S, but must be rejected. */
	sign_message(sig, SIGN_DEVICE, "abc", 3, &k);
	assert_true(sign_verify(sig, SIGN_DEVICE, "abc", 3, k.public));
	for (i = 0; i < 32; i++) {
		carry += (unsigned)sig[32 + i] + order[i];
		sig[32 + i] = (uint8_t)carry;
		carry >>= 8;
	}
	assert_false(sign_verify(sig, SIGN_DEVICE, "abc", 3, k.public));
	/* A valid key plus a point of order 8 cannot be converted to X25519. */
	unhex(torsion, 32, bad[4]);
	assert_int_equal(crypto_core_ed25519_add(mixed, k.public, torsion), 0);
	assert_int_not_equal(crypto_sign_ed25519_pk_to_curve25519(key, mixed), 0);
	assert_false(sign_public_key_valid(mixed));
	assert_true(sign_public_key_valid(k.public));
}

static void test_integers_are_serialized_big_endian(void **state)
{
	struct buf b = BUF_INIT;

	(void)state;
	sign_u32(&b, 0x01020304);
	sign_u64(&b, 0x05060708090a0b0c);
	assert_int_equal(b.len, 12);
	assert_memory_equal(b.data, "\1\2\3\4\5\6\7\10\11\12\13\14", 12);
	buf_release(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_public_keys_match_rfc8032),
		cmocka_unit_test(test_signature_is_bound_to_key_label_and_body),
		cmocka_unit_test(test_weak_keys_and_malleable_signatures_are_rejected),
		cmocka_unit_test(test_integers_are_serialized_big_endian),
	};
	return cmocka_run_group_tests(tests, NULL, NULL);
}
