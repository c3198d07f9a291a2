/* Tests that a device keeps the messages that need a newer version, and decodes them after an
 * upgrade. The older version is this one, without some kinds and a field. */
#include "base/proto/message_class.h"
#include "client/e2ee/fields.h"
#include "client/timeline/export.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200 };
#define GROUP (1ull << 63 | 7)

#define assert_page(f, expected, ...)                                                          \
	assert_string_equal(runtime_fixture_page((f)->q, (struct quipu_query){ __VA_ARGS__ }), \
			    expected)

static void open_old(struct runtime_fixture *f)
{
	runtime_fixture_init(f, 1);
	f->format.missing_kinds = 1 << CONTENT_REPLY | 1 << CONTENT_REACTION | 1 << CONTENT_EDIT |
				  1 << CONTENT_TIMER;
	f->format.missing_fields = 1 << CONTENT_F_FORWARDED;
	runtime_fixture_restart(f, 0);
}

static void upgrade(struct runtime_fixture *f)
{
	f->format = (struct content_format){ 0 };
	runtime_fixture_restart(f, 0);
}

static int setup(void **state)
{
	*state = malloc(sizeof(struct runtime_fixture));
	open_old(*state);
	return 0;
}

static int teardown(void **state)
{
	runtime_fixture_release(*state);
	free(*state);
	return 0;
}

/* Delivers a message from Bob, which refers to `target` unless that is NULL. */
static struct content receive(struct runtime_fixture *f, uint64_t conversation,
			      enum content_kind kind, const char *text,
			      const struct content *target, uint32_t timer_s)
{
	struct content c = { .kind = kind, .text = bytes_text(text), .timer_s = timer_s };

	if (target) {
		c.ref.sender = BOB;
		memcpy(c.ref.mid, target->mid, sizeof c.ref.mid);
	}
	runtime_fixture_deliver(f, runtime_fixture_record(f, BOB, conversation), &c);
	return c;
}

static void receive_thread(struct runtime_fixture *f, uint64_t conversation)
{
	struct content question = receive(f, conversation, CONTENT_TEXT, "question", NULL, 0);
	struct content answer = receive(f, conversation, CONTENT_REPLY, "answer", &question, 0);

	receive(f, conversation, CONTENT_REACTION, "y", &question, 0);
	receive(f, conversation, CONTENT_EDIT, "better", &answer, 0);
	receive(f, conversation, CONTENT_TEXT, "end", NULL, 0);
}

static struct quipu_conversation conversation(struct runtime_fixture *f, uint64_t id)
{
	struct quipu_conversation *c, copy;

	assert_int_equal(quipu_get_conversation(f->q, id, &c, NULL), 0);
	copy = *c;
	quipu_free(c);
	return copy;
}

static void upgrade_decodes_messages_in_place_with_their_effects(void **state)
{
	struct runtime_fixture *f = *state;

	receive_thread(f, BOB);
	receive_thread(f, GROUP);
	assert_page(f, "question ! end", .conversation = BOB);
	assert_page(f, "question ! end", .conversation = GROUP);
	assert_int_equal(quipu_mark_read(f->q, GROUP, NULL, 0, false, NULL), 0);
	runtime_fixture_restart(f, 400 * 86400000ull);
	upgrade(f);
	assert_page(f, "question+y better* end", .conversation = BOB);
	assert_page(f, "question+y better* end", .conversation = GROUP);
	assert_int_equal(conversation(f, BOB).n_unread, 3);
	assert_int_equal(conversation(f, GROUP).n_unread, 0);
}

static void process_without_the_device_decodes_and_tells_its_consumer(void **state)
{
	struct runtime_fixture *f = *state;
	struct content question = receive(f, BOB, CONTENT_TEXT, "question", NULL, 0);
	struct runtime_process p;

	receive(f, BOB, CONTENT_REPLY, "answer", &question, 0);
	runtime_process_open(&p, f, "bot");
	runtime_process_run(&p);
	runtime_process_close(&p);
	f->format = (struct content_format){ 0 };
	runtime_process_open(&p, f, NULL);
	assert_page(&p, "question answer");
	runtime_process_close(&p);
	runtime_process_open(&p, f, "bot");
	assert_string_equal(runtime_fixture_events(&p), "updated answer\n");
	runtime_process_close(&p);
}

static void upgrade_applies_effects_outside_the_timeline(void **state)
{
	struct runtime_fixture *f = *state;

	receive(f, BOB, CONTENT_TIMER, "", NULL, 60);
	assert_page(f, "");
	assert_int_equal(conversation(f, BOB).timer_s, 0);
	upgrade(f);
	assert_page(f, "timer:60");
	assert_int_equal(conversation(f, BOB).timer_s, 60);
}

static void upgrade_shows_a_field_that_was_skipped(void **state)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("news"), .forwarded = 1 };
	struct runtime_fixture *f = *state;
	struct quipu_conversation *bob;

	runtime_fixture_deliver(f, runtime_fixture_record(f, BOB, BOB), &c);
	for (int upgraded = 0; upgraded <= 1; upgraded++) {
		assert_int_equal(quipu_get_conversation(f->q, BOB, &bob, NULL), 0);
		assert_string_equal(bob->last->text, "news");
		assert_int_equal(bob->last->forwarded, upgraded);
		quipu_free(bob);
		upgrade(f);
	}
}

