/* Tests how the client engine stores, sends, retries and settles outgoing messages ("Sending" in
 * docs/reference/protocol.md). The test acts as the gateway. A send is settled when it is
 * acknowledged or permanently rejected. A void is an empty class 0 send that uses up the sequence
 * number of a rejected message. */
#include "tests/lib/engine_fixture.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define BOB 0xb0b
#define EVE 0xe7e

static int setup(void **state)
{
	struct engine_fixture *d = calloc(1, sizeof *d);

	engine_fixture_init(d, 1);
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

/* ---- sends ---------------------------------------------------------------- */

static void send_is_stored_before_transmission(void **state)
{
	struct engine_fixture *d = *state;
	uint8_t mid[16];

	device_go_live(d);
	device_send(d, BOB, "one");
	device_expect(d, WIRE_SEND);
	memcpy(mid, d->w.b[W_MID].p, 16);
	/* Crash right after the transmission, losing all unsynced writes. */
	device_crash(d, 0);
	assert_int_equal(delivery_outbox_len(d->client), 1);
	device_go_live(d);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	assert_memory_equal(d->w.b[W_MID].p, mid, 16);
	assert_memory_equal(d->w.b[W_BODY].p, "one", 3);
	gateway_send_ack(d, 1, 10, true);
	assert_int_equal(device_last(d, DELIVERY_EV_SETTLED)->outcome, CLIENT_ACKED);
	assert_int_equal(delivery_outbox_len(d->client), 0);
}

static void sequence_numbers_are_not_reused_after_a_crash(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	assert_int_equal(device_send(d, BOB, "one"), 1);
	device_expect(d, WIRE_SEND);
	gateway_send_ack(d, 1, 10, false);
	/* The first crash loses the settlement. The second keeps one unsynced write. */
	device_crash(d, 0);
	assert_int_equal(device_send(d, BOB, "two"), 2);
	device_crash(d, 1);
	assert_int_equal(device_send(d, BOB, "three"), 3);
}

static void unacknowledged_send_is_retried_with_the_same_seq(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t first_id;

	device_go_live(d);
	device_send(d, BOB, "one");
	device_expect(d, WIRE_SEND);
	first_id = d->w.u[W_ID];
	device_disconnect(d);
	device_go_live(d);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	assert_true(d->w.u[W_ID] != first_id);
	/* On a connection that stays open, the send is repeated after a timeout. */
	device_advance_ms(d, DELIVERY_RESEND_MS - 1);
	device_expect_nothing(d);
	device_advance_ms(d, 1);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	/* Both attempts are acknowledged, but the send is settled only once. */
	gateway_send_ack(d, 1, 10, false);
	gateway_send_ack(d, 1, 10, true);
	assert_int_equal(device_count(d, DELIVERY_EV_SETTLED), 1);
}

static void backlog_on_a_slow_link_is_transmitted_once(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	for (unsigned i = 0; i < 8; i++) {
		device_send(d, BOB, "large");
		device_expect(d, WIRE_SEND);
	}
	for (uint64_t seq = 1; seq <= 8; seq++) {
		device_advance_ms(d, DELIVERY_RESEND_MS / 4);
		device_expect_nothing(d);
		gateway_send_ack(d, seq, 10 + seq, false);
	}
}

static void after_field_is_the_previous_send_to_the_same_recipient(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_send(d, EVE, "2");
	device_send(d, BOB, "3");
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_AFTER], 0);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_AFTER], 0);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_AFTER], 1);
}

static void send_window_starts_at_the_lowest_unsettled_seq(void **state)
{
	struct engine_fixture *d = *state;
	unsigned i;

	device_go_live(d);
	for (i = 0; i < 60; i++)
		device_send(d, 100 + i, "x");
	for (i = 1; i <= SEND_WINDOW; i++) {
		device_expect(d, WIRE_SEND);
		assert_int_equal(d->w.u[W_SEQ], i);
	}
	device_expect_nothing(d);
	for (i = 2; i <= 20; i++)
		gateway_send_ack(d, i, 10, false);
	device_expect_nothing(d);
	gateway_send_ack(d, 1, 11, false);
	for (i = 1; i <= 20; i++) {
		device_expect(d, WIRE_SEND);
		assert_int_equal(d->w.u[W_SEQ], SEND_WINDOW + i);
	}
	device_expect_nothing(d);
}

