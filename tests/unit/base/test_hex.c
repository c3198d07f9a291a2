/* Tests hexadecimal encoding and decoding. */
#include "base/codec/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static void test_all_digits_round_trip(void **state)
{
	static const uint8_t bytes[8] = { 0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef };
	uint8_t decoded[8];
	char text[17];

	(void)state;
	assert_string_equal(hex_encode(text, bytes, 8), "0123456789abcdef");
	assert_true(hex_decode(decoded, 8, text));
	assert_memory_equal(decoded, bytes, 8);
}

static void test_malformed_input_is_rejected(void **state)
{
	static const char *const cases[] = { "", "a", "abc", "AB", "ag", "ab ", " a" };
	uint8_t out = 7;
	size_t i;

	(void)state;
	for (i = 0; i < sizeof cases / sizeof *cases; i++)
		assert_false(hex_decode(&out, 1, cases[i]));
	assert_int_equal(out, 7);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_all_digits_round_trip),
		cmocka_unit_test(test_malformed_input_is_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
