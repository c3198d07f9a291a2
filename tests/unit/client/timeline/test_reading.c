/* Tests that a message is read only if it was seen, and handled only if it was acknowledged. */
#include "client/sessions/account_state.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, CAROL = 0x300 };

static struct runtime_fixture f;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static struct client_record from_bob(void)
{
	return runtime_fixture_record(&f, BOB, BOB);
}

/* Returns the ID of the newest row. */
static uint64_t receive(struct client_record r, const char *text, uint32_t timer_s)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text(text), .timer_s = timer_s };

	runtime_fixture_deliver(&f, r, r.form == CLIENT_UNREADABLE ? NULL : &c);
	return db_scalar(f.db, "SELECT max(id) FROM messages", "");
}

static void mark_seen(uint64_t id)
{
	assert_int_equal(quipu_mark_read(f.q, BOB, &id, 1, false, NULL), 0);
}

static void assert_unread(uint64_t n, uint64_t first)
{
	struct quipu_conversation *c;

	assert_int_equal(quipu_get_conversation(f.q, BOB, &c, NULL), 0);
	assert_int_equal(c->n_unread, n);
	assert_int_equal(c->first_unread, first);
	quipu_free(c);
}

static bool timer_runs(uint64_t id)
{
	struct quipu_message *m;
	bool runs;

	assert_int_equal(quipu_get_message(f.q, id, &m, NULL), 0);
	runs = m->expires_ms;
	quipu_free(m);
	return runs;
}

static uint64_t shared_marker(void)
{
	const struct crdt_entry *entry;
	uint8_t key[8];

	runtime_fixture_advance(&f, 1000);
	entry = crdt_find(account_state_get(f.q->sessions), CRDT_READ,
			  crdt_conversation_key(key, BOB));
	return entry ? entry->number : 0;
}

static void reading_skips_neither_later_nor_disappearing_messages(void **state)
{
	uint64_t first = receive(from_bob(), "first", 0), first_lamport = f.lamport;
	uint64_t secret = receive(from_bob(), "secret", 60), seen, later;

	(void)state;
	receive(from_bob(), "skipped", 0);
	seen = receive(from_bob(), "seen", 60);
	later = receive(from_bob(), "later", 0);
	mark_seen(receive(runtime_fixture_record(&f, CAROL, CAROL), "elsewhere", 0));
	assert_unread(5, first);
	mark_seen(seen);
	assert_true(timer_runs(seen) && !timer_runs(secret));
	assert_unread(2, secret);
	assert_int_equal(shared_marker(), first_lamport);
	mark_seen(secret);
	assert_true(timer_runs(secret));
	assert_unread(1, later);
	assert_int_equal(shared_marker(), first_lamport + 3);
}

static void late_message_that_sorts_earlier_is_unread(void **state)
{
	struct client_record first = from_bob(), second = from_bob();
	uint64_t seen = receive(from_bob(), "seen", 0);
	uint64_t late = receive(first, "between the rendering and the report", 0);

	(void)state;
	mark_seen(seen);
	assert_unread(1, late);
	mark_seen(late);
	assert_int_equal(shared_marker(), f.lamport);
	late = receive(second, "below the marker", 60);
	assert_unread(1, late);
	assert_false(timer_runs(late));
	mark_seen(late);
	assert_unread(0, 0);
	assert_true(timer_runs(late));
}

static void reading_a_placeholder_does_not_read_its_text(void **state)
{
	struct client_record r = from_bob();
	uint64_t id;

	(void)state;
	r.form = CLIENT_UNREADABLE;
	id = receive(r, "", 0);
	mark_seen(id);
	assert_unread(0, 0);
	r.form = CLIENT_ENCRYPTED;
	receive(r, "resent", 60);
	assert_unread(1, id);
	assert_false(timer_runs(id));
}

static uint64_t receive_voice_note(struct client_record r)
{
	struct content c = { .kind = CONTENT_TEXT, .attachments_n = 1 };

	c.attachments[0] = (struct attachment){ .len = 1, .type = bytes_text("audio/webm") };
	runtime_fixture_deliver(&f, r, &c);
	return db_scalar(f.db, "SELECT max(id) FROM messages", "");
}

static bool is_played(uint64_t id)
{
	struct quipu_message *m;
	bool played;

	assert_int_equal(quipu_get_message(f.q, id, &m, NULL), 0);
	played = m->played;
	quipu_free(m);
	return played;
}

static void playing_reads_a_message_but_reading_does_not_play_it(void **state)
{
	uint64_t seen = receive_voice_note(from_bob()), heard = receive_voice_note(from_bob());

	(void)state;
	mark_seen(seen);
	for (unsigned i = 0; i < 2; i++)
		assert_int_equal(quipu_mark_played(f.q, heard, false, NULL), 0);
	assert_true(is_played(heard) && !is_played(seen));
	assert_unread(0, 0);
	assert_int_equal(db_scalar(f.db, "SELECT count(*) FROM due_read_times", ""), 1);
	assert_int_equal(quipu_mark_played(f.q, heard + 100, false, NULL), QUIPU_ERR_NOT_FOUND);
}

static void report_played(uint64_t from, const struct client_record *r)
{
	uint8_t entry[33] = { [32] = 1 };

	put_be64(entry, BOB);
	memcpy(entry + 8, r->mid, sizeof r->mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, from, RUNTIME_FIXTURE_ACCOUNT),
				&(struct content){ .kind = CONTENT_READ_TIMES,
						   .data = bytes_of(entry, sizeof entry) });
}

static void only_a_linked_device_reports_playing_before_or_after_the_message(void **state)
{
	struct client_record early = from_bob(), late = from_bob();
	uint64_t id = receive_voice_note(early);

	(void)state;
	report_played(BOB, &early);
	assert_false(is_played(id));
	report_played(RUNTIME_FIXTURE_ACCOUNT, &early);
	report_played(RUNTIME_FIXTURE_ACCOUNT, &late);
	assert_true(is_played(id));
	assert_true(is_played(receive_voice_note(late)));
}

/* Runs the consumer once without acknowledging anything, and returns the last cursor. */
static uint64_t expect_unacknowledged(const char *events)
{
	struct runtime_process bot;

	runtime_process_open(&bot, &f, "bot");
	bot.withhold_acks = true;
	assert_string_equal(runtime_fixture_events(&bot), events);
	runtime_process_close(&bot);
	return bot.cursor;
}

static void only_an_acknowledgement_advances_a_consumer(void **state)
{
	struct runtime_process other;
	uint64_t a, b;

	(void)state;
	expect_unacknowledged("");
	receive(from_bob(), "a", 0);
	a = expect_unacknowledged("message a\n");
	receive(from_bob(), "b", 0);
	b = expect_unacknowledged("message a\nmessage b\n");
	runtime_process_open(&other, &f, "bot");
	assert_int_equal(quipu_acknowledge(f.q, a, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_acknowledge(other.q, b + 1, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_acknowledge(other.q, a, NULL), 0);
	expect_unacknowledged("message b\n");
	assert_int_equal(quipu_acknowledge(other.q, b, NULL), 0);
	assert_int_equal(quipu_acknowledge(other.q, a, NULL), 0);
	expect_unacknowledged("");
	runtime_process_close(&other);
}

#define T(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(reading_skips_neither_later_nor_disappearing_messages),
		T(late_message_that_sorts_earlier_is_unread),
		T(reading_a_placeholder_does_not_read_its_text),
		T(playing_reads_a_message_but_reading_does_not_play_it),
		T(only_a_linked_device_reports_playing_before_or_after_the_message),
		T(only_an_acknowledgement_advances_a_consumer),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
