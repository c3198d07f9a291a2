/* Tests the session state machine: handshake, resumption, timeouts, draining and close codes. See
 * "Sessions" and "Close codes" in docs/reference/protocol.md. The node and the clock are fakes
 * (session_fixture.h). */
#include "tests/unit/gateway/session_client.h"

/* ---- Handshake --------------------------------------------------------------------------- */

static void hello_timeout_closes_4408(void **state)
{
	struct session_fixture *d = *state;

	advance_ms(d, 4999);
	assert_int_equal(d->code, 0);
	advance_ms(d, 1);
	expect_close(d, 4408);
}

static void frame_before_hello_closes_4400(void **state)
{
	struct session_fixture *d = *state;

	send_ping(d);
	expect_error(d, "bad-frame", NONE, 4400);
	expect_close(d, 4400);
}

static void frame_between_hello_and_welcome_closes_4400(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 256, NONE);
	send_one(d, 2, 1, 0);
	expect_error(d, "bad-frame", NONE, 4400);
	expect_close(d, 4400);
}

static void undecodable_frame_closes_4400(void **state)
{
	struct session_fixture *d = *state;

	session_on_message(&d->s, (const uint8_t *)"\xff\xff", 2);
	expect_error(d, "bad-frame", NONE, 4400);
	expect_close(d, 4400);
	session_on_message(&d->s, (const uint8_t *)"\xff\xff", 2); /* ignored after the close */
	expect_close(d, 4400);
}

static void bad_token_closes_4401(void **state)
{
	static const struct {
		const char *token, *problem;
	} rows[] = {
		{ "", "token-missing" },
		{ "forged", "token-invalid" },
		{ "good a11ce 1 1 10", "token-expired" },
	};
	unsigned i;

	for (i = 0; i < 3; i++) {
		struct session_fixture *d;

		if (i) {
			teardown(state);
			setup(state);
		}
		d = *state;
		send_hello_with(d, rows[i].token, 256, NONE, NONE);
		expect_error(d, rows[i].problem, 1, 4401);
		expect_close(d, 4401);
		assert_int_equal(d->subs, 0);
	}
}

static void zero_window_is_rejected_and_large_window_is_clamped(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 0, NONE);
	expect_error(d, "bad-frame", 1, 4400);
	expect_close(d, 4400);
	teardown(state);
	setup(state);
	d = *state;
	d->env.window_max = 100;
	send_hello(d, 1024, NONE);
	confirm_subscription(d, 0, 0, 1);
	assert_int_equal(expect(d, WIRE_WELCOME)->u[W_WINDOW], 100);
	assert_int_equal(d->sub->window, 100);
}

static void removed_device_closes_4403(void **state)
{
	static const int errors[] = { ERR_PERM, ERR_NOT_FOUND };
	unsigned i;

	for (i = 0; i < 2; i++) {
		struct session_fixture *d;

		if (i) {
			teardown(state);
			setup(state);
		}
		d = *state;
		send_hello(d, 256, NONE);
		end_subscription(d, errors[i]);
		expect_error(d, "device-removed", NONE, 4403);
		expect_close(d, 4403);
	}
}

static void stale_device_epoch_closes_4403(void **state)
{
	struct session_fixture *d = *state;
	struct account_get_response r = { .inbox_oldest = 1, .epoch = 2, .n_devices = 1 };

	send_hello(d, 256, NONE);
	start_subscription(d->sub, &r);
	expect_error(d, "device-removed", NONE, 4403);
	expect_close(d, 4403);
}

static void hello_fails_after_10_s_without_a_leader(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	send_hello(d, 256, NONE);
	for (i = 0; i < 1000 && !d->code; i++) {
		if (d->sub)
			end_subscription(d, ERR_NOT_LEADER);
		advance_ms(d, 50);
	}
	assert_in_range(d->subs, 40, 120); /* retried with backoff */
	expect_error(d, "no-leader", 1, 1013);
	expect_close(d, 1013);
}

