/* Tests what the application sees of pending messages: why they wait, and cancelling them. */
#include "client/runtime/runtime.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/export.h"
#include "client/timeline/model/rows.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define BOB 0xb0b
#define CAROL 0xca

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

static void assert_page(const char *expected, unsigned flags)
{
	assert_string_equal(runtime_fixture_page(f.q, (struct quipu_query){ .flags = flags }),
			    expected);
}

static void assert_waiting(struct quipu *q, uint64_t id, const char *expected)
{
	struct quipu_message *m;

	assert_int_equal(quipu_get_message(q, id, &m, NULL), 0);
	assert_string_equal(m->waiting, expected);
	quipu_free(m);
}

static void every_process_sees_why_a_conversation_waits(void **state)
{
	uint64_t first = runtime_fixture_send(&f, BOB, "a"),
		 second = runtime_fixture_send(&f, BOB, "b");
	uint64_t other = runtime_fixture_send(&f, CAROL, "c");
	struct runtime_process reader;

	(void)state;
	runtime_fixture_advance(&f, 0);
	runtime_process_open(&reader, &f, NULL);
	runtime_fixture_engine_event(&f, &(struct delivery_event){ .type = DELIVERY_EV_WAITING,
								   .to = BOB,
								   .reason = "mailbox-full" });
	assert_string_equal(runtime_fixture_events(&reader), "updated a\n");
	assert_waiting(reader.q, second, "mailbox-full");
	assert_waiting(reader.q, other, "");
	runtime_fixture_settle(&f, first, NULL);
	assert_waiting(reader.q, first, "");
	assert_waiting(reader.q, second, "");
	runtime_process_close(&reader);
}

static void cancelling_removes_a_text_and_its_edits_from_the_queue_and_the_outbox(void **state)
{
	(void)state;
	for (int in_outbox = 0; in_outbox < 2; in_outbox++) {
		uint64_t id = runtime_fixture_send(&f, BOB, "secret");

		assert_int_equal(
			quipu_edit(f.q, id, &(struct quipu_draft){ .text = "new" }, NULL, NULL), 0);
		if (in_outbox)
			runtime_fixture_advance(&f, 0);
		assert_int_equal(quipu_cancel_message(f.q, id, NULL), 0);
		assert_int_equal(quipu_cancel_message(f.q, id, NULL), QUIPU_ERR_NOT_FOUND);
		runtime_fixture_restart(&f, 0);
		runtime_fixture_advance(&f, 0);
		assert_page("", QUIPU_QUERY_CONTROL);
		assert_int_equal(quipu_pending_count(f.q), 0);
		assert_int_equal(delivery_outbox_len(f.q->engine), 0);
		assert_int_equal(db_scalar(f.q->db,
					   "SELECT count(*) FROM messages WHERE length(body) > 0",
					   ""),
				 0);
	}
}

static void deleting_a_pending_text_cancels_it(void **state)
{
	uint64_t kept = runtime_fixture_send(&f, BOB, "kept");

	(void)state;
	assert_int_equal(quipu_delete(f.q, runtime_fixture_send(&f, BOB, "a"), NULL, NULL), 0);
	assert_int_equal(quipu_delete_locally(f.q, runtime_fixture_send(&f, BOB, "b"), NULL), 0);
	runtime_fixture_advance(&f, 0);
	assert_page("kept", QUIPU_QUERY_CONTROL);
	assert_int_equal(delivery_outbox_len(f.q->engine), 1);
	runtime_fixture_settle(&f, kept, NULL);
	assert_int_equal(quipu_cancel_message(f.q, kept, NULL), QUIPU_ERR_DENIED);
}

static void cancelled_text_that_the_server_had_stored_is_deleted_for_everyone(void **state)
{
	struct client_settled ack = { .to = BOB, .outcome = CLIENT_ACKED, .lamport = 5 };
	uint64_t id = runtime_fixture_send(&f, BOB, "too late");
	struct msgrow row, deletion;

	(void)state;
	runtime_fixture_advance(&f, 0);
	/* With an unknown entry ID the engine settles nothing, as for a transmitted message. */
	ack.id = 77;
	db_exec(f.q->db, "UPDATE messages SET seq = 77", "");
	assert_int_equal(quipu_cancel_message(f.q, id, NULL), 0);
	assert_page("", 0);
	assert_true(msgrow_get(f.q, id, &row) && msgrow_is_pending(&row));
	memcpy(ack.mid, row.mid, sizeof ack.mid);
	runtime_fixture_engine_event(
		&f, &(struct delivery_event){ .type = DELIVERY_EV_SETTLED, .settled = &ack });
	assert_true(msgrow_next_task(f.q, TASK_QUEUED, &deletion));
	assert_int_equal(deletion.kind, QUIPU_MESSAGE_DELETE);
	assert_int_equal(deletion.target, row.key);
	assert_page("-", 0);
	runtime_fixture_settle(&f, deletion.id, "unanswered");
	assert_page("too late", 0);
}

