/* Messages that vanish, with whole phones and a clock that is moved by hand: a timer that
 * both sides keep, devices that were away, what is sent about such a message. */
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
/* after the four headers that it needs */
#include <cmocka.h>

enum { ALICE, TABLET, BOB, MINUTE = 60000 }; /* the tablet is Alice's */

static int setup(void **state)
{
	struct phones *w = calloc(1, sizeof *w);

	phones_init(w, 3, 7);
	phones_pass(w, 1000);
	phone_link(w, TABLET, ALICE);
	phones_pass(w, 10000);
	*state = w;
	return 0;
}

static int teardown(void **state)
{
	phones_release(*state);
	free(*state);
	return 0;
}

static uint64_t account(const struct phones *w, unsigned i)
{
	return w->phone[i].account;
}

static void timer(struct phones *w, unsigned from, unsigned to, uint32_t seconds)
{
	assert_int_equal(expiry_set_timer(w->phone[from].crypt, account(w, to), seconds, NULL), 0);
}

/* What was forgotten of its inbox and of its sends. */
static unsigned gone(struct phones *w, unsigned i)
{
	struct store_mem *m = &w->phone[i].mem;

	assert_int_equal(m->store.ops->sync(&m->store, NULL), 0);
	return (unsigned)(m->state.erased_n.len + m->state.erased_seq.len);
}

/* All that came by now. */
static void read_all(struct phones *w, unsigned i, unsigned from)
{
	struct crdt change;
	uint8_t key[8];

	crdt_init(&change);
	crdt_raise(&change, CRDT_READ, crdt_conversation_key(key, account(w, from)), w->lamport);
	assert_int_equal(account_state_update(w->phone[i].crypt, &change, NULL), 0);
	crdt_release(&change);
}

static void both_sides_keep_the_timer(void **state)
{
	struct phones *w = *state;

	timer(w, ALICE, BOB, 60);
	assert_int_equal(expiry_get_timer(w->phone[ALICE].crypt, account(w, BOB)), 60);
	phones_run(w);
	assert_int_equal(expiry_get_timer(w->phone[BOB].crypt, account(w, ALICE)), 60);
	assert_int_equal(expiry_get_timer(w->phone[TABLET].crypt, account(w, BOB)), 60);

	/* Both at once: all agree on one of them. */
	timer(w, BOB, ALICE, 300);
	timer(w, TABLET, BOB, 0);
	phones_run(w);
	assert_int_equal(expiry_get_timer(w->phone[ALICE].crypt, account(w, BOB)),
			 expiry_get_timer(w->phone[BOB].crypt, account(w, ALICE)));
	assert_int_equal(expiry_get_timer(w->phone[ALICE].crypt, account(w, BOB)),
			 expiry_get_timer(w->phone[TABLET].crypt, account(w, BOB)));
	timer(w, BOB, ALICE, 0);
	phones_run(w);
	phone_say(w, ALICE, BOB, "this stays");
	phones_run(w);
	read_all(w, BOB, ALICE);
	phones_pass(w, 10000 * MINUTE);
	assert_int_equal(gone(w, ALICE) + gone(w, BOB) + gone(w, TABLET), 0);
}

static void a_text_goes_so_long_after_it_was_read(void **state)
{
	struct phones *w = *state;

	timer(w, BOB, ALICE, 60);
	phones_run(w);
	phone_say(w, BOB, ALICE, "burn this");
	phones_run(w);
	phones_pass(w, MINUTE - 1000);
	assert_int_equal(gone(w, BOB), 0);
	phones_pass(w, 2000);
	assert_int_equal(gone(w, BOB), 1);
	/* Nobody has read it. */
	phones_pass(w, 100 * MINUTE);
	assert_int_equal(gone(w, ALICE) + gone(w, TABLET), 0);

	w->phone[TABLET].offline = true;
	read_all(w, ALICE, BOB);
	phones_pass(w, MINUTE - 1000);
	assert_int_equal(gone(w, ALICE), 0);
	phones_pass(w, 2000);
	assert_int_equal(gone(w, ALICE), 1);
	/* That it was read comes when its time is over. */
	assert_int_equal(gone(w, TABLET), 0);
	w->phone[TABLET].offline = false;
	phones_pass(w, 3 * MINUTE);
	assert_int_equal(gone(w, TABLET), 1);
}

