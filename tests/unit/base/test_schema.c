/* Tests the codec for declared structs, with the structs in test_schema.tbl. */
#include "base/codec/schema.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define TABLE "tests/unit/base/test_schema.tbl"
#include "base/codec/schema_declare.inc"
#define TABLE "tests/unit/base/test_schema.tbl"
#include "base/codec/schema_define.inc"

#define LITERAL(s) s, sizeof s - 1

static void every_kind_round_trips(void **state)
{
	static const char golden[] = "\77\254\2\0\7\2hi\2ab\2\1\5";
	struct buf b = BUF_INIT;
	struct point point;
	struct mixed v;

	(void)state;
	assert_true(mixed_get(&v, LITERAL(golden)));
	assert_true(v.number == 300 && v.flag && v.fixed[1] == 7 && v.pairs.len == 2);
	assert_string_equal(v.text, "hi");
	mixed_put(&b, &v);
	assert_true(bytes_equal(buf_bytes(&b), bytes_of(LITERAL(golden))));
	assert_true(point_next(&v.points, &point) && point.x == 5);
	assert_false(point_next(&v.points, &point));
	buf_release(&b);
}

static void empty_bytes_are_not_null(void **state)
{
	struct mixed v;

	(void)state;
	assert_true(mixed_get(&v, LITERAL("\0")));
	assert_true(v.pairs.data && !v.pairs.len && v.points.data && !v.points.len);
}

static void only_canonical_input_in_range_is_accepted(void **state)
{
	static const struct {
		const char *p;
		size_t n;
	} bad[] = {
		{ LITERAL("") },
		{ LITERAL("\0\0") },	      /* a trailing byte */
		{ LITERAL("\100") },	      /* an unknown field */
		{ LITERAL("\1\0") },	      /* a zero that is present */
		{ LITERAL("\1\201\0") },      /* an overlong varint */
		{ LITERAL("\1\255\2") },      /* above the maximum */
		{ LITERAL("\4\0\0") },	      /* zeros that are present */
		{ LITERAL("\10\3abc") },      /* too long a text */
		{ LITERAL("\10\2a\0") },      /* not printable */
		{ LITERAL("\20\0") },	      /* an empty array that is present */
		{ LITERAL("\20\3abc") },      /* half an item */
		{ LITERAL("\20\4abcd") },     /* too many items */
		{ LITERAL("\40\1\0") },	      /* an item lacks a required field */
		{ LITERAL("\40\3\1\201\2") }, /* beyond the range of the type */
	};

	(void)state;
	for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
		if (mixed_get(&(struct mixed){ 0 }, bad[i].p, bad[i].n))
			fail_msg("input %zu was accepted", i);
	assert_false(outer_get(&(struct outer){ 0 }, LITERAL("\0")));
}

static void new_field_raises_the_level_only_if_present(void **state)
{
	struct schema_reader reader = { .in = cursor_of(LITERAL("\1\1\5\1\3\5\6")), .level = 1 };
	struct outer v;

	(void)state;
	for (unsigned level = 1; level <= 2; level++) {
		assert_int_equal(schema_read(&reader, outer_schema(), &v), 0);
		assert_int_equal(reader.level, level);
	}
}

static void old_reader_can_skip_a_new_field(void **state)
{
	struct schema_reader reader = { .in = cursor_of(LITERAL("\3\5\6")), .skip_unknown = true };
	struct point v;

	(void)state;
	assert_false(point_get(&v, LITERAL("\3\5\6")));
	assert_int_equal(schema_read_all(&reader, point_schema(), &v), 0);
	assert_int_equal(v.x, 5);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(every_kind_round_trips),
		cmocka_unit_test(empty_bytes_are_not_null),
		cmocka_unit_test(only_canonical_input_in_range_is_accepted),
		cmocka_unit_test(new_field_raises_the_level_only_if_present),
		cmocka_unit_test(old_reader_can_skip_a_new_field),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
