/* Tests the containers of the message history: compressed blocks, the header of a transferred
 * chunk, and the encrypted stream of an export file. */
#include "client/history/export_stream.h"
#include "tests/lib/hex.h"
#include "tests/lib/memory_file.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define ACCOUNT 0x4f0c9a1be2d37715u
#define PASSPHRASE bytes_text("correct horse")

static const struct key_wrap_cost cheap = { 1, 8 };

/* ---- Blocks and chunks ------------------------------------------------------------------- */

/* Fills a block with records of up to `max` bytes, and checks that they come back. Returns the
 * size of the block. */
static size_t fill_block(size_t limit, size_t max, bool compressible)
{
	struct archive_writer *w = archive_begin(limit);
	struct buf block = BUF_INIT, records = BUF_INIT, expected = BUF_INIT;
	uint8_t *data = calloc(1, max);
	struct rand r;
	size_t n;

	rand_seeded(&r, limit + max);
	for (;;) {
		n = rand_below(&r, max + 1);
		rand_fill(&r, data, compressible ? 0 : n);
		if (!archive_add(w, ARCHIVE_MESSAGE, bytes_of(data, n)))
			break;
		buf_u8(&expected, ARCHIVE_MESSAGE);
		buf_lv(&expected, data, n);
	}
	archive_finish(w, &block);
	assert_int_equal(archive_unpack(bytes_of(block.data, block.len), &records), 0);
	assert_int_equal(records.len, expected.len);
	assert_memory_equal(records.data, expected.data, expected.len);
	assert_int_equal(archive_unpack(bytes_of(block.data, block.len - 1), &records), ERR_FORMAT);
	n = block.len;
	buf_u8(&block, 0);
	assert_int_equal(archive_unpack(bytes_of(block.data, block.len), &records), ERR_FORMAT);
	buf_release(&block);
	buf_release(&records);
	buf_release(&expected);
	free(data);
	return n;
}

static void test_block_is_filled_up_to_its_limit(void **state)
{
	size_t max;

	(void)state;
	for (max = 1; max < 20000; max *= 3) {
		assert_in_range(fill_block(ARCHIVE_CHUNK_BLOCK_MAX, max, false),
				ARCHIVE_CHUNK_BLOCK_MAX - 2 * max - 100, ARCHIVE_CHUNK_BLOCK_MAX);
		assert_in_range(fill_block(1024, max, false), 1, 1024);
	}
}

static void test_block_limits_its_uncompressed_size(void **state)
{
	(void)state;
	assert_in_range(fill_block(ARCHIVE_CHUNK_BLOCK_MAX, 30000, true), 1, 20000);
}

static void test_block_with_a_cut_record_is_rejected(void **state)
{
	/* Stored DEFLATE blocks, with a record of 2 bytes and with one that claims 3. */
	static const uint8_t good[] = { 1, 4, 0, 0xfb, 0xff, 1, 2, 'h', 'i' },
			     cut[] = { 1, 4, 0, 0xfb, 0xff, 1, 3, 'h', 'i' };
	struct buf records = BUF_INIT;

	(void)state;
	assert_int_equal(archive_unpack(bytes_of(good, sizeof good), &records), 0);
	assert_int_equal(archive_unpack(bytes_of(cut, sizeof cut), &records), ERR_FORMAT);
	assert_int_equal(archive_unpack(bytes_of(NULL, 0), &records), ERR_FORMAT);
	buf_release(&records);
}

static void test_chunk_header_matches_expected_bytes(void **state)
{
	struct archive_header h = { .device = 2, .transfer = ACCOUNT, .index = 300, .last = true };
	struct buf b = BUF_INIT;
	struct cursor c;

	(void)state;
	archive_encode_header(&h, &b);
	assert_true(hex_equals(b.data, b.len, "a40102021b4f0c9a1be2d377150319012c0401"));
	assert_int_equal(archive_open(&c, &h, b.data, b.len - 1), ERR_FORMAT);
	assert_int_equal(archive_open(&c, &h, b.data, b.len), 0);
	assert_true(h.device == 2 && h.transfer == ACCOUNT && h.index == 300 && h.last);
	buf_release(&b);
}

/* ---- Backups ----------------------------------------------------------------------------- */

static void write_backup(struct buf *bytes, struct bytes record, unsigned n)
{
	const struct export_file file = memory_file(bytes);
	struct export_stream s = { .file = &file };
	struct rand r;

	rand_seeded(&r, 1);
	assert_int_equal(export_stream_create(&s, ACCOUNT, PASSPHRASE, cheap, &r, NULL), 0);
	while (n--)
		assert_int_equal(export_stream_add(&s, ARCHIVE_MESSAGE, record, NULL), 0);
	assert_int_equal(export_stream_finish(&s, NULL), 0);
	export_stream_release(&s);
}

