/* Tests deleted conversations, the marks in the chat list, and notes to self. */
#include "client/sessions/account_state.h"
#include "client/timeline/model/deletions.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200 };

static struct runtime_fixture f;
static struct quipu_conversation *loaded;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	return quipu_set_contact(f.q, BOB, "bob", NULL);
}

static int teardown(void **state)
{
	(void)state;
	quipu_free(loaded);
	loaded = NULL;
	runtime_fixture_release(&f);
	return 0;
}

static const struct quipu_conversation *chat(void)
{
	quipu_free(loaded);
	assert_int_equal(quipu_get_conversation(f.q, BOB, &loaded, NULL), 0);
	return loaded;
}

static const char *page(uint64_t conversation)
{
	return runtime_fixture_page(f.q, (struct quipu_query){ .conversation = conversation });
}

static struct client_record from_bob(void)
{
	return runtime_fixture_record(&f, BOB, BOB);
}

static void deliver(struct client_record r, struct content c)
{
	runtime_fixture_deliver(&f, r, &c);
	runtime_fixture_advance(&f, 10);
}

static void receive(struct client_record r, const char *text)
{
	deliver(r, (struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
}

static void send_text(const char *text)
{
	runtime_fixture_settle(&f, runtime_fixture_send(&f, BOB, text), NULL);
	runtime_fixture_advance(&f, 10);
}

static void only_a_deleted_or_unused_chat_is_hidden(void **state)
{
	(void)state;
	assert_true(chat()->hidden);
	receive(from_bob(), "a");
	assert_int_equal(quipu_clear_conversation(f.q, BOB, NULL), 0);
	assert_false(chat()->hidden);
	assert_int_equal(quipu_set_pinned(f.q, BOB, true, NULL), 0);
	assert_int_equal(quipu_delete_conversation(f.q, BOB, NULL), 0);
	assert_true(chat()->hidden);
	receive(from_bob(), "b");
	assert_false(chat()->hidden);
	assert_string_equal(page(BOB), "b");
}

static void deletion_covers_late_history_but_no_message_in_transit(void **state)
{
	struct client_record old = from_bob(), backdated = from_bob(), in_transit;

	(void)state;
	receive(from_bob(), "seen");
	in_transit = from_bob();
	send_text("mine");
	assert_int_equal(quipu_delete_conversation(f.q, BOB, NULL), 0);
	runtime_fixture_advance(&f, 10);
	backdated.time_ms = f.now_ms;
	receive(old, "old");
	receive(backdated, "backdated");
	receive(in_transit, "unseen");
	assert_string_equal(page(BOB), "backdated unseen");
	assert_int_equal(chat()->n_unread, 2);
}

static void deletion_by_another_device_erases_what_that_device_had(void **state)
{
	struct client_record a = from_bob(), b = from_bob();
	struct runtime_fixture other;
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("a") };

	(void)state;
	runtime_fixture_init(&other, 2);
	runtime_fixture_deliver(&other, a, &c);
	assert_int_equal(quipu_delete_conversation(other.q, BOB, NULL), 0);
	receive(a, "a");
	receive(b, "b");
	for (size_t i = 0; i < runtime_account_state(other.q)->n; i++) {
		const struct crdt_entry *entry = runtime_account_state(other.q)->entries[i];
		struct crdt delta;

		crdt_init(&delta);
		crdt_raise(&delta, entry->table, entry->key, entry->number);
		assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
		assert_int_equal(account_state_update(f.q->sessions, &delta, NULL), 0);
		assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
		crdt_release(&delta);
	}
	runtime_fixture_release(&other);
	runtime_fixture_advance(&f, 10);
	assert_string_equal(page(BOB), "b");
}

static void deletion_covers_own_messages_that_this_device_lacked(void **state)
{
	struct client_record mine = runtime_fixture_record(&f, ME, BOB), later;
	struct content c = { .kind = CONTENT_TEXT,
			     .conversation = BOB,
			     .text = bytes_text("mine") };

	(void)state;
	receive(from_bob(), "seen");
	assert_int_equal(quipu_delete_conversation(f.q, BOB, NULL), 0);
	later = runtime_fixture_record(&f, ME, BOB);
	deliver(mine, c);
	c.text = bytes_text("later");
	deliver(later, c);
	assert_string_equal(page(BOB), "later");
}

/* A stolen device can write any limits, and they outlive its removal. */
static void deletion_cannot_cover_later_messages(void **state)
{
	struct client_record r = runtime_fixture_record(&f, ME, ME);
	struct content c = { .kind = CONTENT_STATE };
	struct buf encoded = BUF_INIT;
	struct crdt forged;
	uint8_t key[9];

	(void)state;
	crdt_init(&forged);
	for (enum deletion_limit limit = 0; limit < LIMITS; limit++)
		crdt_raise(&forged, CRDT_DELETED, deletion_key(key, BOB, limit), INT64_MAX);
	crdt_encode(&forged, &encoded);
	c.data = buf_bytes(&encoded);
	assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
	assert_int_equal(account_state_merge(f.q->sessions, &forged, NULL), 0);
	assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
	runtime_fixture_advance(&f, 600000);
	receive(from_bob(), "a");
	assert_string_equal(page(BOB), "a");

	/* This device reads the update long after the server has accepted it. */
	assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
	account_state_on_received(f.q->sessions, &r, &c);
	assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
	runtime_fixture_restart(&f, 0);
	receive(from_bob(), "b");
	assert_string_equal(page(BOB), "a b");
	crdt_release(&forged);
	buf_release(&encoded);
}

static void forged_read_marker_does_not_cover_the_answer_to_a_later_message(void **state)
{
	struct client_record r = runtime_fixture_record(&f, ME, ME);
	struct content c = { .kind = CONTENT_STATE };
	struct buf encoded = BUF_INIT;
	struct crdt forged;
	uint8_t key[8];

	(void)state;
	crdt_init(&forged);
	crdt_raise(&forged, CRDT_READ, crdt_conversation_key(key, BOB), INT64_MAX);
	crdt_encode(&forged, &encoded);
	c.data = buf_bytes(&encoded);
	assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
	account_state_on_received(f.q->sessions, &r, &c);
	assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
	runtime_fixture_restart(&f, 0);
	r = from_bob();
	r.lamport = delivery_lamport(f.q->engine) + 1;
	receive(r, "answer");
	assert_int_equal(chat()->n_unread, 1);
	crdt_release(&forged);
	buf_release(&encoded);
}

static void reading_removes_the_marks(void **state)
{
	(void)state;
	receive(from_bob(), "a");
	assert_false(chat()->mentioned);
	deliver(from_bob(),
		(struct content){ .kind = CONTENT_TEXT,
				  .text = bytes_text("@0000000000000100"),
				  .ranges = bytes_of("\1\0\0\0\21", CONTENT_RANGE_LEN) });
	assert_int_equal(quipu_set_unread(f.q, BOB, true, NULL), 0);
	assert_true(chat()->mentioned && chat()->marked_unread);
	assert_int_equal(quipu_mark_read(f.q, BOB, NULL, 0, false, NULL), 0);
	receive(from_bob(), "b");
	assert_false(chat()->mentioned || chat()->marked_unread);
}

static void react_to_last(const char *emoji)
{
	struct content c = { .kind = CONTENT_REACTION, .text = bytes_text(emoji) };

	c.ref.sender = chat()->last->author;
	memcpy(c.ref.mid, chat()->last->mid, sizeof c.ref.mid);
	deliver(from_bob(), c);
}

static void reaction_to_my_message_shows_until_it_is_removed_or_followed(void **state)
{
	(void)state;
	send_text("mine");
	react_to_last("x");
	assert_string_equal(chat()->reaction->text, "x");
	assert_string_equal(chat()->reaction->target.excerpt, "mine");
	react_to_last("");
	assert_null(chat()->reaction);
	react_to_last("y");
	receive(from_bob(), "theirs");
	assert_null(chat()->reaction);
	react_to_last("z");
	assert_null(chat()->reaction);
}

static void notes_without_another_device_are_kept_in_order(void **state)
{
	uint64_t ids[] = { runtime_fixture_send(&f, ME, "a"), runtime_fixture_send(&f, ME, "b") };
	uint64_t previous = 0;
	struct quipu_message *m;

	(void)state;
	for (size_t i = 0; i < 2; i++) {
		assert_int_equal(quipu_get_message(f.q, ids[i], &m, NULL), 0);
		if (m->delivery == QUIPU_DELIVERY_PENDING)
			runtime_fixture_settle(&f, ids[i], "yourself");
		quipu_free(m);
		assert_int_equal(quipu_get_message(f.q, ids[i], &m, NULL), 0);
		assert_true(m->delivery == QUIPU_DELIVERY_SENT && m->lamport > previous);
		previous = m->lamport;
		quipu_free(m);
	}
	assert_string_equal(page(ME), "a b");
}

#define T(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(only_a_deleted_or_unused_chat_is_hidden),
		T(deletion_covers_late_history_but_no_message_in_transit),
		T(deletion_by_another_device_erases_what_that_device_had),
		T(deletion_covers_own_messages_that_this_device_lacked),
		T(deletion_cannot_cover_later_messages),
		T(forged_read_marker_does_not_cover_the_answer_to_a_later_message),
		T(reading_removes_the_marks),
		T(reaction_to_my_message_shows_until_it_is_removed_or_followed),
		T(notes_without_another_device_are_kept_in_order),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