/* The shard deduplicates only a device's last 64 sends. A send that is repeated after a crash must
 * be among them, so settlements are synced before the send window advances. */
static void resends_after_a_crash_stay_in_the_dedupe_window(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t sent = 0, acked = 0;
	unsigned i;

	device_go_live(d);
	for (i = 0; i < 200; i++)
		device_send(d, BOB, "x");
	while (sent < 150) {
		while (device_next_frame(d)) {
			assert_int_equal(d->w.u[W_T], WIRE_SEND);
			sent = d->w.u[W_SEQ];
		}
		for (; acked < sent; acked++)
			gateway_send_ack(d, acked + 1, acked + 2, false);
	}
	device_crash(d, 0);
	device_go_live(d);
	device_expect(d, WIRE_SEND);
	assert_true(sent - d->w.u[W_SEQ] < 64);
}

static void gap_error_delays_a_send_until_its_predecessor_settles(void **state)
{
	struct engine_fixture *d = *state;
	struct wire one, two;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_send(d, BOB, "2");
	device_send(d, BOB, "3");
	device_expect(d, WIRE_SEND);
	one = d->w;
	device_expect(d, WIRE_SEND);
	two = d->w;
	device_expect(d, WIRE_SEND);
	gateway_send_error(d, &d->w, "gap", 409, 0);
	gateway_send_error(d, &two, "gap", 409, 0);
	gateway_send_error(d, &one, "unavailable", 503, 0);
	device_expect_nothing(d);
	device_advance_ms(d, DELIVERY_RETRY_MIN_MS);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	gateway_send_ack(d, 1, 10, false);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 2);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 3);
	device_expect_nothing(d);
}

static void disk_full_error_is_retried_after_retry_ms(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_expect(d, WIRE_SEND);
	gateway_send_error_retry(d, &d->w, "disk-full", 503, 0, 7000);
	device_advance_ms(d, 6900);
	device_expect_nothing(d);
	device_advance_ms(d, 200);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	gateway_send_ack(d, 1, 10, false);
	device_expect_nothing(d);
}

static void unknown_recipient_rejects_the_send_and_clears_after(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_send(d, BOB, "2");
	device_expect(d, WIRE_SEND);
	gateway_send_error(d, &d->w, "unknown-recipient", 404, 0);
	assert_int_equal(device_last(d, DELIVERY_EV_SETTLED)->outcome, CLIENT_REJECTED);
	assert_string_equal(device_last(d, DELIVERY_EV_SETTLED)->reason, "unknown-recipient");
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 2);
	assert_int_equal(d->w.u[W_AFTER], 0);
}

static void gap_error_clears_after_if_the_predecessor_is_settled(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_send(d, BOB, "2");
	device_expect(d, WIRE_SEND);
	gateway_send_error(d, &d->w, "unknown-recipient", 404, 0);
	/* The stored send 2 still has after = 1, so it uses that value again after a restart. */
	device_expect(d, WIRE_SEND);
	device_crash(d, 9);
	device_go_live(d);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_AFTER], 1);
	gateway_send_error(d, &d->w, "gap", 409, 0);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 2);
	assert_int_equal(d->w.u[W_AFTER], 0);
}

static void rejected_send_is_replaced_by_a_void(void **state)
{
	struct engine_fixture *d = *state;
	uint8_t mid[16];

	device_go_live(d);
	device_send(d, BOB, "1");
	device_expect(d, WIRE_SEND);
	memcpy(mid, d->w.b[W_MID].p, 16);
	gateway_send_error(d, &d->w, "forbidden", 403, 0);
	assert_int_equal(device_count(d, DELIVERY_EV_SETTLED), 0);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	assert_int_equal(d->w.u[W_CLASS], 0);
	assert_false(wire_has(&d->w, W_BODY));
	assert_memory_not_equal(d->w.b[W_MID].p, mid, 16);
	/* The void was stored before it was sent, so a crash does not restore the message. */
	device_crash(d, 0);
	device_go_live(d);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_CLASS], 0);
	/* `dup` refers to the void sent before the crash. */
	gateway_send_ack(d, 1, 10, true);
	assert_string_equal(device_last(d, DELIVERY_EV_SETTLED)->reason, "forbidden");
	assert_int_equal(device_last(d, DELIVERY_EV_SETTLED)->outcome, CLIENT_REJECTED);
}