/* Returns the error, or appends all unpacked blocks to `all`, which may be NULL. */
static int read_backup(struct buf *bytes, struct bytes passphrase, struct buf *all)
{
	const struct export_file file = memory_file(bytes);
	struct export_stream s = { .file = &file };
	struct buf records = BUF_INIT;
	bool end = false;
	int rv = export_stream_open(&s, passphrase, NULL);

	assert_true(rv || s.account == ACCOUNT);
	while (!rv && !end && !(rv = export_stream_next(&s, &records, &end, NULL)))
		if (all)
			buf_put(all, records.data, records.len);
	buf_release(&records);
	export_stream_release(&s);
	return rv;
}

/* Only reading is checked, because another version of zlib may compress differently. */
static void test_golden_backup_is_readable(void **state)
{
	struct buf bytes = BUF_INIT, all = BUF_INIT;

	(void)state;
	hex_put(&bytes, "515549505542414b000000040000006fa601010201030804507336239ae2487ab222a7fd"
			"6f1223c124055818e610f58def0430129de8b147cc4d9561214aedb98ab4fddd06583816"
			"9de1adaa0ea54c1be5c999e9dd199fdefbb51d2eecb36a0b98ff7d7462c3488f40791a61"
			"072053479f132dcaa1d24bbe7ace6b8d2d9dbf0000001b80a0dfe225170a6017c05943d7"
			"4a8eaa023e45afe4dca2c39c67ab00000010912b047db6b5cbfb847e713943e036a9");
	assert_int_equal(read_backup(&bytes, PASSPHRASE, &all), 0);
	assert_true(hex_equals(all.data, all.len, "010548656c6c6f010548656c6c6f"));
	assert_int_equal(read_backup(&bytes, bytes_text("correct house"), NULL), ERR_PERM);
	buf_release(&bytes);
	buf_release(&all);
}

static void test_any_damage_to_a_backup_is_detected(void **state)
{
	struct buf bytes = BUF_INIT;
	size_t i, size;

	(void)state;
	write_backup(&bytes, bytes_text("Hello"), 2);
	size = bytes.len;
	for (i = 0; i < size; i++) {
		bytes.data[i] ^= 1;
		assert_int_not_equal(read_backup(&bytes, PASSPHRASE, NULL), 0);
		bytes.data[i] ^= 1;
		bytes.len = i;
		assert_int_equal(read_backup(&bytes, PASSPHRASE, NULL),
				 i < 12 ? ERR_VERSION : ERR_CORRUPT);
		bytes.len = size;
	}
	assert_int_equal(read_backup(&bytes, PASSPHRASE, NULL), 0);
	buf_u8(&bytes, 0);
	assert_int_equal(read_backup(&bytes, PASSPHRASE, NULL), ERR_CORRUPT);
	buf_release(&bytes);
}

static void test_frames_cannot_be_reordered_repeated_or_dropped(void **state)
{
	/* Part 0 is the wrapped secret, 1 and 2 are blocks, and 3 is the empty frame. */
	static const char *const orders[] = { "0123", "0213", "013", "023", "012", "01123", "03" };
	struct buf bytes = BUF_INIT, changed = BUF_INIT;
	size_t size = ARCHIVE_RAW_MAX - 16, at[5] = { 12 }, i;
	uint8_t *largest = malloc(size);
	const char *part;

	(void)state;
	rand_fill(&rand_real, largest, size);
	write_backup(&bytes, bytes_of(largest, size), 2);
	for (i = 0; i < 4; i++)
		at[i + 1] = at[i] + 4 + get_be32(bytes.data + at[i]);
	assert_int_equal(at[4], bytes.len);
	for (i = 0; i < sizeof orders / sizeof orders[0]; i++) {
		buf_clear(&changed);
		buf_put(&changed, bytes.data, at[0]);
		for (part = orders[i]; *part; part++)
			buf_put(&changed, bytes.data + at[*part - '0'],
				at[*part - '0' + 1] - at[*part - '0']);
		assert_int_equal(read_backup(&changed, PASSPHRASE, NULL), i ? ERR_CORRUPT : 0);
	}
	buf_release(&bytes);
	buf_release(&changed);
	free(largest);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_block_is_filled_up_to_its_limit),
		cmocka_unit_test(test_block_limits_its_uncompressed_size),
		cmocka_unit_test(test_block_with_a_cut_record_is_rejected),
		cmocka_unit_test(test_chunk_header_matches_expected_bytes),
		cmocka_unit_test(test_golden_backup_is_readable),
		cmocka_unit_test(test_any_damage_to_a_backup_is_detected),
		cmocka_unit_test(test_frames_cannot_be_reordered_repeated_or_dropped),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
