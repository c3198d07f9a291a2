/* Tests disappearing messages with a manual clock: when timers start, restarts, edits and
 * reactions, and a server that reports false times. tests/unit/client/sessions/test_account_state.c
 * tests that the devices agree on a conversation's timer. */
#include "base/proto/wire.h"
#include "client/sessions/account_state.h"
#include "client/sessions/manager_impl.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, MINUTE = 60000 };

static int setup(void **state)
{
	*state = calloc(1, sizeof(struct runtime_fixture));
	runtime_fixture_init(*state, 1);
	return 0;
}

static int teardown(void **state)
{
	runtime_fixture_release(*state);
	free(*state);
	return 0;
}

/* Counts the stored bodies directly, because reading through the API would erase expired ones. */
static uint64_t stored(struct runtime_fixture *f)
{
	return db_scalar(f->db, "SELECT count(body) FROM messages WHERE kind <> ?", "i",
			 QUIPU_MESSAGE_TIMER);
}

static void assert_erased_after(struct runtime_fixture *f, uint64_t ms, uint64_t n)
{
	uint64_t before = stored(f);

	runtime_fixture_advance(f, ms - 1000);
	assert_int_equal(stored(f), before);
	runtime_fixture_advance(f, 1000);
	assert_int_equal(stored(f), before - n);
}

static void deliver_text(struct runtime_fixture *f, struct client_record r, uint32_t timer_s)
{
	struct content c = { .kind = CONTENT_TEXT,
			     .conversation = BOB,
			     .text = bytes_text("secret"),
			     .sent_ms = f->now_ms,
			     .timer_s = timer_s };

	runtime_fixture_deliver(f, r, &c);
}

static void deliver_edit(struct runtime_fixture *f, const struct client_record *target)
{
	struct content c = { .kind = CONTENT_EDIT, .text = bytes_text("x"), .ref.sender = BOB };

	memcpy(c.ref.mid, target->mid, sizeof c.ref.mid);
	runtime_fixture_deliver(f, runtime_fixture_record(f, BOB, BOB), &c);
}

/* Delivers another device's marker, which covers everything so far and was sent at `at_ms`. */
static void deliver_read_marker(struct runtime_fixture *f, uint64_t at_ms)
{
	struct client_record r = runtime_fixture_record(f, ME, ME);
	struct content c = { .kind = CONTENT_STATE, .sent_ms = at_ms };
	struct buf b = BUF_INIT;
	struct crdt delta;
	uint8_t key[8];

	crdt_init(&delta);
	crdt_raise(&delta, CRDT_READ, crdt_conversation_key(key, BOB), f->lamport);
	crdt_encode(&delta, &b);
	c.data = bytes_of(b.data, b.len);
	r.time_ms = at_ms;
	account_state_on_received(f->q->sessions, &r, &c);
	crdt_release(&delta);
	buf_release(&b);
}

static void set_timer(struct runtime_fixture *f, uint32_t seconds)
{
	struct quipu_conversation *c;
	struct quipu_sent sent;

	assert_int_equal(quipu_set_timer(f->q, BOB, seconds, &sent, NULL), 0);
	assert_int_equal(quipu_get_conversation(f->q, BOB, &c, NULL), 0);
	assert_int_equal(c->timer_s, seconds);
	quipu_free(c);
	runtime_fixture_settle(f, sent.id, NULL);
}

static void received_message_timer_starts_when_read(void **state)
{
	struct runtime_fixture *f = *state;
	struct quipu_conversation *c;

	deliver_text(f, runtime_fixture_record(f, BOB, BOB), 60);
	deliver_text(f, runtime_fixture_record(f, BOB, BOB), 0);
	assert_erased_after(f, 100 * MINUTE, 0);
	assert_int_equal(quipu_mark_read(f->q, BOB, NULL, 0, false, NULL), 0);
	deliver_text(f, runtime_fixture_record(f, BOB, BOB), 60);
	runtime_fixture_events(&f->main);
	assert_erased_after(f, MINUTE, 1);
	assert_string_equal(runtime_fixture_events(&f->main), "expired\n");
	assert_int_equal(quipu_get_conversation(f->q, BOB, &c, NULL), 0);
	assert_true(c->n_received == 2 && c->n_unread == 1);
	quipu_free(c);
}

