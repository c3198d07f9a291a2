/* Tests the state machine of calls with several devices, whose messages the test delivers. */
#include "client/calls/machine.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define ALICE 1
#define BOB 2
#define CAROL 3
#define SECOND 1000000ull

struct device {
	struct call_machine m; /* must be first */
	struct content status; /* the last one sent */
	unsigned n_statuses, n_data;
};

static struct device alice, bob1, bob2, carol;
static uint64_t now;

static void send_status(struct call_machine *m, uint64_t to, struct content *status)
{
	(void)to;
	((struct device *)m)->status = *status;
	((struct device *)m)->n_statuses++;
}

static void on_state(struct call_machine *m)
{
	(void)m;
}

static void on_data(struct call_machine *m, struct bytes text)
{
	(void)text;
	((struct device *)m)->n_data++;
}

static int reset(void **state)
{
	static const struct call_machine_ops ops = { send_status, on_state, on_data };

	(void)state;
	alice = (struct device){ .m = { .ops = &ops, .account = ALICE, .device = 1 } };
	bob1 = (struct device){ .m = { .ops = &ops, .account = BOB, .device = 1 } };
	bob2 = (struct device){ .m = { .ops = &ops, .account = BOB, .device = 2 } };
	carol = (struct device){ .m = { .ops = &ops, .account = CAROL, .device = 1 } };
	now = SECOND;
	return 0;
}

static void start(struct device *d, uint64_t peer)
{
	const uint8_t mid[16] = { (uint8_t)d->m.account };

	call_machine_start(&d->m, d->m.account, mid, peer, false, now);
}

static struct call_invitation invitation_of(const struct device *d)
{
	return (struct call_invitation){ .id = d->m.account,
					 .caller = d->m.account,
					 .device = d->m.device,
					 .mid = { (uint8_t)d->m.account } };
}

static void ring(const struct device *from, struct device *to)
{
	const struct call_invitation invitation = invitation_of(from);

	call_machine_on_ring(&to->m, &invitation, now);
}

static void deliver(const struct device *from, struct device *to, struct content c)
{
	call_machine_on_content(&to->m, from->m.account, from->m.device, &c, now);
}

static void deliver_status(const struct device *from, struct device *to)
{
	deliver(from, to, from->status);
}

static void deliver_signal(const struct device *from, struct device *to, enum content_kind kind)
{
	deliver(from, to, call_machine_content(&from->m, kind));
}

static void ring_bob(void)
{
	start(&alice, BOB);
	ring(&alice, &bob1);
	ring(&alice, &bob2);
}

static void connect_bob1(void)
{
	ring_bob();
	assert_true(call_machine_answer(&bob1.m, now));
	deliver_signal(&bob1, &alice, CONTENT_CALL_ANSWER);
	deliver_status(&alice, &bob1);
}

#define assert_state(d, s) assert_int_equal((d).m.call.state, QUIPU_CALL_##s)
#define assert_reported(d, o) assert_int_equal((d).status.call.outcome, QUIPU_OUTCOME_##o)

static void test_ring_is_sent_once_the_server_has_the_record(void **state)
{
	(void)state;
	start(&alice, BOB);
	call_machine_on_settled(&alice.m, (const uint8_t[16]){ 9 }, true);
	assert_int_equal(alice.m.signal_due, 0);
	call_machine_on_settled(&alice.m, alice.m.mid, true);
	assert_int_equal(alice.m.signal_due, CONTENT_CALL_RING);

	start(&carol, BOB);
	assert_true(call_machine_end(&carol.m, false, now));
	call_machine_on_settled(&carol.m, carol.m.mid, true);
	assert_int_equal(carol.m.signal_due, 0);

	start(&bob1, ALICE);
	call_machine_on_settled(&bob1.m, bob1.m.mid, false);
	assert_int_equal(bob1.m.call.outcome, QUIPU_OUTCOME_FAILED);
}

static void test_other_devices_stop_when_one_answers(void **state)
{
	(void)state;
	connect_bob1();
	assert_state(bob2, RINGING);
	deliver_status(&alice, &bob2);
	assert_state(alice, ACTIVE);
	assert_state(bob1, ACTIVE);
	assert_state(bob2, ENDED);
	assert_true(bob2.m.call.elsewhere);
	assert_int_equal(bob2.n_statuses, 0);
}