/* ---- Welcome and resumption -------------------------------------------------------------- */

static void expect_welcome(struct session_fixture *d, bool resumed, const char *reason, uint64_t n,
			   uint64_t truncated)
{
	struct wire *w = expect(d, WIRE_WELCOME);

	assert_int_equal(w->u[W_ID], 1);
	assert_int_equal(w->b[W_SESSION].n, 16);
	assert_int_equal(w->u[W_EPOCH], 1);
	assert_int_equal(w->u[W_HEARTBEAT], 60);
	assert_int_equal(w->u[W_TIME], d->wall_ms);
	assert_int_equal(w->u[W_RESUMED], resumed);
	assert_int_equal(w->u[W_N], n);
	assert_int_equal(wire_u(w, W_TRUNCATED), truncated);
	assert_int_equal(wire_has(w, W_REASON), reason != NULL);
	if (reason) {
		assert_int_equal(w->b[W_REASON].n, strlen(reason));
		assert_memory_equal(w->b[W_REASON].p, reason, strlen(reason));
	}
}

static void hello_without_cursor_uses_stored_cursor(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 256, NONE);
	assert_int_equal(d->sub->from, 0);
	confirm_subscription(d, 9, 6, 1);
	expect_welcome(d, false, "new", 9, 0);
	assert_int_equal(d->w.u[W_CURSOR], 6);
	deliver_records(d, 7, 9);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 7);
	expect(d, WIRE_DELIVER);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 9);
	assert_int_equal(expect(d, WIRE_CAUGHT_UP)->u[W_N], 9);
	expect_nothing(d);
}

static void same_epoch_resumes_after_client_cursor(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 256, 8);
	assert_int_equal(d->sub->from, 9);
	confirm_subscription(d, 9, 6, 1);
	expect_welcome(d, true, NULL, 9, 0);
	expect_nothing(d);
	deliver_records(d, 9, 9);
	expect(d, WIRE_DELIVER);
	expect(d, WIRE_CAUGHT_UP);
	/* The cursor in the hello counts as an ack and is committed to the shard. */
	advance_ms(d, 1000);
	assert_ptr_equal(d->calls[0].cmd.op, &inbox_acknowledge_op);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->cursor, 8);
}

static void welcome_reports_start_of_trimmed_inbox(void **state)
{
	struct session_fixture *d = *state;
	struct account_get_response r = {
		.inbox_end = 5000, .inbox_oldest = 4000, .cursor = 3, .epoch = 1, .n_devices = 1
	};

	send_hello(d, 256, 10);
	start_subscription(d->sub, &r);
	expect_welcome(d, true, NULL, 5000, 4000);
	end_subscription(d, ERR_TRUNCATED);
	advance_ms(d, 200);
	assert_int_equal(d->sub->from, 4000);
	assert_int_equal(d->sub->window, 256);
	start_subscription(d->sub, &r);
	deliver_records(d, 4000, 4001);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 4000);
}

static void different_cluster_epoch_resets_cursor(void **state)
{
	struct session_fixture *d = *state;
	char token[96];

	token_text(token, ALICE, 1, 1, 600);
	send_hello_with(d, token, 256, 500, 2);
	assert_int_equal(d->sub->from, 0);
	confirm_subscription(d, 9, 6, 1);
	expect_welcome(d, false, "epoch", 9, 0);
	assert_int_equal(d->w.u[W_CURSOR], 6);
}

static void rolled_back_client_receives_no_records(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 256, 5);
	confirm_subscription(d, 9, 6, 1);
	expect_welcome(d, false, "rollback", 9, 0);
	assert_int_equal(d->credit_window, 0);
	deliver_records(d, 6, 7); /* already in flight */
	expect_nothing(d);
	ack_up_to(d, 7); /* the client may not acknowledge undelivered records */
	expect_error(d, "bad-frame", NONE, 4400);
	expect_close(d, 4400);
	assert_int_equal(d->n_calls, 0);
}

