/* Tests how a session handles send frames: acks, retries, sequence gaps and limits. A send has up
 * to two parts: part 0 goes to the recipient's inbox, and part 1 is a copy for the sender's other
 * devices. See "Sending" in docs/reference/protocol.md. The node is a fake (session_fixture.h). */
#include "base/bytes.h"
#include "tests/unit/gateway/session_client.h"

static void send_is_acked_when_part_0_is_appended(void **state)
{
	struct session_fixture *d = *state;
	const struct cmd_send *m;
	struct wire *w;

	establish_session(d, 1);
	send_one(d, 2, 7, 6);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(d->calls[0].shard, BOB % 16);
	m = &d->calls[0].cmd.send;
	assert_int_equal(m->to, BOB);
	assert_int_equal(m->from, ALICE);
	assert_int_equal(m->device, 1);
	assert_int_equal(m->device_epoch, 1);
	assert_int_equal(m->part, 0);
	assert_int_equal(m->cls, 1);
	assert_int_equal(m->seq, 7);
	assert_int_equal(m->after, 6);
	assert_int_equal(m->seen, 77);
	assert_memory_equal(m->mid, "a message's id.", 16);
	assert_int_equal(m->body_len, 2);
	assert_memory_equal(d->calls[0].body, "hi", 2);
	expect_nothing(d);
	complete_send(d, 0, 50, 3);
	w = expect(d, WIRE_ACK);
	assert_int_equal(w->u[W_ID], 2);
	assert_int_equal(w->u[W_SEQ], 7);
	assert_int_equal(w->u[W_LAMPORT], 1050);
	assert_int_equal(w->u[W_STAMP], 1051);
	assert_int_equal(w->u[W_OFFSET], 50);
	assert_int_equal(w->u[W_SHARD], BOB % 16);
	assert_int_equal(w->u[W_TIME], 123456);
	assert_false(wire_has(w, W_N)); /* the recipient's inbox number is not disclosed */
	assert_false(wire_has(w, W_DUP));
	assert_int_equal(d->n_calls, 0);
}

static void ack_waits_for_copy_to_other_devices(void **state)
{
	struct session_fixture *d = *state;
	const struct cmd_send *m;
	struct wire *w;

	establish_session(d, 2);
	send_one(d, 2, 7, 0);
	complete_send(d, 0, 50, 3);
	expect_nothing(d);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(d->calls[0].shard, ALICE % 16);
	m = &d->calls[0].cmd.send;
	assert_int_equal(m->part, 1);
	assert_int_equal(m->to, ALICE);
	assert_int_equal(m->seq, 7);
	assert_int_equal(m->origin_shard, BOB % 16);
	assert_int_equal(m->origin_offset, 50);
	assert_int_equal(m->origin_lamport, 1050);
	assert_memory_equal(d->calls[0].body, "hi", 2);
	complete_send(d, 0, 90, 12);
	w = expect(d, WIRE_ACK);
	assert_int_equal(w->u[W_LAMPORT], 1050); /* from part 0 */
	assert_int_equal(w->u[W_OFFSET], 50);
	assert_int_equal(w->u[W_N], 12);
}

static void each_part_carries_its_own_device_keys(void **state)
{
	struct wire_key key = { .device = 4, .kind = 2, .bytes = { (const uint8_t *)"k4", 2 } };
	struct session_fixture *d = *state;
	struct buf keys = BUF_INIT, own = BUF_INIT;
	struct wire w;

	establish_session(d, 2);
	wire_make_array(&keys, 1);
	wire_make_key(&keys, &key);
	key.device = 2;
	key.bytes.p = (const uint8_t *)"k2";
	wire_make_array(&own, 1);
	wire_make_key(&own, &key);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_LIST, 3);
	wire_put(&w, W_KEYS, keys.data, keys.len);
	wire_set(&w, W_OWNLIST, 5);
	wire_put(&w, W_OWN, own.data, own.len);
	send_to_session(d, &w);
	assert_int_equal(d->calls[0].cmd.send.headers_len, 7);
	assert_memory_equal(d->calls[0].headers, "\x03\x01\x04\x02\x02k4", 7);
	complete_send(d, 0, 50, 3);
	assert_int_equal(d->calls[0].cmd.send.headers_len, 15);
	assert_memory_equal(d->calls[0].headers, "\x05\x01\x02\x02\x02k2", 7);
	assert_int_equal(get_u64(d->calls[0].headers + 7), 123456); /* the time of part 0 */
	buf_release(&keys);
	buf_release(&own);
}

