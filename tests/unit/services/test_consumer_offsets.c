/* Tests the consumer service: offsets, fencing, limits, expiry and the retention hold. The fixture
 * (fsm_fixture.h) is one shard without Raft. */
#include "push/state/command.h"
#include "services/audit/consumer_fsm.h"
#include "tests/lib/fsm_fixture.h"

#include <stdio.h>

#define DAY_MS 86400000ull
#define GROUP { "acme", "archive" }
#define COMMIT(...) RUN(consumer_commit_offset, __VA_ARGS__).status

/* Returns the number of matches. *last is the last of them, and is valid until the next call. */
static unsigned query(struct consumer_id id, struct consumer_state *last)
{
	struct consumer_list_response r = RUN(consumer_list, id);
	unsigned n = 0;

	assert_int_equal(r.status, ST_OK);
	while (consumer_state_next(&r.states, last))
		n++;
	return n;
}

static struct consumer_state state_of(struct consumer_id id)
{
	struct consumer_state s;

	assert_int_equal(query(id, &s), 1);
	return s;
}

static uint64_t group_offset(void)
{
	return state_of((struct consumer_id)GROUP).offset;
}

static void add_records(unsigned n)
{
	unsigned i;

	add_users();
	for (i = 1; i <= n; i++)
		batch_add((struct cmd[]){ send_seq(i) });
	apply_batch();
	assert_int_equal(n_records(), n);
}

static int trim(uint64_t end, uint64_t epoch)
{
	struct cmd_retain op = { .op = RETAIN_TRIM, .end = end, .epoch = epoch };

	return apply_one(SYSTEM_CMD(RETAIN, .retain = op)).status;
}

static bool is_held(uint64_t offset, uint64_t age_ms)
{
	struct record_summary record = { .offset = offset, .time_ms = fx->time_ms - age_ms };

	return consumer_fsm_holds(&fx->m, &record, fx->time_ms);
}

static void test_commit_survives_a_power_loss(void **state)
{
	struct consumer_state s;

	(void)state;
	add_records(10);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 11), ST_AHEAD);
	assert_int_equal(query((struct consumer_id)GROUP, &s), 0);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 4, .leader_epoch = 3,
				.metadata = bytes_of("note", 4)),
			 ST_OK);
	checkpoint();
	assert_int_equal(RUN(consumer_set_paused, .paused = true, .id = GROUP).status, ST_OK);
	restart(true);
	s = state_of((struct consumer_id)GROUP);
	assert_true(s.offset == 4 && s.lag == 6 && s.leader_epoch == 3 && s.paused);
	assert_int_equal(s.commit_ms, fx->time_ms);
	assert_int_equal(s.metadata.len, 4);
	assert_memory_equal(s.metadata.data, "note", 4);
}

static void test_auditor_cannot_reach_anothers_group(void **state)
{
	struct consumer_state s;

	(void)state;
	add_records(10);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 4), ST_OK);
	assert_int_equal(RUN(consumer_delete, .id = { "evil", "archive" }).status, ST_NOT_FOUND);
	assert_int_equal(COMMIT(.id = { "evil", "archive" }, .offset = 9), ST_OK);
	assert_int_equal(group_offset(), 4);
	assert_int_equal(query((struct consumer_id){ "evil", "" }, &s), 1);
	assert_int_equal(s.offset, 9);
}

static void test_deposed_coordinator_cannot_overwrite_a_commit_or_a_seek(void **state)
{
	uint64_t first, second, lock;

	(void)state;
	add_records(10);
	first = RUN(consumer_claim, .id = GROUP).fence;
	assert_int_equal(COMMIT(.id = GROUP, .fence = first, .sequence = 8, .offset = 3), ST_OK);
	assert_int_equal(COMMIT(.id = GROUP, .fence = first, .sequence = 7, .offset = 2), ST_OK);
	assert_int_equal(group_offset(), 3);
	fx->time_ms = 1; /* tokens do not depend on a correct clock */
	second = RUN(consumer_claim, .id = GROUP).fence;
	assert_int_equal(COMMIT(.id = GROUP, .fence = second, .sequence = 1, .offset = 6), ST_OK);
	assert_int_equal(COMMIT(.id = GROUP, .fence = first, .sequence = 9, .offset = 4),
			 ST_CHANGED);
	assert_int_equal(group_offset(), 6);

	lock = RUN(consumer_lock, .id = GROUP).fence;
	assert_int_equal(COMMIT(.id = GROUP, .fence = lock, .offset = 1), ST_OK);
	assert_int_equal(COMMIT(.id = GROUP, .fence = second, .sequence = 2, .offset = 7),
			 ST_CHANGED);
	assert_int_equal(RUN(consumer_renew, .id = GROUP, .fence = second).status, ST_CHANGED);
	assert_int_equal(RUN(consumer_claim, .id = GROUP).status, ST_WRONG_STATE);
	assert_int_equal(group_offset(), 1);
	fx->time_ms = 1000 + CONSUMER_LEASE_MS; /* the operator never released the lock */
	assert_true(RUN(consumer_claim, .id = GROUP).fence > lock);
}

