/* Tests what an application needs to show a conversation: pages around a message, the unread
 * marker, local deletion, notices, typing and its own stored values. */
#include "client/api/modules.h"
#include "client/timeline/export.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, CAROL = 0x300 };
#define GROUP (1ull << 63 | 7)

static struct runtime_fixture f;
static struct quipu_event typing;

static void on_event(struct quipu *q, const struct quipu_event *event, void *arg)
{
	(void)q, (void)arg;
	if (event->type == QUIPU_EVENT_TYPING)
		typing = *event;
}

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	f.main.on_event = on_event;
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static struct quipu_conversation with_bob(uint64_t *last)
{
	struct quipu_conversation *c, copy;

	assert_int_equal(quipu_get_conversation(f.q, BOB, &c, NULL), 0);
	copy = *c;
	if (last)
		*last = c->last->id;
	quipu_free(c);
	return copy;
}

static uint64_t receive_record_as(struct client_record r, const char *text)
{
	uint64_t id;

	runtime_fixture_deliver(
		&f, r, &(struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
	with_bob(&id);
	return id;
}

static uint64_t receive(const char *text)
{
	return receive_record_as(runtime_fixture_record(&f, BOB, BOB), text);
}

/* "<" and ">" stand for more messages in that direction. */
#define assert_page(expected, ...) check_page(expected, (struct quipu_query){ __VA_ARGS__ })
static void check_page(const char *expected, struct quipu_query query)
{
	struct buf text = BUF_INIT;
	struct quipu_page *page;

	assert_int_equal(quipu_get_messages(f.q, &query, &page, NULL), 0);
	buf_printf(&text, "%s%s%s", page->has_older ? "<" : "", runtime_fixture_page(f.q, query),
		   page->has_newer ? ">" : "");
	buf_u8(&text, 0);
	assert_string_equal((const char *)text.data, expected);
	buf_release(&text);
	quipu_free(page);
}

static void page_reports_exactly_whether_more_messages_match(void **state)
{
	uint64_t a = receive("a"), b = receive("bx"), c = receive("c"), d = receive("dx");
	uint64_t e = receive("e");
	struct quipu_page *page;

	(void)state;
	assert_page("a bx c dx e", .limit = 5);
	assert_page("<bx c dx e", .limit = 4);
	assert_page("a bx>", .limit = 2, .flags = QUIPU_QUERY_OLDEST);
	assert_page("a bx>", .limit = 2, .before = c);
	assert_page("<dx e", .limit = 2, .after = c);
	assert_page("<bx c dx>", .limit = 2, .around = c);
	assert_page("a bx>", .limit = 2, .around = a);
	assert_page("<e", .limit = 1, .around = e);
	assert_page("bx dx", .limit = 2, .search = "x");
	assert_page("bx>", .search = "x", .before = d);
	assert_int_equal(quipu_delete_locally(f.q, a, NULL), 0);
	assert_page("bx c>", .limit = 2, .after = a);
	assert_int_equal(quipu_get_messages(f.q, &(struct quipu_query){ .around = b, .after = b },
					    &page, NULL),
			 QUIPU_ERR_INVALID);
}

static void page_starts_at_a_time(void **state)
{
	uint64_t start_ms = f.now_ms;

	(void)state;
	assert_page("", .conversation = BOB, .since_ms = start_ms);
	for (const char *text = "a\0b\0c\0"; *text; text += 2) {
		receive(text);
		receive_record_as(runtime_fixture_record(&f, CAROL, CAROL), "x");
		runtime_fixture_advance(&f, 1000);
	}
	assert_page("a b c", .conversation = BOB, .since_ms = 1);
	assert_page("<b c", .conversation = BOB, .since_ms = start_ms + 1);
	assert_page("<b>", .conversation = BOB, .since_ms = start_ms + 1000, .limit = 1);
	assert_page("<c x", .since_ms = start_ms + 1001);
	assert_page("<", .conversation = BOB, .since_ms = start_ms + 2001);
	runtime_fixture_send(&f, BOB, "pending");
	assert_page("<pending", .conversation = BOB, .since_ms = start_ms + 2001);
}

static void first_unread_follows_the_marker_and_deletions(void **state)
{
	uint64_t b, c;

	(void)state;
	receive("a");
	assert_int_equal(quipu_mark_read(f.q, BOB, NULL, 0, false, NULL), 0);
	assert_int_equal(with_bob(NULL).first_unread, 0);
	runtime_fixture_settle(&f, runtime_fixture_send(&f, BOB, "mine"), NULL);
	b = receive("b");
	c = receive("c");
	assert_int_equal(with_bob(NULL).first_unread, b);
	assert_int_equal(quipu_delete_locally(f.q, b, NULL), 0);
	assert_int_equal(with_bob(NULL).first_unread, c);
	assert_int_equal(with_bob(NULL).n_unread, 1);
}

static void locally_deleted_message_does_not_return(void **state)
{
	struct client_record r = runtime_fixture_record(&f, BOB, BOB);
	uint64_t id = receive_record_as(r, "secret");
	struct buf record = BUF_INIT;

	(void)state;
	assert_int_equal(timeline_export(f.q, &(struct timeline_cursor){ 0 }, 0, &record),
			 TIMELINE_RECORD_MESSAGE);
	receive("kept");
	runtime_fixture_events(&f.main);
	assert_int_equal(quipu_delete_locally(f.q, id, NULL), 0);
	assert_int_equal(quipu_delete_locally(f.q, id, NULL), QUIPU_ERR_NOT_FOUND);
	assert_string_equal(runtime_fixture_events(&f.main), "expired\n");
	receive_record_as(r, "secret");
	assert_int_equal(timeline_import(f.q, bytes_of(record.data, record.len)),
			 TIMELINE_RECORD_NONE);
	assert_page("kept", .conversation = BOB);
	buf_release(&record);
}

static void clearing_keeps_pending_messages_and_other_conversations(void **state)
{
	(void)state;
	assert_int_equal(quipu_react(f.q, receive("a"), "x", NULL, NULL), 0);
	runtime_fixture_settle(&f, runtime_fixture_send(&f, CAROL, "other"), NULL);
	runtime_fixture_send(&f, BOB, "pending");
	assert_int_equal(quipu_clear_conversation(f.q, BOB, NULL), 0);
	assert_page("other pending", .limit = 9);
	assert_int_equal(with_bob(NULL).n_unread, 0);
	assert_int_equal(quipu_pending_count(f.q), 2);
}

static void change_identity(uint64_t account)
{
	timeline_module.on_sessions(
		f.q, &(struct sessions_event){ .type = SESSIONS_EV_IDENTITY, .account = account });
}

static void identity_change_is_a_durable_notice_in_existing_conversations(void **state)
{
	(void)state;
	receive("before");
	change_identity(BOB);
	change_identity(CAROL);
	receive("after");
	runtime_fixture_restart(&f, 0);
	assert_page("before identity after", .limit = 9);
	assert_int_equal(with_bob(NULL).n_unread, 2);
}

static void answering_a_stranger_enables_receipts(void **state)
{
	(void)state;
	receive("request");
	assert_int_equal(db_scalar(f.db, "SELECT count(*) FROM due_receipts", ""), 0);
	runtime_fixture_settle(&f, runtime_fixture_send(&f, BOB, "answer"), NULL);
	receive("thanks");
	runtime_fixture_advance(&f, 0);
	assert_int_equal(db_scalar(f.db, "SELECT count(*) FROM due_receipts", ""), 2);
}

static void accepting_a_request_releases_the_receipts_of_the_remaining_messages(void **state)
{
	(void)state;
	receive("deleted");
	assert_int_equal(quipu_delete_locally(
				 f.q, db_scalar(f.db, "SELECT max(id) FROM messages", ""), NULL),
			 0);
	receive("read");
	assert_int_equal(quipu_mark_read(f.q, BOB, NULL, 0, true, NULL), 0);
	receive("unread");
	runtime_fixture_restart(&f, 0);
	runtime_fixture_advance(&f, 0);
	assert_int_equal(db_scalar(f.db, "SELECT count(*) FROM due_receipts", ""), 0);
	assert_int_equal(quipu_set_contact(f.q, BOB, "bob", NULL), 0);
	runtime_fixture_advance(&f, 0);
	assert_int_equal(db_scalar(f.db, "SELECT count(DISTINCT mid) FROM due_receipts", ""), 2);
	assert_int_equal(db_scalar(f.db, "SELECT sum(read) FROM due_receipts", ""), 1);
}

static uint64_t typing_conversation(uint64_t group)
{
	const struct delivery_ephemeral signal = { .account = BOB,
						   .group = group,
						   .kind = "typing" };

	typing.conversation = 0;
	presence_module.on_delivery(
		f.q,
		&(struct delivery_event){ .type = DELIVERY_EV_EPHEMERAL, .ephemeral = &signal },
		NULL);
	runtime_fixture_advance(&f, 0);
	return typing.conversation;
}

static void typing_in_a_group_is_ignored_from_a_non_member(void **state)
{
	(void)state;
	assert_int_equal(typing_conversation(0), BOB);
	assert_int_equal(typing_conversation(GROUP), 0);
	assert_int_equal(typing_conversation(CAROL), 0);
}

static void values_are_durable_and_selected_by_prefix(void **state)
{
	struct quipu_values *values;

	(void)state;
	assert_int_equal(quipu_set_value(f.q, "", "x", 1, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_set_value(f.q, "k", "", QUIPU_VALUE_MAX + 1, NULL),
			 QUIPU_ERR_INVALID);
	assert_int_equal(quipu_set_value(f.q, "draft/1", "old", 3, NULL), 0);
	assert_int_equal(quipu_set_value(f.q, "draft/1", "a\0b", 3, NULL), 0);
	assert_int_equal(quipu_set_value(f.q, "draft/2", "gone", 4, NULL), 0);
	assert_int_equal(quipu_set_value(f.q, "draft/2", NULL, 0, NULL), 0);
	assert_int_equal(quipu_set_value(f.q, "draft", "/3", 2, NULL), 0);
	runtime_fixture_restart(&f, 0);
	assert_int_equal(quipu_get_values(f.q, "draft/", &values, NULL), 0);
	assert_int_equal(values->n, 1);
	assert_string_equal(values->items[0].key, "draft/1");
	assert_int_equal(values->items[0].size, 3);
	assert_memory_equal(values->items[0].data, "a\0b", 4);
	quipu_free(values);
	assert_int_equal(db_scalar(f.db, "SELECT count(*) FROM value WHERE instr(data, ?)", "b",
				   DB_BLOB("draft", 5)),
			 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(page_reports_exactly_whether_more_messages_match),
		T(page_starts_at_a_time),
		T(first_unread_follows_the_marker_and_deletions),
		T(locally_deleted_message_does_not_return),
		T(clearing_keeps_pending_messages_and_other_conversations),
		T(identity_change_is_a_durable_notice_in_existing_conversations),
		T(answering_a_stranger_enables_receipts),
		T(accepting_a_request_releases_the_receipts_of_the_remaining_messages),
		T(typing_in_a_group_is_ignored_from_a_non_member),
		T(values_are_durable_and_selected_by_prefix),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