/* The ordinary rate limit leads to a retry. The limit for non-contacts lasts until the recipient
 * accepts the sender, so the send is rejected. */
static void non_contact_rate_limit_rejects_without_retry(void **state)
{
	const struct wire_problem send_limit = { .type = "rate", .status = 429, .bucket = "sends" },
				  non_contact_limit = { .type = "rate",
							.status = 429,
							.bucket = "non-contact" };
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_expect(d, WIRE_SEND);
	gateway_send_problem(d, &d->w, &send_limit, 0, 1000);
	device_advance_ms(d, 2000);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_CLASS], 1);
	gateway_send_problem(d, &d->w, &non_contact_limit, 0, 60000);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_CLASS], 0);
	gateway_send_ack(d, 1, 10, false);
	assert_int_equal(device_last(d, DELIVERY_EV_SETTLED)->outcome, CLIENT_REJECTED);
}

static void seq_conflict_stops_the_client(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_expect(d, WIRE_SEND);
	gateway_send_error(d, &d->w, "seq-conflict", 409, 0);
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
	assert_string_equal(delivery_reason(d->client), "rollback");
	assert_int_equal(delivery_outbox_len(d->client), 1);
	assert_true(delivery_wants_close(d->client));
}

static void overload_errors_cause_exponential_backoff(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t max = DELIVERY_RETRY_MIN_MS, start, delay_ms;
	unsigned i;

	device_go_live(d);
	device_send(d, BOB, "1");
	device_expect(d, WIRE_SEND);
	for (i = 0; i < 12; i++) {
		gateway_send_error(d, &d->w, i % 2 ? "busy" : "rate", i % 2 ? 503 : 429, 0);
		start = d->now_us;
		while (!device_next_frame(d)) {
			assert_true(delivery_deadline_us(d->client) > d->now_us);
			d->now_us = delivery_deadline_us(d->client);
			delivery_tick(d->client);
		}
		assert_int_equal(d->w.u[W_T], WIRE_SEND);
		delay_ms = (d->now_us - start) / 1000;
		assert_in_range(delay_ms, max / 2, max);
		max = max * 2 < DELIVERY_RETRY_MAX_MS ? max * 2 : DELIVERY_RETRY_MAX_MS;
	}
	assert_int_equal(device_count(d, DELIVERY_EV_SETTLED), 0);
}

static void full_outbox_and_invalid_drafts_return_errors(void **state)
{
	struct engine_fixture *d = *state;
	static uint8_t big[CLIENT_BODY_MAX + 1];
	struct delivery_draft draft = { .to = BOB, .cls = 1 };
	uint64_t seq;
	unsigned i;

	for (i = 0; i < DELIVERY_OUTBOX_MAX; i++)
		assert_int_equal(delivery_send(d->client, &draft, &seq, NULL), 0);
	assert_int_equal(delivery_send(d->client, &draft, &seq, NULL), ERR_FULL);
	draft.body = big;
	draft.body_len = sizeof big;
	assert_int_equal(delivery_send(d->client, &draft, &seq, NULL), ERR_TOO_LARGE);
	draft.body_len = 1;
	draft.to = 0;
	assert_int_equal(delivery_send(d->client, &draft, &seq, NULL), ERR_INVALID);
}

