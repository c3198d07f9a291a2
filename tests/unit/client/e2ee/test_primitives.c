/* Tests the cryptographic primitives against the vectors in their RFCs, and the input validation
 * that the wrappers add. The Wycheproof vectors are in test_wycheproof.c. */
#include "base/assert.h"
#include "base/err.h"
#include "base/crypto/sign.h"
#include "client/e2ee/primitives.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* RFC 7748 5.2 and 6.1 */
static void test_x25519_rfc_vectors(void **state)
{
	static const char *alice[] = {
		"77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a",
		"8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a"
	};
	static const char *bob[] = {
		"5dab087e624a8a4b79e17f8b83800ee66f3bb1292618b6fd1c2f8b27ff88e0eb",
		"de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f"
	};
	static const char shared[] =
		"4a5d9d5ba4ce2de1728e3bf480350f25e07e21c947d19e3376f09b3c1e161742";
	uint8_t k[32], u[32], out[32];
	int i;

	(void)state;
	hex_read(k, 32,
		 "a546e36bf0527c9d3b16154b82465edd"
		 "62144c0ac1fc5a18506a2244ba449ac4");
	hex_read(u, 32,
		 "e6db6867583030db3594c1a424b15f7c"
		 "726624ec26b3353b10a903a6d0ab1c4c");
	assert_int_equal(prim_dh(out, k, u), 0);
	assert_true(hex_equals(out, 32,
			       "c3da55379de9c6908e94ea4df28d084f"
			       "32eccf03491c71f754b4075577a28552"));

	/* The second vector's u has the top bit set. The RFC masks that bit, but prim_dh() rejects
	 * non-canonical keys. */
	hex_read(k, 32,
		 "4b66e9d4d1b4673c5ad22691957d6af5"
		 "c11b6421e0ea01d42ca4169e7918ba0d");
	hex_read(u, 32,
		 "e5210f12786811d3f4b7959d0538ae2c"
		 "31dbe7106fc03c3efc4cd549c715a493");
	assert_int_equal(prim_dh(out, k, u), ERR_INVALID);
	u[31] &= 0x7f;
	assert_int_equal(prim_dh(out, k, u), 0);
	assert_true(hex_equals(out, 32,
			       "95cbde9476e8907d7aade45cb4b873f8"
			       "8b595a68799fa152e6f8f7647aac7957"));

	memset(k, 0, 32);
	k[0] = 9;
	memcpy(u, k, 32);
	for (i = 1; i <= 1000; i++) {
		assert_int_equal(prim_dh(out, k, u), 0);
		memcpy(u, k, 32);
		memcpy(k, out, 32);
		if (i == 1)
			assert_true(hex_equals(k, 32,
					       "422c8e7a6227d7bca1350b3e2bb7279f"
					       "7897b87bb6854b783c60e80311ae3079"));
	}
	assert_true(hex_equals(k, 32,
			       "684cf59ba83309552800ef566f2f4d3c"
			       "1c3887c49360e3875f2eb94d99532c51"));

	hex_read(k, 32, alice[0]);
	prim_dh_public(u, k);
	assert_true(hex_equals(u, 32, alice[1]));
	hex_read(u, 32, bob[1]);
	assert_int_equal(prim_dh(out, k, u), 0);
	assert_true(hex_equals(out, 32, shared));
	hex_read(k, 32, bob[0]);
	hex_read(u, 32, alice[1]);
	assert_int_equal(prim_dh(out, k, u), 0);
	assert_true(hex_equals(out, 32, shared));
}

static void test_x25519_rejects_invalid_keys(void **state)
{
	/* The keys p - 1, p, p + 1, 2^255 - 1, and p - 1 with the top bit set. */
	static const struct {
		uint8_t first, last;
		bool canonical;
	} edge[] = { { 0xec, 0x7f, true },
		     { 0xed, 0x7f, false },
		     { 0xee, 0x7f, false },
		     { 0xff, 0x7f, false },
		     { 0xec, 0xff, false } };
	uint8_t k[32], u[32], out[32];
	size_t i;

	(void)state;
	memset(k, 7, 32);
	for (i = 0; i < sizeof edge / sizeof *edge; i++) {
		memset(u, 0xff, 32);
		u[0] = edge[i].first;
		u[31] = edge[i].last;
		assert_int_equal(prim_dh_canonical(u), edge[i].canonical);
		/* All are rejected: p - 1 is canonical but has low order. */
		memset(out, 1, 32);
		assert_int_equal(prim_dh(out, k, u), ERR_INVALID);
		assert_true(prim_is_zero(out, 32));
	}
	for (i = 0; i < 2; i++) { /* 0 and 1: canonical, of low order */
		memset(u, 0, 32);
		u[0] = (uint8_t)i;
		assert_true(prim_dh_canonical(u));
		assert_int_equal(prim_dh(out, k, u), ERR_INVALID);
	}
}

