/* Tests the matching of copies with their originals, at sizes that exceed its buffers.
 * tests/scenario/audit/test_audit_cluster.py covers `quipu-audit verify` as a whole. */
#include "log/segment/frame.h"
#include "tools/quipu-audit/reader/references.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define MANY 20000

static struct references *refs;

struct tally {
	uint64_t different, absent, offset; /* `offset` is that of the last one that differs */
};

static int setup(void **state)
{
	(void)state;
	refs = references_new();
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	references_free(refs);
	return 0;
}

static struct record message(uint64_t offset)
{
	return (struct record){ RECORD_MESSAGE, .offset = offset, .lamport = offset + 1,
				.seq = offset };
}

static struct record copy_of(uint32_t shard, struct record r, uint64_t offset)
{
	r.flags = RECORD_HAS_SOURCE;
	r.source_shard = shard;
	r.source_offset = r.offset;
	r.source_lamport = r.lamport++;
	r.offset = offset;
	return r;
}

static void add(uint32_t shard, struct record r)
{
	tlog_hash leaf;
	struct err e;

	record_leaf_hash(&r, leaf);
	assert_int_equal(references_add(refs, shard, &r, leaf, &e), 0);
}

static bool keep_if_absent(void *arg, const struct reference *copy, bool found)
{
	struct tally *t = arg;

	t->absent += !found;
	t->different += found;
	if (found)
		t->offset = copy->offset;
	return !found;
}

static void expect(struct tally expected)
{
	struct tally t = { 0 };
	struct err e;

	assert_int_equal(references_settle(refs, keep_if_absent, &t, &e), 0);
	assert_memory_equal(&t, &expected, sizeof t);
}

static void copies_wait_for_originals_of_later_passes(void **state)
{
	(void)state;
	for (uint64_t i = 0; i < MANY; i++) {
		struct record copy = copy_of(1, message(MANY - 1 - i), i);

		copy.sender = i == 7;
		add(0, copy);
	}
	expect((struct tally){ .absent = MANY });
	for (uint64_t i = 0; i < MANY / 2; i++) {
		add(1, message(i));
		add(2, message(i + 1));
	}
	expect((struct tally){ .absent = MANY / 2 });
	for (uint64_t i = MANY / 2 + 3; i < MANY; i++)
		add(1, message(i));
	expect((struct tally){ .different = 1, .absent = 3, .offset = 7 });
	expect((struct tally){ .absent = 3 });
}

static void a_record_that_is_read_again_replaces_the_later_ones(void **state)
{
	struct record other = message(5);

	(void)state;
	for (uint64_t i = 0; i < 10; i++)
		add(1, message(i));
	other.device = 2;
	add(1, other);
	for (uint64_t i = 4; i < 7; i++)
		add(0, copy_of(1, message(i), i));
	expect((struct tally){ .different = 1, .absent = 1, .offset = 5 });
}

static void a_moved_record_matches_with_or_without_its_payload(void **state)
{
	struct record original = message(0), moved;
	tlog_hash content;

	(void)state;
	original.payload = (const uint8_t *)"text";
	original.payload_len = 4;
	add(1, moved = original);
	record_mark_moved(&moved, 1);
	moved.time_ms = moved.lamport = 99;
	add(2, moved);
	record_content_hash(&moved, content);
	moved.flags |= RECORD_REDACTED;
	moved.content_hash = content;
	record_mark_moved(&moved, 2);
	add(3, moved);
	expect((struct tally){ 0 });
	content[0] ^= 1;
	add(4, moved);
	expect((struct tally){ .different = 1 });
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(copies_wait_for_originals_of_later_passes),
		TEST(a_record_that_is_read_again_replaces_the_later_ones),
		TEST(a_moved_record_matches_with_or_without_its_payload),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