static void presence_and_watch_list_are_sent_in_each_session(void **state)
{
	struct engine_fixture *d = *state;
	const uint64_t both[] = { BOB, EVE };
	struct wire_iter it;
	uint64_t id;
	struct wire w;
	int i;

	delivery_watch(d->client, both, 2);
	delivery_set_foreground(d->client, true);
	delivery_signal(d->client, BOB, "typing", 8); /* dropped, because the client is offline */
	for (i = 0; i < 2; i++) {
		device_go_live(d);
		device_expect(d, WIRE_PRESENCE);
		assert_int_equal(d->w.u[W_PRESENCE], 1);
		device_expect(d, WIRE_WATCH);
		wire_iter_init(&it, &d->w, W_ACCOUNTS);
		assert_true(wire_iter_id(&it, &id) && id == BOB);
		assert_true(wire_iter_id(&it, &id) && id == EVE);
		assert_false(wire_iter_id(&it, &id));
		device_expect_nothing(d);
		device_disconnect(d);
	}
	delivery_set_foreground(d->client, false);
	device_go_live(d);
	device_expect(d, WIRE_WATCH);
	delivery_signal(d->client, EVE, "typing", 8);
	delivery_signal(d->client, BOB, "typing", 8);
	device_expect(d, WIRE_SIGNAL);
	assert_int_equal(d->w.u[W_TO], BOB);
	assert_int_equal(d->w.u[W_TTL], 8);
	assert_memory_equal(d->w.b[W_KIND].p, "typing", 6);
	device_expect_nothing(d);
	wire_start(&w, WIRE_PRESENCE);
	wire_set(&w, W_PRESENCE, 1);
	wire_set(&w, W_FROM, BOB);
	gateway_send_frame(d, &w);
	assert_int_equal(device_count(d, DELIVERY_EV_EPHEMERAL), 1);
}

static unsigned count_frames(struct engine_fixture *d)
{
	unsigned n = 0;

	while (device_next_frame(d))
		n++;
	return n;
}

static void trickling_acks_of_a_backlog_share_syncs(void **state)
{
	enum { BACKLOG = 10 * SEND_WINDOW };
	struct engine_fixture *d = *state;
	unsigned sent = 0;

	device_go_live(d);
	for (unsigned i = 0; i < BACKLOG; i++)
		device_send(d, BOB, "x");
	d->mem.syncs = 0;
	for (uint64_t seq = 1; seq <= BACKLOG; seq++) {
		sent += count_frames(d);
		gateway_send_ack(d, seq, seq, false);
	}
	assert_int_equal(sent, BACKLOG);
	assert_in_range(d->mem.syncs, 1, 2 * BACKLOG / SEND_WINDOW);
}

static void restart_with_detection(struct engine_fixture *d)
{
	d->detect_rollback = true;
	device_crash(d, SIZE_MAX);
	device_go_live(d);
}

/* ---- independent destinations ------------------------------------------------------------ */

/* Acknowledges the sends to BOB and rejects all others with `problem`, or leaves them unanswered if
 * that is NULL. Returns the number of sends to BOB. */
static unsigned serve_only_bob(struct engine_fixture *d, const char *problem)
{
	unsigned n = 0;

	while (device_next_frame(d)) {
		struct wire w = d->w;

		if (w.u[W_T] == WIRE_PING)
			gateway_send_id_frame(d, WIRE_PONG, w.u[W_ID]);
		else if (w.u[W_TO] == BOB || w.u[W_CLASS] == CLASS_VOID)
			gateway_send_ack(d, w.u[W_SEQ], 1, false);
		else if (problem)
			gateway_send_error(d, &w, problem, 503, 0);
		n += w.u[W_T] == WIRE_SEND && w.u[W_TO] == BOB;
	}
	return n;
}

static void blocked_destinations_do_not_delay_another(void **state)
{
	struct engine_fixture *d = *state;

	restart_with_detection(d);
	for (unsigned i = 0; i < 20 * 1000; i++)
		device_send(d, 100 + i % 20, "x");
	for (unsigned round = 0; round < 3; round++) {
		for (unsigned i = 0; i < 500; i++)
			device_send(d, BOB, "x");
		/* The clock does not advance, so no timer can be needed. */
		assert_int_equal(serve_only_bob(d, "mailbox-full"), 500);
		assert_string_equal(delivery_waiting(d->client, 100), "mailbox-full");
		assert_string_equal(delivery_waiting(d->client, BOB), "");
		assert_int_equal(delivery_outbox_unblocked(d->client), 0);
		restart_with_detection(d);
	}
}

