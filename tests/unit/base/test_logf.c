/* The logfmt and JSON formats of log lines. */
#include "base/assert.h"
#include "base/server/logf.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

static char last_line[8192];
static json_t *parsed;

static void keep_line(void *arg, const char *line)
{
	(void)arg;
	snprintf(last_line, sizeof last_line, "%s", line);
}

/* Returns a field of the last line. Jansson rejects invalid UTF-8 and control characters. */
static const char *field(const char *name)
{
	json_decref(parsed);
	parsed = json_loads(last_line, JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL, NULL);
	if (!parsed)
		fail_msg("invalid JSON: %s", last_line);
	return json_string_value(json_object_get(parsed, name));
}

static void test_logfmt_escapes_invalid_utf8(void **state)
{
	(void)state;
	log_set_format(LOG_FORMAT_LOGFMT);
	log_event(LOG_WARN, "sample", "n=%d reason=%s", 7, log_quote("\"\xc3\xa9\xff\n"));
	assert_string_equal(strchr(last_line, ' '),
			    " level=warn event=sample n=7 reason=\"\\\"\xc3\xa9\\xff\\x0a\"");
}

static void test_json_has_the_original_values(void **state)
{
	(void)state;
	log_set_format(LOG_FORMAT_JSON);
	log_event(LOG_INFO, "sample", "reason=%s empty=%s text=%s id=%04x fixed=\"a b\"",
		  log_quote("a \"b\" empty=\\x41\n\xc3\xa9\xff"), "", "x level=y", 18);
	assert_string_equal(field("level"), "info");
	assert_string_equal(field("event"), "sample");
	assert_string_equal(field("reason"), "a \"b\" empty=\\x41\n\xc3\xa9\xef\xbf\xbd");
	assert_string_equal(field("empty"), "");
	assert_string_equal(field("text"), "x level=y");
	assert_string_equal(field("id"), "0012");
	assert_string_equal(field("fixed"), "a b");
	log_exit_reason("quipud", "\"x\" is not a number");
	assert_string_equal(field("reason"), "\"x\" is not a number");
}

static void test_json_is_valid_for_any_value(void **state)
{
	static const char alphabet[] = "\"\\\\x0fb= \n\x01\x7f\xc3\xa9\xe2\x82\xf0\xed\xa0\xff";
	char text[1500];
	uint32_t x = 1;

	(void)state;
	log_set_format(LOG_FORMAT_JSON);
	for (size_t round = 0; round < 3000; round++) {
		size_t len = round % 2 ? round / 2 : round % 16;

		for (size_t i = 0; i < len; i++) {
			x = x * 1664525 + 1013904223;
			text[i] = alphabet[(x >> 16) % (sizeof alphabet - 1)];
		}
		text[len] = 0;
		log_event(LOG_INFO, "sample", "a=%s b=%s c=\"%s\"", log_quote(text), text, text);
		assert_non_null(field("b"));
	}
	memset(text, 1, sizeof text - 1); /* the longest possible line */
	text[sizeof text - 1] = 0;
	log_event(LOG_INFO, "sample", "a=%s", text);
	assert_non_null(field("a"));
}

static jmp_buf before_abort;

static void keep_line_and_skip_abort(void *arg, const char *line)
{
	keep_line(arg, line);
	longjmp(before_abort, 1);
}

static void test_failed_assertion_is_json(void **state)
{
	(void)state;
	log_set_format(LOG_FORMAT_JSON);
	log_set_sink(keep_line_and_skip_abort, NULL);
	if (!setjmp(before_abort))
		WRONG("a \"message\"");
	log_set_sink(keep_line, NULL);
	assert_string_equal(field("event"), "assertion_failed");
	assert_non_null(strstr(field("reason"), "a \"message\" at "));
}

static void test_stopped_reader_does_not_block_the_process(void **state)
{
	static char text[1 << 17];
	int ends[2], original = dup(STDERR_FILENO);
	ssize_t before, after;

	(void)state;
	assert_int_equal(pipe(ends), 0);
	dup2(ends[1], STDERR_FILENO);
	log_set_format(LOG_FORMAT_LOGFMT);
	log_set_sink(NULL, NULL);
	for (unsigned i = 0; i < 5000; i++)
		log_event(LOG_INFO, "sample", "n=%u", i);
	before = read(ends[0], text, sizeof text);
	log_event(LOG_INFO, "sample", "n=last");
	after = read(ends[0], text, sizeof text - 1);
	log_set_sink(keep_line, NULL);
	dup2(original, STDERR_FILENO);
	close(original);
	close(ends[0]);
	close(ends[1]);
	assert_true(before > 0 && after > 0);
	text[after] = 0;
	assert_non_null(strstr(text, "event=log_lines_dropped lines="));
	assert_non_null(strstr(text, "n=last"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_logfmt_escapes_invalid_utf8),
		cmocka_unit_test(test_json_has_the_original_values),
		cmocka_unit_test(test_json_is_valid_for_any_value),
		cmocka_unit_test(test_failed_assertion_is_json),
		cmocka_unit_test(test_stopped_reader_does_not_block_the_process),
	};

	log_set_sink(keep_line, NULL);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
