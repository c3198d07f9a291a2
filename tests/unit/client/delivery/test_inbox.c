/* Tests the client engine's inbox: ordered delivery without duplicates, and acks after syncing.
 * The test acts as the gateway (tests/lib/engine_fixture.h). */
#include "base/proto/message_class.h"
#include "tests/lib/engine_fixture.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static int setup(void **state)
{
	struct engine_fixture *d = calloc(1, sizeof *d);

	engine_fixture_init(d, 2);
	device_open(d);
	*state = d;
	return 0;
}

static int teardown(void **state)
{
	engine_fixture_release(*state);
	free(*state);
	return 0;
}

static void records_are_delivered_once_and_in_order(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 2, 6);
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 2, 6);
	gateway_send_deliver(d, 3, 7);
	assert_int_equal(device_count(d, DELIVERY_EV_RECORD), 3);
	assert_int_equal(device_last(d, DELIVERY_EV_RECORD)->n, 3);
	assert_int_equal(delivery_cursor(d->client), 3);
	assert_int_equal(delivery_lamport(d->client), 8);
}

/* The store must ignore the timestamp too, or the engine would adopt it after a restart. */
static void maximum_lamport_timestamp_is_ignored(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 2, WIRE_U_MAX);
	assert_int_equal(delivery_lamport(d->client), 6);
	device_crash(d, SIZE_MAX);
	assert_int_equal(delivery_cursor(d->client), 2);
	assert_int_equal(delivery_lamport(d->client), 6);
	device_send(d, 9, "goes out");
	device_go_live(d);
	device_expect(d, WIRE_SEND);
}

/* Flag 1 marks a copy of a message that this account sent. If it were accepted from another
 * sender, the server could attribute that sender's messages to the user. */
static void own_copy_flag_is_cleared_for_other_senders(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver_from(d, 1, 5, DEVICE_ACCOUNT, 3);
	assert_int_equal(device_last(d, DELIVERY_EV_RECORD)->flags, 3);
	gateway_send_deliver_from(d, 2, 6, DEVICE_ACCOUNT + 1, 3);
	assert_int_equal(device_last(d, DELIVERY_EV_RECORD)->flags, 2);
}

static void missing_inbox_numbers_are_reported_as_a_gap(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 5, 6);
	assert_int_equal(device_count(d, DELIVERY_EV_GAP), 1);
	assert_int_equal(device_last(d, DELIVERY_EV_GAP)->from, 2);
	assert_int_equal(device_last(d, DELIVERY_EV_GAP)->to, 4);
	assert_int_equal(delivery_cursor(d->client), 5);
}

static void class_and_ttl_of_a_gone_record_determine_the_kind_of_gap(void **state)
{
	static const struct {
		uint32_t cls, ttl_s;
		bool long_absence, no_message;
	} cases[] = {
		{ CLASS_CONTROL, 0, .long_absence = true },
		{ CLASS_MESSAGE, 0, .long_absence = true },
		{ CLASS_STATE, 0, .long_absence = true },
		{ CLASS_MESSAGE, 86400, .long_absence = false },
		{ CLASS_GROUP_KEY, 0, .no_message = false },
		{ CLASS_GROUP_KEY, 86400, .no_message = true },
		{ CLASS_RECEIPT, 0, .no_message = true },
		{ CLASS_CALL, 120, .no_message = true },
	};
	struct engine_fixture *d = *state;
	struct wire w;

	device_go_live(d);
	for (unsigned i = 0; i < sizeof cases / sizeof *cases; i++) {
		gateway_make_deliver(&w, i + 1, 5, DEVICE_ACCOUNT + 1, CLIENT_RECORD_GONE);
		wire_set(&w, W_CLASS, cases[i].cls);
		if (cases[i].ttl_s)
			wire_set(&w, W_TTL, cases[i].ttl_s);
		gateway_send_frame(d, &w);
		assert_int_equal(device_last(d, DELIVERY_EV_GAP)->from, i + 1);
		assert_int_equal(device_last(d, DELIVERY_EV_GAP)->long_absence,
				 cases[i].long_absence);
		assert_int_equal(device_last(d, DELIVERY_EV_GAP)->no_message, cases[i].no_message);
	}
}

static void ack_is_sent_after_the_store_syncs(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t syncs;

	device_go_live(d);
	device_expect_nothing(d);
	syncs = d->mem.syncs;
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 2, 6);
	device_expect_nothing(d);
	assert_int_equal(d->mem.syncs, syncs);
	device_advance_ms(d, DELIVERY_RECV_DELAY_MS);
	device_expect(d, WIRE_RECV);
	assert_int_equal(d->w.u[W_CURSOR], 2);
	assert_int_equal(d->mem.syncs, syncs + 1);
	/* Acknowledged records survive a crash that loses all unsynced writes. */
	device_crash(d, 0);
	assert_int_equal(delivery_cursor(d->client), 2);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	assert_int_equal(d->w.u[W_CURSOR], 2);
	assert_int_equal(d->w.u[W_EPOCH], 1);
}