static void test_number_of_groups_is_limited(void **state)
{
	struct consumer_commit_offset_request cmd = { 0 };
	struct buf body = BUF_INIT;
	struct cmd c;
	unsigned i;

	(void)state;
	fx->operations = LOSSY_OPERATIONS; /* losing each of a thousand rows would take too long */
	for (i = 0; i < CONSUMERS_PER_SHARD_MAX; i++) {
		snprintf(cmd.id.auditor, sizeof cmd.id.auditor, "a%u",
			 i / CONSUMERS_PER_AUDITOR_MAX);
		snprintf(cmd.id.name, sizeof cmd.id.name, "g%u", i);
		c = operation_cmd(consumer_commit_offset(&cmd, NULL), &body);
		batch_add(&c);
		if (i + 1 != CONSUMERS_PER_AUDITOR_MAX)
			continue;
		apply_batch();
		assert_int_equal(COMMIT(.id = { "a0", "extra" }), ST_TOO_LARGE);
	}
	apply_batch();
	assert_int_equal(results[CONSUMERS_PER_SHARD_MAX - CONSUMERS_PER_AUDITOR_MAX - 1].status,
			 ST_OK);
	assert_int_equal(COMMIT(.id = GROUP), ST_TOO_LARGE);
	assert_int_equal(RUN(consumer_delete, .id = { "a0", "g5" }).status, ST_OK);
	assert_int_equal(COMMIT(.id = GROUP), ST_OK);
	buf_release(&body);
}

static void test_trim_deletes_abandoned_groups(void **state)
{
	struct consumer_state s;

	(void)state;
	add_records(10);
	assert_int_equal(COMMIT(.id = { "acme", "abandoned" }, .offset = 1), ST_OK);
	assert_int_equal(COMMIT(.id = { "acme", "paused" }, .offset = 2), ST_OK);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 3), ST_OK);
	assert_int_equal(
		RUN(consumer_set_paused, .paused = true, .id = { "acme", "paused" }).status, ST_OK);
	fx->time_ms += CONSUMER_EXPIRY_MS - 1;
	assert_int_equal(RUN(consumer_renew, .id = GROUP).status, ST_OK);
	fx->time_ms += 1;
	assert_int_equal(trim(1, fsm_retention_epoch(&fx->m)), ST_OK);
	assert_int_equal(query((struct consumer_id){ "acme", "abandoned" }, &s), 0);
	assert_int_equal(query((struct consumer_id){ "acme", "" }, &s), 2);
	assert_int_equal(consumer_fsm_lowest_offset(&fx->m), 2);
}

static void test_slowest_group_holds_records_up_to_an_age(void **state)
{
	(void)state;
	fx->time_ms = 100 * DAY_MS;
	add_records(10);
	assert_int_equal(RUN(consumer_claim, .id = GROUP).status, ST_OK);
	assert_false(is_held(9, 0));
	assert_int_equal(COMMIT(.id = GROUP, .offset = 4), ST_OK);
	assert_int_equal(COMMIT(.id = { "acme", "fast" }, .offset = 8), ST_OK);
	assert_false(is_held(3, 0));
	assert_true(is_held(4, 7 * DAY_MS - 1));
	assert_false(is_held(4, 7 * DAY_MS));
	assert_int_equal(COMMIT(.id = GROUP, .offset = 6), ST_OK);
	assert_true(!is_held(5, 0) && is_held(6, 0));
	assert_int_equal(RUN(consumer_delete, .id = GROUP).status, ST_OK);
	assert_true(!is_held(7, 0) && is_held(8, 0));
}

static void test_rewind_invalidates_a_running_scan(void **state)
{
	uint64_t epoch;

	(void)state;
	add_records(10);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 8), ST_OK);
	epoch = fsm_retention_epoch(&fx->m);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 9), ST_OK);
	assert_int_equal(fsm_retention_epoch(&fx->m), epoch);
	assert_int_equal(COMMIT(.id = GROUP, .offset = 2), ST_OK);
	assert_int_equal(trim(5, epoch), ST_SETTLED);
	assert_int_equal(store_trim_offset(fx->m.store), 0);
}

static void test_constant_rewinds_hold_all_records_but_let_scans_finish(void **state)
{
	uint64_t epoch = 0;
	unsigned i;

	(void)state;
	add_records(60);
	for (i = 0; i < 40; i++) {
		bool held = is_held(0, 0);

		epoch = fsm_retention_epoch(&fx->m);
		assert_int_equal(COMMIT(.id = GROUP, .offset = 60 - i), ST_OK);
		assert_true(held || fsm_retention_epoch(&fx->m) != epoch);
	}
	assert_int_equal(fsm_retention_epoch(&fx->m), epoch);
	fx->time_ms += 3600000;
	assert_false(is_held(0, 0));
}