static void cancelled_text_is_deleted_instead_of_sent_after_a_new_link(void **state)
{
	uint64_t id = runtime_fixture_send(&f, BOB, "secret");

	(void)state;
	runtime_fixture_advance(&f, 0);
	db_exec(f.q->db, "UPDATE messages SET seq = 77", ""); /* as above */
	assert_int_equal(quipu_cancel_message(f.q, id, NULL), 0);
	queue_on_new_device(f.q);
	runtime_fixture_advance(&f, 0);
	assert_int_equal(quipu_pending_count(f.q), 1);
	assert_page("delete", QUIPU_QUERY_CONTROL);
}

static void new_link_repeats_only_the_messages_that_were_not_transmitted(void **state)
{
	uint64_t id = runtime_fixture_send(&f, BOB, "transmitted");
	struct client_entry entry = { .seq = 1, .to = BOB, .cls = CLASS_MESSAGE };
	struct client_store *store = db_store(f.q->db);
	struct msgrow row;

	(void)state;
	runtime_fixture_send(&f, BOB, "waiting");
	runtime_fixture_advance(&f, 0);
	assert_true(msgrow_get(f.q, id, &row));
	entry.id = row.seq;
	memcpy(entry.mid, row.mid, sizeof entry.mid);
	assert_int_equal(store->ops->put(store, &entry, NULL), 0);
	queue_on_new_device(f.q);
	assert_page("transmitted/outcome-unknown waiting", 0);
	assert_int_equal(quipu_pending_count(f.q), 1);
}

static void history_resolves_an_unknown_outcome(void **state)
{
	uint64_t id = runtime_fixture_send(&f, BOB, "arrived");
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;
	struct msgrow sent, row;

	(void)state;
	runtime_fixture_settle(&f, id, NULL);
	assert_int_equal(timeline_export(f.q, &cursor, 0, &record), TIMELINE_RECORD_MESSAGE);
	/* The record stands for the primary device's copy. Here, the message is in flight again. */
	assert_true(msgrow_get(f.q, id, &sent));
	row = sent;
	row.task = TASK_OUTBOX;
	row.position = POSITION_PENDING + id;
	row.seq = 77;
	msgrow_update(f.q, &row);
	queue_on_new_device(f.q);
	assert_page("arrived/outcome-unknown", 0);
	timeline_import(f.q, bytes_of(record.data, record.len));
	assert_page("arrived", 0);
	assert_true(msgrow_get(f.q, id, &row));
	assert_int_equal(row.position, sent.position);
	buf_release(&record);
}

static void transmit_and_link_again(void)
{
	runtime_fixture_advance(&f, 0);
	db_exec(f.q->db, "UPDATE messages SET seq = 77", ""); /* as above */
	queue_on_new_device(f.q);
}

static void deletion_of_a_message_with_an_unknown_outcome_survives_a_new_link(void **state)
{
	uint64_t id = runtime_fixture_send(&f, BOB, "secret");

	(void)state;
	transmit_and_link_again();
	assert_int_equal(quipu_delete(f.q, id, NULL, NULL), 0);
	transmit_and_link_again();
	assert_int_equal(quipu_pending_count(f.q), 1);
}

static void key_of_a_deleted_message_with_an_unknown_outcome_is_refused(void **state)
{
	const struct quipu_draft draft = { .text = "a", .idempotency_key = "k" };
	struct quipu_sent sent;

	(void)state;
	assert_int_equal(quipu_send(f.q, BOB, &draft, &sent, NULL), 0);
	transmit_and_link_again();
	assert_int_equal(quipu_delete_locally(f.q, sent.id, NULL), 0);
	assert_int_equal(quipu_send(f.q, BOB, &draft, &sent, NULL), QUIPU_ERR_EXISTS);
}

