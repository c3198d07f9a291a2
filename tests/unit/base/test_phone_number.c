/* Tests the normalization of phone numbers. tests/interop/test_phone_numbers.py compares it with
 * libphonenumber for every country. */
#include "base/proto/phone_number.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static struct phone_number parse(const char *text, const char *e164)
{
	struct phone_number number, again;
	const char *cause = phone_number_parse(&number, text);

	if (cause)
		fail_msg("%s: %s", text, cause);
	assert_string_equal(number.e164, e164);
	assert_null(phone_number_parse(&again, e164));
	assert_string_equal(again.e164, e164);
	return number;
}

static void national_prefixes_are_removed(void **state)
{
	static const char *const cases[][2] = {
		{ "+44 (0)7700 900123", "+447700900123" },
		{ "+49 0171 3920001", "+491713920001" },
		{ "+7 8 912 345-67-89", "+79123456789" },
		{ "+375 8 029 491-19-11", "+375294911911" },
		{ "+36 06 20 123 4567", "+36201234567" },
		{ "+1 1 650 253 0000", "+16502530000" },
		{ "+54 9 11 2345-6789", "+5491123456789" },
		{ "+54 011 15-2345-6789", "+5491123456789" },
		{ "+54 9 351 15 234-5678", "+5493512345678" },
		{ "+52 1 222 123 4567", "+522221234567" },
		{ "+55 0 15 11 96123-4567", "+5511961234567" },
	};

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
		assert_true(parse(cases[i][0], cases[i][1]).mobile_length);
}

static void numbers_are_accepted_as_dialed_at_home(void **state)
{
	static const char *const cases[][3] = {
		{ "+491713920009", "0171 3920001", "+491713920001" },
		{ "+491713920009", "0046 70 123 45 67", "+46701234567" },
		{ "+491713920009", "+46 70 123 45 67", "+46701234567" },
		{ "+12025550100", "(650) 253-0000", "+16502530000" },
		{ "+12025550100", "1 650 253 0000", "+16502530000" },
		{ "+12025550100", "011 46 70 123 45 67", "+46701234567" },
		{ "+79123456780", "8 912 345-67-89", "+79123456789" },
		{ "+390212345670", "02 1234 5678", "+390212345678" },
		{ "+966501234560", "٠٥٠١٢٣٤٥٦٧", "+966501234567" },
	};
	struct phone_number number;

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		assert_null(phone_number_parse_dialed(&number, cases[i][1], cases[i][0]));
		assert_string_equal(number.e164, cases[i][2]);
	}
	assert_non_null(phone_number_parse_dialed(&number, "0171 3920001", ""));
	assert_non_null(phone_number_parse_dialed(&number, "555 012", "+12025550100"));
}

static void significant_digits_that_resemble_a_prefix_are_kept(void **state)
{
	(void)state;
	parse("+39 02 1234 5678", "+390212345678");
	parse("+225 01 23 45 67 89", "+2250123456789");
	parse("+242 06 123 4567", "+242061234567");
	parse("+7 800 123-45-67", "+78001234567");
}

static void digits_and_punctuation_of_any_script_are_accepted(void **state)
{
	static const char *const cases[] = {
		"+46 (70) 123-45.67",
		" (+46) 70/123 45 67\n",
		"tel:+46-70-123-45-67",
		"+٤٦٧٠١٢٣٤٥٦٧",
		"＋４６（７０）１２３ー４５６７",
		"\xe2\x80\xaa+46\u00a070\u2011123\u202f45\u201367\xe2\x80\xac",
	};

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
		assert_int_equal(parse(cases[i], "+46701234567").digits, 46701234567);
}

static void impossible_numbers_are_rejected(void **state)
{
	static const char *const cases[] = {
		"",
		"+",
		"+46",
		"46701234567",
		"0046701234567",
		"+046701234567",
		"++46701234567",
		"+46701234567;ext=1",
		"+46 70 123 45 6x",
		"+4670123456\xff",
		"+46701234567890123",
		"+99999999999999999999999999999999999999",
		"+372 (0)5123456", /* Estonia has no national prefix */
		"+881612345678",   /* satellite network */
		"+210123456789",   /* unassigned country code */
	};
	struct phone_number number;

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
		if (!phone_number_parse(&number, cases[i]))
			fail_msg("%s became %s", cases[i], number.e164);
}

static void country_and_mobile_length_are_reported(void **state)
{
	(void)state;
	assert_string_equal(parse("+1 650 253 0000", "+16502530000").country, "US");
	assert_string_equal(parse("+1 876 253 0000", "+18762530000").country, "JM");
	assert_string_equal(parse("+77012345678", "+77012345678").country, "KZ");
	assert_false(parse("+4670123456", "+4670123456").mobile_length);
	assert_false(parse("+467012345678", "+467012345678").mobile_length);
	assert_true(parse("+1 199 555 0100", "+11995550100").mobile_length); /* unassigned */
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(national_prefixes_are_removed),
		cmocka_unit_test(numbers_are_accepted_as_dialed_at_home),
		cmocka_unit_test(significant_digits_that_resemble_a_prefix_are_kept),
		cmocka_unit_test(digits_and_punctuation_of_any_script_are_accepted),
		cmocka_unit_test(impossible_numbers_are_rejected),
		cmocka_unit_test(country_and_mobile_length_are_reported),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