static void test_rewind_under_a_wrong_clock_does_not_hold_records_forever(void **state)
{
	(void)state;
	add_records(10);
	fx->time_ms += 20 * DAY_MS;
	assert_int_equal(COMMIT(.id = GROUP, .offset = 4), ST_OK);
	fx->time_ms -= 20 * DAY_MS;
	assert_int_equal(COMMIT(.id = GROUP, .offset = 6), ST_OK);
	assert_true(!is_held(5, 0) && is_held(6, 0));
}

static void test_only_paused_push_consumer_can_seek(void **state)
{
	struct buf body = BUF_INIT;
	struct cmd c;

	(void)state;
	add_users();
	c = OP_CMD_IN(&body, push_register, { BOB, 1, 1 }, bytes_of("here", 4));
	assert_int_equal(apply_one(c).status, ST_OK);
	buf_release(&body);
	apply_one(send_seq(1));
	apply_one(send_seq(2));
	assert_int_equal(RUN(consumer_skip, .id = { "", "fanout" }, .offset = 2).status,
			 ST_FORBIDDEN);
	assert_int_equal(RUN(consumer_skip, .id = { "", "push" }, .offset = 1).status,
			 ST_WRONG_STATE);
	assert_int_equal(RUN(consumer_set_paused, .paused = true, .id = { "", "other" }).status,
			 ST_NOT_FOUND);
	assert_int_equal(RUN(consumer_set_paused, .paused = true, .id = { "", "push" }).status,
			 ST_OK);
	/* Workers may commit, so a commit must not reach a built-in consumer. */
	assert_int_equal(COMMIT(.id = { "", "push" }, .offset = 1), ST_BAD_REQUEST);
	assert_false(consumer_fsm_is_paused(&fx->m, "fanout"));
	assert_int_equal(state_of((struct consumer_id){ "", "push" }).lag, 2);
	assert_int_equal(RUN(consumer_skip, .id = { "", "push" }, .offset = 1).status, ST_OK);
	assert_int_equal(RUN(consumer_skip, .id = { "", "push" }, .offset = 0).status, ST_OK);
	assert_int_equal(state_of((struct consumer_id){ "", "push" }).lag, 1);
}

static void test_added_shard_holds_its_records_for_inherited_groups(void **state)
{
	struct consumer_state s;

	(void)state;
	fx->m.initial_shards = fx->m.shard;
	add_records(3);
	assert_true(is_held(0, 0));
	assert_int_equal(COMMIT(.id = GROUP, .offset = 2), ST_OK);
	assert_int_equal(RUN(consumer_inherit, .id = GROUP).status, ST_OK);
	assert_int_equal(group_offset(), 2);
	assert_int_equal(RUN(consumer_inherit, .paused = true, .id = { "acme", "idle" }).status,
			 ST_OK);
	assert_int_equal(RUN(consumer_inherit, .paused = true, .id = { "", "push" }).status, ST_OK);
	assert_int_equal(RUN(consumer_end_inheritance).status, ST_OK);
	s = state_of((struct consumer_id){ "acme", "idle" });
	assert_true(s.offset == 0 && s.paused && consumer_fsm_is_paused(&fx->m, "push"));
	assert_true(is_held(0, 0));
	/* A delayed command must not bring a deleted group back. */
	assert_int_equal(RUN(consumer_delete, .id = { "acme", "idle" }).status, ST_OK);
	assert_int_equal(RUN(consumer_inherit, .id = { "acme", "idle" }).status, ST_OK);
	assert_false(is_held(0, 0));
}

static bool offset_decodes(uint64_t offset)
{
	struct consumer_state s = { .id = { "acme", "idle" }, .offset = offset };
	struct buf b = BUF_INIT;
	bool ok;

	consumer_state_put(&b, &s);
	ok = consumer_state_get(&s, b.data, b.len);
	buf_release(&b);
	return ok;
}

static void test_offset_is_below_2_to_the_53_or_absent(void **state)
{
	(void)state;
	assert_true(offset_decodes(U53_MAX));
	assert_true(offset_decodes(CONSUMER_NO_OFFSET));
	assert_false(offset_decodes(U53_MAX + 1));
	assert_false(offset_decodes(CONSUMER_NO_OFFSET - 1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(commit_survives_a_power_loss),
		T(auditor_cannot_reach_anothers_group),
		T(deposed_coordinator_cannot_overwrite_a_commit_or_a_seek),
		T(offset_is_below_2_to_the_53_or_absent),
		T(number_of_groups_is_limited),
		T(trim_deletes_abandoned_groups),
		T(slowest_group_holds_records_up_to_an_age),
		T(rewind_invalidates_a_running_scan),
		T(constant_rewinds_hold_all_records_but_let_scans_finish),
		T(rewind_under_a_wrong_clock_does_not_hold_records_forever),
		T(only_paused_push_consumer_can_seek),
		T(added_shard_holds_its_records_for_inherited_groups),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