static void timer_starts_when_another_device_read_the_message(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record delayed = runtime_fixture_record(f, BOB, BOB);

	deliver_text(f, runtime_fixture_record(f, BOB, BOB), 600);
	runtime_fixture_advance(f, 8 * MINUTE);
	deliver_read_marker(f, f->now_ms - 7 * MINUTE);
	deliver_text(f, delayed, 600);
	assert_erased_after(f, 3 * MINUTE, 1);
	assert_erased_after(f, 7 * MINUTE, 1);
}

static void message_expires_while_the_client_is_stopped(void **state)
{
	struct runtime_fixture *f = *state;

	deliver_text(f, runtime_fixture_record(f, BOB, BOB), 3600);
	assert_int_equal(quipu_mark_read(f->q, BOB, NULL, 0, false, NULL), 0);
	runtime_fixture_restart(f, 59 * MINUTE);
	assert_int_equal(stored(f), 1);
	runtime_fixture_restart(f, MINUTE);
	assert_int_equal(stored(f), 0);
}

static void reader_erases_expired_messages_without_the_holder(void **state)
{
	struct runtime_fixture *f = *state;
	struct runtime_process reader;

	deliver_text(f, runtime_fixture_record(f, ME, BOB), 60);
	runtime_process_open(&reader, f, NULL);
	assert_string_equal(runtime_fixture_page(reader.q, (struct quipu_query){ 0 }), "secret");
	f->now_ms += MINUTE;
	assert_string_equal(runtime_fixture_page(reader.q, (struct quipu_query){ 0 }), "");
	assert_int_equal(stored(f), 0);
	runtime_process_close(&reader);
}

/* The duration is that of the content, whatever TTL the server reports. */
static void message_with_ttl_expires_unread(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record r = runtime_fixture_record(f, BOB, BOB);

	r.ttl = 1;
	deliver_text(f, r, 600);
	r.mid[0]++;
	deliver_text(f, r, 0);
	assert_erased_after(f, 10 * MINUTE, 1);
}

/* Otherwise the text of an edit would outlive the message. */
static void edits_and_late_copies_expire_with_the_message(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record r = runtime_fixture_record(f, BOB, BOB);

	deliver_edit(f, &r);
	deliver_text(f, r, 60);
	deliver_edit(f, &r);
	assert_int_equal(quipu_mark_read(f->q, BOB, NULL, 0, false, NULL), 0);
	assert_erased_after(f, MINUTE, 3);
	deliver_edit(f, &r);
	deliver_text(f, r, 60);
	assert_int_equal(stored(f), 0);
	runtime_fixture_advance(f, 92 * 24 * 60ull * MINUTE);
	assert_int_equal(db_scalar(f->db, "SELECT count(*) FROM messages", ""), 0);
}

static void queued_message_does_not_expire_before_it_is_sent(void **state)
{
	struct runtime_fixture *f = *state;
	struct runtime_process other;
	struct quipu_sent reaction;
	uint64_t id;

	set_timer(f, 60);
	id = runtime_fixture_send(f, BOB, "x");
	assert_erased_after(f, 100 * MINUTE, 0);
	assert_int_equal(quipu_react(f->q, id, "y", &reaction, NULL), 0);
	runtime_process_open(&other, f, NULL);
	runtime_fixture_settle(f, id, NULL);
	assert_erased_after(f, MINUTE, 1);
	runtime_fixture_settle(f, reaction.id, NULL);
	assert_int_equal(stored(f), 0);
	assert_string_equal(runtime_fixture_events(&other), "settled \nexpired\nsettled \n");
	runtime_process_close(&other);
}

static void assert_no_excerpt(struct quipu *q, const struct quipu_event *event, void *arg)
{
	(void)q;
	(void)arg;
	if (event->message)
		assert_string_equal(event->message->target.excerpt, "");
}