static void unanswered_sends_delay_another_destination_only_until_they_are_overdue(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	for (unsigned i = 0; i < 1000; i++)
		device_send(d, 100 + i % 3, "x");
	serve_only_bob(d, NULL);
	for (unsigned i = 0; i < 100; i++)
		device_send(d, BOB, "x");
	assert_true(delivery_deadline_us(d->client) <= d->now_us + DELIVERY_OVERDUE_MS * 1000);
	device_advance_ms(d, DELIVERY_OVERDUE_MS);
	assert_int_equal(serve_only_bob(d, NULL), 100);
}

static void unanswered_automatic_messages_do_not_delay_the_user(void **state)
{
	struct engine_fixture *d = *state;
	struct delivery_draft receipt = { .cls = CLASS_RECEIPT, .automatic = true };
	uint64_t id;

	restart_with_detection(d);
	for (receipt.to = 100; receipt.to < 300; receipt.to++)
		assert_int_equal(delivery_send(d->client, &receipt, &id, NULL), 0);
	/* After the first round the probe is due too. */
	for (unsigned round = 0; round < 2; round++) {
		for (unsigned i = 0; i < 3; i++) {
			serve_only_bob(d, NULL);
			device_advance_ms(d, DELIVERY_OVERDUE_MS);
		}
		receipt.to = BOB;
		assert_int_equal(delivery_send(d->client, &receipt, &id, NULL), 0);
		device_send(d, BOB, "x");
		assert_int_equal(serve_only_bob(d, NULL), 2);
		delivery_close(d->client);
		restart_with_detection(d);
	}
}

static void oldest_lane_is_given_up_when_none_is_free(void **state)
{
	struct engine_fixture *d = *state;
	const struct device_event *rejected = NULL;

	device_go_live(d);
	for (unsigned lane = 0; lane < SEND_LANES; lane++) {
		d->n_events = 0;
		device_send(d, 10000 + lane, "x");
		serve_only_bob(d, "mailbox-full");
		for (unsigned i = 0; i < SEND_WINDOW; i++)
			device_send(d, BOB, "x");
		assert_int_equal(serve_only_bob(d, "mailbox-full"), SEND_WINDOW);
	}
	for (size_t i = 0; i < d->n_events; i++)
		if (d->events[i].outcome == CLIENT_REJECTED)
			rejected = &d->events[i];
	assert_non_null(rejected);
	assert_string_equal(rejected->reason, "too-many-waiting");
	assert_int_equal(delivery_backlog(d->client, 10000), 0);
	assert_int_equal(delivery_outbox_len(d->client), SEND_LANES - 1);
}

static void blocked_destination_is_retried_less_often_as_its_wait_grows(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t attempts = 0;

	device_go_live(d);
	device_send(d, EVE, "x");
	for (unsigned second = 0; second < 7200; second++) {
		uint64_t before = d->request_ids[1];

		serve_only_bob(d, "mailbox-full");
		attempts += second >= 3600 && d->request_ids[1] != before;
		device_advance_ms(d, 1000);
	}
	assert_in_range(attempts, 3600000 / DELIVERY_BLOCKED_RETRY_MS - 1,
			2 * 3600000 / DELIVERY_BLOCKED_RETRY_MS);
	assert_int_equal(device_count(d, DELIVERY_EV_WAITING), 1);

	/* One failure of the server causes one early retry, and does not restart the wait. */
	attempts = 0;
	for (unsigned second = 0; second < 2 * DELIVERY_BLOCKED_RETRY_MS / 1000; second++) {
		uint64_t before = d->request_ids[1];

		serve_only_bob(d, attempts ? "mailbox-full" : "unavailable");
		attempts += d->request_ids[1] != before;
		device_advance_ms(d, 1000);
	}
	assert_in_range(attempts, 3, 6);
}