static void cancelling_frees_the_idempotency_key(void **state)
{
	const struct quipu_draft draft = { .text = "alert", .idempotency_key = "k" };
	struct quipu_sent sent;

	(void)state;
	assert_int_equal(quipu_send(f.q, BOB, &draft, &sent, NULL), 0);
	assert_int_equal(quipu_cancel_message(f.q, sent.id, NULL), 0);
	assert_int_equal(quipu_send(f.q, BOB, &draft, &sent, NULL), 0);
	assert_false(sent.duplicate);
	assert_page("alert", 0);

	runtime_fixture_advance(&f, 0);
	db_exec(f.q->db, "UPDATE messages SET seq = 77", ""); /* as above */
	assert_int_equal(quipu_cancel_message(f.q, sent.id, NULL), 0);
	assert_int_equal(quipu_send(f.q, BOB, &draft, &sent, NULL), QUIPU_ERR_BUSY);
}

static void wrong_server_time_does_not_delay_the_report_of_unconfirmed_messages(void **state)
{
	const uint64_t day_ms = 86400000;
	uint64_t first = runtime_fixture_send(&f, BOB, "a"),
		 second = runtime_fixture_send(&f, BOB, "b");

	(void)state;
	runtime_fixture_accept_at(&f, first, f.now_ms + 7300 * day_ms);
	runtime_fixture_accept_at(&f, second, f.now_ms - 40 * day_ms);
	runtime_fixture_go_live(&f);
	runtime_fixture_events(&f.main);
	runtime_fixture_advance(&f, 29 * day_ms);
	assert_string_equal(runtime_fixture_events(&f.main), "");
	runtime_fixture_advance(&f, 2 * day_ms);
	assert_string_equal(runtime_fixture_events(&f.main), "updated a\nupdated b\n");
}

static void queued_messages_keep_the_timer_with_which_they_were_written(void **state)
{
	struct quipu_sent timer, forward;
	struct msgrow row;
	uint64_t text;

	(void)state;
	assert_int_equal(quipu_set_timer(f.q, BOB, 60, &timer, NULL), 0);
	text = runtime_fixture_send(&f, BOB, "secret");
	assert_int_equal(quipu_forward(f.q, text, BOB, &forward, NULL), 0);
	assert_int_equal(quipu_cancel_message(f.q, timer.id, NULL), 0);
	runtime_fixture_advance(&f, 0);
	for (int i = 0; i < 2; i++) {
		assert_true(msgrow_get(f.q, i ? forward.id : text, &row));
		assert_int_equal(row.task, TASK_OUTBOX);
		assert_int_equal(row.timer_s, 60);
		assert_false(row.flags & ROW_TTL);
	}
}

static void message_whose_upload_has_failed_cannot_be_forwarded(void **state)
{
	uint64_t id = runtime_fixture_send(&f, BOB, "caption");

	(void)state;
	timeline_reject_upload(f.q, id, "media-quota");
	assert_int_equal(quipu_forward(f.q, id, BOB, NULL, NULL), QUIPU_ERR_DENIED);
	assert_int_equal(quipu_pending_count(f.q), 0);
}

static void wrong_local_time_neither_hastens_nor_prevents_unconfirmed(void **state)
{
	const int64_t day_ms = 86400000;

	(void)state;
	runtime_fixture_go_live(&f);
	runtime_fixture_settle(&f, runtime_fixture_send(&f, BOB, "a"), NULL);
	runtime_fixture_events(&f.main);
	f.clock_error_ms = 400 * day_ms;
	runtime_fixture_advance(&f, 29 * day_ms);
	assert_string_equal(runtime_fixture_events(&f.main), "");
	runtime_fixture_advance(&f, 2 * day_ms);
	assert_string_equal(runtime_fixture_events(&f.main), "updated a\n");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(every_process_sees_why_a_conversation_waits),
		T(cancelling_removes_a_text_and_its_edits_from_the_queue_and_the_outbox),
		T(deleting_a_pending_text_cancels_it),
		T(cancelled_text_that_the_server_had_stored_is_deleted_for_everyone),
		T(cancelled_text_is_deleted_instead_of_sent_after_a_new_link),
		T(queued_messages_keep_the_timer_with_which_they_were_written),
		T(message_whose_upload_has_failed_cannot_be_forwarded),
		T(cancelling_frees_the_idempotency_key),
		T(wrong_server_time_does_not_delay_the_report_of_unconfirmed_messages),
		T(new_link_repeats_only_the_messages_that_were_not_transmitted),
		T(history_resolves_an_unknown_outcome),
		T(deletion_of_a_message_with_an_unknown_outcome_survives_a_new_link),
		T(key_of_a_deleted_message_with_an_unknown_outcome_is_refused),
		T(wrong_local_time_neither_hastens_nor_prevents_unconfirmed),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
