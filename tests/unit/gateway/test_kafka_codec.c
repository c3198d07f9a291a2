/* Tests the Kafka codec with bytes that were derived by hand from the protocol guide.
 * tests/scenario/audit/test_kafka_versions.py covers every API and version. */
#include "gateway/kafka/protocol/messages.h"

#include <setjmp.h>
#include <stdarg.h>
/* cmocka.h needs the headers above. */
#include <cmocka.h>

#define GOLDEN(text) cursor_of(text, sizeof(text) - 1)

static struct kafka_pool pool;
static union kafka_any_request req;

static bool decode(struct cursor in, const struct kafka_api *api, int version)
{
	kafka_pool_release(&pool);
	memset(&req, 0, sizeof req);
	return kafka_decode(in, api, version, KAFKA_REQUEST, &req, &pool);
}

static void expect_response(const struct kafka_api *api, int version, const void *res,
			    struct cursor golden)
{
	struct buf out = BUF_INIT;

	kafka_encode(&out, api, version, KAFKA_RESPONSE, res);
	assert_int_equal(out.len, cursor_left(&golden));
	assert_memory_equal(out.data, golden.p, out.len);
	buf_release(&out);
}

/* Each literal is one field. */
/* clang-format off */
static void test_all_forms_of_a_request_decode_alike_and_no_prefix_does(void **state)
{
	const struct cursor forms[] = {
		[1] = GOLDEN("\0\1g" "\1"),
		[3] = GOLDEN("\0" "\2g" "\1" "\2" "\7\1x" "\x80\1\0"), /* two unknown tags */
		[4] = GOLDEN("\0" "\1" "\2" "\2g" "\0"),
	};

	(void)state;
	for (int version = 0; version <= 4; version++) {
		if (!forms[version].p)
			continue;
		assert_true(decode(forms[version], &kafka_find_coordinator_api, version));
		assert_int_equal(req.find_coordinator.key_type, 1);
		assert_int_equal(req.find_coordinator.keys.n, 1);
		assert_true(kafka_str_is(req.find_coordinator.keys.items->name, "g"));
		for (size_t n = 0; n < cursor_left(&forms[version]); n++)
			assert_false(decode(cursor_of(forms[version].p, n),
					    &kafka_find_coordinator_api, version));
	}
}

static void test_response_has_the_fields_of_its_version(void **state)
{
	struct kafka_coordinator found = { kafka_text("g"), -2, .port = 9092, .error_code = 15 };
	struct kafka_find_coordinator_response res = { 7, { &found, .n = 1 } };

	(void)state;
	expect_response(&kafka_find_coordinator_api, 0, &res,
			GOLDEN("\0\17" "\xff\xff\xff\xfe" "\0\0" "\0\0\x23\x84"));
	expect_response(&kafka_find_coordinator_api, 3, &res,
			GOLDEN("\0" "\0\0\0\7" "\0\17" "\0" "\xff\xff\xff\xfe" "\1"
			       "\0\0\x23\x84" "\0"));
	expect_response(&kafka_find_coordinator_api, 4, &res,
			GOLDEN("\0" "\0\0\0\7" "\2" "\2g" "\xff\xff\xff\xfe" "\1" "\0\0\x23\x84"
			       "\0\17" "\0" "\0" "\0"));
}

static void test_header_of_api_versions_has_no_tagged_fields(void **state)
{
	struct kafka_api_versions_response res = { .error_code = KAFKA_UNSUPPORTED_VERSION };

	(void)state;
	expect_response(&kafka_api_versions_api, 3, &res, GOLDEN("\0\43" "\1" "\0\0\0\0" "\0"));
}

static void test_null_is_valid_only_from_its_version_on(void **state)
{
	const struct cursor all_topics = GOLDEN("\0\1g" "\xff\xff\xff\xff");

	(void)state;
	assert_false(decode(all_topics, &kafka_offset_fetch_api, 1));
	assert_true(decode(all_topics, &kafka_offset_fetch_api, 2));
	assert_true(req.offset_fetch.groups.items->topics.null);
}
/* clang-format on */

static void test_limit_of_an_array_applies_to_the_whole_request(void **state)
{
	static struct kafka_index indexes[KAFKA_PARTITIONS_MAX];
	struct kafka_topic_indexes topics[] = {
		{ .partitions = { indexes, .n = KAFKA_PARTITIONS_MAX - 1 } },
		{ .partitions = { indexes, .n = 1 } },
		{ .partitions = { indexes, .n = 1 } },
	};

	(void)state;
	for (int32_t n = 2; n <= 3; n++) {
		struct kafka_offset_delete_request request = { .topics = { topics, .n = n } };
		struct buf out = BUF_INIT;

		kafka_encode(&out, &kafka_offset_delete_api, 0, KAFKA_REQUEST, &request);
		assert_int_equal(decode(cursor_of(out.data, out.len), &kafka_offset_delete_api, 0),
				 n == 2);
		buf_release(&out);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_all_forms_of_a_request_decode_alike_and_no_prefix_does),
		cmocka_unit_test(test_response_has_the_fields_of_its_version),
		cmocka_unit_test(test_header_of_api_versions_has_no_tagged_fields),
		cmocka_unit_test(test_null_is_valid_only_from_its_version_on),
		cmocka_unit_test(test_limit_of_an_array_applies_to_the_whole_request),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
