/* Tests Unicode searching and names. tests/fuzz/fuzz_text.c compares the folding with utf8proc. */
#include "client/content/text.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static bool finds(const char *query, const char *text)
{
	struct buf needle = BUF_INIT, scratch = BUF_INIT;
	bool found;

	text_fold(&needle, bytes_text(query));
	text_fold(&scratch, bytes_text(text));
	found = text_contains(buf_bytes(&scratch), buf_bytes(&needle));
	buf_release(&needle);
	buf_release(&scratch);
	return found;
}

static void search_ignores_case_and_normalization(void **state)
{
	(void)state;
	assert_true(finds("TRY", "we try"));
	assert_true(finds("ärger", "Kein Ärger"));
	assert_true(finds("ärger", "A\u0308rger"));
	assert_true(finds("привет", "Привет!"));
	assert_true(finds("strasse", "Straße"));
	assert_true(finds("ΟΔΟΣ", "οδος"));
	assert_true(finds("office", "Ｏﬃ\u00adce"));
	assert_true(finds("한", "\u1112\u1161\u11ab"));
	assert_true(finds("b", "a\xff"
			       "B"));
	assert_false(finds("a", "a\u0308"));
	assert_false(finds("x", ""));
}

static void search_ignores_accents_and_optional_marks(void **state)
{
	static const char *const cases[][2] = {
		{ "Lucía", "lucia" },
		{ "İSTANBUL ışık", "istanbul isik" },
		{ "Łódź Đà Nẵng", "lodz da nang" },
		{ "Ёлка", "елка" },
		{ "Καλημέρα", "καλημερα" },
		{ "أَحْمَــد", "احمد" },
		{ "کتابی", "كتابي" },
		{ "שָׁלוֹם", "שלום" },
		{ "don’t", "don't" },
		{ "ज़रूर", "जरूर" },
		{ "がっこう 한글 สวัสดี", "がっこう 한글 สวัสดี" },
	};
	struct buf out = BUF_INIT;

	(void)state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		text_fold_for_search(&out, bytes_text(cases[i][0]));
		assert_string_equal((char *)out.data, cases[i][1]);
		assert_int_equal(out.len, strlen(cases[i][1]));
	}
	buf_release(&out);
}

static void names_are_trimmed_composed_and_validated(void **state)
{
	static const char *const invalid[] = {
		"",	   " \u3000",	    "\u200b", "\u3164",	   "a\nb",
		"a\x1b[m", "a\xe2\x80\xae", "\xff",   "123456789",
	};
	struct buf out = BUF_INIT;

	(void)state;
	assert_int_equal(text_normalize_name(&out, bytes_text(" Zoe\u0308 Lee\u00a0"), 8, NULL), 0);
	assert_string_equal((char *)out.data, "Zoë Lee");
	assert_int_equal(out.len, 8);
	for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++)
		assert_int_equal(text_normalize_name(&out, bytes_text(invalid[i]), 8, NULL),
				 ERR_INVALID);
	buf_release(&out);
}

static void prefix_ends_between_grapheme_clusters(void **state)
{
	(void)state;
	assert_int_equal(text_prefix(bytes_text("abc"), 2), 2);
	assert_int_equal(text_prefix(bytes_text("abc"), 3), 3);
	assert_int_equal(text_prefix(bytes_text("ae\u0301"), 3), 1);
	assert_int_equal(text_prefix(bytes_text("🇸🇪🇩🇪"), 15), 8);
	assert_int_equal(text_prefix(bytes_text("👩\u200d💻"), 10), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(search_ignores_case_and_normalization),
		cmocka_unit_test(search_ignores_accents_and_optional_marks),
		cmocka_unit_test(names_are_trimmed_composed_and_validated),
		cmocka_unit_test(prefix_ends_between_grapheme_clusters),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