static void message_leaves_promptly_after_a_long_outage_of_its_shard(void **state)
{
	static const char *const problems[] = { "unavailable", "disk-full" };
	struct engine_fixture *d = *state;
	unsigned idle_s = 0;

	device_go_live(d);
	device_send(d, EVE, "x");
	for (unsigned second = 0; second < 7200; second++) {
		uint64_t before = d->request_ids[1];

		serve_only_bob(d, problems[second / 3600]);
		idle_s = d->request_ids[1] == before ? idle_s + 1 : 0;
		assert_in_range(idle_s, 0, DELIVERY_RETRY_MAX_MS / 1000);
		device_advance_ms(d, 1000);
	}
	/* The outage does not count as time for which the mailbox has been full. */
	device_advance_ms(d, DELIVERY_RETRY_MAX_MS);
	serve_only_bob(d, "mailbox-full");
	device_advance_ms(d, DELIVERY_RETRY_MAX_MS);
	while (device_next_frame(d))
		if (d->w.u[W_T] == WIRE_SEND)
			gateway_send_ack(d, d->w.u[W_SEQ], 1, false);
	assert_int_equal(delivery_backlog(d->client, EVE), 0);
}

static void automatic_messages_expire_and_are_limited_per_destination(void **state)
{
	struct engine_fixture *d = *state;
	struct delivery_draft receipt = {
		.to = EVE, .cls = CLASS_RECEIPT, .ttl = 5, .automatic = true
	};
	unsigned n = 0;
	uint64_t id;

	device_go_live(d);
	while (delivery_send(d->client, &receipt, &id, NULL) == 0)
		n++;
	assert_in_range(n, 100, 1000);
	device_send(d, EVE, "from the user");
	receipt.to = BOB;
	assert_int_equal(delivery_send(d->client, &receipt, &id, NULL), 0);
	assert_int_equal(serve_only_bob(d, "mailbox-full"), 1);
	assert_int_equal(delivery_backlog(d->client, EVE), n + 1);
	device_advance_ms(d, 6000);
	serve_only_bob(d, "mailbox-full");
	assert_string_equal(device_last(d, DELIVERY_EV_SETTLED)->reason, "expired");
	assert_int_equal(delivery_backlog(d->client, EVE), 1);
}

/* ---- cancelling -------------------------------------------------------------------------- */

static void cancelled_message_that_was_never_transmitted_is_not_sent(void **state)
{
	struct engine_fixture *d = *state;

	delivery_cancel(d->client, BOB, device_send(d, BOB, "secret"));
	assert_string_equal(device_last(d, DELIVERY_EV_SETTLED)->reason, "cancelled");
	device_go_live(d);
	device_expect_nothing(d);
}

static void cancelled_message_that_was_transmitted_is_replaced_by_a_void(void **state)
{
	struct engine_fixture *d = *state;
	uint64_t id;

	device_go_live(d);
	id = device_send(d, EVE, "secret");
	serve_only_bob(d, "mailbox-full");
	delivery_cancel(d->client, EVE, id);
	assert_int_equal(device_count(d, DELIVERY_EV_SETTLED), 0);
	/* The void does not wait for the backoff. */
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_CLASS], CLASS_VOID);
	gateway_send_ack(d, 1, 10, false);
	assert_string_equal(device_last(d, DELIVERY_EV_SETTLED)->reason, "cancelled");
	assert_string_equal(delivery_waiting(d->client, EVE), "");
}

static void cancelled_message_that_the_server_had_stored_is_acknowledged(void **state)
{
	struct engine_fixture *d = *state;
	uint8_t mid[16];
	uint64_t id;

	device_go_live(d);
	id = device_send(d, BOB, "1");
	device_expect(d, WIRE_SEND);
	memcpy(mid, d->w.b[W_MID].p, 16);
	delivery_cancel(d->client, BOB, id);
	device_expect(d, WIRE_SEND);
	gateway_send_error(d, &d->w, "seq-conflict", 409, 0);
	/* The message is repeated for its own copy. If that fails, a void obtains the ack. */
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_CLASS], CLASS_MESSAGE);
	gateway_send_error(d, &d->w, "storage-quota", 413, 0);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_CLASS], CLASS_VOID);
	assert_memory_equal(d->w.b[W_MID].p, mid, 16);
	gateway_send_ack(d, 1, 10, true);
	assert_int_equal(device_last(d, DELIVERY_EV_SETTLED)->outcome, CLIENT_ACKED);
}