static void half_a_window_is_acknowledged_immediately(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t n;

	device_go_live(d);
	for (n = 1; n <= 3; n++)
		gateway_send_deliver(d, n, n);
	device_expect_nothing(d);
	gateway_send_deliver(d, 4, 4); /* the welcome frame set a window of 8 */
	device_expect(d, WIRE_RECV);
	assert_int_equal(d->w.u[W_CURSOR], 4);
}

static void unsynced_records_are_redelivered_after_a_crash(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 2, 6);
	/* Only two writes survive: the cursor from the welcome frame and the first record. */
	device_crash(d, 2);
	assert_int_equal(delivery_cursor(d->client), 1);
	assert_int_equal(delivery_lamport(d->client), 6);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	assert_int_equal(d->w.u[W_CURSOR], 1);
	gateway_send_welcome(d, true, NULL, 2);
	gateway_send_deliver(d, 2, 6);
	assert_int_equal(device_count(d, DELIVERY_EV_RECORD), 3);
}

static void crash_between_sync_and_ack_causes_no_loss_or_duplicate(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	device_advance_ms(d, DELIVERY_RECV_DELAY_MS);
	device_expect(d, WIRE_RECV);
	device_crash(d, 0); /* assume that the gateway never received the recv frame */
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	gateway_send_welcome(d, true, NULL, 1);
	gateway_send_deliver(d, 1, 5);
	assert_int_equal(device_count(d, DELIVERY_EV_RECORD), 1);
	/* The duplicate is acknowledged again. */
	device_advance_ms(d, DELIVERY_RECV_DELAY_MS);
	device_expect(d, WIRE_RECV);
	assert_int_equal(d->w.u[W_CURSOR], 1);
}

static void truncated_history_is_reported_as_a_gap(void **state)
{
	struct engine_fixture *d = *state;
	struct wire w;
	struct buf limits = BUF_INIT;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	device_disconnect(d);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	wire_make_limits(&limits, NULL, 0);
	wire_start(&w, WIRE_WELCOME);
	wire_set(&w, W_ID, d->w.u[W_ID]);
	wire_put(&w, W_SESSION, "0123456789abcdef", 16);
	wire_set(&w, W_EPOCH, 1);
	wire_set(&w, W_N, 20);
	wire_set(&w, W_RESUMED, 1);
	wire_set(&w, W_HEARTBEAT, 60);
	wire_set(&w, W_WINDOW, 8);
	wire_put(&w, W_LIMITS, limits.data, limits.len);
	wire_set(&w, W_TIME, 1);
	wire_set(&w, W_TRUNCATED, 11);
	gateway_send_frame(d, &w);
	buf_release(&limits);
	assert_int_equal(device_last(d, DELIVERY_EV_GAP)->from, 2);
	assert_int_equal(device_last(d, DELIVERY_EV_GAP)->to, 10);
	gateway_send_deliver(d, 11, 30);
	assert_int_equal(delivery_cursor(d->client), 11);
	assert_int_equal(device_count(d, DELIVERY_EV_GAP), 1);
}

/* Cutoffs rely on each record having a higher number than all earlier ones. */
static void highest_inbox_number_is_not_used_twice(void **state)
{
	struct engine_fixture *d = *state;
	struct buf limits = BUF_INIT;
	struct wire w;

	device_go_live(d);
	gateway_send_deliver(d, WIRE_U_MAX, 5);
	device_disconnect(d);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	wire_make_limits(&limits, NULL, 0);
	wire_start(&w, WIRE_WELCOME);
	wire_set(&w, W_ID, d->w.u[W_ID]);
	wire_put(&w, W_SESSION, "0123456789abcdef", 16);
	wire_set(&w, W_EPOCH, 1);
	wire_set(&w, W_N, 0);
	wire_set(&w, W_RESUMED, 0);
	wire_set(&w, W_HEARTBEAT, 60);
	wire_set(&w, W_WINDOW, 8);
	wire_put(&w, W_LIMITS, limits.data, limits.len);
	wire_set(&w, W_TIME, 1);
	gateway_send_frame(d, &w);
	buf_release(&limits);
	gateway_send_deliver(d, 1, 6);
	assert_int_equal(device_count(d, DELIVERY_EV_RECORD), 1);
}

static void store_sync_failure_stops_the_client(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	d->mem.fail_sync = ERR_NOSPACE;
	device_advance_ms(d, DELIVERY_RECV_DELAY_MS);
	device_expect_nothing(d);
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
	assert_string_equal(delivery_reason(d->client), "store");
	assert_int_equal(delivery_error(d->client)->code, ERR_NOSPACE);
	assert_true(delivery_wants_close(d->client));
	delivery_on_closed(d->client, 0);
	delivery_resume(d->client);
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
}

