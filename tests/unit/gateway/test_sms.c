/* Tests the text of the SMS with a verification code. */
#include "base/codec/utf8.h"
#include "gateway/auth/sms.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static const char *text_for(const char *locale)
{
	static struct sms m = { .code = "123456" };

	snprintf(m.locale, sizeof m.locale, "%s", locale);
	sms_set_text(&m);
	return m.text;
}

static void longest_matching_tag_selects_the_language(void **state)
{
	static const char *const cases[][2] = {
		{ "", "Your" },	       { "tlh", "Your" },	   { "d", "Your" },
		{ "DE-at", "Dein" },   { "fi", "koodisi" },	   { "fil-PH", "iyong" },
		{ "zh-CN", "验证码" }, { "zh-Hant-CN", "驗證碼" }, { "zh-Hans-HK", "验证码" },
		{ "zh-tw", "驗證碼" }, { "no", "koden din" },
	};

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
		assert_non_null(strstr(text_for(cases[i][0]), cases[i][1]));
}

static void check_text(const char *tag, const char *expected)
{
	size_t units = 0;

	assert_string_equal(text_for(tag), expected);
	assert_true(utf8_valid(expected, strlen(expected)));
	assert_non_null(strstr(expected, "Quipu"));
	for (const uint8_t *p = (const uint8_t *)expected; *p; p++)
		units += ((*p & 0xc0) != 0x80) + (*p >= 0xf0);
	assert_in_range(units, 1, 70);
}

static void every_text_is_reachable_and_fits_one_sms(void **state)
{
	(void)state;
#define X(tag, before, after) check_text(tag, before "123456" after);
#include "gateway/auth/sms_texts.tbl"
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(longest_matching_tag_selects_the_language),
		cmocka_unit_test(every_text_is_reachable_and_fits_one_sms),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