static void receipts_and_notes_to_self_have_no_copy(void **state)
{
	struct session_fixture *d = *state;
	struct wire w;

	establish_session(d, 2);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_CLASS, 2);
	send_to_session(d, &w);
	complete_send(d, 0, 50, 3);
	expect(d, WIRE_ACK);
	build_send(&w, 3, 2, 0);
	wire_set(&w, W_TO, ALICE);
	send_to_session(d, &w);
	complete_send(d, 0, 51, 4);
	assert_int_equal(expect(d, WIRE_ACK)->u[W_N], 4);
	assert_int_equal(d->n_calls, 0);
}

static void subscription_keeps_the_device_count_current(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	advance_ms(d, 5001);
	send_one(d, 2, 1, 0);
	assert_int_equal(d->n_calls, 1);
	complete_send(d, 0, 50, 3);
	expect(d, WIRE_ACK);
	end_subscription(d, ERR_UNAVAILABLE);
	advance_ms(d, 10);
	confirm_subscription(d, 0, 0, 2);
	send_one(d, 3, 2, 0);
	complete_send(d, 0, 51, 4);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(d->calls[0].cmd.send.part, 1);
}

static void device_changes_are_detected_within_5_s_without_a_subscription(void **state)
{
	struct session_fixture *d = *state;
	struct account_get_response info = { .epoch = 1, .n_devices = 2 };

	establish_session(d, 1);
	end_subscription(d, ERR_NOT_LEADER);
	advance_ms(d, 5001);
	send_one(d, 2, 1, 0);
	assert_int_equal(d->n_calls, 2);
	assert_true(d->calls[1].is_query);
	assert_ptr_equal(d->calls[1].cmd.op, &account_get_op);
	assert_int_equal(REQUEST_OF(account_get, &d->calls[1].cmd)->device, 1);
	complete_send(d, 0, 50, 3);
	expect_nothing(d); /* the device count decides whether a copy is needed */
	complete_call(d, 0, 0, &info);
	assert_int_equal(d->calls[0].cmd.send.part, 1);
	complete_send(d, 0, 51, 4);
	expect(d, WIRE_ACK);
	/* The same query detects that this device was removed. */
	advance_ms(d, 5001);
	send_one(d, 3, 2, 0);
	complete_call_with_status(d, 1, ST_DEVICE_REMOVED);
	expect_error(d, "device-removed", NONE, 4403);
	expect_close(d, 4403);
	assert_int_equal(d->canceled, 1);
}

static void duplicate_send_is_acked_with_dup_flag(void **state)
{
	struct session_fixture *d = *state;
	struct send_result r = { .lamport = 5, .stamp = 5, .offset = 1, .time_ms = 9, .dup = true };

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	complete_call(d, 0, 0, &r);
	assert_int_equal(expect(d, WIRE_ACK)->u[W_DUP], 1);
}

static void unknown_outcome_is_retried_with_same_bytes(void **state)
{
	struct session_fixture *d = *state;
	struct pending_call first;

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	first = d->calls[0];
	complete_call(d, 0, ERR_UNKNOWN_OUTCOME, NULL);
	advance_ms(d, 20);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(d->calls[0].cmd.send.seq, 1);
	assert_memory_equal(d->calls[0].cmd.send.mid, first.cmd.send.mid, 16);
	assert_memory_equal(d->calls[0].body, "hi", 2);
	complete_send(d, 0, 50, 3);
	expect(d, WIRE_ACK);
}

static void expect_outcome(struct session_fixture *d, const char *outcome)
{
	struct wire_bytes b = wire_problem_text(&d->w, "outcome");

	assert_int_equal(b.n, strlen(outcome));
	assert_memory_equal(b.p, outcome, b.n);
}

