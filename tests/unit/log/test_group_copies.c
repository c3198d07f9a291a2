/* Tests that a frame stores the copies of a group message once, and that every reader still finds
 * a complete record for each copy. */
#include "base/rand.h"
#include "log/segment/compact.h"
#include "log/segment/scan.h"
#include "log/store/store.h"
#include "tests/lib/disk_fixture.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { MEMBERS = 1024, POINTER_BYTES = 64, REFERENCE_BYTES = 16 };

static const uint8_t zero_chain[SHA256_LEN];
static uint8_t body[RECORD_PAYLOAD_MAX], leaves[MEMBERS][SHA256_LEN];
static struct record recs[MEMBERS];

static struct record copy_for(unsigned member, uint32_t payload_len)
{
	return (struct record){ .kind = RECORD_MESSAGE,
				.flags = RECORD_HAS_SOURCE,
				.cls = 1,
				.part = 1,
				.msg_flags = member % 3,
				.time_ms = 1700000000000,
				.lamport = 50 + member,
				.key = 1000 + member,
				.n = 1,
				.sender = 7,
				.device = 1,
				.seq = 9,
				.mid = { 1 },
				.source_shard = 2,
				.source_offset = 30,
				.source_lamport = 40,
				.headers = (const uint8_t *)"group",
				.headers_len = 5,
				.nonce = { 2 },
				.payload = body,
				.payload_len = payload_len };
}

/* The largest message, interleaved with pointers for full mailboxes and with unrelated records. */
static int fill_records(void **state)
{
	struct rand r;

	(void)state;
	rand_seeded(&r, 1);
	rand_fill(&r, body, sizeof body);
	for (unsigned i = 0; i < MEMBERS; i++) {
		recs[i] = copy_for(i, i % 3 == 1 ? POINTER_BYTES : sizeof body);
		if (i % 100 == 99)
			recs[i] = (struct record){ .kind = RECORD_DIRECTORY,
						   .time_ms = recs[0].time_ms,
						   .lamport = recs[i].lamport,
						   .key = recs[i].key,
						   .n = 1 };
	}
	return 0;
}

static void assert_same_record(const struct record *got, const struct record *want)
{
	struct buf a = BUF_INIT, b = BUF_INIT;

	record_encode(&a, got);
	record_encode(&b, want);
	assert_true(a.len == b.len && !memcmp(a.data, b.data, a.len));
	buf_release(&a);
	buf_release(&b);
}

/* Encodes the first n records, and checks their leaves and that they decode unchanged. */
static void encode_and_verify(struct buf *raw, unsigned n)
{
	const struct frame f = { .count = n };
	uint8_t leaf[SHA256_LEN];
	struct frame_iter it;
	struct record r;

	frame_encode_body(raw, recs, n, leaves[0]);
	frame_iter_init(&it, &f, raw);
	for (unsigned i = 0; i < n; i++) {
		assert_int_equal(frame_next(&it, &r), 1);
		assert_same_record(&r, &recs[i]);
		record_leaf_hash(&recs[i], leaf);
		assert_memory_equal(leaves[i], leaf, SHA256_LEN);
	}
	assert_int_equal(frame_next(&it, &r), 0);
}

static void test_each_copy_has_its_own_leaf_and_the_body_is_stored_once(void **state)
{
	struct buf raw = BUF_INIT;

	(void)state;
	encode_and_verify(&raw, MEMBERS);
	assert_in_range(raw.len, sizeof body, sizeof body + MEMBERS * (REFERENCE_BYTES + 1));
	buf_release(&raw);
}

static void test_reference_matches_golden_bytes(void **state)
{
	static const uint8_t golden[] = { 0, 0, 0, 0x80, 0xe9, 3, 0, 0, 0, 0, 0, 0, 0x81, 1, 1, 1 };
	struct buf raw = BUF_INIT;

	(void)state;
	recs[0] = copy_for(0, 10);
	recs[1] = copy_for(1, 10);
	recs[1].n = 129;
	encode_and_verify(&raw, 2);
	assert_int_equal(raw.len, 4 + get_u32(raw.data) + sizeof golden);
	assert_memory_equal(raw.data + raw.len - sizeof golden, golden, sizeof golden);
	buf_release(&raw);
}