/* Converting both halves of an Ed25519 key pair yields a matching X25519 key pair. */
static void test_ed25519_to_x25519_conversion(void **state)
{
	uint8_t dh[32], want[32];
	struct sign_key k;
	struct rand r;

	(void)state;
	rand_seeded(&r, 2);
	sign_key_generate(&k, &r);
	prim_dh_from_sign_sk(dh, k.secret);
	prim_dh_public(want, dh);
	assert_int_equal(prim_dh_from_sign_pk(dh, k.public), 0);
	assert_memory_equal(dh, want, 32);
	memset(k.public, 0, 32);
	k.public[0] = 1; /* the neutral element */
	assert_int_equal(prim_dh_from_sign_pk(dh, k.public), ERR_INVALID);
	assert_true(prim_is_zero(dh, 32));
}

/* RFC 5869 A.1 to A.3 */
static void test_hkdf_rfc_vectors(void **state)
{
	uint8_t ikm[80], salt[80], info[80], okm[PRIM_HKDF_MAX + 1], okm2[42];
	static const uint8_t zeros[32];
	size_t i;

	(void)state;
	memset(ikm, 0x0b, 22);
	for (i = 0; i < 80; i++) {
		salt[i] = (uint8_t)i;
		info[i] = (uint8_t)(0xf0 + i);
	}
	assert_int_equal(prim_hkdf(okm, 42, salt, 13, ikm, 22, info, 10), 0);
	assert_true(hex_equals(okm, 42,
			       "3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c"
			       "5db02d56ecc4c5bf34007208d5b887185865"));
	assert_int_equal(prim_hkdf(okm, 42, NULL, 0, ikm, 22, NULL, 0), 0);
	assert_true(hex_equals(okm, 42,
			       "8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879e"
			       "c3454e5f3c738d2d9d201395faa4b61a96c8"));
	/* An absent salt is equivalent to 32 zero bytes, which is what prim_derive() uses. */
	assert_int_equal(prim_hkdf(okm2, 42, zeros, 32, ikm, 22, NULL, 0), 0);
	assert_memory_equal(okm, okm2, 42);
	prim_derive(okm2, 42, ikm, 22, "");
	assert_memory_equal(okm, okm2, 42);

	for (i = 0; i < 80; i++) {
		ikm[i] = (uint8_t)i;
		salt[i] = (uint8_t)(0x60 + i);
		info[i] = (uint8_t)(0xb0 + i);
	}
	assert_int_equal(prim_hkdf(okm, 82, salt, 80, ikm, 80, info, 80), 0);
	assert_true(hex_equals(okm, 82,
			       "b11e398dc80327a1c8e7f78c596a49344f012eda2d4efad8a050cc4c19afa97c"
			       "59045a99cac7827271cb41c65e590e09da3275600c2f09b8367793a9aca3db71"
			       "cc30c58179ec3e87c14c01d5c1f3434f1d87"));
	assert_int_equal(prim_hkdf(okm, PRIM_HKDF_MAX, salt, 1, ikm, 1, NULL, 0), 0);
	assert_int_equal(prim_hkdf(okm, PRIM_HKDF_MAX + 1, salt, 1, ikm, 1, NULL, 0), ERR_INVALID);
}

/* RFC 4231 4.2, 4.3, 4.7: a short key, a text key, one longer than a block */
static void test_hmac_rfc_vectors(void **state)
{
	static const char long_text[] = "Test Using Larger Than Block-Size Key - Hash Key First";
	uint8_t key[131], out[PRIM_HMAC], truncated[PRIM_MAC];
	struct hash_part parts[2] = { { "Hi", 2 }, { " There", 6 } };

	(void)state;
	memset(key, 0x0b, 20);
	prim_hmac(out, key, 20, parts, 2);
	assert_true(hex_equals(out, 32,
			       "b0344c61d8db38535ca8afceaf0bf12b"
			       "881dc200c9833da726e9376c2e32cff7"));
	parts[0] = (struct hash_part){ "what do ya want for nothing?", 28 };
	prim_hmac(out, "Jefe", 4, parts, 1);
	assert_true(hex_equals(out, 32,
			       "5bdcc146bf60754e6a042426089575c7"
			       "5a003f089d2739839dec58b964ec3843"));
	memset(key, 0xaa, 131);
	parts[0] = (struct hash_part){ long_text, strlen(long_text) };
	prim_hmac(out, key, 131, parts, 1);
	assert_true(hex_equals(out, 32,
			       "60e431591ee0b67f0d8a26aacbf5b77f"
			       "8e0bc6213728c5140546040f0ee37f54"));
	prim_hmac(out, key, PRIM_KEY, parts, 1);
	prim_mac(truncated, key, parts, 1);
	assert_memory_equal(truncated, out, PRIM_MAC);
}

