/* Tests how a session delivers the inbox: deliver frames, flow control, cursor commits, leader
 * changes and paging. See "Receiving" in docs/reference/protocol.md. The node and the clock are
 * fakes (session_fixture.h). */
#include "tests/unit/gateway/session_client.h"

/* ---- Delivery and flow control ----------------------------------------------------------- */

static void a_record_becomes_a_deliver_frame(void **state)
{
	static const uint8_t headers[] = { 3, 2, /* device list epoch 3, two keys */
					   2, 1, 3, 'f', 'o', 'o', 1, 2, 2, 'm', 'e' };
	struct session_fixture *d = *state;
	struct record r = record_of(1);
	struct wire_iter it;
	struct wire_key key;
	struct wire *w;

	establish_session(d, 1);
	r.headers = headers;
	r.headers_len = sizeof headers;
	r.flags = RECORD_HAS_SOURCE;
	r.source_lamport = 4;
	r.msg_flags = 1;
	memcpy(r.mid, "0123456789abcdef", 16);
	d->sub->record(d->sub, &r);
	w = expect(d, WIRE_DELIVER);
	assert_int_equal(w->u[W_N], 1);
	assert_int_equal(w->u[W_FROM], BOB);
	assert_int_equal(w->u[W_DEV], 1);
	assert_int_equal(w->u[W_SEQ], 1);
	assert_memory_equal(w->b[W_MID].p, r.mid, 16);
	assert_int_equal(w->u[W_LAMPORT], 4);
	assert_int_equal(w->u[W_STAMP], 10);
	assert_int_equal(w->u[W_TIME], 5001);
	assert_int_equal(w->u[W_CLASS], 1);
	assert_int_equal(w->u[W_FLAGS], 1);
	assert_int_equal(w->u[W_LIST], 3);
	assert_memory_equal(w->b[W_BODY].p, "hello", 5);
	wire_iter_init(&it, w, W_KEY);
	assert_true(wire_iter_key(&it, &key));
	assert_int_equal(key.device, 1);
	assert_int_equal(key.kind, 2);
	assert_memory_equal(key.bytes.p, "me", 2);
	/* Keys, but none for this device. */
	r = record_of(2);
	r.headers = headers;
	r.headers_len = 8;
	d->sub->record(d->sub, &r);
	w = expect(d, WIRE_DELIVER);
	assert_false(wire_has(w, W_KEY));
}

static void an_unencodable_record_does_not_block_the_inbox(void **state)
{
	static const uint8_t large[RECORD_PAYLOAD_MAX], bad_key[] = { 3, 1, 1, 9, 1, 'k' };
	struct record r[] = { record_of(1), record_of(2), record_of(3), record_of(4),
			      record_of(5) };
	struct session_fixture *d = *state;
	struct wire *w;
	unsigned i;

	establish_session(d, 1);
	r[0].lamport = WIRE_U_MAX + 1;
	r[1].cls = 8;
	r[2].payload = large;
	r[2].payload_len = sizeof large;
	r[3].cls = 7;
	r[3].headers = (const uint8_t *)"\xff"; /* the event's kind is not UTF-8 */
	r[3].headers_len = 1;
	for (i = 0; i < 4; i++) {
		d->sub->record(d->sub, &r[i]);
		w = expect(d, WIRE_DELIVER);
		assert_int_equal(w->u[W_N], i + 1);
		assert_int_equal(w->u[W_FLAGS], 16);
		assert_memory_equal(w->b[W_KIND].p, "invalid", 7);
	}
	r[4].headers = bad_key;
	r[4].headers_len = sizeof bad_key;
	d->sub->record(d->sub, &r[4]);
	w = expect(d, WIRE_DELIVER);
	assert_int_equal(w->u[W_FLAGS], 8);
	assert_memory_equal(w->b[W_BODY].p, "hello", 5);
}

static void an_unencodable_response_closes_the_session(void **state)
{
	struct session_fixture *d = *state;
	struct record r = record_of(1);
	unsigned frames;

	establish_session(d, 1);
	send_one(d, 2, 1, 0);
	complete_send(d, 0, WIRE_U_MAX + 1, 0);
	assert_int_equal(expect(d, WIRE_ERROR)->u[W_CODE], 1011);
	frames = d->n_frames;
	d->sub->record(d->sub, &r);
	send_ping(d);
	assert_int_equal(d->n_frames, frames);
	assert_true(d->armed_ms <= d->now_us / 1000);
	session_tick(&d->s);
	assert_int_equal(d->s.state, SESSION_CLOSED);
}