/* ---- a store that was restored from an older copy ---------------------------------------- */

static void pipelining_starts_after_a_destination_accepts_a_new_message(void **state)
{
	struct engine_fixture *d = *state;

	restart_with_detection(d);
	for (unsigned i = 0; i < 8; i++)
		device_send(d, i < 5 ? BOB : EVE, "x");
	assert_int_equal(count_frames(d), 2);
	/* A duplicate predates the copy, so it proves nothing about the next numbers. */
	gateway_send_ack(d, 1, 1, true);
	assert_int_equal(count_frames(d), 1);
	gateway_send_ack(d, 3, 2, false);
	assert_int_equal(count_frames(d), 3);
}

static void messages_after_a_close_wait_for_a_probe(void **state)
{
	struct engine_fixture *d = *state;

	restart_with_detection(d);
	delivery_close(d->client);
	restart_with_detection(d);
	device_send(d, BOB, "x");
	device_send(d, EVE, "x");
	for (unsigned attempt = 0; attempt < 2; attempt++) {
		restart_with_detection(d);
		device_expect(d, WIRE_SEND);
		assert_int_equal(d->w.u[W_TO], DEVICE_ACCOUNT);
		assert_int_equal(d->w.u[W_CLASS], CLASS_VOID);
		gateway_send_error(d, &d->w, attempt ? "settled" : "seq-conflict", 409, 0);
		assert_string_equal(delivery_reason(d->client), "rollback");
	}
	restart_with_detection(d);
	assert_int_equal(count_frames(d), 1);
	gateway_send_ack(d, 1, 1, false);
	assert_int_equal(device_count(d, DELIVERY_EV_SETTLED), 0);
	assert_int_equal(count_frames(d), 2);
	/* A crash causes no probe, because a copy of the running device would not expect one. */
	restart_with_detection(d);
	device_send(d, 99, "x");
	assert_int_equal(count_frames(d), 3);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(send_is_stored_before_transmission),
		T(sequence_numbers_are_not_reused_after_a_crash),
		T(unacknowledged_send_is_retried_with_the_same_seq),
		T(backlog_on_a_slow_link_is_transmitted_once),
		T(after_field_is_the_previous_send_to_the_same_recipient),
		T(send_window_starts_at_the_lowest_unsettled_seq),
		T(resends_after_a_crash_stay_in_the_dedupe_window),
		T(gap_error_delays_a_send_until_its_predecessor_settles),
		T(disk_full_error_is_retried_after_retry_ms),
		T(unknown_recipient_rejects_the_send_and_clears_after),
		T(gap_error_clears_after_if_the_predecessor_is_settled),
		T(rejected_send_is_replaced_by_a_void),
		T(non_contact_rate_limit_rejects_without_retry),
		T(blocked_destinations_do_not_delay_another),
		T(unanswered_sends_delay_another_destination_only_until_they_are_overdue),
		T(unanswered_automatic_messages_do_not_delay_the_user),
		T(oldest_lane_is_given_up_when_none_is_free),
		T(blocked_destination_is_retried_less_often_as_its_wait_grows),
		T(message_leaves_promptly_after_a_long_outage_of_its_shard),
		T(automatic_messages_expire_and_are_limited_per_destination),
		T(cancelled_message_that_was_never_transmitted_is_not_sent),
		T(cancelled_message_that_was_transmitted_is_replaced_by_a_void),
		T(cancelled_message_that_the_server_had_stored_is_acknowledged),
		T(seq_conflict_stops_the_client),
		T(pipelining_starts_after_a_destination_accepts_a_new_message),
		T(messages_after_a_close_wait_for_a_probe),
		T(trickling_acks_of_a_backlog_share_syncs),
		T(overload_errors_cause_exponential_backoff),
		T(full_outbox_and_invalid_drafts_return_errors),
		T(presence_and_watch_list_are_sent_in_each_session),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