static void test_only_the_first_of_two_answers_wins(void **state)
{
	(void)state;
	ring_bob();
	call_machine_answer(&bob1.m, now);
	call_machine_answer(&bob2.m, now);
	deliver_signal(&bob2, &alice, CONTENT_CALL_ANSWER);
	deliver_signal(&bob1, &alice, CONTENT_CALL_ANSWER);
	assert_int_equal(alice.n_statuses, 1);
	deliver_status(&alice, &bob1);
	deliver_status(&alice, &bob2);
	assert_state(bob1, ENDED);
	assert_state(bob2, ACTIVE);
	deliver_signal(&bob1, &alice, CONTENT_CALL_DATA);
	assert_int_equal(alice.n_data, 0);
	deliver_signal(&bob2, &alice, CONTENT_CALL_DATA);
	assert_int_equal(alice.n_data, 1);
}

static void test_decline_stops_the_caller_and_the_other_devices(void **state)
{
	(void)state;
	ring_bob();
	call_machine_end(&bob1.m, false, now);
	deliver_status(&bob1, &alice);
	deliver_status(&bob1, &bob2);
	assert_int_equal(alice.m.call.outcome, QUIPU_OUTCOME_DECLINED);
	assert_state(bob2, ENDED);
	assert_true(bob2.m.call.elsewhere);
}

static void test_late_decline_does_not_end_an_answered_call(void **state)
{
	(void)state;
	connect_bob1();
	call_machine_end(&bob2.m, false, now);
	deliver_status(&bob2, &alice);
	deliver_status(&bob2, &bob1);
	assert_state(alice, ACTIVE);
	assert_state(bob1, ACTIVE);
}

static void test_early_decline_stops_a_device_that_has_answered(void **state)
{
	(void)state;
	ring_bob();
	call_machine_answer(&bob1.m, now);
	call_machine_end(&bob2.m, false, now);
	deliver_status(&bob2, &alice);
	deliver_signal(&bob1, &alice, CONTENT_CALL_ANSWER);
	deliver_status(&alice, &bob1);
	assert_state(alice, ENDED);
	assert_state(bob1, ENDED);
}

static void test_second_caller_gets_busy(void **state)
{
	(void)state;
	connect_bob1();
	ring(&alice, &bob1);
	assert_int_equal(bob1.n_statuses, 0);
	start(&carol, BOB);
	ring(&carol, &bob1);
	deliver_status(&bob1, &carol);
	assert_int_equal(carol.m.call.outcome, QUIPU_OUTCOME_BUSY);
	assert_state(bob1, ACTIVE);
}

static void test_unanswered_call_times_out_on_both_sides(void **state)
{
	(void)state;
	ring_bob();
	call_machine_tick(&alice.m, now + 45 * SECOND - 1);
	assert_state(alice, OUTGOING);
	call_machine_tick(&alice.m, now + 45 * SECOND);
	assert_reported(alice, MISSED);
	deliver_status(&alice, &bob1);
	assert_int_equal(bob1.m.call.outcome, QUIPU_OUTCOME_MISSED);
	call_machine_tick(&bob2.m, now + 50 * SECOND);
	assert_state(bob2, ENDED);
	assert_int_equal(bob1.n_statuses + bob2.n_statuses, 0);
}

static void test_answer_to_a_vanished_caller_fails(void **state)
{
	(void)state;
	ring_bob();
	call_machine_answer(&bob1.m, now);
	call_machine_tick(&bob1.m, call_machine_deadline_us(&bob1.m));
	assert_state(bob1, ENDED);
	assert_reported(bob1, FAILED);
}

static void test_late_ring_lasts_only_for_the_remaining_time(void **state)
{
	struct call_invitation late = invitation_of(&alice);

	(void)state;
	late.age_ms = CALL_RING_MS;
	call_machine_on_ring(&bob1.m, &late, now);
	assert_state(bob1, NONE);
	late.age_ms -= 1000;
	call_machine_on_ring(&bob1.m, &late, now);
	assert_true(call_machine_deadline_us(&bob1.m) == now + SECOND);
}