/* Changes each byte of the struct in turn, so that this covers a field that is added later. */
static void change_each_field(uint8_t flags)
{
	struct buf raw = BUF_INIT;

	recs[0] = copy_for(0, 10);
	recs[0].flags |= flags;
	for (size_t at = 0; at < sizeof *recs; at++) {
		recs[1] = copy_for(1, 10);
		recs[1].flags |= flags;
		((uint8_t *)&recs[1])[at] ^= at == offsetof(struct record, flags) ? RECORD_MOVED :
										    1;
		recs[1].headers = recs[1].headers == recs[0].headers ? recs[0].headers : body;
		recs[1].payload = recs[1].payload == body ? body : body + 1;
		recs[1].headers_len %= 256;
		recs[1].payload_len %= 256;
		encode_and_verify(&raw, 2);
	}
	buf_release(&raw);
}

static void test_copies_that_differ_in_any_field_stay_different(void **state)
{
	(void)state;
	change_each_field(0);
	change_each_field(RECORD_MOVED);
}

/* The size limit of a slot move's chunk relies on this. */
static void test_small_copies_of_other_messages_do_not_cause_a_second_body(void **state)
{
	struct buf raw = BUF_INIT;

	(void)state;
	for (unsigned i = 0; i < 100; i++) {
		recs[i] = copy_for(i, i % 10 ? 1 : sizeof body);
		recs[i].source_offset += i % 10;
	}
	encode_and_verify(&raw, 100);
	assert_in_range(raw.len, sizeof body, 2 * sizeof body - 1);
	buf_release(&raw);
}

static void test_reference_to_no_earlier_full_record_is_corrupt(void **state)
{
	const struct frame f = { .count = 3 };
	struct buf raw = BUF_INIT;
	struct frame_iter it;
	struct record r;
	uint32_t second, third;

	(void)state;
	for (unsigned i = 0; i < 3; i++)
		recs[i] = copy_for(i, 10);
	encode_and_verify(&raw, 3);
	second = 4 + get_u32(raw.data);
	third = (second + (uint32_t)raw.len) / 2;
	for (const uint32_t *to = (uint32_t[]){ 1, second, third, INT32_MAX, 0 }; *to; to++) {
		put_u32(raw.data + third, 1u << 31 | *to);
		frame_iter_init(&it, &f, &raw);
		assert_true(frame_next(&it, &r) == 1 && frame_next(&it, &r) == 1);
		assert_int_equal(frame_next(&it, &r), ERR_CORRUPT);
	}
	buf_release(&raw);
}

/* Redacts the records in `dead`, replaces `frame` by the result, and checks each record. */
static void compact_and_verify(struct buf *frame, const uint8_t *dead)
{
	struct buf raw = BUF_INIT, out = BUF_INIT;
	struct frame_compactor compactor = { 0 };
	struct frame f, compacted;
	struct frame_iter it;
	struct record r;

	assert_int_equal(frame_decode_header(&f, frame->data, frame->len), 0);
	assert_int_equal(frame_unpack(&f, frame->data, &raw), 0);
	assert_int_equal(frame_compact(&compactor, &out, &f, frame->data, &raw, zero_chain, dead, 0,
				       &compacted),
			 0);
	assert_int_equal(frame_unpack(&compacted, out.data, &raw), 0);
	frame_iter_init(&it, &compacted, &raw);
	for (unsigned i = 0; i < MEMBERS; i++) {
		uint8_t leaf[SHA256_LEN];

		assert_int_equal(frame_next(&it, &r), 1);
		assert_int_equal(r.flags & RECORD_REDACTED, dead[i / 8] >> i % 8 & 1);
		record_leaf_hash(&r, leaf);
		assert_memory_equal(leaf, leaves[i], SHA256_LEN);
	}
	frame_compactor_release(&compactor);
	buf_release(&raw);
	buf_release(frame);
	*frame = out;
}

static void test_body_stays_until_its_last_copy_is_redacted(void **state)
{
	struct buf raw = BUF_INIT, frame = BUF_INIT;
	struct frame f = { .term = 1, .index = 1 };
	uint8_t dead[MEMBERS / 8];

	(void)state;
	frame_encode_body(&raw, recs, MEMBERS, leaves[0]);
	frame_encode(&frame, &f, &raw, recs, MEMBERS, leaves[0], zero_chain);
	memset(dead, 0x55, sizeof dead); /* includes the first copy, which is stored in full */
	compact_and_verify(&frame, dead);
	assert_in_range(frame.len, sizeof body, raw.len + 1024);
	memset(dead, 0xff, sizeof dead);
	compact_and_verify(&frame, dead);
	assert_in_range(frame.len, 0, MEMBERS * (REFERENCE_BYTES + 2));
	buf_release(&frame);
	buf_release(&raw);
}

