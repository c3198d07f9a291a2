/* Tests the OPRF against the vectors of RFC 9497, appendix A.1.1, and with invalid elements. */
#include "base/crypto/oprf.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#define BLIND "64d37aed22a27f5191de1c1d69fadb899d8862b58eb4220029e036ec4c1f6706"

static const struct {
	const char *input, *blinded, *evaluated, *output;
} vectors[] = {
	{ "00", "609a0ae68c15a3cf6903766461307e5c8bb2f95e7e6550e1ffa2dc99e412803c",
	  "7ec6578ae5120958eb2db1745758ff379e77cb64fe77b0b2d8cc917ea0869c7e",
	  "527759c3d9366f277d8c6020418d96bb393ba2afb20ff90df23fb7708264e2f3"
	  "ab9135e3bd69955851de4b1f9fe8a0973396719b7912ba9ee8aa7d0b5e24bcf6" },
	{ "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a",
	  "da27ef466870f5f15296299850aa088629945a17d1f5b7f5ff043f76b3c06418",
	  "b4cbf5a4f1eeda5a63ce7b77c7d23f461db3fcab0dd28e4e17cecb5c90d02c25",
	  "f4a74c9c592497375e796aa837e907b1a045d34306a749db9f34221f7e750cb4"
	  "f2a6413a6bf6fa5e19ba6348eb673934a722a7ede2e7621306d18951e7cf2c73" },
};

static void derive_rfc_key(uint8_t key[OPRF_KEY])
{
	uint8_t seed[32];

	memset(seed, 0xa3, sizeof seed);
	oprf_derive_key(key, seed, "test key");
}

static void outputs_match_rfc_vectors(void **state)
{
	uint8_t key[OPRF_KEY], blind[OPRF_KEY], element[OPRF_ELEMENT], evaluated[OPRF_ELEMENT],
		out[OPRF_OUTPUT];
	size_t i;

	(void)state;
	derive_rfc_key(key);
	assert_true(hex_equals(key, sizeof key,
			       "5ebcea5ee37023ccb9fc2d2019f9d7737be85591ae8652ff"
			       "a9ef0f4d37063b0e"));
	hex_read(blind, sizeof blind, BLIND);
	for (i = 0; i < sizeof vectors / sizeof vectors[0]; i++) {
		struct buf in = BUF_INIT;

		hex_put(&in, vectors[i].input);
		assert_true(oprf_blind_with(in.data, in.len, blind, element));
		assert_true(hex_equals(element, sizeof element, vectors[i].blinded));
		assert_true(oprf_evaluate(key, element, evaluated));
		assert_true(hex_equals(evaluated, sizeof evaluated, vectors[i].evaluated));
		assert_true(oprf_finalize(in.data, in.len, blind, evaluated, out));
		assert_true(hex_equals(out, sizeof out, vectors[i].output));
		memset(out, 0, sizeof out);
		assert_true(oprf(key, in.data, in.len, out));
		assert_true(hex_equals(out, sizeof out, vectors[i].output));
		buf_release(&in);
	}
}

static void output_is_independent_of_the_blind(void **state)
{
	uint8_t key[OPRF_KEY], blind[2][OPRF_KEY], element[2][OPRF_ELEMENT],
		evaluated[OPRF_ELEMENT], out[2][OPRF_OUTPUT];
	struct rand r;
	int i;

	(void)state;
	rand_seeded(&r, 1);
	derive_rfc_key(key);
	for (i = 0; i < 2; i++) {
		assert_true(oprf_blind("+4915112345678", 14, &r, blind[i], element[i]));
		assert_true(oprf_evaluate(key, element[i], evaluated));
		assert_true(oprf_finalize("+4915112345678", 14, blind[i], evaluated, out[i]));
	}
	assert_memory_not_equal(element[0], element[1], OPRF_ELEMENT);
	assert_memory_equal(out[0], out[1], OPRF_OUTPUT);
	/* Finalizing with the wrong blind gives a different output. */
	assert_true(oprf_finalize("+4915112345678", 14, blind[0], evaluated, out[1]));
	assert_memory_not_equal(out[0], out[1], OPRF_OUTPUT);
}

/* The identity element, and examples of each class of invalid encoding in RFC 9496. */
static void invalid_elements_are_rejected(void **state)
{
	static const char *const bad[] = {
		"0000000000000000000000000000000000000000000000000000000000000000",
		/* non-canonical field encodings */
		"00ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
		"f3ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		/* negative field elements */
		"0100000000000000000000000000000000000000000000000000000000000000",
		"ed57ffd8c914fb201471d1c3d245ce3c746fcbe63a3679d51b6a516ebebe0e20",
		/* non-square x^2 */
		"26948d35ca62e643e26a83177332e6b6afeb9d08e4268b650f1f5bbd8d81d371",
		/* negative x * y */
		"3eb858e78f5a7254d8c9731174a94f76755fd3941c0ac93735c07ba14579630e",
		/* s = -1, so that y = 0 */
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
	};
	uint8_t key[OPRF_KEY], blind[OPRF_KEY], element[OPRF_ELEMENT], out[OPRF_OUTPUT];
	size_t i;

	(void)state;
	derive_rfc_key(key);
	hex_read(blind, sizeof blind, BLIND);
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		hex_read(element, sizeof element, bad[i]);
		assert_false(oprf_evaluate(key, element, out));
		assert_false(oprf_finalize("x", 1, blind, element, out));
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(outputs_match_rfc_vectors),
		cmocka_unit_test(output_is_independent_of_the_blind),
		cmocka_unit_test(invalid_elements_are_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
