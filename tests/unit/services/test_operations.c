/* Tests the properties that all rows of the operation tables share. */
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/golden.h"
#include "tests/lib/sample_struct.h"

#define FOR_EACH_OP(op)                                                    \
	for (const struct service_ops *const *s = quipu_services; *s; s++) \
		for (const struct operation *const *p = (*s)->operations, *op; p && (op = *p); p++)

static const void *sample(const struct schema *schema)
{
	static union schema_storage value;
	static struct buf memory;

	buf_clear(&memory);
	buf_reserve(&memory, CMD_MAX);
	sample_struct(schema, &value, &(struct cursor){ 0 }, &memory);
	return &value;
}

static struct cmd sample_cmd(const struct operation *op)
{
	return encode_call((struct op_call){ op, sample(op->request()), NULL });
}

static void test_encodings_match_golden(void **state)
{
	json_t *all = json_object();

	(void)state;
	FOR_EACH_OP(op) {
		struct cmd c = sample_cmd(op);
		struct buf b = BUF_INIT;

		schema_encode(&b, op->response(), sample(op->response()));
		json_object_set_new(all, op->name,
				    json_pack("{s:o,s:o}", "request",
					      golden_hex(c.bytes, c.bytes_len), "response",
					      golden_hex(b.data, b.len)));
		buf_release(&b);
	}
	assert_true(golden_matches("tests/golden/format/operations.json", all));
}

static void test_numbers_are_unique_and_truncated_requests_are_rejected(void **state)
{
	struct decoded_operation d;

	(void)state;
	FOR_EACH_OP(op) {
		struct cmd c = sample_cmd(op);

		assert_int_equal(services_decode(quipu_services, &d, c.bytes, c.bytes_len, NULL),
				 0);
		assert_ptr_equal(d.op, op);
		assert_in_range(d.level, 1, FEATURE_MAX);
		while (c.bytes_len--)
			assert_int_equal(
				services_decode(quipu_services, &d, c.bytes, c.bytes_len, NULL),
				ERR_FORMAT);
	}
}

/* A command that ran as a query would change only one replica. */
static void test_commands_and_queries_cannot_be_exchanged(void **state)
{
	(void)state;
	FOR_EACH_OP(op) {
		struct cmd c = sample_cmd(op);
		struct command_cost cost;

		assert_int_equal(fsm_driver_validate(&c, &cost), !op->is_query);
		if (op->is_query)
			continue;
		assert_int_equal(fsm_driver_read(&fx->m, c).status, ST_BAD_REQUEST);
	}
}

/* A handler that rejects a request leaves its response as zeros. */
static void test_every_response_may_be_zero(void **state)
{
	(void)state;
	FOR_EACH_OP(op) {
		union schema_storage value = { .bytes = { 0 } };
		struct buf b = BUF_INIT;

		schema_encode(&b, op->response(), &value);
		decode_response(op, (struct result){ .data = b.data, .len = b.len }, &value);
		buf_release(&b);
	}
}

static void test_only_a_malformed_request_is_the_fault_of_the_client(void **state)
{
	const struct fsm_result truncated = { .data = (const uint8_t *)"\200", .len = 1 };

	(void)state;
	assert_int_equal(device_add_decode(ERR_FORMAT, NULL).status, ST_BAD_REQUEST);
	assert_int_equal(device_add_decode(0, &truncated).status, ERR_UNKNOWN_OUTCOME);
	assert_int_equal(account_get_decode(0, &truncated).status, ERR_FORMAT);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(encodings_match_golden),
		T(numbers_are_unique_and_truncated_requests_are_rejected),
		T(commands_and_queries_cannot_be_exchanged),
		T(every_response_may_be_zero),
		T(only_a_malformed_request_is_the_fault_of_the_client),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
