/* Tests when a message from a third device causes a further transfer of the history. The system
 * simulator covers the transfers themselves. */
#include "base/proto/message_class.h"
#include "client/api/modules.h"
#include "client/content/archive.h"
#include "client/timeline/export.h"
#include "client/timeline/model/rows.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, NEW_DEVICE = 3 };
#define EXPECTED_ID (1ull << 33) /* as in client/history/transfer.c */

static struct runtime_fixture f, third;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_fixture_init(&third, 2);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	runtime_fixture_release(&third);
	return 0;
}

/* Stores the state of a transfer that has just read the history (client/history/transfer.c). */
static void read_history(void)
{
	static const uint8_t rest[11];
	struct buf b = BUF_INIT;

	AZ(runtime_enter(f.q, 0, NULL));
	buf_put(&b, rest, 10);
	buf_varint(&b, f.inbox);
	buf_varint(&b, counter_get(f.q, COUNTER_CHANGES));
	buf_put(&b, rest, sizeof rest);
	db_value_put(f.q->db, DB_VALUE_HISTORY_TRANSFER, NEW_DEVICE, b.data, b.len);
	history_transfer_module.invalidate(f.q);
	AZ(runtime_leave(f.q, 0, NULL));
	buf_release(&b);
}

static void read_late(void *arg, uint64_t id, struct bytes value)
{
	struct cursor c = cursor_of(value.data + 10, value.len - 10);

	for (int i = 0; id == NEW_DEVICE && i < 3; i++)
		*(uint64_t *)arg = cursor_varint(&c);
}

/* Returns the position to which a further transfer will go back, or 0. */
static uint64_t further_transfer(void)
{
	uint64_t late = UINT64_MAX;

	db_value_each(f.q->db, DB_VALUE_HISTORY_TRANSFER, read_late, &late);
	return late;
}

/* The third device decrypts the record, and sends its copy. */
static void supply(struct client_record r, struct content c)
{
	struct client_record own = runtime_fixture_record(&f, ME, ME);
	const struct delivery_event ev = { .type = DELIVERY_EV_RECORD, .record = &own };
	struct archive_writer *w = archive_begin(ARCHIVE_CHUNK_BLOCK_MAX);
	struct buf record = BUF_INIT, chunk = BUF_INIT;
	struct content history = { .kind = CONTENT_HISTORY };
	enum timeline_record type;

	runtime_fixture_deliver(&third, r, &c);
	type = timeline_export(third.q, &(struct timeline_cursor){ 0 }, 0, &record);
	assert_int_not_equal(type, TIMELINE_RECORD_NONE);
	archive_add(w, type == TIMELINE_RECORD_MESSAGE ? ARCHIVE_MESSAGE : ARCHIVE_TIMELINE,
		    buf_bytes(&record));
	archive_encode_header(&(struct archive_header){ .device = 1, .transfer = r.n }, &chunk);
	archive_finish(w, &chunk);
	history.data = buf_bytes(&chunk);
	own.cls = (uint8_t)content_class(CONTENT_HISTORY);
	AZ(runtime_enter(f.q, 0, NULL));
	history_transfer_module.on_delivery(f.q, &ev, &history);
	AZ(runtime_leave(f.q, 0, NULL));
	buf_release(&record);
	buf_release(&chunk);
}

static void report_unreadable(const struct client_record *r)
{
	const struct sessions_event ev = { .type = SESSIONS_EV_UNREADABLE,
					   .account = r->from,
					   .record = r };

	AZ(runtime_enter(f.q, 0, NULL));
	timeline_module.on_sessions(f.q, &ev);
	history_transfer_module.on_sessions(f.q, &ev);
	AZ(runtime_leave(f.q, 0, NULL));
}

static struct content text(void)
{
	return (struct content){ .kind = CONTENT_TEXT,
				 .conversation = ME,
				 .text = bytes_of("hello", 5) };
}

static void message_supplied_while_its_record_waited_is_passed_on(void **state)
{
	const struct client_record r = runtime_fixture_record(&f, BOB, BOB);

	(void)state;
	read_history();
	supply(r, text());
	assert_int_equal(further_transfer(), 0);
	report_unreadable(&r);
	assert_int_equal(further_transfer(), position_of(r.lamport));
}

static void supplied_edit_that_replaces_a_placeholder_is_passed_on(void **state)
{
	const struct client_record original = runtime_fixture_record(&f, BOB, BOB);
	struct client_record r = runtime_fixture_record(&f, BOB, BOB);
	struct content c = text();

	(void)state;
	runtime_fixture_deliver(&f, original, &c);
	runtime_fixture_deliver(&third, original, &c);
	c.kind = CONTENT_EDIT;
	c.ref.sender = BOB;
	memcpy(c.ref.mid, original.mid, sizeof c.ref.mid);
	r.cls = (uint8_t)content_class(c.kind);
	report_unreadable(&r);
	read_history();
	supply(r, c);
	assert_int_equal(further_transfer(), position_of(r.lamport));
}

static void reused_id_of_a_transferred_message_causes_no_transfer(void **state)
{
	const struct client_record old = runtime_fixture_record(&f, BOB, BOB);
	struct client_record r;

	(void)state;
	supply(old, text());
	r = runtime_fixture_record(&f, BOB, BOB);
	memcpy(r.mid, old.mid, sizeof r.mid);
	read_history();
	report_unreadable(&r);
	assert_int_equal(further_transfer(), 0);
}

static void notify(struct delivery_event ev, const struct content *c)
{
	AZ(runtime_enter(f.q, 0, NULL));
	history_transfer_module.on_delivery(f.q, &ev, c);
	AZ(runtime_leave(f.q, 0, NULL));
}

/* Receives a complete transfer. Returns true if the whole history is still expected then. */
static bool receive_empty_transfer(void)
{
	struct client_record r = runtime_fixture_record(&f, ME, ME);
	struct buf chunk = BUF_INIT;
	bool expected;

	r.cls = CLASS_STATE;
	archive_encode_header(
		&(struct archive_header){ .device = 1, .transfer = r.n, .last = true }, &chunk);
	archive_finish(archive_begin(ARCHIVE_CHUNK_BLOCK_MAX), &chunk);
	notify((struct delivery_event){ .type = DELIVERY_EV_RECORD, .record = &r },
	       &(struct content){ .kind = CONTENT_HISTORY, .data = buf_bytes(&chunk) });
	expected = !db_value_get(f.q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, &chunk);
	buf_release(&chunk);
	return expected;
}

static void expect_whole_history(void)
{
	AZ(runtime_enter(f.q, 0, NULL));
	db_value_put(f.q->db, DB_VALUE_HISTORY_TRANSFER, EXPECTED_ID, (uint8_t[8]){ 0 }, 8);
	AZ(runtime_leave(f.q, 0, NULL));
}

static void transfer_after_a_gap_does_not_replace_the_expected_one(void **state)
{
	(void)state;
	expect_whole_history();
	assert_false(receive_empty_transfer());
	expect_whole_history();
	notify((struct delivery_event){ .type = DELIVERY_EV_GAP, .long_absence = true }, NULL);
	assert_true(receive_empty_transfer());
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(message_supplied_while_its_record_waited_is_passed_on),
		T(supplied_edit_that_replaces_a_placeholder_is_passed_on),
		T(reused_id_of_a_transferred_message_causes_no_transfer),
		T(transfer_after_a_gap_does_not_replace_the_expected_one),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
