/* Tests the replicated state of push notifications: device endpoints, the progress that the leader
 * reports, retries and dead letters. The fixture (fsm_fixture.h) is one shard without Raft, and the
 * tests apply the progress commands themselves. */
#include "base/cursor.h"
#include "push/state/command.h"
#include "push/state/fsm.h"
#include "services/events.h"
#include "tests/lib/fsm_fixture.h"

static struct buf out;

static struct push_register_response register_endpoint(uint64_t account, uint32_t device,
						       const char *endpoint)
{
	return RUN(push_register, { account, device, 1 }, bytes_of(endpoint, strlen(endpoint)));
}

static int apply_progress(uint64_t committed, const struct push_report *t, unsigned n)
{
	buf_clear(&out);
	while (n--)
		push_report_put(&out, t++);
	return RUN(push_progress, committed, buf_bytes(&out)).status;
}

/* Applies one report for BOB, by default for his device 1. */
static int apply_report(struct push_report t)
{
	t.account = BOB;
	t.device = t.device ? t.device : 1;
	return apply_progress(0, &t, 1);
}

static int dead_letter(uint32_t device, uint64_t n, const char *reason)
{
	return apply_report((struct push_report){ .device = device,
						  .seq = n,
						  .outcome = PUSH_REPORT_ABANDONED,
						  .attempts = 9,
						  .reason = bytes_of(reason, strlen(reason)) });
}

static struct push_device device_state(uint32_t device)
{
	struct push_device all[DEVICES_MAX];
	unsigned n = push_fsm_devices(&fx->m, BOB, all);

	while (n--)
		if (all[n].device == device)
			return all[n];
	return (struct push_device){ 0 };
}

/* Asserts that the records in [committed, end) and `retries` retries are pending. */
static void assert_backlog(uint64_t committed, uint64_t end, uint64_t retries)
{
	uint64_t m, e, l;

	assert_int_equal(push_fsm_backlog(&fx->m, &m, &e, &l), committed < end || retries);
	assert_int_equal(m, committed);
	assert_int_equal(e, end);
	assert_int_equal(l, retries);
}

/* ---- Endpoints ------------------------------------------------------------------------------ */

static void test_records_enter_backlog_only_with_an_endpoint(void **state)
{
	uint32_t len;

	(void)state;
	add_users();
	assert_int_equal(apply_one(send_seq(1)).status, ST_OK);
	assert_backlog(0, 0, 0);
	assert_int_equal(register_endpoint(BOB, 1, "here").inbox_end, 1);
	assert_memory_equal(push_fsm_endpoint(&fx->m, BOB, 1, &len), "here", 4);
	assert_int_equal(len, 4);
	fx->m.events = 0;
	assert_int_equal(apply_one(send_seq(2)).status, ST_OK);
	assert_true(fx->m.events & EVENT_PUSH_DUE);
	assert_int_equal(apply_one(send_seq(3)).status, ST_OK);
	assert_backlog(1, 3, 0);
	/* An own copy adds nothing to the backlog. */
	assert_int_equal(apply_one(own_copy(4, 1)).status, ST_OK);
	assert_backlog(1, 3, 0);
	assert_int_equal(apply_progress(3, NULL, 0), ST_OK);
	assert_backlog(3, 3, 0);
	assert_int_equal(apply_progress(4, NULL, 0), ST_BAD_REQUEST);
	assert_int_equal(apply_one(send_seq(5)).status, ST_GAP);
	assert_int_equal(apply_one(send_after(5, 3)).status, ST_OK);
	assert_backlog(4, 5, 0); /* skips the own copy at offset 3 */
}

static void test_only_a_current_device_can_register(void **state)
{
	struct cmd c;

	(void)state;
	add_users();
	assert_int_equal(register_endpoint(BOB, 2, "here").status, ST_DEVICE_REMOVED);
	assert_int_equal(register_endpoint(UNKNOWN_ACCOUNT, 1, "here").status, ST_DEVICE_REMOVED);
	c = OP_CMD(push_register, { BOB, 1, 2 }, bytes_of("here", 4)); /* wrong device epoch */
	assert_int_equal(apply_one(c).status, ST_DEVICE_REMOVED);
	assert_int_equal(RUN(push_get_endpoint, BOB, 1).status, ST_NOT_FOUND);
	assert_int_equal(register_endpoint(BOB, 1, "here").status, ST_OK);
	assert_int_equal(RUN(push_get_endpoint, BOB, 1).endpoint.len, 4);
}