static void time_passes_while_nothing_runs(void **state)
{
	struct phones *w = *state;

	timer(w, BOB, ALICE, 3600);
	phones_run(w);
	phone_say(w, BOB, ALICE, "for an hour");
	phones_run(w);
	read_all(w, ALICE, BOB);
	assert_int_equal(gone(w, ALICE), 0);
	w->phone[ALICE].offline = true;
	phone_crash(w, ALICE, 0);
	assert_int_equal(gone(w, ALICE), 0);
	w->now_us += 3601000000ull;
	phone_crash(w, ALICE, 0);
	assert_int_equal(gone(w, ALICE), 1);
}

/* With a ttl it goes when the server forgets it, read or not. */
static void one_message_has_a_time_of_its_own(void **state)
{
	struct phones *w = *state;
	struct content c = { .kind = CONTENT_TEXT,
			     .text = span_text("until noon"),
			     .timer_s = 600 };
	uint64_t seq;

	assert_int_equal(
		messenger_send(w->phone[BOB].crypt, account(w, ALICE), &c, 600, &seq, NULL), 0);
	phone_say(w, BOB, ALICE, "this stays");
	phones_run(w);
	phones_pass(w, 9 * MINUTE);
	assert_int_equal(gone(w, ALICE) + gone(w, BOB) + gone(w, TABLET), 0);
	phones_pass(w, 2 * MINUTE);
	assert_int_equal(gone(w, ALICE), 1);
	assert_int_equal(gone(w, BOB), 1);
	assert_int_equal(gone(w, TABLET), 1);
}

/* Else the new text of an edit would stay. */
static void what_is_said_about_it_goes_with_it(void **state)
{
	struct phones *w = *state;
	struct content c = { .kind = CONTENT_TEXT, .text = span_text("secert"), .timer_s = 60 };
	struct content edit = { .kind = CONTENT_EDIT, .text = span_text("secret") };
	struct content smile = { .kind = CONTENT_REACTION, .text = span_text(":)") };
	uint64_t seq;

	assert_int_equal(messenger_send(w->phone[BOB].crypt, account(w, ALICE), &c, 0, &seq, NULL),
			 0);
	phones_run(w);
	smile.ref.sender = edit.ref.sender = account(w, BOB);
	memcpy(edit.ref.mid, c.mid, sizeof c.mid);
	memcpy(smile.ref.mid, c.mid, sizeof c.mid);
	assert_int_equal(
		messenger_send(w->phone[BOB].crypt, account(w, ALICE), &edit, 0, &seq, NULL), 0);
	phones_run(w);
	read_all(w, ALICE, BOB);
	assert_int_equal(
		messenger_send(w->phone[ALICE].crypt, account(w, BOB), &smile, 0, &seq, NULL), 0);
	phones_run(w);
	phones_pass(w, 2 * MINUTE);
	assert_int_equal(gone(w, BOB), 3);
	assert_int_equal(gone(w, ALICE), 3);
	assert_int_equal(gone(w, TABLET), 3);
}

static void what_waits_in_the_outbox_is_sent_first(void **state)
{
	struct phones *w = *state;

	timer(w, BOB, ALICE, 60);
	phones_run(w);
	w->phone[BOB].offline = true;
	phone_say(w, BOB, ALICE, "from the mountains");
	phones_pass(w, 100 * MINUTE);
	assert_int_equal(gone(w, BOB), 0);
	w->phone[BOB].offline = false;
	phones_pass(w, 3 * MINUTE);
	assert_string_equal(phone_log(&w->phone[ALICE]), "from the mountains\n");
	assert_int_equal(gone(w, BOB), 0);
	phones_pass(w, MINUTE);
	assert_int_equal(gone(w, BOB), 1);
}

/* The server's word begins no message's time before it was written, nor after now: it could
 * end what is to stay for weeks, and keep what is to go. */