static void cursor_ahead_of_inbox_is_not_clamped(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 256, 10);
	confirm_subscription(d, 9, 6, 1);
	expect_welcome(d, false, "ahead", 9, 0);
	assert_int_equal(d->credit_window, 0);
	session_release(&d->s);
	assert_int_equal(d->n_calls, 0);
}

/* A client must not escape the removal of its device by sending an invalid cursor. */
static void device_removal_closes_session_with_rejected_cursor(void **state)
{
	struct session_fixture *d = *state;
	struct wire w;

	send_hello(d, 256, 10);
	confirm_subscription(d, 9, 6, 1);
	expect_welcome(d, false, "ahead", 9, 0);
	wire_start(&w, WIRE_CREDIT);
	wire_set(&w, W_WINDOW, 99);
	send_to_session(d, &w);
	assert_int_equal(d->credit_window, 0);
	end_subscription(d, ERR_NOT_LEADER);
	advance_ms(d, 200);
	assert_non_null(d->sub);
	assert_int_equal(d->sub->window, 0);
	confirm_subscription(d, 12, 6, 1);
	assert_int_equal(d->credit_window, 0);
	expect_nothing(d);
	end_subscription(d, ERR_PERM);
	expect_error(d, "device-removed", NONE, 4403);
	expect_close(d, 4403);
}

static void newer_connection_of_same_device_closes_4409(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	end_subscription(d, ERR_EXISTS);
	expect_close(d, 4409);
}

/* ---- Established sessions ---------------------------------------------------------------- */

static void ping_gets_pong_and_unknown_frame_gets_error(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	send_ping(d);
	assert_int_equal(expect(d, WIRE_PONG)->u[W_ID], 9);
	/* {0: 99, 1: 4} */
	if (d->format == WIRE_CBOR)
		session_on_message(&d->s, (const uint8_t *)"\xa2\x00\x18\x63\x01\x04", 6);
	else
		session_on_message(&d->s, (const uint8_t *)"{\"t\":99,\"id\":4}", 15);
	expect_error(d, "unknown-frame", 4, 0);
	assert_int_equal(d->s.state, SESSION_LIVE);
	send_hello(d, 256, NONE);
	expect_error(d, "bad-frame", 1, 4400);
	expect_close(d, 4400);
}

static void idle_for_two_and_a_half_heartbeats_closes_1001(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	advance_ms(d, 149000);
	session_on_activity(&d->s);
	advance_ms(d, 149000);
	send_ping(d);
	expect(d, WIRE_PONG);
	advance_ms(d, 149999);
	assert_int_equal(d->code, 0);
	advance_ms(d, 1);
	expect_close(d, 1001);
}

static void auth(struct session_fixture *d, const char *token)
{
	struct wire w;

	wire_start(&w, WIRE_AUTH);
	wire_set(&w, W_ID, 3);
	wire_puts(&w, W_TOKEN, token);
	send_to_session(d, &w);
}

static void keep_alive(struct session_fixture *d, uint64_t ms)
{
	for (; ms > 100000; ms -= 100000) {
		advance_ms(d, 100000);
		session_on_activity(&d->s);
	}
	advance_ms(d, ms);
	session_on_activity(&d->s);
}

static void expired_token_closes_4401_after_30_s(void **state)
{
	struct session_fixture *d = *state;
	struct wire *notice;
	char token[96];

	establish_session(d, 1);
	keep_alive(d, 500000);
	token_text(token, ALICE, 1, 1, 600);
	auth(d, token);
	assert_int_equal(expect(d, WIRE_OK)->u[W_ID], 3);
	keep_alive(d, 539999);
	expect_nothing(d);
	keep_alive(d, 90000);
	notice = expect(d, WIRE_NOTICE);
	assert_int_equal(notice->b[W_KIND].n, 14);
	assert_memory_equal(notice->b[W_KIND].p, "token-expiring", 14);
	assert_int_equal(d->code, 0);
	keep_alive(d, 1);
	expect_error(d, "token-expired", NONE, 4401);
	expect_close(d, 4401);
}

