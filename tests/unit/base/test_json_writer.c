/* Tests the streaming JSON writer, with jansson as an independent parser. */
#include "base/codec/json_writer.h"
#include "base/codec/utf8.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static void expect_document(struct json_writer *w, const char *expected)
{
	assert_string_equal(json_writer_close(w), expected);
	assert_int_equal(w->out->len, strlen(expected));
	buf_release(w->out);
}

static void test_nested_values_are_separated_and_closed(void **state)
{
	struct buf out = BUF_INIT;
	struct json_writer w;

	(void)state;
	buf_puts(&out, "data: ");
	w = json_writer_open(&out);
	json_begin_array(&w, "a");
	json_end(&w);
	json_put_name(&w, "bx", 1);
	json_begin_array(&w, NULL);
	json_put_null(&w, NULL);
	json_begin_object(&w, NULL);
	json_end(&w);
	json_begin_object(&w, NULL);
	json_put_bool(&w, "c", true);
	json_put_encoded(&w, "d", "[1]", 3);
	expect_document(&w, "data: {\"a\":[],\"b\":[null,{},{\"c\":true,\"d\":[1]}]}");
}

static void test_extreme_integers_are_exact(void **state)
{
	struct buf out = BUF_INIT;
	struct json_writer w = { .out = &out };

	(void)state;
	json_begin_array(&w, NULL);
	json_put_i64(&w, NULL, 0);
	json_put_i64(&w, NULL, INT64_MIN);
	json_put_u64(&w, NULL, UINT64_MAX);
	expect_document(&w, "[0,-9223372036854775808,18446744073709551615]");
}

static void test_bytes_are_written_in_each_encoding(void **state)
{
	struct buf out = BUF_INIT;
	struct json_writer w = { .out = &out };

	(void)state;
	json_begin_array(&w, NULL);
	json_put_hex(&w, NULL, "\xfb\xff", 2);
	json_put_base64(&w, NULL, "\xfb\xff", 2);
	json_put_base64url(&w, NULL, "\xfb\xff", 2);
	json_put_id(&w, NULL, 0xab01);
	json_put_text(&w, NULL, NULL, 0);
	expect_document(&w, "[\"fbff\",\"+/8=\",\"-_8\",\"000000000000ab01\",\"\"]");
}

static void test_names_and_formatted_text_are_escaped(void **state)
{
	struct buf out = BUF_INIT;
	struct json_writer w = json_writer_open(&out);

	(void)state;
	json_put_format(&w, "\"", "%s%d", "\\\n\x1b\x7f\xf0\x9f\x99\x82\xe2\x82", 7);
	expect_document(&w, "{\"\\\"\":\"\\\\\\n\\u001b\\u007f\xf0\x9f\x99\x82\\ufffd\\ufffd7\"}");
}

static void test_any_two_bytes_yield_a_valid_string(void **state)
{
	(void)state;
	for (unsigned i = 0; i <= 0xffff; i++) {
		const uint8_t text[] = { (uint8_t)(i >> 8), (uint8_t)i };
		struct buf out = BUF_INIT;
		struct json_writer w = { .out = &out };
		json_t *parsed;

		json_put_text(&w, NULL, text, 2);
		parsed = json_loads(json_writer_close(&w), JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);
		assert_true(json_is_string(parsed));
		if (utf8_valid(text, 2)) {
			assert_int_equal(json_string_length(parsed), 2);
			assert_memory_equal(json_string_value(parsed), text, 2);
		}
		json_decref(parsed);
		buf_release(&out);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_nested_values_are_separated_and_closed),
		cmocka_unit_test(test_extreme_integers_are_exact),
		cmocka_unit_test(test_bytes_are_written_in_each_encoding),
		cmocka_unit_test(test_names_and_formatted_text_are_escaped),
		cmocka_unit_test(test_any_two_bytes_yield_a_valid_string),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