static void test_device_removal_deletes_endpoint_and_retries(void **state)
{
	uint32_t len;

	(void)state;
	add_users();
	assert_int_equal(RUN(device_add, BOB).status, ST_OK);
	assert_int_equal(register_endpoint(BOB, 1, "one").status, ST_OK);
	assert_int_equal(register_endpoint(BOB, 2, "two").status, ST_OK);
	assert_int_equal(apply_one(send_seq(1)).status, ST_OK);
	assert_int_equal(
		apply_report((struct push_report){
			.seq = 1, .outcome = PUSH_REPORT_RETRY, .attempts = 1, .newest = 1 }),
		ST_OK);
	assert_backlog(0, 1, 1);
	assert_int_equal(dead_letter(2, 1, "refused"), ST_OK);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_OK);
	assert_backlog(0, 1, 0);
	assert_null(push_fsm_endpoint(&fx->m, BOB, 1, &len));
	assert_int_equal(device_state(1).device, 0);
	assert_int_equal(device_state(2).notified_seq, 1);
	assert_int_equal(register_endpoint(BOB, 2, "").status,
			 ST_OK); /* an empty endpoint unregisters */
	assert_int_equal(RUN(push_get_dead_letters).letters.len, 0);
	assert_int_equal(apply_progress(1, NULL, 0), ST_OK);
	assert_int_equal(apply_one(send_seq(2)).status, ST_OK);
	assert_backlog(1, 1, 0);
	assert_int_equal(register_endpoint(BOB, 2, "again").status, ST_OK);
	assert_int_equal(apply_one(OP_CMD(account_erase, .account = BOB)).status, ST_OK);
	assert_null(push_fsm_endpoint(&fx->m, BOB, 2, &len));
	assert_int_equal(device_state(2).device, 0);
}

/* ---- Progress reports ----------------------------------------------------------------------- */

static void test_sent_report_is_stored_and_monotonic(void **state)
{
	(void)state;
	add_users();
	assert_int_equal(register_endpoint(BOB, 1, "here").status, ST_OK);
	assert_int_equal(apply_one(send_seq(1)).status, ST_OK);
	assert_int_equal(apply_one(send_seq(2)).status, ST_OK);
	fx->time_ms = 5000;
	assert_int_equal(apply_report((struct push_report){
				 .seq = 2, .outcome = PUSH_REPORT_SENT, .badge = 2 }),
			 ST_OK);
	assert_int_equal(device_state(1).notified_seq, 2);
	assert_int_equal(device_state(1).notified_ms, 5000);
	assert_int_equal(device_state(1).unread, 2);
	assert_int_equal(device_state(1).cursor, 0);
	/* A late report from a former leader does not move the state backward. */
	assert_int_equal(
		apply_report((struct push_report){ .seq = 1, .outcome = PUSH_REPORT_SENT }), ST_OK);
	assert_int_equal(device_state(1).notified_seq, 2);
	checkpoint();
	restart(true);
	assert_int_equal(device_state(1).notified_seq, 2);
	assert_int_equal(apply_one(cursor_to(BOB, 1, 2)).status, ST_OK);
	assert_int_equal(device_state(1).cursor, 2);
}

static void test_gone_report_spares_a_newer_endpoint(void **state)
{
	(void)state;
	add_users();
	fx->time_ms = 2000;
	assert_int_equal(register_endpoint(BOB, 1, "old").status, ST_OK);
	fx->time_ms = 3000;
	assert_int_equal(register_endpoint(BOB, 1, "new").status, ST_OK);
	assert_int_equal(apply_report((struct push_report){
				 .seq = 1, .outcome = PUSH_REPORT_GONE, .registered_ms = 2000 }),
			 ST_OK);
	assert_int_equal(device_state(1).registered_ms, 3000);
	assert_int_equal(apply_report((struct push_report){
				 .seq = 1, .outcome = PUSH_REPORT_GONE, .registered_ms = 3000 }),
			 ST_OK);
	assert_int_equal(device_state(1).device, 0);
	/* A report for a device without an endpoint creates no dead letter. */
	assert_int_equal(dead_letter(1, 1, "late"), ST_OK);
	assert_int_equal(RUN(push_get_dead_letters).letters.len, 0);
}

static void copy_retry(void *arg, const struct push_report *l)
{
	*(struct push_report *)arg = *l;
}