static void expired_and_erased_records_are_delivered_without_body(void **state)
{
	struct session_fixture *d = *state;
	struct record r = record_of(1);
	struct wire *w;

	establish_session(d, 1);
	r.ttl = 60;
	r.time_ms = d->wall_ms - 61000;
	d->sub->record(d->sub, &r);
	w = expect(d, WIRE_DELIVER);
	assert_int_equal(w->u[W_FLAGS], 16);
	assert_false(wire_has(w, W_BODY));
	assert_memory_equal(w->b[W_KIND].p, "expired", 7);
	r = record_of(2);
	r.flags = RECORD_REDACTED;
	d->sub->record(d->sub, &r);
	w = expect(d, WIRE_DELIVER);
	assert_int_equal(w->u[W_FLAGS], 16);
	assert_memory_equal(w->b[W_KIND].p, "erased", 6);
}

static void cursor_is_committed_once_per_second(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	deliver_records(d, 1, 5);
	ack_up_to(d, 2);
	ack_up_to(d, 4);
	ack_up_to(d, 3); /* a lower cursor is ignored */
	assert_int_equal(d->n_calls, 0);
	advance_ms(d, 1000);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->cursor, 4);
	assert_int_equal(d->calls[0].cmd.account, ALICE);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->device, 1);
	ack_up_to(d, 5);
	advance_ms(d, 5000); /* only one cursor command is in flight at a time */
	assert_int_equal(d->n_calls, 1);
	complete_call_with_status(d, 0, ST_OK);
	advance_ms(d, 999);
	assert_int_equal(d->n_calls, 0);
	advance_ms(d, 1);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->cursor, 5);
	complete_call_with_status(d, 0, ST_OK);
	advance_ms(d, 5000);
	assert_int_equal(d->n_calls, 0);
}

static void cursor_is_committed_immediately_after_1000_records(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 1024, NONE);
	confirm_subscription(d, 0, 0, 1);
	deliver_records(d, 1, 1000);
	ack_up_to(d, 999);
	assert_int_equal(d->n_calls, 0);
	ack_up_to(d, 1000);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->cursor, 1000);
}

static void cursor_is_committed_on_disconnect(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	deliver_records(d, 1, 3);
	ack_up_to(d, 3);
	session_release(&d->s);
	assert_int_equal(d->n_calls, 1);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[0].cmd)->cursor, 3);
	/* A read that waited for it would show the disconnection to other accounts. */
	assert_int_equal(d->calls[0].call->raw.deferral, DEFER_FULLY);
	/* teardown() completes the call without a session and checks that it is freed. */
}

/* Ends a session that has acknowledged `last`, while its command for cursor 4 is in flight. */
static void disconnect_with_cursor_in_flight(struct session_fixture *d, uint64_t last)
{
	establish_session(d, 1);
	deliver_records(d, 1, 5);
	ack_up_to(d, 4);
	advance_ms(d, 1000);
	assert_int_equal(d->n_calls, 1);
	ack_up_to(d, last);
	session_release(&d->s);
}

static void disconnect_does_not_repeat_the_cursor_in_flight(void **state)
{
	struct session_fixture *d = *state;

	disconnect_with_cursor_in_flight(d, 4);
	assert_int_equal(d->n_calls, 1);
}

static void disconnect_commits_a_cursor_beyond_the_one_in_flight(void **state)
{
	struct session_fixture *d = *state;

	disconnect_with_cursor_in_flight(d, 5);
	assert_int_equal(d->n_calls, 2);
	assert_int_equal(REQUEST_OF(inbox_acknowledge, &d->calls[1].cmd)->cursor, 5);
}

static void recv_beyond_the_inbox_closes_4400(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	deliver_records(d, 1, 3);
	while (d->frame < d->n_frames)
		expect(d, WIRE_DELIVER);
	ack_up_to(d, 4);
	expect_error(d, "bad-frame", NONE, 4400);
	expect_close(d, 4400);
}

static void the_window_moves_with_recv_and_credit(void **state)
{
	struct session_fixture *d = *state;
	struct wire w;

	send_hello(d, 4, NONE);
	confirm_subscription(d, 0, 0, 1);
	deliver_records(d, 1, 4);
	ack_up_to(d, 1); /* the window was full, so credit is sent immediately */
	assert_int_equal(d->credits, 1);
	assert_int_equal(d->credit_acked, 1);
	assert_int_equal(d->credit_window, 4);
	wire_start(&w, WIRE_CREDIT);
	wire_set(&w, W_WINDOW, 10);
	send_to_session(d, &w);
	assert_int_equal(d->credits, 2);
	assert_int_equal(d->credit_window, 10);
	wire_set(&w, W_WINDOW, 0);
	d->frame = d->n_frames;
	send_to_session(d, &w);
	expect_error(d, "bad-frame", NONE, 4400);
	expect_close(d, 4400);
}