static void a_server_that_lies_of_the_time_changes_nothing(void **state)
{
	static const uint64_t lies[] = { 1, WIRE_U_MAX };
	struct phones *w = *state;
	unsigned i;

	timer(w, ALICE, BOB, 600);
	phones_run(w);
	for (i = 0; i < 2; i++) {
		w->lie_ms = lies[i];
		phone_say(w, ALICE, BOB, "for ten minutes");
		phones_run(w);
		read_all(w, BOB, ALICE);
		phones_pass(w, 9 * MINUTE);
		assert_int_equal(gone(w, ALICE), i);
		assert_int_equal(gone(w, TABLET), i);
		phones_pass(w, 2 * MINUTE);
		assert_int_equal(gone(w, ALICE), i + 1);
		assert_int_equal(gone(w, TABLET), i + 1);
	}
}

/* A mark without a number could be written, and not be read again: by no program that
 * opens the device later. */
static void a_server_without_a_clock_locks_nobody_out(void **state)
{
	struct phones *w = *state;

	w->lamport = UINT64_MAX;
	timer(w, BOB, ALICE, 60);
	phones_run(w);
	assert_int_equal(gone(w, ALICE) + gone(w, BOB), 0); /* all is synced */
	phone_crash(w, ALICE, 0);
	phone_crash(w, BOB, 0);
	assert_int_equal(expiry_get_timer(w->phone[ALICE].crypt, account(w, BOB)), 60);
	assert_int_equal(expiry_get_timer(w->phone[BOB].crypt, account(w, ALICE)), 60);
}

/* More than a step of the store can hold is read in one step: on another device. */
static void a_flood_is_read_and_goes(void **state)
{
	struct phones *w = *state;
	struct messenger *alice = w->phone[ALICE].crypt;
	struct content c = { .kind = CONTENT_TEXT,
			     .text = span_text("x"),
			     .timer_s = 60,
			     .conversation = account(w, ALICE),
			     .sent_ms = 1 };
	struct client_record r = { .from = account(w, BOB), .device = 1, .cls = 1, .lamport = 1 };
	struct buf b = BUF_INIT;
	unsigned i, n = 100000;

	w->lamport++;
	assert_int_equal(content_encode(&c, &b, NULL), 0);
	for (i = 0; i < n; i++) {
		r.n = 1000000 + i;
		expiry_on_received(alice, &r, &b);
	}
	buf_release(&b);
	read_all(w, TABLET, BOB);
	phones_run(w);
	assert_int_equal(gone(w, ALICE), 0);
	phones_pass(w, MINUTE + 1000);
	assert_int_equal(gone(w, ALICE), n);
}

/* Power goes wherever it likes, between a text and the row that says when it ends too. */
static void crashes_keep_nothing_for_ever(void **state)
{
	struct phones *w = *state;
	char line[32];
	unsigned i, came = 0;
	struct rand dice;

	rand_seeded(&dice, 23);
	timer(w, BOB, ALICE, 600);
	phones_run(w);
	for (i = 0; i < 60; i++) {
		snprintf(line, sizeof line, "line %02u.", i);
		phone_say(w, BOB, ALICE, line);
		w->lose_acks = (unsigned)rand_below(&dice, 3);
		if (rand_below(&dice, 2))
			phones_run(w);
		if (rand_below(&dice, 3) == 0)
			read_all(w, (unsigned)rand_below(&dice, 2), BOB);
		phone_crash(w, (unsigned)rand_below(&dice, 3), (size_t)rand_below(&dice, 6));
		phones_pass(w, 1000);
	}
	w->lose_acks = 0;
	phones_pass(w, 5 * MINUTE);
	read_all(w, ALICE, BOB);
	phones_pass(w, 5 * MINUTE);
	phones_pass(w, 20 * MINUTE);
	for (i = 0; i < 60; i++) {
		snprintf(line, sizeof line, "line %02u.", i);
		came += strstr(phone_log(&w->phone[ALICE]), line) != NULL;
	}
	assert_true(came > 20);
	assert_int_equal(gone(w, ALICE), came);
	assert_int_equal(gone(w, TABLET), came);
	assert_int_equal(gone(w, BOB), came);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(both_sides_keep_the_timer),
		T(a_text_goes_so_long_after_it_was_read),
		T(time_passes_while_nothing_runs),
		T(one_message_has_a_time_of_its_own),
		T(what_is_said_about_it_goes_with_it),
		T(what_waits_in_the_outbox_is_sent_first),
		T(a_server_that_lies_of_the_time_changes_nothing),
		T(a_server_without_a_clock_locks_nobody_out),
		T(a_flood_is_read_and_goes),
		T(crashes_keep_nothing_for_ever),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