static void test_cbc_round_trip_and_padding(void **state)
{
	static const size_t lens[] = { 0, 1, 15, 16, 17, 65535, 65536, 65537 };
	uint8_t key[32], iv[16], *in = malloc(65537), *out = malloc(65600),
				 *decrypted = malloc(65600);
	size_t i, n;

	(void)state;
	AN(in && out && decrypted);
	memset(key, 3, 32);
	memset(iv, 4, 16);
	memset(in, 0x45, 65537); /* 0x45 is not a valid PKCS#7 padding byte */
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		size_t ciphertext_len = prim_cbc_len(lens[i]);

		assert_true(ciphertext_len > lens[i] && ciphertext_len % 16 == 0);
		prim_cbc_encrypt(out, key, iv, in, lens[i]);
		assert_int_equal(prim_cbc_decrypt(decrypted, &n, key, iv, out, ciphertext_len), 0);
		assert_int_equal(n, lens[i]);
		assert_memory_equal(decrypted, in, n);
		assert_int_equal(prim_cbc_decrypt(decrypted, &n, key, iv, out, ciphertext_len - 1),
				 ERR_FORMAT);
	}
	/* Without the last block the padding is invalid. */
	assert_int_equal(prim_cbc_decrypt(decrypted, &n, key, iv, out, 65536), ERR_FORMAT);
	assert_int_equal(n, 0);
	assert_true(prim_is_zero(decrypted, 65536));
	assert_int_equal(prim_cbc_decrypt(decrypted, &n, key, iv, out, 0), ERR_FORMAT);
	free(in);
	free(out);
	free(decrypted);
}

static void test_aead_round_trip_and_authentication(void **state)
{
	uint8_t key[32] = { 1 }, nonce[24] = { 2 }, m[40] = "in place", original[40];

	(void)state;
	memcpy(original, m, 40);
	prim_aead_encrypt(m, key, nonce, "ad", 2, m, 24);
	assert_int_equal(prim_aead_decrypt(m, key, nonce, "ad", 2, m, 40), 0);
	assert_memory_equal(m, original, 24);
	prim_aead_encrypt(m, key, nonce, "ad", 2, m, 24);
	assert_int_equal(prim_aead_decrypt(original, key, nonce, "aD", 2, m, 40), ERR_CHECKSUM);
	assert_true(prim_is_zero(original, 24));
	assert_int_equal(prim_aead_decrypt(original, key, nonce, "ad", 2, m, 15), ERR_CHECKSUM);
	prim_aead_encrypt(m, key, nonce, NULL, 0, NULL, 0);
	assert_int_equal(prim_aead_decrypt(original, key, nonce, NULL, 0, m, 16), 0);
}

static void test_kem_round_trip_and_validation(void **state)
{
	uint8_t pk[PRIM_KEM_PK], seed[PRIM_KEM_SEED], ct[PRIM_KEM_CT], a[32], b[32];
	struct rand r;

	(void)state;
	rand_seeded(&r, 1);
	rand_fill(&r, seed, PRIM_KEM_SEED);
	prim_kem_from_seed(pk, (uint8_t[PRIM_KEM_SK]){ 0 }, seed);
	assert_int_equal(prim_kem_encaps(ct, a, pk, sizeof pk, &r), 0);
	assert_int_equal(prim_kem_decaps(b, ct, sizeof ct, seed), 0);
	assert_memory_equal(a, b, 32);
	ct[9] ^= 1; /* implicit rejection: decapsulation succeeds with a different secret */
	assert_int_equal(prim_kem_decaps(b, ct, sizeof ct, seed), 0);
	assert_memory_not_equal(a, b, 32);
	assert_int_equal(prim_kem_decaps(b, ct, sizeof ct - 1, seed), ERR_INVALID);
	assert_true(prim_is_zero(b, 32));
	assert_int_equal(prim_kem_encaps(ct, a, pk, sizeof pk - 1, &r), ERR_INVALID);
	pk[0] = pk[1] = 0xff; /* the first coefficient becomes 4,095, which exceeds q */
	assert_int_equal(prim_kem_encaps(ct, a, pk, sizeof pk, &r), ERR_INVALID);
	assert_true(prim_is_zero(a, 32) && prim_is_zero(ct, sizeof ct));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_x25519_rfc_vectors),
		cmocka_unit_test(test_x25519_rejects_invalid_keys),
		cmocka_unit_test(test_ed25519_to_x25519_conversion),
		cmocka_unit_test(test_hkdf_rfc_vectors),
		cmocka_unit_test(test_hmac_rfc_vectors),
		cmocka_unit_test(test_cbc_round_trip_and_padding),
		cmocka_unit_test(test_aead_round_trip_and_authentication),
		cmocka_unit_test(test_kem_round_trip_and_validation),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