static void timeout_error_reports_the_outcome(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	send_one(d, 3, 2, 1);
	complete_call(d, 1, ERR_UNKNOWN_OUTCOME, NULL);
	for (i = 0; i < 2000 && d->s.sends.count; i++) {
		while (d->n_calls)
			complete_call(d, 0, ERR_NOT_LEADER, NULL);
		advance_ms(d, 10);
	}
	expect_error(d, "unavailable", 2, 0);
	assert_int_equal(d->w.u[W_SEQ], 1);
	expect_outcome(d, "none");
	expect_error(d, "unavailable", 3, 0);
	expect_outcome(d, "unknown");
	assert_int_equal(d->code, 0); /* the session stays open */
}

static void shard_statuses_map_to_problem_names(void **state)
{
	static const struct {
		int status;
		const char *name;
	} rows[] = {
		{ ST_UNKNOWN_RECIPIENT, "unknown-recipient" },
		{ ST_SEQ_CONFLICT, "seq-conflict" },
		{ ST_SETTLED, "settled" },
		{ ST_CLOCK, "clock" },
		{ ST_MAILBOX_FULL, "mailbox-full" },
	};
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	for (i = 0; i < 5; i++) {
		send_one(d, 2 + i, 1 + i, 0);
		complete_call_with_status(d, 0, rows[i].status);
		expect_error(d, rows[i].name, 2 + i, 0);
		assert_int_equal(d->w.u[W_SEQ], 1 + i);
	}
}

static void out_of_order_send_waits_for_its_predecessor(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	send_one(d, 3, 2, 1);
	/* Send 1 fails and must be retried, so send 2 reaches the shard first. */
	complete_call(d, 0, ERR_NOT_LEADER, NULL);
	complete_call_with_status(d, 0, ST_GAP);
	for (i = 0; i < 10; i++) {
		advance_ms(d, 250);
		assert_int_equal(d->n_calls, 1); /* send 2 is parked */
		assert_int_equal(d->calls[0].cmd.send.seq, 1);
		complete_call(d, 0, ERR_NOT_LEADER, NULL);
	}
	advance_ms(d, 250);
	send_one(d, 4, 3, 2); /* also arrives before its predecessor */
	assert_int_equal(d->n_calls, 2);
	complete_call_with_status(d, 1, ST_GAP);
	expect_nothing(d);
	complete_send(d, 0, 50, 3);
	/* Both parked sends are resubmitted immediately and in order. */
	assert_int_equal(d->n_calls, 2);
	assert_int_equal(d->calls[0].cmd.send.seq, 2);
	assert_int_equal(d->calls[1].cmd.send.seq, 3);
	assert_int_equal(expect(d, WIRE_ACK)->u[W_SEQ], 1);
	complete_send(d, 0, 51, 4);
	assert_int_equal(expect(d, WIRE_ACK)->u[W_SEQ], 2);
	complete_send(d, 0, 52, 5);
	assert_int_equal(expect(d, WIRE_ACK)->u[W_SEQ], 3);
	assert_int_equal(d->s.sends.n_parked, 0);
}

/* When its predecessor fails, a parked send is resubmitted and gets its own error. */
static void parked_send_is_retried_when_predecessor_fails(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	send_one(d, 3, 2, 1);
	complete_call_with_status(d, 1, ST_GAP);
	assert_int_equal(d->n_calls, 1);
	complete_call_with_status(d, 0, ST_UNKNOWN_RECIPIENT);
	expect_error(d, "unknown-recipient", 2, 0);
	for (i = 0; i < 10 && d->s.sends.count; i++) {
		complete_call_with_status(d, 0, ST_GAP);
		advance_ms(d, 250);
	}
	expect_error(d, "gap", 3, 0);
	assert_int_equal(d->s.sends.n_parked, 0);
}

static void unfilled_gap_returns_error(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	send_one(d, 2, 9, 8);
	for (i = 0; i < 10 && d->s.sends.count; i++) {
		complete_call_with_status(d, 0, ST_GAP);
		advance_ms(d, 250);
	}
	expect_error(d, "gap", 2, 0);
	assert_in_range(i, 2, 9);
}