static void events_omit_expired_text_that_is_not_erased_yet(void **state)
{
	struct runtime_fixture *f = *state;
	struct quipu_draft reply = { .text = "reply" };

	set_timer(f, 60);
	runtime_fixture_settle(f, runtime_fixture_send(f, BOB, "first"), NULL);
	runtime_fixture_advance(f, 10);
	reply.reply_to = runtime_fixture_send(f, BOB, "secret");
	runtime_fixture_events(&f->main);
	quipu_defer_messages(f->q);
	runtime_fixture_settle(f, reply.reply_to, NULL);
	assert_int_equal(quipu_send(f->q, BOB, &reply, NULL, NULL), 0);
	runtime_fixture_advance(f, MINUTE - 10); /* this erasure postpones the next one */
	runtime_fixture_advance(f, 10);
	f->main.on_event = assert_no_excerpt;
	quipu_resume_messages(f->q);
	assert_string_equal(runtime_fixture_events(&f->main), "settled \nmessage reply\nexpired\n");
}

/* The server's timestamp is clamped between the time of writing and the current time. Otherwise
 * the server could erase a message early or keep it from expiring. */
static void false_server_time_does_not_affect_expiry(void **state)
{
	static const uint64_t false_times[] = { 1, WIRE_U_MAX };
	struct runtime_fixture *f = *state;
	unsigned i;

	set_timer(f, 600);
	for (i = 0; i < 2; i++) {
		struct client_record own_copy = runtime_fixture_record(f, ME, BOB);

		own_copy.time_ms = false_times[i];
		deliver_text(f, own_copy, 600);
		runtime_fixture_accept_at(f, runtime_fixture_send(f, BOB, "x"), false_times[i]);
		assert_erased_after(f, 10 * MINUTE, 2);
	}
}

static void large_backlog_expires_after_one_read_marker(void **state)
{
	struct runtime_fixture *f = *state;
	unsigned i, n = 5000;

	quipu_batch_begin(f->q);
	for (i = 0; i < n; i++)
		deliver_text(f, runtime_fixture_record(f, BOB, BOB), 60);
	assert_int_equal(quipu_batch_end(f->q, NULL), 0);
	deliver_read_marker(f, f->now_ms);
	assert_erased_after(f, MINUTE, n);
}

/* For example, the device was linked between a disappearing message and its edit. */
static void edit_of_a_missing_message_is_erased(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record missing = runtime_fixture_record(f, BOB, BOB);
	struct client_record unreadable = runtime_fixture_record(f, BOB, BOB);
	struct client_record late = runtime_fixture_record(f, BOB, BOB);

	deliver_edit(f, &missing);
	assert_erased_after(f, 31 * 1440ull * MINUTE, 1);
	assert_int_equal(quipu_set_timer(f->q, BOB, 60, NULL, NULL), 0);
	unreadable.form = CLIENT_UNREADABLE;
	runtime_fixture_deliver(f, unreadable, NULL);
	deliver_edit(f, &unreadable);
	deliver_edit(f, &late);
	deliver_text(f, late, 0);
	assert_erased_after(f, MINUTE, 1);
	assert_int_equal(stored(f), 2);
}

static void read_time_applies_whether_it_arrives_before_or_after_its_message(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record r[2] = { runtime_fixture_record(f, BOB, BOB),
				      runtime_fixture_record(f, BOB, BOB) };
	uint8_t entries[2][33] = { 0 };

	for (unsigned i = 0; i < 2; i++) {
		put_be64(entries[i], BOB);
		memcpy(entries[i] + 8, r[i].mid, sizeof r[i].mid);
		put_be64(entries[i] + 24, 7 * MINUTE);
	}
	deliver_text(f, r[0], 600);
	deliver_read_marker(f, f->now_ms);
	runtime_fixture_deliver(f, runtime_fixture_record(f, ME, ME),
				&(struct content){ .kind = CONTENT_READ_TIMES,
						   .data = bytes_of(entries, sizeof entries) });
	deliver_text(f, r[1], 600);
	assert_erased_after(f, 3 * MINUTE, 2);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(received_message_timer_starts_when_read),
		T(timer_starts_when_another_device_read_the_message),
		T(message_expires_while_the_client_is_stopped),
		T(reader_erases_expired_messages_without_the_holder),
		T(message_with_ttl_expires_unread),
		T(edits_and_late_copies_expire_with_the_message),
		T(queued_message_does_not_expire_before_it_is_sent),
		T(events_omit_expired_text_that_is_not_erased_yet),
		T(false_server_time_does_not_affect_expiry),
		T(large_backlog_expires_after_one_read_marker),
		T(edit_of_a_missing_message_is_erased),
		T(read_time_applies_whether_it_arrives_before_or_after_its_message),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