static void auth_rejects_token_of_another_device(void **state)
{
	struct session_fixture *d = *state;
	char token[96];

	establish_session(d, 1);
	token_text(token, ALICE, 2, 1, 600);
	auth(d, token);
	expect_error(d, "token-invalid", 3, 4401);
	expect_close(d, 4401);
}

static void transport_error_closes_with_its_code(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	session_abort(&d->s, 1009, "message too large");
	expect_close(d, 1009);
	session_abort(&d->s, 1002, "again");
	expect_close(d, 1009);
}

/* ---- Draining ---------------------------------------------------------------------------- */

static void drain_waits_for_pending_sends(void **state)
{
	struct session_fixture *d = *state;
	struct wire *w;

	establish_session(d, 1);
	deliver_records(d, 1, 2);
	d->frame = d->n_frames;
	send_one(d, 2, 1, 0);
	session_drain(&d->s, 1234);
	w = expect(d, WIRE_GOODBYE);
	assert_int_equal(w->u[W_CODE], 1012);
	assert_int_equal(w->u[W_RETRY_MS], 1234);
	assert_int_equal(d->s.state, SESSION_DRAINING);
	assert_null(d->sub); /* nothing new is delivered */
	send_one(d, 3, 2, 1);
	expect_error(d, "draining", 3, 0);
	ack_up_to(d, 2);
	assert_int_equal(d->code, 0);
	complete_send(d, 0, 50, 3);
	assert_int_equal(expect(d, WIRE_ACK)->u[W_SEQ], 1);
	expect_close(d, 1012);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->cursor,
			 2); /* committed when the session closes */
}

static void drain_ends_when_pending_send_times_out(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	advance_ms(d, 1000);
	send_one(d, 2, 1, 0);
	advance_ms(d, 5000);
	session_drain(&d->s, 0);
	expect(d, WIRE_GOODBYE);
	advance_ms(d, 5000); /* the send times out before the drain does */
	expect_error(d, "unavailable", 2, 0);
	expect_close(d, 1012);
}

static void drain_closes_idle_and_unauthenticated_sessions_immediately(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	session_drain(&d->s, 5);
	expect(d, WIRE_GOODBYE);
	expect_close(d, 1012);
	teardown(state);
	setup(state);
	d = *state;
	session_drain(&d->s, 5);
	expect(d, WIRE_GOODBYE);
	expect_close(d, 1012);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(hello_timeout_closes_4408),
		T(frame_before_hello_closes_4400),
		T(frame_between_hello_and_welcome_closes_4400),
		T(undecodable_frame_closes_4400),
		T(bad_token_closes_4401),
		T(zero_window_is_rejected_and_large_window_is_clamped),
		T(removed_device_closes_4403),
		T(stale_device_epoch_closes_4403),
		T(hello_fails_after_10_s_without_a_leader),
		T(hello_without_cursor_uses_stored_cursor),
		T(same_epoch_resumes_after_client_cursor),
		T(welcome_reports_start_of_trimmed_inbox),
		T(different_cluster_epoch_resets_cursor),
		T(rolled_back_client_receives_no_records),
		T(cursor_ahead_of_inbox_is_not_clamped),
		T(device_removal_closes_session_with_rejected_cursor),
		T(newer_connection_of_same_device_closes_4409),
		T(ping_gets_pong_and_unknown_frame_gets_error),
		T(idle_for_two_and_a_half_heartbeats_closes_1001),
		T(expired_token_closes_4401_after_30_s),
		T(auth_rejects_token_of_another_device),
		T(transport_error_closes_with_its_code),
		T(drain_waits_for_pending_sends),
		T(drain_ends_when_pending_send_times_out),
		T(drain_closes_idle_and_unauthenticated_sessions_immediately),
		J(hello_without_cursor_uses_stored_cursor),
		J(ping_gets_pong_and_unknown_frame_gets_error),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
