/* Tests searching: that the index never changes a result, spares the search the other messages, and
 * forgets the erased ones. */
#include "client/timeline/model/search_index.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, CAROL = 0x80, FILLER = 300 };
#define LENGTH(array) (sizeof(array) / sizeof(array)[0])

#define assert_found(expected, ...)                                                         \
	assert_string_equal(runtime_fixture_page(f.q, (struct quipu_query){ __VA_ARGS__ }), \
			    expected)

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

static struct client_record deliver(struct client_record r, struct content c)
{
	c.conversation = r.from;
	runtime_fixture_deliver(&f, r, &c);
	return r;
}

static struct client_record receive_at(struct client_record r, const char *text)
{
	return deliver(r, (struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
}

static struct client_record receive(uint64_t from, const char *text)
{
	return receive_at(runtime_fixture_record(&f, from, from), text);
}

static void receive_control(enum content_kind kind, struct client_record target, const char *text)
{
	struct content c = { .kind = kind, .text = bytes_text(text), .ref.sender = target.from };

	memcpy(c.ref.mid, target.mid, sizeof c.ref.mid);
	deliver(runtime_fixture_record(&f, target.from, target.from), c);
}

static void receive_filler(unsigned n)
{
	while (n--)
		receive(BOB, "filler");
}

static uint64_t segments(void)
{
	return db_scalar(f.db, "SELECT count(*) FROM search_segments", "");
}

static void update_index(uint64_t expected_segments)
{
	assert_int_equal(quipu_update_search_index(f.q, NULL), 0);
	assert_int_equal(segments(), expected_segments);
}

static void assert_index_is_empty(void)
{
	assert_int_equal(segments() + db_scalar(f.db, "SELECT count(*) FROM search_parts", ""), 0);
}

static uint64_t find(const char *text)
{
	struct quipu_page *page;
	uint64_t id;

	assert_int_equal(
		quipu_get_messages(f.q, &(struct quipu_query){ .search = text }, &page, NULL), 0);
	assert_int_equal(page->n, 1);
	id = page->items[0].id;
	quipu_free(page);
	return id;
}

static void words_match_in_any_order_and_script(void **state)
{
	(void)state;
	receive(BOB, "Hi Bob, is this you?");
	receive(CAROL, "我们明天见面吧");
	receive(BOB, "ПРИВЕТ Straße 🎉");
	deliver(runtime_fixture_record(&f, BOB, BOB),
		(struct content){ .kind = CONTENT_TEXT,
				  .text = bytes_text("@0000000000000abc"),
				  .ranges = bytes_of("\1\0\0\0\21", CONTENT_RANGE_LEN) });
	receive_filler(FILLER);
	for (int pass = 0; pass < 2; pass++) {
		assert_found("Hi Bob, is this you?", .search = " you  bob");
		assert_found("", .search = "you carol");
		assert_found("我们明天见面吧", .search = "见面　明");
		assert_found("", .search = "见面", .conversation = BOB);
		assert_found("", .search = "见明");
		assert_found("ПРИВЕТ Straße 🎉", .search = "🎉 strasse риве");
		assert_found("", .search = "abc");
		update_index(1);
	}
}

static void index_lists_only_the_candidates(void **state)
{
	struct buf ids = BUF_INIT;
	struct search_query query;

	(void)state;
	receive(BOB, "needle");
	receive(CAROL, "needles");
	receive_filler(FILLER);
	update_index(1);
	search_query_init(&query, bytes_text("needle"), BOB);
	assert_true(search_lookup(f.q, counter_get(f.q, COUNTER_SEGMENTS), &query, &ids));
	assert_int_equal(ids.len, 8);
	buf_release(&ids);
	/* A search that scanned the timeline would miss the index's candidate now. */
	db_exec(f.db, "UPDATE messages SET lane = ? WHERE conversation = ?", "ii", LANE_CONTROL,
		CAROL);
	assert_found("needles", .search = "needles");
}

static void holder_indexes_in_the_background_after_a_pause(void **state)
{
	(void)state;
	for (int i = 0; i < 3; i++) {
		receive_filler(FILLER);
		runtime_fixture_advance(&f, 1500);
		assert_int_equal(segments(), 0);
	}
	runtime_fixture_advance(&f, 2000);
	assert_int_equal(segments(), 1);
}

/* Each step builds the partial segment again, which would slow down a long import. */
static void indexing_yields_to_changes_that_never_pause(void **state)
{
	(void)state;
	receive_filler(FILLER);
	while (!segments()) {
		receive_filler(1);
		runtime_fixture_advance(&f, 1000);
	}
	for (int i = 0; i < 20; i++) {
		receive_filler(FILLER);
		runtime_fixture_advance(&f, 200);
	}
	assert_int_equal(counter_get(f.q, COUNTER_SEGMENTS), 3);
}

static void erasing_a_message_erases_its_segment(void **state)
{
	struct client_record deleted = receive(BOB, "deleted");
	uint64_t id;

	(void)state;
	receive(BOB, "local");
	receive(CAROL, "cleared");
	deliver(runtime_fixture_record(&f, BOB, BOB), (struct content){ .kind = CONTENT_TEXT,
									.text = bytes_text("timed"),
									.timer_s = 1 });
	receive_filler(FILLER);
	update_index(1);
	receive_control(CONTENT_DELETE, deleted, "");
	assert_index_is_empty();
	update_index(1);
	assert_int_equal(quipu_delete_locally(f.q, find("local"), NULL), 0);
	assert_index_is_empty();
	update_index(1);
	assert_int_equal(quipu_clear_conversation(f.q, CAROL, NULL), 0);
	assert_index_is_empty();
	update_index(1);
	id = find("timed");
	assert_int_equal(quipu_mark_read(f.q, BOB, &id, 1, false, NULL), 0);
	f.now_ms += 1001;
	assert_found("", .search = "timed");
	assert_index_is_empty();
}

static void index_follows_edits_and_their_rejection(void **state)
{
	struct client_record theirs = receive(BOB, "old");
	uint64_t mine = runtime_fixture_send(&f, BOB, "first");
	struct quipu_sent sent;

	(void)state;
	runtime_fixture_settle(&f, mine, NULL);
	receive_filler(FILLER);
	update_index(1);
	receive_control(CONTENT_REACTION, theirs, "x");
	assert_int_equal(segments(), 1);
	receive_control(CONTENT_EDIT, theirs, "new");
	assert_found("new*+x", .search = "new");
	assert_int_equal(
		quipu_edit(f.q, mine, &(struct quipu_draft){ .text = "second" }, &sent, NULL), 0);
	update_index(1);
	assert_found("second*", .search = "second");
	runtime_fixture_settle(&f, sent.id, "no-prekeys");
	assert_found("first", .search = "first");
	assert_int_equal(quipu_delete(f.q, mine, &sent, NULL), 0);
	update_index(1);
	runtime_fixture_settle(&f, sent.id, "no-prekeys");
	assert_found("first", .search = "first");
}

static void controls_without_effect_keep_the_index(void **state)
{
	struct client_record old = receive(BOB, "old"), deleted = receive(BOB, "deleted");
	struct client_record mine = runtime_fixture_record(&f, RUNTIME_FIXTURE_ACCOUNT, BOB);
	struct content forged = { .kind = CONTENT_EDIT, .text = bytes_text("forged") };

	(void)state;
	deliver(mine, (struct content){ .kind = CONTENT_TEXT,
					.conversation = BOB,
					.text = bytes_text("mine") });
	receive_control(CONTENT_DELETE, deleted, "");
	receive_filler(FILLER);
	update_index(1);
	forged.ref.sender = mine.from;
	memcpy(forged.ref.mid, mine.mid, sizeof mine.mid);
	deliver(runtime_fixture_record(&f, BOB, BOB), forged);
	receive_control(CONTENT_DELETE, deleted, "");
	f.now_ms += 25 * 3600000;
	receive_control(CONTENT_EDIT, old, "too late");
	assert_int_equal(segments(), 1);
}

static void message_that_sorts_into_a_segment_is_found(void **state)
{
	uint64_t pending = runtime_fixture_send(&f, CAROL, "pending");
	struct client_record late;

	(void)state;
	receive_filler(FILLER);
	late = runtime_fixture_record(&f, BOB, BOB);
	receive_filler(FILLER);
	update_index(1);
	receive_at(late, "late");
	assert_found("late", .search = "late");
	update_index(1);
	assert_found("pending", .search = "pending");
	f.lamport = late.lamport;
	runtime_fixture_settle(&f, pending, NULL);
	assert_found("pending", .search = "pending");
}

/* The plaintext of the index consists of varints, most of which are small. */
static void stored_index_is_indistinguishable_from_random_bytes(void **state)
{
	uint64_t count[256] = { 0 }, total = 0;
	sqlite3_stmt *parts;
	char text[32];

	(void)state;
	for (unsigned i = 0; i < FILLER * 4; i++) {
		snprintf(text, sizeof text, "confidential %u", i);
		receive(BOB, text);
	}
	update_index(1);
	parts = db_query(f.db, "SELECT data FROM search_parts", "");
	while (db_step(f.db, parts)) {
		struct bytes part = db_blob(parts, 0);

		assert_null(memmem(part.data, part.len, "confid", 6));
		for (size_t i = 0; i < part.len; i++, total++)
			count[part.data[i]]++;
	}
	assert_true(total > 256 * 100);
	for (unsigned byte = 0; byte < 256; byte++)
		assert_in_range(count[byte], total / 256 / 2, total / 256 * 2);
}

static void corrupt_segment_is_scanned(void **state)
{
	(void)state;
	receive(BOB, "needle");
	receive_filler(FILLER);
	update_index(1);
	db_exec(f.db, "UPDATE search_parts SET data = (SELECT data FROM search_parts)", "");
	assert_found("needle", .search = "needle");
}

/* Returns the IDs of all results, read in small pages. */
static struct buf read_all(struct quipu_query query)
{
	bool ascending = query.flags & QUIPU_QUERY_OLDEST;
	struct buf ids = BUF_INIT;
	struct quipu_page *page;

	query.limit = 70;
	for (bool more = true; more; quipu_free(page)) {
		assert_int_equal(quipu_get_messages(f.q, &query, &page, NULL), 0);
		for (size_t i = 0; i < page->n; i++)
			buf_u64(&ids, page->items[i].id);
		more = ascending ? page->has_newer : page->has_older;
		*(ascending ? &query.after : &query.before) = ascending ? page->newer : page->older;
	}
	return ids;
}

/* A query that includes control messages does not use the index, and there are none. */
static void assert_index_agrees_with_scan(void)
{
	static const char *const needles[] = { "77", "n12", "4 n9", "n4096", "n8999" };

	for (unsigned i = 0; i < 4 * LENGTH(needles); i++) {
		struct quipu_query query = { .search = needles[i / 4],
					     .conversation = i % 2 ? CAROL : 0,
					     .flags = i / 2 % 2 ? QUIPU_QUERY_OLDEST : 0 };
		struct buf indexed = read_all(query), scanned;

		query.flags |= QUIPU_QUERY_CONTROL;
		scanned = read_all(query);
		assert_true(scanned.len || query.conversation);
		assert_true(bytes_equal(buf_bytes(&indexed), buf_bytes(&scanned)));
		buf_release(&indexed);
		buf_release(&scanned);
	}
}

static void pages_are_the_same_across_segments_and_holes(void **state)
{
	static struct client_record records[9000];
	char text[16];

	(void)state;
	for (unsigned i = 0; i < LENGTH(records); i++)
		records[i] = runtime_fixture_record(&f, i % 3 ? BOB : CAROL, i % 3 ? BOB : CAROL);
	/* The newest come first, as in an import. */
	for (unsigned i = LENGTH(records); i--;) {
		snprintf(text, sizeof text, "n%u", i);
		receive_at(records[i], text);
		if (i == 8000 || i == 7000)
			update_index(1);
	}
	update_index(3);
	assert_index_agrees_with_scan();
	assert_int_equal(quipu_delete_locally(f.q, find("n5000"), NULL), 0);
	assert_int_equal(segments(), 2);
	receive(BOB, "n77");
	assert_index_agrees_with_scan();
	update_index(3);
	assert_found("n5001", .search = "n5001");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(words_match_in_any_order_and_script),
		TEST(index_lists_only_the_candidates),
		TEST(holder_indexes_in_the_background_after_a_pause),
		TEST(indexing_yields_to_changes_that_never_pause),
		TEST(erasing_a_message_erases_its_segment),
		TEST(index_follows_edits_and_their_rejection),
		TEST(controls_without_effect_keep_the_index),
		TEST(message_that_sorts_into_a_segment_is_found),
		TEST(stored_index_is_indistinguishable_from_random_bytes),
		TEST(corrupt_segment_is_scanned),
		TEST(pages_are_the_same_across_segments_and_holes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