static void a_full_window_without_progress_closes_1013(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 4, NONE);
	confirm_subscription(d, 0, 0, 1);
	deliver_records(d, 1, 4);
	advance_ms(d, 29000);
	ack_up_to(d, 1); /* progress */
	deliver_records(d, 5, 5);
	advance_ms(d, 29000);
	assert_int_equal(d->code, 0);
	d->frame = d->n_frames;
	advance_ms(d, 1100);
	expect_close(d, 1013);
}

static void unread_output_pauses_subscription_then_closes_1013(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	session_pause(&d->s, true);
	assert_true(d->sub_paused);
	advance_ms(d, 20000);
	session_pause(&d->s, true); /* some output was written, which restarts the timeout */
	advance_ms(d, 20000);
	session_pause(&d->s, false);
	assert_false(d->sub_paused);
	advance_ms(d, 12000);
	send_ping(d);
	expect(d, WIRE_PONG);
	session_pause(&d->s, true);
	advance_ms(d, 30000);
	expect_close(d, 1013);
}

static void a_gap_is_never_delivered(void **state)
{
	struct session_fixture *d = *state;
	struct record r = record_of(3);

	establish_session(d, 1);
	deliver_records(d, 1, 1);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 1);
	d->sub->record(d->sub, &r); /* skips record 2 */
	expect_nothing(d);
	assert_null(d->sub);
	advance_ms(d, 20);
	assert_non_null(d->sub); /* resubscribed, starting at the missing record */
	assert_int_equal(d->sub->from, 2);
	confirm_subscription(d, 3, 0, 1);
	deliver_records(d, 2, 3);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 2);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 3);
}

static void delivery_resumes_after_leader_change(void **state)
{
	struct session_fixture *d = *state;

	send_hello(d, 10, NONE);
	confirm_subscription(d, 20, 0, 1);
	expect(d, WIRE_WELCOME);
	deliver_records(d, 1, 6);
	ack_up_to(d, 2);
	d->frame = d->n_frames;
	end_subscription(d, ERR_NOT_LEADER);
	assert_null(d->sub);
	advance_ms(d, 10);
	assert_non_null(d->sub);
	end_subscription(d, ERR_UNAVAILABLE);
	advance_ms(d, 20);
	/* Four records are unacknowledged, which leaves 6 of the window of 10. */
	assert_int_equal(d->sub->from, 7);
	assert_int_equal(d->sub->window, 6);
	ack_up_to(d, 5);
	confirm_subscription(d, 20, 2, 1);
	/* The window now ends at record 15. The new subscription starts after 6, so it gets 9. */
	assert_int_equal(d->credit_acked, 6);
	assert_int_equal(d->credit_window, 9);
	deliver_records(d, 5, 8); /* 5 and 6 were already delivered */
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 7);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 8);
	expect_nothing(d);
	assert_int_equal(d->subs, 3);
}

static void pause_persists_across_resubscription(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	session_pause(&d->s, true);
	end_subscription(d, ERR_UNAVAILABLE);
	advance_ms(d, 10);
	confirm_subscription(d, 0, 0, 1);
	assert_true(d->sub_paused);
}

/* ---- Paging ------------------------------------------------------------------------------ */

static void send_sync(struct session_fixture *d, uint64_t id, uint64_t cursor, uint64_t before,
		      uint64_t limit)
{
	struct wire w;

	wire_start(&w, WIRE_SYNC);
	wire_set(&w, W_ID, id);
	wire_set(&w, W_LIMIT, limit);
	if (cursor != NONE)
		wire_set(&w, W_CURSOR, cursor);
	if (before != NONE)
		wire_set(&w, W_BEFORE, before);
	send_to_session(d, &w);
}

static void complete_page_query(struct session_fixture *d, uint64_t from, uint64_t to,
				uint32_t body_len, bool back)
{
	static uint8_t body[BODY_MAX];
	struct buf b = BUF_INIT;
	struct inbox_read_response r = {
		.inbox_end = 900, .inbox_oldest = 1, .complete = true, .next = to + 1
	};

	for (; back ? from >= to : from <= to; back ? from-- : from++) {
		struct record rec = record_of(from);

		rec.payload = body;
		rec.payload_len = body_len;
		record_put_wire(&b, &rec);
		r.n_records++;
	}
	if (back)
		r.next = to;
	r.records = buf_bytes(&b);
	complete_call(d, 0, 0, &r);
	buf_release(&b);
}

