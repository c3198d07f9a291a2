/* Tests the matching of redacted records with their authorizations, at sizes that exceed each of
 * its buffers. tests/scenario/audit/test_audit_tamper.py covers `quipu-audit verify` as a whole. */
#include "consensus/fsm/cmd.h"
#include "log/store/store.h"
#include "tools/quipu-audit/reader/missing_payloads.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define START 1003 /* neither it nor BASE is a multiple of 8 */
#define BASE 997

static struct missing_payloads *missing;
static uint64_t next;

static int setup(void **state)
{
	(void)state;
	missing = missing_payloads_new(next = START);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	missing_payloads_free(missing);
	return 0;
}

static void add(struct record r)
{
	struct err e;

	r.offset = next++;
	assert_int_equal(missing_payloads_add(missing, &r, &e), 0);
}

static void add_redacted(uint64_t key)
{
	add((struct record){
		.kind = RECORD_MESSAGE, .flags = RECORD_REDACTED, .key = key, .n = 1 });
}

static void add_retention(enum record_kind kind, struct cmd_retain retain)
{
	struct buf b = BUF_INIT;

	system_cmd_encode(&b, &(struct system_cmd){ .type = SYSTEM_CMD_RETAIN, .retain = retain });
	add((struct record){ kind, .payload = b.data + 1, .payload_len = (uint32_t)b.len - 1 });
	buf_release(&b);
}

/* Authorizes one block of the segment [BASE, end), except for the offset `omitted`. */
static void add_redaction(uint64_t end, uint32_t block, uint64_t omitted)
{
	uint64_t bit = omitted - BASE - (uint64_t)block * DEAD_BLOCK;
	uint8_t bits[RETAIN_BITS_MAX];

	memset(bits, 0xff, sizeof bits);
	if (bit < DEAD_BLOCK)
		bits[bit / 8] &= (uint8_t)~(1u << bit % 8);
	add_retention(RECORD_REDACT,
		      (struct cmd_retain){ RETAIN_DEAD, BASE, end, .block = block, .bytes = bits,
					   .bytes_len = sizeof bits });
}

static void expect(uint64_t count, uint64_t first)
{
	struct missing_summary summary;
	struct err e;

	assert_int_equal(missing_payloads_settle(missing, &summary, &e), 0);
	assert_int_equal(summary.count, count);
	assert_int_equal(summary.first, first);
}

static void bitmaps_authorize_exactly_their_offsets(void **state)
{
	const uint64_t boundary = BASE + DEAD_BLOCK, end = BASE + 2 * DEAD_BLOCK + 11;

	(void)state;
	while (next <= end)
		add_redacted(7);
	expect(end + 1 - START, START);
	add_redaction(end, 1, boundary);
	add_redaction(end, 0, boundary - 1);
	expect(2 + 12, boundary - 1);
	add_redaction(end, 2, 0);
	add_redaction(end, 0, 0);
	expect(2, boundary);
	add_redaction(end, 1, 0);
	expect(1, end);
}

static void entries_authorize_only_earlier_records(void **state)
{
	(void)state;
	add_redacted(7);
	add((struct record){ .kind = RECORD_ERASE, .key = 7 });
	add_redaction(START + 100, 0, 0);
	add_retention(RECORD_TRIM, (struct cmd_retain){ RETAIN_TRIM, BASE, .end = START + 100 });
	add_redacted(7);
	expect(1, START + 4);
	add_retention(RECORD_TRIM, (struct cmd_retain){ RETAIN_TRIM, BASE, .end = START + 4 });
	add_retention(RECORD_MESSAGE, (struct cmd_retain){ RETAIN_TRIM, BASE, .end = START + 5 });
	add_retention(RECORD_REDACT, (struct cmd_retain){ RETAIN_TRIM, BASE, .end = START + 5 });
	add((struct record){ .kind = RECORD_REDACT });
	expect(1, START + 4);
	add_retention(RECORD_TRIM, (struct cmd_retain){ RETAIN_TRIM, BASE, .end = START + 5 });
	expect(0, 0);
}

static void neither_an_erasure_nor_a_move_authorizes_its_own_record(void **state)
{
	(void)state;
	add((struct record){ RECORD_MESSAGE,
			     .flags = RECORD_REDACTED | RECORD_MOVED | RECORD_MOVED_REDACTED });
	expect(0, 0);
	add((struct record){ RECORD_ERASE, RECORD_REDACTED, .key = 7 });
	add((struct record){ RECORD_MESSAGE, .flags = RECORD_REDACTED | RECORD_MOVED });
	expect(2, START + 1);
}

static void more_erasures_than_fit_in_memory_are_matched(void **state)
{
	const uint64_t accounts = 150000, spared = 70001;
	uint64_t key;

	(void)state;
	for (key = 1; key <= accounts; key++)
		add_redacted(key);
	for (key = accounts; key; key--)
		if (key != spared)
			add((struct record){ .kind = RECORD_ERASE, .key = key });
	expect(1, START + spared - 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(bitmaps_authorize_exactly_their_offsets),
		TEST(entries_authorize_only_earlier_records),
		TEST(neither_an_erasure_nor_a_move_authorizes_its_own_record),
		TEST(more_erasures_than_fit_in_memory_are_matched),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
