/* Tests calls through the API: who may ring, and the records in the timeline. */
#include "client/delivery/link_impl.h"
#include "client/quipu_calls.h"
#include "client/timeline/export.h"
#include "tests/lib/hex.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define ME RUNTIME_FIXTURE_ACCOUNT
#define BOB 0x200
#define HOUR_MS 3600000

static struct runtime_fixture f;
static struct content last_call; /* the record that Bob sent last */

static int reset(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	quipu_enable_calls(f.q);
	return 0;
}

static int release(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static void deliver_record(uint64_t server_ms, uint32_t flags)
{
	struct client_record r = runtime_fixture_record(&f, BOB, ME);

	r.time_ms = server_ms;
	r.flags = flags;
	last_call = (struct content){ .kind = CONTENT_CALL, .flags = CONTENT_VIDEO };
	runtime_fixture_deliver(&f, r, &last_call);
}

static void deliver(uint64_t from, enum content_kind kind, uint32_t outcome, uint32_t device)
{
	struct content c = { .kind = kind,
			     .conversation = from == ME ? BOB : ME,
			     .ref.sender = BOB,
			     .call = { outcome, device } };

	memcpy(c.ref.mid, last_call.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, from, ME), &c);
	runtime_fixture_advance(&f, 0);
}

static void ring(uint64_t server_ms, uint32_t flags)
{
	deliver_record(server_ms, flags);
	deliver(BOB, CONTENT_CALL_RING, 0, 0);
}

static void connect_call(void)
{
	ring(f.now_ms, 0);
	assert_int_equal(quipu_call_answer(f.q, quipu_get_call(f.q)->id, NULL), QUIPU_OK);
	deliver(BOB, CONTENT_CALL_STATUS, QUIPU_OUTCOME_ANSWERED, 1);
}

/* Describes the latest message of the conversation, which must be a call, and the unread count. */
static const char *describe(struct quipu *q)
{
	static char text[80];
	struct quipu_conversation *c;

	assert_int_equal(quipu_get_conversation(q, BOB, &c, NULL), QUIPU_OK);
	assert_non_null(c->last);
	assert_non_null(c->last->call);
	snprintf(text, sizeof text, "%s %us, %u unread",
		 quipu_call_outcome_name(c->last->call->outcome), c->last->call->duration_ms / 1000,
		 (unsigned)c->n_unread);
	quipu_free(c);
	return text;
}

#define assert_state(s) assert_int_equal(quipu_get_call(f.q)->state, QUIPU_CALL_##s)

static void test_missed_call_is_unread(void **state)
{
	(void)state;
	ring(f.now_ms, 0);
	assert_state(RINGING);
	assert_true(quipu_get_call(f.q)->video);
	assert_string_equal(describe(f.q), "ringing 0s, 1 unread");
	runtime_fixture_events(&f.main);
	f.now_ms += 50000;
	assert_string_equal(runtime_fixture_events(&f.main), "updated \n");
	assert_state(ENDED);
	assert_string_equal(describe(f.q), "missed 0s, 1 unread");
	assert_int_equal(quipu_pending_count(f.q), 0);
	assert_int_equal(quipu_mark_read(f.q, BOB, NULL, 0, false, NULL), QUIPU_OK);
	assert_string_equal(describe(f.q), "missed 0s, 0 unread");
}

static void test_answered_call_has_a_duration_and_is_read(void **state)
{
	(void)state;
	connect_call();
	assert_state(ACTIVE);
	runtime_fixture_advance(&f, 65000);
	assert_int_equal(quipu_call_end(f.q, quipu_get_call(f.q)->id, false, NULL), QUIPU_OK);
	assert_string_equal(describe(f.q), "answered 65s, 0 unread");
}

static void test_decline_on_another_device_stops_the_ringing(void **state)
{
	(void)state;
	ring(f.now_ms, 0);
	deliver(ME, CONTENT_CALL_STATUS, QUIPU_OUTCOME_DECLINED, 0);
	assert_state(ENDED);
	assert_string_equal(describe(f.q), "declined 0s, 0 unread");
	deliver(BOB, CONTENT_CALL_RING, 0, 0);
	assert_state(ENDED);
}