static void paging_does_not_move_the_cursor(void **state)
{
	struct session_fixture *d = *state;
	struct wire_iter it;
	struct wire item;
	struct wire *w;
	uint64_t n;

	establish_session(d, 1);
	send_sync(d, 5, 10, NONE, 100);
	assert_ptr_equal(d->calls[0].cmd.op, &inbox_read_op);
	assert_int_equal(REQUEST_OF(inbox_read, &d->calls[0].cmd)->from, 11);
	assert_int_equal(REQUEST_OF(inbox_read, &d->calls[0].cmd)->limit, 100);
	assert_false(REQUEST_OF(inbox_read, &d->calls[0].cmd)->back);
	complete_page_query(d, 11, 14, 5, false);
	w = expect(d, WIRE_PAGE);
	assert_int_equal(w->u[W_ID], 5);
	assert_int_equal(w->u[W_NEXT], 15);
	assert_int_equal(w->u[W_COMPLETE], 1);
	wire_iter_init(&it, w, W_ITEMS);
	for (n = 11; n <= 14; n++) {
		assert_true(wire_iter_item(&it, &item));
		assert_int_equal(item.u[W_N], n);
	}
	assert_false(wire_iter_item(&it, &item));
	send_sync(d, 6, NONE, 14, 2);
	assert_true(REQUEST_OF(inbox_read, &d->calls[0].cmd)->back);
	assert_int_equal(REQUEST_OF(inbox_read, &d->calls[0].cmd)->from, 14);
	complete_page_query(d, 13, 12, 5, true);
	assert_int_equal(expect(d, WIRE_PAGE)->u[W_NEXT], 12);
	assert_int_equal(d->s.inbox.acked, 0);
	/* Records that were returned in a page can be acknowledged, and are then not delivered. */
	ack_up_to(d, 14);
	assert_int_equal(d->code, 0);
	deliver_records(d, 1, 15);
	assert_int_equal(expect(d, WIRE_DELIVER)->u[W_N], 15);
}

static void a_page_stays_below_256_kib(void **state)
{
	struct session_fixture *d = *state;
	struct wire *w;

	establish_session(d, 1);
	send_sync(d, 5, 0, NONE, 500);
	complete_page_query(d, 1, 5, BODY_MAX, false);
	w = expect(d, WIRE_PAGE);
	assert_true(d->frames[d->frame - 1].len <= 256u << 10);
	assert_int_equal(w->u[W_COMPLETE], 0);
	assert_in_range(w->u[W_NEXT], 3, 5);
}

static void concurrent_page_requests_are_limited(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	establish_session(d, 1);
	for (i = 0; i < SESSION_PAGES_MAX; i++)
		send_sync(d, i, 0, NONE, 10);
	send_sync(d, 9, 0, NONE, 10);
	expect_error(d, "too-many-open", 9, 0);
	send_sync(d, 10, 0, 5, 10); /* `cursor` and `before` are mutually exclusive */
	expect_error(d, "bad-request", 10, 0);
	complete_call(d, 0, ERR_FORMAT, NULL);
	expect_error(d, "internal", 0, 0);
	complete_call_with_status(d, 0, ST_NOT_FOUND);
	expect_error(d, "not-found", 1, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(a_record_becomes_a_deliver_frame),
		T(expired_and_erased_records_are_delivered_without_body),
		T(cursor_is_committed_once_per_second),
		T(cursor_is_committed_immediately_after_1000_records),
		T(cursor_is_committed_on_disconnect),
		T(disconnect_does_not_repeat_the_cursor_in_flight),
		T(disconnect_commits_a_cursor_beyond_the_one_in_flight),
		T(recv_beyond_the_inbox_closes_4400),
		T(the_window_moves_with_recv_and_credit),
		T(a_full_window_without_progress_closes_1013),
		T(unread_output_pauses_subscription_then_closes_1013),
		T(a_gap_is_never_delivered),
		T(delivery_resumes_after_leader_change),
		T(pause_persists_across_resubscription),
		T(paging_does_not_move_the_cursor),
		T(a_page_stays_below_256_kib),
		T(concurrent_page_requests_are_limited),
		T(an_unencodable_record_does_not_block_the_inbox),
		T(an_unencodable_response_closes_the_session),
		J(an_unencodable_record_does_not_block_the_inbox),
		J(an_unencodable_response_closes_the_session),
		J(a_record_becomes_a_deliver_frame),
		J(paging_does_not_move_the_cursor),
		J(a_page_stays_below_256_kib),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