static void unsupported_messages_disappear_and_can_be_deleted(void **state)
{
	struct runtime_fixture *f = *state;
	struct content question = receive(f, BOB, CONTENT_TEXT, "question", NULL, 0);
	struct content secret = receive(f, BOB, CONTENT_REPLY, "secret", &question, 60);
	struct content mistake = receive(f, BOB, CONTENT_REPLY, "mistake", &question, 0);

	receive(f, BOB, CONTENT_EDIT, "more secret", &secret, 0);
	receive(f, BOB, CONTENT_DELETE, "", &mistake, 0);
	assert_int_equal(quipu_mark_read(f->q, BOB, NULL, 0, false, NULL), 0);
	runtime_fixture_advance(f, 60000);
	assert_page(f, "question -");
	upgrade(f);
	assert_page(f, "question - delete", .flags = QUIPU_QUERY_CONTROL);
}

static void transfer(struct runtime_fixture *from, struct runtime_fixture *to)
{
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;

	assert_int_equal(runtime_enter(to->q, 0, NULL), 0);
	while (timeline_export(from->q, &cursor, 0, &record)) {
		record.data[1] |= 0x80; /* a later version's flag, and its appended field */
		buf_u32(&record, 1);
		assert_int_not_equal(timeline_import(to->q, bytes_of(record.data, record.len)),
				     TIMELINE_RECORD_INVALID);
	}
	assert_int_equal(runtime_leave(to->q, 0, NULL), 0);
	buf_release(&record);
}

static void history_passes_through_older_devices_unchanged(void **state)
{
	struct runtime_fixture *f = *state, *second = malloc(sizeof *f), *third = malloc(sizeof *f);
	struct content question = receive(f, GROUP, CONTENT_TEXT, "gone", NULL, 60);

	receive(f, GROUP, CONTENT_REPLY, "gone too", &question, 60);
	receive_thread(f, BOB);
	open_old(second);
	runtime_fixture_init(third, 3);
	transfer(f, second);
	assert_page(second, "question ! end");
	transfer(second, third);
	assert_page(third, "question+y better* end");
	upgrade(second);
	assert_page(second, "question+y better* end");
	runtime_fixture_release(second);
	runtime_fixture_release(third);
	free(second);
	free(third);
}

/* Storage omits the tree head, so a short one must not hide what the rest of the content is. */
static void content_that_only_storage_would_repair_does_not_spoil_the_history(void **state)
{
	struct runtime_fixture *f = *state, *second = malloc(sizeof *f);
	const struct content contents[] = {
		{ .kind = CONTENT_TEXT, .text = bytes_text("hidden") },
		{ .kind = CONTENT_DELETE, .ref.sender = BOB },
		{ .kind = CONTENT_TYPING },
	};

	receive(f, BOB, CONTENT_TEXT, "question", NULL, 0);
	for (size_t i = 0; i < 2 * sizeof contents / sizeof *contents; i++) {
		struct client_record r = runtime_fixture_record(f, BOB, BOB);
		struct content c = contents[i / 2];
		struct buf body = BUF_INIT;

		r.cls = i % 2 ? CLASS_CONTROL : CLASS_MESSAGE;
		assert_int_equal(content_encode(&c, &body, NULL), 0);
		body.data[0]++; /* the number of fields */
		fields_put_bytes(&body, CONTENT_F_HEAD, "x", 1);
		runtime_fixture_deliver_encoded(f, r, buf_bytes(&body));
		buf_release(&body);
	}
	runtime_fixture_init(second, 2);
	transfer(f, second);
	assert_page(second, "question");
	upgrade(f);
	assert_page(f, "question ! ! !");
	runtime_fixture_release(second);
	free(second);
}

static void unsupported_message_cannot_be_forwarded(void **state)
{
	struct runtime_fixture *f = *state;
	struct content question = receive(f, BOB, CONTENT_TEXT, "question", NULL, 0);
	struct quipu_conversation *bob;

	receive(f, BOB, CONTENT_REPLY, "answer", &question, 0);
	assert_int_equal(quipu_get_conversation(f->q, BOB, &bob, NULL), 0);
	assert_int_equal(quipu_forward(f->q, bob->last->id, GROUP, NULL, NULL), QUIPU_ERR_DENIED);
	quipu_free(bob);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(upgrade_decodes_messages_in_place_with_their_effects),
		T(process_without_the_device_decodes_and_tells_its_consumer),
		T(upgrade_applies_effects_outside_the_timeline),
		T(upgrade_shows_a_field_that_was_skipped),
		T(unsupported_messages_disappear_and_can_be_deleted),
		T(history_passes_through_older_devices_unchanged),
		T(content_that_only_storage_would_repair_does_not_spoil_the_history),
		T(unsupported_message_cannot_be_forwarded),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