static void test_dead_letters_are_bounded_and_can_be_requeued(void **state)
{
	struct push_report l = { 0 };
	struct err e;
	unsigned i;

	(void)state;
	add_users();
	assert_int_equal(RUN(device_add, BOB).status, ST_OK);
	assert_int_equal(register_endpoint(BOB, 1, "one").status, ST_OK);
	assert_int_equal(register_endpoint(BOB, 2, "two").status, ST_OK);
	assert_int_equal(apply_one(send_seq(1)).status, ST_OK);
	/* A device has at most one dead letter, and the oldest ones are overwritten. */
	assert_int_equal(dead_letter(1, 1, "no such topic"), ST_OK);
	for (i = 0; i < PUSH_DEAD_LETTERS_MAX / 8; i++) {
		struct push_report t[8];
		unsigned k;

		for (k = 0; k < 8; k++)
			t[k] = (struct push_report){ .account = BOB,
						     .device = 2,
						     .seq = 1,
						     .outcome = PUSH_REPORT_ABANDONED };
		assert_int_equal(apply_progress(0, t, 8), ST_OK);
	}
	assert_int_equal(RUN(push_get_status).dead_letters, 1);
	assert_int_equal(dead_letter(1, 1, "no such topic"), ST_OK);
	assert_int_equal(RUN(push_get_status).dead_letters, 2);
	assert_int_equal(device_state(1).notified_seq, 1);
	assert_int_equal(RUN(push_requeue, ALICE).requeued, 0);
	fx->m.events = 0;
	assert_int_equal(RUN(push_requeue, BOB).requeued, 2);
	assert_true(fx->m.events & EVENT_PUSH_DUE && fx->m.events & EVENT_PUSH_REQUEUED);
	assert_backlog(0, 1, 2);
	assert_int_equal(device_state(1).notified_seq, 0);
	assert_int_equal(RUN(push_get_status).dead_letters, 0);
	assert_int_equal(push_fsm_list_retries(&fx->m, copy_retry, &l, &e), 0);
	assert_int_equal(l.account, BOB);
	assert_int_equal(l.device, 2);
	assert_int_equal(l.seq, 1);
	assert_int_equal(
		apply_report((struct push_report){ .seq = 1, .outcome = PUSH_REPORT_CANCELLED }),
		ST_OK);
	assert_int_equal(apply_report((struct push_report){
				 .device = 2, .seq = 1, .outcome = PUSH_REPORT_SENT }),
			 ST_OK);
	assert_backlog(0, 1, 0);
}

static void test_malformed_commands_are_rejected(void **state)
{
	static const struct push_report bad[] = {
		{ .account = BOB, .device = 1 },
		{ .account = BOB, .device = 1, .outcome = PUSH_REPORT_HANDLED + 1 },
		{ .device = 1, .outcome = PUSH_REPORT_SENT },
		{ .account = BOB, .outcome = PUSH_REPORT_SENT },
		{ .account = BOB, .device = 1, .outcome = PUSH_REPORT_HANDLED },
	};

	(void)state;
	add_users();
	for (unsigned i = 0; i < sizeof bad / sizeof bad[0]; i++)
		assert_int_equal(apply_progress(0, &bad[i], 1), ST_BAD_REQUEST);
	assert_int_equal(RUN(push_progress, 0, bytes_of("x", 1)).status, ST_BAD_REQUEST);
}

/* ---- Priorities ----------------------------------------------------------------------------- */

static void test_priority_depends_on_class_flags_and_sender(void **state)
{
	static const enum push_priority by_class[8] = {
		PUSH_PRIORITY_NONE, PUSH_PRIORITY_HIGH, PUSH_PRIORITY_NONE, PUSH_PRIORITY_LOW,
		PUSH_PRIORITY_NONE, PUSH_PRIORITY_CALL, PUSH_PRIORITY_NONE, PUSH_PRIORITY_NONE,
	};
	struct record r = { .key = BOB, .sender = ALICE, .n = 1 };

	(void)state;
	for (r.cls = 0; r.cls < 8; r.cls++)
		assert_int_equal(push_priority_of(&r), by_class[r.cls]);
	r.cls = 3;
	r.msg_flags = 4; /* urgent */
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_HIGH);
	r.msg_flags = 6; /* urgent, but from a non-contact */
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_LOW);
	r.cls = 1;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_LOW);
	r.msg_flags = 0;
	r.sender = BOB;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_NONE);
	r.cls = 7;
	r.headers = (const uint8_t *)"prekeys-low";
	r.headers_len = 11;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_LOW);
	r.n = 0;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_NONE);
}

static void test_only_retry_rows_leave_the_progress_table(void **state)
{
	const struct table_rule *rule = services_fsm.move->table_rule(&fx->m, T_PUSH_PROGRESS);
	const uint8_t retry[12] = { [7] = 9, [11] = 1 };

	(void)state;
	assert_int_equal(rule->slot(retry, sizeof retry), slot_of_key(9));
	assert_int_equal(rule->slot((const uint8_t *)"position", 8), SLOT_NONE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(records_enter_backlog_only_with_an_endpoint),
		T(only_a_current_device_can_register),
		T(device_removal_deletes_endpoint_and_retries),
		T(sent_report_is_stored_and_monotonic),
		T(gone_report_spares_a_newer_endpoint),
		T(dead_letters_are_bounded_and_can_be_requeued),
		T(malformed_commands_are_rejected),
		T(priority_depends_on_class_flags_and_sender),
		T(only_retry_rows_leave_the_progress_table),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
