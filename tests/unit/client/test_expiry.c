/* Tests disappearing messages with complete clients and a manual clock: agreement on the timer,
 * offline devices, crashes, edits and reactions, and a server that reports false times. */
#include "base/alloc.h"
#include "base/proto/wire.h"
#include "client/messenger/messenger_impl.h"
#include "client/messenger/expiry.h"
#include "client/messenger/account_state.h"
#include "tests/lib/messenger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, TABLET, BOB, MINUTE = 60000 }; /* the tablet is Alice's */

static int setup(void **state)
{
	struct messenger_fixture *f = calloc(1, sizeof *f);

	messenger_fixture_init(f, 3, 7);
	fixture_advance_ms(f, 1000);
	fixture_link_device(f, TABLET, ALICE);
	fixture_advance_ms(f, 10000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	messenger_fixture_release(*state);
	free(*state);
	return 0;
}

static uint64_t account(const struct messenger_fixture *f, unsigned i)
{
	return f->devices[i].account;
}

static void set_timer(struct messenger_fixture *f, unsigned from, unsigned to, uint32_t seconds)
{
	assert_int_equal(
		expiry_set_timer(f->devices[from].messenger, account(f, to), seconds, NULL), 0);
}

/* Syncs the store of device i and returns how many received and sent messages it has erased. */
static unsigned erased_count(struct messenger_fixture *f, unsigned i)
{
	struct store_mem *m = &f->devices[i].mem;

	assert_int_equal(m->store.ops->sync(&m->store, NULL), 0);
	return (unsigned)(m->state.erased_n.len + m->state.erased_seq.len);
}

/* Marks all messages in the conversation with `from` as read on device i. */
static void mark_all_read(struct messenger_fixture *f, unsigned i, unsigned from)
{
	struct crdt change;
	uint8_t key[8];

	crdt_init(&change);
	crdt_raise(&change, CRDT_READ, crdt_conversation_key(key, account(f, from)), f->lamport);
	assert_int_equal(account_state_update(f->devices[i].messenger, &change, NULL), 0);
	crdt_release(&change);
}

static void all_devices_agree_on_the_timer(void **state)
{
	struct messenger_fixture *f = *state;

	set_timer(f, ALICE, BOB, 60);
	assert_int_equal(expiry_get_timer(f->devices[ALICE].messenger, account(f, BOB)), 60);
	fixture_run(f);
	assert_int_equal(expiry_get_timer(f->devices[BOB].messenger, account(f, ALICE)), 60);
	assert_int_equal(expiry_get_timer(f->devices[TABLET].messenger, account(f, BOB)), 60);

	/* After concurrent changes all devices agree on one of the values. */
	set_timer(f, BOB, ALICE, 300);
	set_timer(f, TABLET, BOB, 0);
	fixture_run(f);
	assert_int_equal(expiry_get_timer(f->devices[ALICE].messenger, account(f, BOB)),
			 expiry_get_timer(f->devices[BOB].messenger, account(f, ALICE)));
	assert_int_equal(expiry_get_timer(f->devices[ALICE].messenger, account(f, BOB)),
			 expiry_get_timer(f->devices[TABLET].messenger, account(f, BOB)));
	set_timer(f, BOB, ALICE, 0);
	fixture_run(f);
	fixture_send_text(f, ALICE, BOB, "this stays");
	fixture_run(f);
	mark_all_read(f, BOB, ALICE);
	fixture_advance_ms(f, 10000 * MINUTE);
	assert_int_equal(erased_count(f, ALICE) + erased_count(f, BOB) + erased_count(f, TABLET),
			 0);
}

static void received_message_timer_starts_when_read(void **state)
{
	struct messenger_fixture *f = *state;

	set_timer(f, BOB, ALICE, 60);
	fixture_run(f);
	fixture_send_text(f, BOB, ALICE, "burn this");
	fixture_run(f);
	fixture_advance_ms(f, MINUTE - 1000);
	assert_int_equal(erased_count(f, BOB), 0);
	fixture_advance_ms(f, 2000);
	assert_int_equal(erased_count(f, BOB), 1);
	/* The recipient's timer does not start while the message is unread. */
	fixture_advance_ms(f, 100 * MINUTE);
	assert_int_equal(erased_count(f, ALICE) + erased_count(f, TABLET), 0);

	f->devices[TABLET].offline = true;
	mark_all_read(f, ALICE, BOB);
	fixture_advance_ms(f, MINUTE - 1000);
	assert_int_equal(erased_count(f, ALICE), 0);
	fixture_advance_ms(f, 2000);
	assert_int_equal(erased_count(f, ALICE), 1);
	/* The tablet receives the read marker only after the timer has expired. */
	assert_int_equal(erased_count(f, TABLET), 0);
	f->devices[TABLET].offline = false;
	fixture_advance_ms(f, 3 * MINUTE);
	assert_int_equal(erased_count(f, TABLET), 1);
}

static void message_expires_while_the_client_is_stopped(void **state)
{
	struct messenger_fixture *f = *state;

	set_timer(f, BOB, ALICE, 3600);
	fixture_run(f);
	fixture_send_text(f, BOB, ALICE, "for an hour");
	fixture_run(f);
	mark_all_read(f, ALICE, BOB);
	assert_int_equal(erased_count(f, ALICE), 0);
	f->devices[ALICE].offline = true;
	fixture_crash_device(f, ALICE, 0);
	assert_int_equal(erased_count(f, ALICE), 0);
	f->now_us += 3601000000ull;
	fixture_crash_device(f, ALICE, 0);
	assert_int_equal(erased_count(f, ALICE), 1);
}

/* A message with a server-side TTL expires at that time, whether or not it was read. */
static void message_with_ttl_expires_unread(void **state)
{
	struct messenger_fixture *f = *state;
	struct content c = { .kind = CONTENT_TEXT,
			     .text = span_text("until noon"),
			     .timer_s = 600 };
	uint64_t seq;

	assert_int_equal(
		messenger_send(f->devices[BOB].messenger, account(f, ALICE), &c, 600, &seq, NULL),
		0);
	fixture_send_text(f, BOB, ALICE, "this stays");
	fixture_run(f);
	fixture_advance_ms(f, 9 * MINUTE);
	assert_int_equal(erased_count(f, ALICE) + erased_count(f, BOB) + erased_count(f, TABLET),
			 0);
	fixture_advance_ms(f, 2 * MINUTE);
	assert_int_equal(erased_count(f, ALICE), 1);
	assert_int_equal(erased_count(f, BOB), 1);
	assert_int_equal(erased_count(f, TABLET), 1);
}

/* Otherwise the text of an edit would outlive the message. */
static void edits_and_reactions_expire_with_the_message(void **state)
{
	struct messenger_fixture *f = *state;
	struct content c = { .kind = CONTENT_TEXT, .text = span_text("secert"), .timer_s = 60 };
	struct content edit = { .kind = CONTENT_EDIT, .text = span_text("secret") };
	struct content reaction = { .kind = CONTENT_REACTION, .text = span_text(":)") };
	uint64_t seq;

	assert_int_equal(
		messenger_send(f->devices[BOB].messenger, account(f, ALICE), &c, 0, &seq, NULL), 0);
	fixture_run(f);
	reaction.ref.sender = edit.ref.sender = account(f, BOB);
	memcpy(edit.ref.mid, c.mid, sizeof c.mid);
	memcpy(reaction.ref.mid, c.mid, sizeof c.mid);
	assert_int_equal(
		messenger_send(f->devices[BOB].messenger, account(f, ALICE), &edit, 0, &seq, NULL),
		0);
	fixture_run(f);
	mark_all_read(f, ALICE, BOB);
	assert_int_equal(messenger_send(f->devices[ALICE].messenger, account(f, BOB), &reaction, 0,
					&seq, NULL),
			 0);
	fixture_run(f);
	fixture_advance_ms(f, 2 * MINUTE);
	assert_int_equal(erased_count(f, BOB), 3);
	assert_int_equal(erased_count(f, ALICE), 3);
	assert_int_equal(erased_count(f, TABLET), 3);
}

static void queued_message_does_not_expire_before_it_is_sent(void **state)
{
	struct messenger_fixture *f = *state;

	set_timer(f, BOB, ALICE, 60);
	fixture_run(f);
	f->devices[BOB].offline = true;
	fixture_send_text(f, BOB, ALICE, "from the mountains");
	fixture_advance_ms(f, 100 * MINUTE);
	assert_int_equal(erased_count(f, BOB), 0);
	f->devices[BOB].offline = false;
	fixture_advance_ms(f, 3 * MINUTE);
	assert_string_equal(received_text(&f->devices[ALICE]), "from the mountains\n");
	assert_int_equal(erased_count(f, BOB), 0);
	fixture_advance_ms(f, MINUTE);
	assert_int_equal(erased_count(f, BOB), 1);
}

/* The server's timestamp is clamped between the time of writing and the current time. Otherwise
 * the server could erase a message early or keep it from expiring. */
static void false_server_time_does_not_affect_expiry(void **state)
{
	static const uint64_t false_times[] = { 1, WIRE_U_MAX };
	struct messenger_fixture *f = *state;
	unsigned i;

	set_timer(f, ALICE, BOB, 600);
	fixture_run(f);
	for (i = 0; i < 2; i++) {
		f->false_time_ms = false_times[i];
		fixture_send_text(f, ALICE, BOB, "for ten minutes");
		fixture_run(f);
		mark_all_read(f, BOB, ALICE);
		fixture_advance_ms(f, 9 * MINUTE);
		assert_int_equal(erased_count(f, ALICE), i);
		assert_int_equal(erased_count(f, TABLET), i);
		fixture_advance_ms(f, 2 * MINUTE);
		assert_int_equal(erased_count(f, ALICE), i + 1);
		assert_int_equal(erased_count(f, TABLET), i + 1);
	}
}

/* The server's Lamport clock wraps around to 0. The client must not store a timer change that it
 * cannot parse again, or its store could not be opened after a restart. */
static void zero_lamport_timestamp_leaves_the_store_readable(void **state)
{
	struct messenger_fixture *f = *state;

	f->lamport = UINT64_MAX;
	set_timer(f, BOB, ALICE, 60);
	fixture_run(f);
	assert_int_equal(erased_count(f, ALICE) + erased_count(f, BOB), 0); /* all is synced */
	fixture_crash_device(f, ALICE, 0);
	fixture_crash_device(f, BOB, 0);
	assert_int_equal(expiry_get_timer(f->devices[ALICE].messenger, account(f, BOB)), 60);
	assert_int_equal(expiry_get_timer(f->devices[BOB].messenger, account(f, ALICE)), 60);
}

/* One read marker from another device starts more timers than fit in one store transaction. */
static void large_backlog_expires_after_one_read_marker(void **state)
{
	struct messenger_fixture *f = *state;
	struct messenger *alice = f->devices[ALICE].messenger;
	struct content c = { .kind = CONTENT_TEXT,
			     .text = span_text("x"),
			     .timer_s = 60,
			     .conversation = account(f, ALICE),
			     .sent_ms = 1 };
	struct client_record r = { .from = account(f, BOB), .device = 1, .cls = 1, .lamport = 1 };
	struct buf b = BUF_INIT;
	unsigned i, n = 100000;

	f->lamport++;
	assert_int_equal(content_encode(&c, &b, NULL), 0);
	for (i = 0; i < n; i++) {
		r.n = 1000000 + i;
		expiry_on_received(alice, &r, &b);
	}
	buf_release(&b);
	mark_all_read(f, TABLET, BOB);
	fixture_run(f);
	assert_int_equal(erased_count(f, ALICE), 0);
	fixture_advance_ms(f, MINUTE + 1000);
	assert_int_equal(erased_count(f, ALICE), n);
}

/* Crashes occur at random points, including between storing a message and storing its timer. */
static void all_messages_expire_despite_crashes(void **state)
{
	struct messenger_fixture *f = *state;
	char line[32];
	unsigned i, received = 0;
	struct rand rng;

	rand_seeded(&rng, 23);
	set_timer(f, BOB, ALICE, 600);
	fixture_run(f);
	for (i = 0; i < 60; i++) {
		snprintf(line, sizeof line, "line %02u.", i);
		fixture_send_text(f, BOB, ALICE, line);
		f->drop_acks = (unsigned)rand_below(&rng, 3);
		if (rand_below(&rng, 2))
			fixture_run(f);
		if (rand_below(&rng, 3) == 0)
			mark_all_read(f, (unsigned)rand_below(&rng, 2), BOB);
		fixture_crash_device(f, (unsigned)rand_below(&rng, 3), (size_t)rand_below(&rng, 6));
		fixture_advance_ms(f, 1000);
	}
	f->drop_acks = 0;
	fixture_advance_ms(f, 5 * MINUTE);
	mark_all_read(f, ALICE, BOB);
	fixture_advance_ms(f, 5 * MINUTE);
	fixture_advance_ms(f, 20 * MINUTE);
	for (i = 0; i < 60; i++) {
		snprintf(line, sizeof line, "line %02u.", i);
		received += strstr(received_text(&f->devices[ALICE]), line) != NULL;
	}
	assert_true(received > 20);
	assert_int_equal(erased_count(f, ALICE), received);
	assert_int_equal(erased_count(f, TABLET), received);
	assert_int_equal(erased_count(f, BOB), received);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(all_devices_agree_on_the_timer),
		T(received_message_timer_starts_when_read),
		T(message_expires_while_the_client_is_stopped),
		T(message_with_ttl_expires_unread),
		T(edits_and_reactions_expire_with_the_message),
		T(queued_message_does_not_expire_before_it_is_sent),
		T(false_server_time_does_not_affect_expiry),
		T(zero_lamport_timestamp_leaves_the_store_readable),
		T(large_backlog_expires_after_one_read_marker),
		T(all_messages_expire_despite_crashes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
