/* Fuzzes every row of the operation tables (services/operation.h).
 *
 * The input is first decoded as each request and response, and must then encode to the same bytes.
 * It next drives a script of operations on one shard. Each is a selector byte, and a byte for each
 * field or a raw request. No valid request may stop the replica, and every response must decode. */
#define FSM_FIXTURE_NO_CMOCKA
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/sample_struct.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { OPERATIONS_MAX = 255, STEPS_MAX = 200 };

static void check_round_trip(const struct schema *schema, const uint8_t *data, size_t size)
{
	struct schema_reader reader = { .in = cursor_of(data, size) };
	union schema_storage value;
	struct buf b = BUF_INIT;

	if (schema_read(&reader, schema, &value))
		return;
	schema_encode(&b, schema, &value);
	AN(bytes_equal(buf_bytes(&b), bytes_of(data, size - cursor_left(&reader.in))));
	buf_release(&b);
}

static void run_step(const struct operation *op, struct cursor *in)
{
	struct schema_reader reader = { .in = *in };
	union schema_storage value;
	static struct buf memory; /* reused, because ASan maps each allocation of this size */

	buf_clear(&memory);
	buf_reserve(&memory, CMD_MAX);
	if (schema_read(&reader, op->request(), &value))
		sample_struct(op->request(), &value, in, &memory);
	else
		*in = reader.in;
	decode_response(op, run_operation(encode_call((struct op_call){ op, &value, NULL })),
			&value);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const struct operation *all[OPERATIONS_MAX];
	struct cursor in = cursor_of(data, size);
	unsigned n = 0;

	for (const struct service_ops *const *s = quipu_services; *s; s++)
		for (const struct operation *const *op = (*s)->operations; op && *op; op++) {
			check_round_trip((*op)->request(), data, size);
			check_round_trip((*op)->response(), data, size);
			AN(n < OPERATIONS_MAX);
			all[n++] = *op;
		}
	AN(n);
	fsm_fixture_new(0);
	add_users();
	for (unsigned i = 0; i < STEPS_MAX && cursor_left(&in); i++)
		run_step(all[cursor_u8(&in) % n], &in);
	fsm_fixture_free(fx);
	return 0;
}