static bool check_record(void *count, const struct record *r)
{
	assert_same_record(r, &recs[r->offset]);
	++*(unsigned *)count;
	return true;
}

static void check_encoded_reads(struct store *s)
{
	const size_t max_bytes = 4 * sizeof body;
	struct buf out = BUF_INIT;
	struct record r;
	uint32_t count;

	for (uint64_t offset = 0; offset < MEMBERS;) {
		struct cursor in;

		buf_clear(&out);
		assert_int_equal(
			store_read_encoded(s, offset, MEMBERS, max_bytes, &out, &count, NULL), 0);
		assert_true(count && out.len < max_bytes + 2 * sizeof body);
		for (in = cursor_of(out.data, out.len); count--; offset++) {
			assert_int_equal(record_decode(&r, &in), 0);
			assert_same_record(&r, &recs[offset]);
		}
		assert_true(cursor_done(&in));
	}
	buf_release(&out);
}

/* Retention decides by these sizes whether compaction is worthwhile. */
static void check_summaries(struct store *s, struct disk *disk, uint64_t segment_bytes)
{
	const struct record_summary *summaries;
	struct segment_scanner *scanner;
	uint64_t content = 0, reclaimable = 0;
	char path[96];
	unsigned n;

	store_segment_path(s, 0, path, sizeof path);
	assert_int_equal(segment_scanner_open(&scanner, disk, path, segment_bytes, NULL), 0);
	assert_int_equal(segment_scanner_step(scanner, segment_bytes, &summaries, &n, NULL), 0);
	assert_int_equal(n, MEMBERS);
	for (unsigned i = 0; i < n; i++) {
		content += summaries[i].content_bytes;
		reclaimable += summaries[i].reclaimable_bytes;
		if (summaries[i].reclaimable_bytes) /* the last body, and the last pointer */
			assert_true(i >= MEMBERS - 3 && summaries[i].first_copy == (i % 3 == 1));
	}
	assert_in_range(content, sizeof body, sizeof body + 2 * MEMBERS);
	assert_in_range(reclaimable, sizeof body, content);
	segment_scanner_free(scanner);
}

static void test_store_returns_every_copy_and_limits_those_in_a_segment(void **state)
{
	const struct store_config cfg = { .segment_bytes = 128 * MEMBERS,
					  .dirty_max_bytes = 1u << 20,
					  .cache.log = 1u << 20 };
	struct store_segment segment;
	struct disk_fixture fx;
	unsigned count = 0;
	struct store *s;
	uint64_t oldest;

	(void)state;
	disk_fixture_init(&fx);
	assert_int_equal(store_open(&s, fx.disk, &kv_mem, NULL, &cfg, NULL), 0);
	assert_int_equal(store_append(s, 1, 1, recs, MEMBERS, NULL), 0);
	store_segment_info(s, 0, &segment);
	assert_true(segment.sealed && segment.bytes < cfg.segment_bytes);
	assert_int_equal(store_read(s, 0, MEMBERS, check_record, &count, NULL), 0);
	for (unsigned i = 0; i < MEMBERS; i++)
		assert_int_equal(store_read_key(s, recs[i].key, 1, 2, SIZE_MAX, check_record,
						&count, &oldest, NULL),
				 0);
	assert_int_equal(count, 2 * MEMBERS);
	check_encoded_reads(s);
	check_summaries(s, fx.disk, segment.bytes);
	store_close(s);
	disk_fixture_free(&fx);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup(name, fill_records)
	const struct CMUnitTest tests[] = {
		TEST(test_each_copy_has_its_own_leaf_and_the_body_is_stored_once),
		TEST(test_reference_matches_golden_bytes),
		TEST(test_copies_that_differ_in_any_field_stay_different),
		TEST(test_small_copies_of_other_messages_do_not_cause_a_second_body),
		TEST(test_reference_to_no_earlier_full_record_is_corrupt),
		TEST(test_body_stays_until_its_last_copy_is_redacted),
		TEST(test_store_returns_every_copy_and_limits_those_in_a_segment),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
