/* Fuzzes the consumer service. The input is a script of commands, raw bytes, sends, time steps and
 * crashes.
 *
 * After each step, the list of consumers must decode, and the retention hold must start at the
 * lowest offset in it. A command with an outdated fencing token must be rejected. */
#define FSM_FIXTURE_NO_CMOCKA
#include "base/minmax.h"
#include "services/audit/consumer_fsm.h"
#include "tests/lib/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define STEPS_MAX 300

static const struct consumer_id ids[] = { { "a", "x" },	  { "a", "y" },	    { "b", "x" },
					  { "", "push" }, { "", "fanout" }, { "", "origin" } };

static void apply_valid_command(struct cursor *in)
{
	struct consumer_cmd cmd = { .op = (enum consumer_op)(1 + cursor_u8(in) % CONSUMER_DELETE) };
	struct consumer_state before = { 0 };
	struct buf body = BUF_INIT;
	uint8_t token;
	struct cmd c;

	cmd.id = ids[cursor_u8(in) % (sizeof ids / sizeof *ids)];
	cmd.offset = cursor_u8(in) % 16;
	cmd.sequence = cmd.members = cursor_u8(in) % 4;
	token = cursor_u8(in) % 4;
	consumer_fsm_get(&fx->m, &cmd.id, &before);
	if (token && before.fence > 1)
		cmd.fence = before.fence + token - 2;
	consumer_cmd_encode(&c, &body, &cmd);
	assert_int_equal(apply_one(c).status == ST_CHANGED, cmd.fence && cmd.fence < before.fence);
	buf_release(&body);
}

/* Uses the same bytes as a command, as a query and as a response. */
static void use_raw_bytes(struct cursor *in)
{
	struct query q = { .type = QUERY_CONSUMER, .account = 1 };
	struct cmd c = { .type = CMD_CONSUMER, .account = 1 };
	struct consumer_state state;
	struct buf out = BUF_INIT;
	struct cursor response;
	struct result r;
	size_t len;

	c.bytes = cursor_lv(in, 2 * CONSUMER_METADATA_MAX, &len);
	c.bytes_len = (uint32_t)len;
	if (!len)
		return;
	apply_one(c);
	q.key_len = (uint8_t)min_u64(len, QUERY_KEY_MAX);
	memcpy(q.key, c.bytes, q.key_len);
	assert_int_equal(run_query(&q, &r, &out, NULL), 0);
	buf_release(&out);
	response = cursor_of(c.bytes, len);
	while (consumer_state_next(&response, &state) == 1)
		;
}

static void check_hold(void)
{
	uint64_t lowest = CONSUMER_NO_OFFSET;
	struct consumer_state state;
	struct buf out = BUF_INIT;
	struct cursor in;
	struct result r;
	struct query q;

	consumer_query(&q, &(struct consumer_id){ 0 });
	assert_int_equal(run_query(&q, &r, &out, NULL), 0);
	in = cursor_of(r.records, r.records_len);
	while (consumer_state_next(&in, &state) == 1)
		if (state.id.auditor[0])
			lowest = min_u64(lowest, state.offset);
	assert_true(cursor_done(&in));
	assert_int_equal(consumer_fsm_lowest_offset(&fx->m), lowest);
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	uint64_t seq = 0;
	unsigned i;

	fsm_fixture_new(7);
	add_users();
	for (i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		uint8_t op = cursor_u8(&in);

		if (op % 8 < 4)
			apply_valid_command(&in);
		else if (op % 8 == 4)
			use_raw_bytes(&in);
		else if (op % 8 == 5)
			apply_one(send_seq(++seq));
		else if (op % 8 == 6)
			fx->time_ms += 2ull << (op >> 3);
		else if (op & 8)
			restart(op & 16);
		else
			checkpoint();
		check_hold();
	}
	fsm_fixture_free(fx);
	return 0;
}