static uint64_t count_received_after_withdrawal(uint64_t delay_ms)
{
	struct content c = { .kind = CONTENT_CALL_STATUS,
			     .ref.sender = BOB,
			     .flags = CONTENT_WITHDRAWN,
			     .call.outcome = QUIPU_OUTCOME_ANSWERED };
	struct quipu_conversation *conversation;
	uint64_t n;

	ring(f.now_ms, 0);
	f.now_ms += delay_ms;
	memcpy(c.ref.mid, last_call.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, ME), &c);
	assert_int_equal(quipu_get_conversation(f.q, BOB, &conversation, NULL), QUIPU_OK);
	n = conversation->n_received;
	quipu_free(conversation);
	return n;
}

static void test_withdrawn_call_is_erased_only_beside_a_simultaneous_one(void **state)
{
	(void)state;
	assert_int_equal(count_received_after_withdrawal(0), 1);
	assert_int_equal(quipu_call_start(f.q, BOB, false, NULL), QUIPU_OK);
	runtime_fixture_settle(&f, quipu_get_call(f.q)->id, NULL);
	assert_int_equal(count_received_after_withdrawal(0), 1);
	assert_state(OUTGOING);
	assert_string_equal(describe(f.q), "ringing 0s, 0 unread");
	assert_int_equal(count_received_after_withdrawal(HOUR_MS), 2);
	assert_int_equal(count_received_after_withdrawal(0), 3);
}

static void test_caller_cannot_make_an_unread_call_expire(void **state)
{
	struct client_record r = runtime_fixture_record(&f, BOB, ME);

	(void)state;
	r.ttl = 1;
	runtime_fixture_deliver(&f, r, &(struct content){ .kind = CONTENT_CALL, .timer_s = 1 });
	f.now_ms += HOUR_MS;
	assert_string_equal(describe(f.q), "missed 0s, 1 unread");
}

static void set_server_time(uint64_t ms)
{
	f.q->engine->link->welcome_ms = ms;
	f.q->engine->link->welcome_us = clock_us(f.q->clock);
}

static void test_stale_call_does_not_ring_if_the_local_clock_is_slow(void **state)
{
	(void)state;
	set_server_time(f.now_ms + 60000);
	ring(f.now_ms, 0);
	assert_state(NONE);
	assert_string_equal(describe(f.q), "missed 0s, 1 unread");
}

static void test_fresh_call_rings_if_the_local_clock_is_fast(void **state)
{
	(void)state;
	set_server_time(f.now_ms - HOUR_MS);
	ring(f.now_ms - HOUR_MS, 0);
	assert_state(RINGING);
}

static void test_call_that_ended_in_the_backlog_does_not_ring(void **state)
{
	(void)state;
	f.q->engine->state = DELIVERY_CATCHUP;
	ring(f.now_ms, 0);
	assert_state(NONE);
	deliver(BOB, CONTENT_CALL_STATUS, QUIPU_OUTCOME_MISSED, 0);
	ring(f.now_ms, 0);
	assert_state(NONE);
	f.q->engine->state = DELIVERY_IDLE;
	runtime_fixture_advance(&f, 0);
	assert_state(RINGING);
}

static void test_message_request_gets_no_ring_and_no_response(void **state)
{
	(void)state;
	ring(f.now_ms, CLIENT_RECORD_REQUEST);
	assert_state(NONE);
	assert_string_equal(describe(f.q), "missed 0s, 1 unread");
	assert_int_equal(quipu_call_start(f.q, BOB + 1, false, NULL), QUIPU_OK);
	ring(f.now_ms, CLIENT_RECORD_REQUEST);
	assert_int_equal(quipu_pending_count(f.q), 1);
}

static void test_blocked_account_neither_rings_nor_can_be_called(void **state)
{
	const uint8_t blocked = 2; /* see client/contacts/contact_list.c */

	(void)state;
	db_value_put(f.db, DB_VALUE_CONTACT, BOB, &blocked, 1);
	ring(f.now_ms, 0);
	assert_state(NONE);
	assert_int_equal(quipu_call_start(f.q, BOB, false, NULL), QUIPU_ERR_DENIED);
	assert_int_equal(quipu_pending_count(f.q), 0);
}

static void test_ring_needs_a_record_and_an_enabled_process(void **state)
{
	(void)state;
	deliver(BOB, CONTENT_CALL_RING, 0, 0);
	assert_state(NONE);
	runtime_fixture_restart(&f, 0);
	ring(f.now_ms, 0);
	assert_state(NONE);
}