static void test_simultaneous_calls_become_that_of_the_lower_account(void **state)
{
	(void)state;
	start(&alice, BOB);
	start(&bob1, ALICE);
	ring(&bob1, &alice);
	ring(&alice, &bob1);
	assert_int_equal(bob1.m.signal_due, CONTENT_CALL_ANSWER);
	assert_true(bob1.status.ref.sender == BOB && bob1.status.flags == CONTENT_WITHDRAWN);
	deliver_status(&bob1, &alice);
	deliver_signal(&bob1, &alice, CONTENT_CALL_ANSWER);
	deliver_status(&alice, &bob1);
	assert_state(alice, ACTIVE);
	assert_state(bob1, ACTIVE);
	assert_true(alice.m.call.outgoing && !bob1.m.call.outgoing);
}

static void test_hangup_reports_the_duration_on_both_sides(void **state)
{
	(void)state;
	connect_bob1();
	now += 3600 * SECOND;
	call_machine_tick(&alice.m, now);
	assert_true(call_machine_end(&bob1.m, false, now));
	assert_false(call_machine_end(&bob1.m, false, now));
	deliver_status(&bob1, &alice);
	assert_state(alice, ENDED);
	assert_int_equal(alice.status.call.duration_ms, 3600000);
	assert_int_equal(bob1.status.call.duration_ms, 3600000);
}

static void test_caller_cannot_force_an_answer(void **state)
{
	struct content selection;

	(void)state;
	ring_bob();
	deliver_signal(&alice, &bob1, CONTENT_CALL_DATA);
	deliver_signal(&alice, &bob1, CONTENT_CALL_ANSWER);
	assert_state(bob1, RINGING);
	selection = call_machine_content(&alice.m, CONTENT_CALL_STATUS);
	selection.call.outcome = QUIPU_OUTCOME_ANSWERED;
	selection.call.device = 1;
	deliver(&alice, &bob1, selection);
	assert_state(bob1, ENDED);
	assert_int_equal(bob1.n_data, 0);
}

static void test_third_party_cannot_answer(void **state)
{
	(void)state;
	ring_bob();
	deliver(&carol, &alice, call_machine_content(&alice.m, CONTENT_CALL_ANSWER));
	assert_state(alice, OUTGOING);
}

static void test_flood_of_data_ends_the_call(void **state)
{
	(void)state;
	connect_bob1();
	for (unsigned i = 0; i < 2 * CALL_DATA_COUNT_MAX; i++)
		deliver_signal(&alice, &bob1, CONTENT_CALL_DATA);
	assert_int_equal(bob1.n_data, CALL_DATA_COUNT_MAX);
	assert_reported(bob1, FAILED);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_ring_is_sent_once_the_server_has_the_record, reset),
		cmocka_unit_test_setup(test_other_devices_stop_when_one_answers, reset),
		cmocka_unit_test_setup(test_only_the_first_of_two_answers_wins, reset),
		cmocka_unit_test_setup(test_decline_stops_the_caller_and_the_other_devices, reset),
		cmocka_unit_test_setup(test_late_decline_does_not_end_an_answered_call, reset),
		cmocka_unit_test_setup(test_early_decline_stops_a_device_that_has_answered, reset),
		cmocka_unit_test_setup(test_second_caller_gets_busy, reset),
		cmocka_unit_test_setup(test_unanswered_call_times_out_on_both_sides, reset),
		cmocka_unit_test_setup(test_answer_to_a_vanished_caller_fails, reset),
		cmocka_unit_test_setup(test_late_ring_lasts_only_for_the_remaining_time, reset),
		cmocka_unit_test_setup(test_simultaneous_calls_become_that_of_the_lower_account,
				       reset),
		cmocka_unit_test_setup(test_hangup_reports_the_duration_on_both_sides, reset),
		cmocka_unit_test_setup(test_caller_cannot_force_an_answer, reset),
		cmocka_unit_test_setup(test_third_party_cannot_answer, reset),
		cmocka_unit_test_setup(test_flood_of_data_ends_the_call, reset),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
