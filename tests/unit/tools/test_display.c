/* Tests the escaping and measuring of text for terminals. */
#include "tools/lib/display.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define RLE "\xe2\x80\xab"
#define PDF "\xe2\x80\xac"
#define RLO "\xe2\x80\xae"
#define RLI "\xe2\x81\xa7"
#define PDI "\xe2\x81\xa9"

static void check(const char *text, bool multiline, const char *want)
{
	struct buf b = BUF_INIT;

	plain_printable(&b, text, strlen(text), multiline);
	assert_string_equal((char *)b.data, want ? want : text);
	buf_release(&b);
}

static void legitimate_text_is_displayed(void **state)
{
	(void)state;
	check("a\tb", true, NULL);
	check("a\tb", false, "a b");
	check("a\r\nb\r", true, "a\n  b");
	check("to " RLI "שלום" PDI " and " RLE "سلام" PDF "\u200f", false, NULL);
	check("👩\u200d💻 ❤\ufe0f می\u200cخواهم", false, NULL);
}

static void controls_cannot_affect_other_output(void **state)
{
	(void)state;
	check("\x1b[2J\xc2\x9b\x7f\xff", true, "\\x1b[2J\\xc2\\x9b\\x7f\\xff");
	check("a\rb", true, "a\\x0db");
	check("a\nb", false, "a\\x0ab");
	check(RLO "gpj.exe", true, "\\xe2\\x80\\xaegpj.exe");
	check(PDI "a", true, "\\xe2\\x81\\xa9a");
	check(RLI "a" RLE "b\nc", true, RLI "a" RLE "b" PDF PDI "\n  c");
	check(RLI "a" PDF, false, RLI "a\\xe2\\x80\\xac" PDI);
}

static size_t width(const char *text)
{
	return display_width(text, strlen(text));
}

static void width_counts_terminal_columns(void **state)
{
	(void)state;
	assert_int_equal(width("Zoe\u0308"), 3);
	assert_int_equal(width("日本"), 4);
	assert_int_equal(width("👩\u200d💻👍🏽🇸🇪❤\ufe0f"), 8);
	assert_int_equal(width(RLI "a" PDI "\xff"), 2);
	assert_int_equal(display_prefix("a日本", 7, 4), 4);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(legitimate_text_is_displayed),
		cmocka_unit_test(controls_cannot_affect_other_output),
		cmocka_unit_test(width_counts_terminal_columns),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
