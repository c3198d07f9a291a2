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
	uint8_t kind = cursor_u8(in) % 8;
	struct consumer_id id = ids[cursor_u8(in) % (sizeof ids / sizeof *ids)];
	uint8_t offset = cursor_u8(in) % 16, n = cursor_u8(in) % 4, token = cursor_u8(in) % 4;
	struct consumer_state before = { 0 };
	uint64_t fence = 0;
	struct cmd c;

	consumer_fsm_get(&fx->m, &id, &before);
	if (token && before.fence > 1 && kind != 1 && kind != 5 && kind != 6)
		fence = before.fence + token - 2;
	if (kind == 0)
		c = id.auditor[0] ? OP_CMD(consumer_commit_offset, id, fence, n, .offset = offset) :
				    OP_CMD(consumer_skip, id, offset);
	else if (kind == 1)
		c = OP_CMD(consumer_claim, id);
	else if (kind <= 3)
		c = OP_CMD(consumer_lock, id, fence, kind == 3);
	else if (kind == 4)
		c = OP_CMD(consumer_renew, id, fence, n);
	else if (kind <= 6)
		c = OP_CMD(consumer_set_paused, id, kind == 5);
	else
		c = OP_CMD(consumer_delete, id, fence);
	assert_int_equal(run_operation(c).status == ST_CHANGED, fence && fence < before.fence);
}

/* Uses the same bytes as a commit's metadata and as a list of states. */
static void use_raw_bytes(struct cursor *in)
{
	struct consumer_state state;
	struct bytes raw;

	raw.data = cursor_lv(in, 2 * CONSUMER_METADATA_MAX, &raw.len);
	run_operation(OP_CMD(consumer_commit_offset, ids[0], .metadata = raw));
	while (consumer_state_next(&raw, &state))
		;
}

static void check_hold(void)
{
	uint64_t lowest = CONSUMER_NO_OFFSET;
	struct consumer_state state;
	struct bytes states = RUN(consumer_list).states;

	while (consumer_state_next(&states, &state))
		if (state.id.auditor[0])
			lowest = min_u64(lowest, state.offset);
	assert_int_equal(consumer_fsm_lowest_offset(&fx->m), lowest);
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