static int failing_put(struct client_store *s, const struct client_entry *entry, struct err *e)
{
	(void)s;
	(void)entry;
	return err_set(e, ERR_NOSPACE, "put: injected failure");
}

static void store_write_failure_stops_the_client(void **state)
{
	struct engine_fixture *d = *state;
	struct client_store_ops ops = *d->mem.store.ops;
	struct delivery_draft draft = { .to = 9, .cls = 2, .body = "x", .body_len = 1 };
	uint64_t seq;

	ops.put = failing_put;
	device_go_live(d);
	d->mem.store.ops = &ops;
	assert_int_equal(delivery_send(d->client, &draft, &seq, NULL), ERR_NOSPACE);
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
	assert_int_equal(delivery_error(d->client)->code, ERR_NOSPACE);
}

static void session_time_increases_across_a_crash_that_resets_the_clock(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t boot_us = d->now_us, first;

	device_advance_ms(d, 3600000);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	first = wire_u(&d->w, W_TIME);
	assert_int_equal(first, clock_wall_ms(&d->clock));
	d->now_us = boot_us;
	device_crash(d, 0);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	assert_int_equal(wire_u(&d->w, W_TIME), first + 1);
}

static void fetched_page_does_not_move_the_cursor(void **state)
{
	struct engine_fixture *d = *state;
	struct buf items = BUF_INIT;
	uint8_t mid[16] = { 1 };
	struct wire w, item;
	unsigned i;

	device_go_live(d);
	assert_int_equal(delivery_fetch(d->client, 0, 9, 3, NULL), 0);
	device_expect(d, WIRE_SYNC);
	assert_int_equal(d->w.u[W_BEFORE], 9);
	wire_make_array(&items, 3);
	for (i = 0; i < 3; i++) {
		wire_start(&item, WIRE_DELIVER);
		wire_set(&item, W_N, 8 - i);
		wire_set(&item, W_FROM, 9);
		wire_set(&item, W_DEV, 1);
		wire_set(&item, W_SEQ, 8 - i);
		wire_put(&item, W_MID, mid, 16);
		wire_set(&item, W_LAMPORT, 70 - i);
		wire_set(&item, W_STAMP, 70 - i);
		wire_set(&item, W_TIME, 5);
		wire_set(&item, W_CLASS, 1);
		wire_set(&item, W_FLAGS, i == 1 ? 16 : 0);
		wire_make_item(&items, &item);
	}
	wire_start(&w, WIRE_PAGE);
	wire_set(&w, W_ID, d->w.u[W_ID]);
	wire_put(&w, W_ITEMS, items.data, items.len);
	wire_set(&w, W_NEXT, 6);
	wire_set(&w, W_COMPLETE, 0);
	gateway_send_frame(d, &w);
	gateway_send_frame(d, &w); /* an unsolicited page is ignored */
	buf_release(&items);
	assert_int_equal(device_count(d, DELIVERY_EV_PAGE), 1);
	assert_int_equal(device_last(d, DELIVERY_EV_PAGE)->n_records, 3);
	assert_int_equal(delivery_cursor(d->client), 0);
	assert_int_equal(delivery_lamport(d->client), 71);
	for (i = 0; i < DELIVERY_FETCHES_MAX; i++)
		assert_int_equal(delivery_fetch(d->client, 1, 0, 9, NULL), 0);
	assert_int_equal(delivery_fetch(d->client, 1, 0, 9, NULL), ERR_FULL);
	device_expect(d, WIRE_SYNC);
	gateway_send_error(d, &d->w, "unavailable", 503, 0);
	assert_string_equal(device_last(d, DELIVERY_EV_PAGE)->reason, "unavailable");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(records_are_delivered_once_and_in_order),
		T(maximum_lamport_timestamp_is_ignored),
		T(own_copy_flag_is_cleared_for_other_senders),
		T(missing_inbox_numbers_are_reported_as_a_gap),
		T(class_and_ttl_of_a_gone_record_determine_the_kind_of_gap),
		T(ack_is_sent_after_the_store_syncs),
		T(half_a_window_is_acknowledged_immediately),
		T(unsynced_records_are_redelivered_after_a_crash),
		T(crash_between_sync_and_ack_causes_no_loss_or_duplicate),
		T(truncated_history_is_reported_as_a_gap),
		T(highest_inbox_number_is_not_used_twice),
		T(store_sync_failure_stops_the_client),
		T(store_write_failure_stops_the_client),
		T(session_time_increases_across_a_crash_that_resets_the_clock),
		T(fetched_page_does_not_move_the_cursor),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