static void test_data_is_sent_only_in_an_active_call(void **state)
{
	uint64_t id;
	int rv;

	(void)state;
	ring(f.now_ms, 0);
	id = quipu_get_call(f.q)->id;
	assert_int_equal(quipu_call_send(f.q, id, "x", NULL), QUIPU_ERR_NOT_FOUND);
	assert_int_equal(quipu_call_answer(f.q, id + 1, NULL), QUIPU_ERR_NOT_FOUND);
	assert_int_equal(quipu_call_answer(f.q, id, NULL), QUIPU_OK);
	assert_int_equal(quipu_call_send(f.q, id, "x", NULL), QUIPU_ERR_NOT_FOUND);
	deliver(BOB, CONTENT_CALL_STATUS, QUIPU_OUTCOME_ANSWERED, 1);
	assert_int_equal(quipu_call_send(f.q, id, "\xff", NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_call_send(f.q, id, "x", NULL), QUIPU_OK);
	while ((rv = quipu_call_send(f.q, id, "x", NULL)) == QUIPU_OK)
		assert_true(delivery_outbox_len(f.q->engine) < 1000);
	assert_int_equal(rv, QUIPU_ERR_BUSY);
}

static void test_only_another_account_can_be_called(void **state)
{
	(void)state;
	assert_int_equal(quipu_call_start(f.q, ME, false, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_call_start(f.q, 1ull << 63 | 5, false, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_call_start(f.q, BOB, false, NULL), QUIPU_OK);
	assert_int_equal(quipu_call_start(f.q, BOB, false, NULL), QUIPU_ERR_BUSY);
	runtime_fixture_settle(&f, quipu_get_call(f.q)->id, "unknown-recipient");
	runtime_fixture_advance(&f, 0);
	assert_state(ENDED);
	assert_string_equal(describe(f.q), "failed 0s, 0 unread");
}

static void test_restart_ends_the_lost_call_once(void **state)
{
	(void)state;
	connect_call();
	assert_int_equal(quipu_pending_count(f.q), 0);
	runtime_fixture_restart(&f, 1000);
	assert_state(NONE);
	assert_int_equal(quipu_pending_count(f.q), 1);
	runtime_fixture_restart(&f, 1000);
	assert_int_equal(quipu_pending_count(f.q), 1);
}

static void test_history_transfer_keeps_the_outcome(void **state)
{
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;
	struct runtime_fixture other;

	(void)state;
	connect_call();
	runtime_fixture_init(&other, 2);
	assert_int_equal(runtime_enter(other.q, 0, NULL), QUIPU_OK);
	while (timeline_export(f.q, &cursor, 0, &record))
		assert_int_not_equal(timeline_import(other.q, bytes_of(record.data, record.len)),
				     TIMELINE_RECORD_INVALID);
	assert_int_equal(runtime_leave(other.q, QUIPU_OK, NULL), QUIPU_OK);
	assert_string_equal(describe(other.q), "answered 0s, 0 unread");
	runtime_fixture_release(&other);
	buf_release(&record);
}

static void test_record_disappears_with_the_timer(void **state)
{
	struct content c = { .kind = CONTENT_CALL, .timer_s = 60 };
	struct quipu_conversation *conversation;

	(void)state;
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, ME), &c);
	assert_int_equal(quipu_mark_read(f.q, BOB, NULL, 0, false, NULL), QUIPU_OK);
	runtime_fixture_advance(&f, 60000);
	assert_int_equal(quipu_get_conversation(f.q, BOB, &conversation, NULL), QUIPU_OK);
	assert_null(conversation->last);
	quipu_free(conversation);
}

#define ZERO_ID "5000000000000000000000000000000000"
#define HEADER \
	"0202" \
	"03" ZERO_ID "0400"

static void assert_encoding(struct content c, const char *hex)
{
	struct buf b = BUF_INIT;

	c.conversation = 2;
	assert_int_equal(content_encode(&c, &b, NULL), 0);
	assert_true(hex_equals(b.data, b.len, hex));
	buf_release(&b);
}

static void test_encoding_matches_expected_bytes(void **state)
{
	(void)state;
	assert_encoding((struct content){ .kind = CONTENT_CALL, .flags = CONTENT_VIDEO },
			"a50114" HEADER "0d02");
	assert_encoding((struct content){ .kind = CONTENT_CALL_STATUS,
					  .ref = { 7 },
					  .call = { 5, 2, 1000 } },
			"a60115" HEADER "068207" ZERO_ID "0f8305021903e8");
	assert_encoding((struct content){ .kind = CONTENT_CALL_RING, .ref = { 7 } },
			"a50116" HEADER "068207" ZERO_ID);
	assert_encoding((struct content){ .kind = CONTENT_CALL_ANSWER, .ref = { 7 } },
			"a50117" HEADER "068207" ZERO_ID);
	assert_encoding((struct content){ .kind = CONTENT_CALL_DATA,
					  .ref = { 7 },
					  .text = bytes_text("x") },
			"a6011818" HEADER "056178068207" ZERO_ID);
}

static size_t count_calls(struct quipu_query query)
{
	struct quipu_page *page;
	size_t n;

	query.flags |= QUIPU_QUERY_CALLS;
	assert_int_equal(quipu_get_messages(f.q, &query, &page, NULL), QUIPU_OK);
	for (n = 0; n < page->n; n++)
		assert_int_equal(page->items[n].kind, QUIPU_MESSAGE_CALL);
	quipu_free(page);
	return n;
}

static void test_query_lists_only_calls(void **state)
{
	uint64_t between;

	(void)state;
	deliver_record(f.now_ms, 0);
	deliver(BOB, CONTENT_CALL_STATUS, QUIPU_OUTCOME_MISSED, 0);
	runtime_fixture_deliver(
		&f, runtime_fixture_record(&f, BOB, ME),
		&(struct content){ .kind = CONTENT_TEXT, .text = bytes_text("hi") });
	between = db_scalar(f.db, "SELECT max(id) FROM messages", "");
	deliver_record(f.now_ms, 0);
	assert_int_equal(count_calls((struct quipu_query){ 0 }), 2);
	assert_int_equal(count_calls((struct quipu_query){ .conversation = BOB }), 2);
	assert_int_equal(count_calls((struct quipu_query){ .conversation = BOB + 1 }), 0);
	assert_int_equal(count_calls((struct quipu_query){ .before = between }), 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_missed_call_is_unread, reset, release),
		cmocka_unit_test_setup_teardown(test_answered_call_has_a_duration_and_is_read,
						reset, release),
		cmocka_unit_test_setup_teardown(test_decline_on_another_device_stops_the_ringing,
						reset, release),
		cmocka_unit_test_setup_teardown(
			test_stale_call_does_not_ring_if_the_local_clock_is_slow, reset, release),
		cmocka_unit_test_setup_teardown(
			test_withdrawn_call_is_erased_only_beside_a_simultaneous_one, reset,
			release),
		cmocka_unit_test_setup_teardown(test_caller_cannot_make_an_unread_call_expire,
						reset, release),
		cmocka_unit_test_setup_teardown(test_fresh_call_rings_if_the_local_clock_is_fast,
						reset, release),
		cmocka_unit_test_setup_teardown(test_call_that_ended_in_the_backlog_does_not_ring,
						reset, release),
		cmocka_unit_test_setup_teardown(test_message_request_gets_no_ring_and_no_response,
						reset, release),
		cmocka_unit_test_setup_teardown(
			test_blocked_account_neither_rings_nor_can_be_called, reset, release),
		cmocka_unit_test_setup_teardown(test_ring_needs_a_record_and_an_enabled_process,
						reset, release),
		cmocka_unit_test_setup_teardown(test_data_is_sent_only_in_an_active_call, reset,
						release),
		cmocka_unit_test_setup_teardown(test_only_another_account_can_be_called, reset,
						release),
		cmocka_unit_test_setup_teardown(test_restart_ends_the_lost_call_once, reset,
						release),
		cmocka_unit_test_setup_teardown(test_history_transfer_keeps_the_outcome, reset,
						release),
		cmocka_unit_test_setup_teardown(test_record_disappears_with_the_timer, reset,
						release),
		cmocka_unit_test_setup_teardown(test_query_lists_only_calls, reset, release),
		cmocka_unit_test_setup_teardown(test_encoding_matches_expected_bytes, reset,
						release),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
