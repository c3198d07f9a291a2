/* Tests the parsing of decimal numbers. */
#include "base/decimal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static void test_maximum_is_inclusive(void **state)
{
	uint64_t v = 0;

	(void)state;
	assert_true(decimal_parse("0059", 3, 5, &v) && v == 5);
	assert_false(decimal_parse("6", 1, 5, &v));
	assert_true(decimal_parse("18446744073709551615", 20, UINT64_MAX, &v) && v == UINT64_MAX);
	assert_false(decimal_parse("18446744073709551616", 20, UINT64_MAX, &v));
}

static void test_malformed_input_is_rejected(void **state)
{
	static const char *const cases[] = { "", "+1", "-1", " 1", "1 ", "1/", "1:", "\xb1" };
	uint64_t v = 7;

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
		assert_false(decimal_parse(cases[i], strlen(cases[i]), UINT64_MAX, &v));
	assert_int_equal(v, 7);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_maximum_is_inclusive),
		cmocka_unit_test(test_malformed_input_is_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