/* Only a send to the same recipient can be the missing predecessor. */
static void gap_does_not_wait_for_send_to_another_recipient(void **state)
{
	struct session_fixture *d = *state;
	struct wire w;
	unsigned i;

	establish_session(d, 1);
	send_one(d, 2, 8, 0);
	build_send(&w, 3, 9, 8);
	wire_set(&w, W_TO, BOB + 1);
	send_to_session(d, &w);
	for (i = 0; i < 10 && d->s.sends.count == 2; i++) {
		assert_int_equal(d->n_calls, 2);
		complete_call_with_status(d, 1, ST_GAP);
		advance_ms(d, 250);
	}
	expect_error(d, "gap", 3, 0);
}

static void number_of_pending_sends_is_limited(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	for (i = 0; i < SESSION_SENDS_MAX; i++)
		send_one(d, 10 + i, 1 + i, i);
	expect_nothing(d);
	send_one(d, 99, 50, 0);
	expect_error(d, "too-many-open", 99, 0);
	expect_outcome(d, "none");
	complete_send(d, 0, 1, 1);
	expect(d, WIRE_ACK);
	send_one(d, 100, 51, 0);
	expect_nothing(d);
	assert_int_equal(d->n_calls, SESSION_SENDS_MAX);
}

static void pending_sends_are_limited_to_1_mib(void **state)
{
	static uint8_t body[BODY_MAX];
	struct session_fixture *d = *state;
	struct wire w;
	unsigned i;

	establish_session(d, 1);
	for (i = 0; i < 17; i++) {
		build_send(&w, 10 + i, 1 + i, 0);
		wire_put(&w, W_BODY, body, sizeof body);
		send_to_session(d, &w);
	}
	expect_nothing(d);
	build_send(&w, 99, 50, 0);
	wire_put(&w, W_BODY, body, sizeof body);
	send_to_session(d, &w);
	expect_error(d, "too-many-open", 99, 0);
}

static void malformed_send_is_rejected_without_closing(void **state)
{
	struct session_fixture *d = *state;
	struct wire w;

	establish_session(d, 1);
	build_send(&w, 2, 0, 0);
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 4, 4);
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_CLASS, 7);
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_CLASS, 0); /* the void class allows no body */
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_CLASS, 6); /* account state can only be sent to the sender's account */
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_TTL, 30 * 86400 + 1);
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_CLASS, 5); /* the TTL of a call signal is at most 120 s */
	wire_set(&w, W_TTL, 120 + 1);
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	build_send(&w, 2, 1, 0);
	wire_set(&w, W_CLASS, 0);
	w.has &= ~(1ull << W_BODY);
	wire_set(&w, W_TTL, UINT32_MAX); /* above the maximum of every class */
	send_to_session(d, &w);
	expect_error(d, "bad-request", 2, 0);
	assert_int_equal(d->n_calls, 0);
	assert_int_equal(d->s.state, SESSION_LIVE);
}

static void disconnect_cancels_pending_sends(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	send_one(d, 3, 2, 1);
	session_release(&d->s);
	assert_int_equal(d->canceled, 2);
	assert_int_equal(d->n_calls, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(send_is_acked_when_part_0_is_appended),
		T(ack_waits_for_copy_to_other_devices),
		T(each_part_carries_its_own_device_keys),
		T(receipts_and_notes_to_self_have_no_copy),
		T(subscription_keeps_the_device_count_current),
		T(device_changes_are_detected_within_5_s_without_a_subscription),
		T(duplicate_send_is_acked_with_dup_flag),
		T(unknown_outcome_is_retried_with_same_bytes),
		T(timeout_error_reports_the_outcome),
		T(shard_statuses_map_to_problem_names),
		T(out_of_order_send_waits_for_its_predecessor),
		T(parked_send_is_retried_when_predecessor_fails),
		T(unfilled_gap_returns_error),
		T(gap_does_not_wait_for_send_to_another_recipient),
		T(number_of_pending_sends_is_limited),
		T(pending_sends_are_limited_to_1_mib),
		T(malformed_send_is_rejected_without_closing),
		T(disconnect_cancels_pending_sends),
		J(send_is_acked_when_part_0_is_appended),
		J(ack_waits_for_copy_to_other_devices),
		J(each_part_carries_its_own_device_keys),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
