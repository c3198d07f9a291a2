/* Tests the timeline through the public API: order, paging, convergence of edits, events,
 * corruption, export, and the cost of queries. */
#include "base/proto/message_class.h"
#include "client/sessions/account_state.h"
#include "client/timeline/export.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/rows.h"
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

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, CAROL = 0x80, HOUR = 3600000 };
#define GROUP (1ull << 63 | 7)

#define assert_page(f, expected, ...)                                                          \
	assert_string_equal(runtime_fixture_page((f)->q, (struct quipu_query){ __VA_ARGS__ }), \
			    expected)

static const struct quipu_message *newest(struct runtime_fixture *f);

static int setup(void **state)
{
	*state = calloc(1, sizeof(struct runtime_fixture));
	runtime_fixture_init(*state, 1);
	return 0;
}

static int teardown(void **state)
{
	newest(NULL);
	runtime_fixture_release(*state);
	free(*state);
	return 0;
}

struct input {
	struct client_record record;
	struct content content;
};

/* Prepares a message, which refers to `target` unless that is NULL. */
static struct input make(struct runtime_fixture *f, uint64_t from, uint64_t conversation,
			 enum content_kind kind, const char *text, const struct input *target)
{
	struct input in = {
		runtime_fixture_record(f, from, conversation),
		{ .kind = kind, .conversation = conversation, .text = bytes_text(text) }
	};

	if (target) {
		in.content.ref.sender = target->record.from;
		memcpy(in.content.ref.mid, target->record.mid, 16);
	}
	return in;
}

static struct input deliver(struct runtime_fixture *f, struct input in)
{
	runtime_fixture_deliver(f, in.record, &in.content);
	return in;
}

static struct input receive(struct runtime_fixture *f, uint64_t from, const char *text)
{
	return deliver(f, make(f, from, from, CONTENT_TEXT, text, NULL));
}

static void deliver_undecryptable(struct runtime_fixture *f, struct input in)
{
	in.record.form = CLIENT_UNREADABLE;
	runtime_fixture_deliver(f, in.record, NULL);
}

static struct input resend_of(struct runtime_fixture *f, struct input in)
{
	struct client_record later = runtime_fixture_record(f, in.record.from,
							    in.content.conversation);

	memcpy(later.mid, in.record.mid, 16);
	in.record = later;
	return in;
}

/* Returns the newest message, which is valid until the next call. NULL frees it. */
static const struct quipu_message *newest(struct runtime_fixture *f)
{
	static struct quipu_page *page;

	quipu_free(page);
	page = NULL;
	if (!f)
		return NULL;
	assert_int_equal(quipu_get_messages(f->q, &(struct quipu_query){ .limit = 1 }, &page, NULL),
			 0);
	assert_int_equal(page->n, 1);
	return page->items;
}

/* Returns the scalar fields of a conversation. */
static struct quipu_conversation conversation(struct runtime_fixture *f, uint64_t id)
{
	struct quipu_conversation *c, copy;

	assert_int_equal(quipu_get_conversation(f->q, id, &c, NULL), 0);
	copy = *c;
	quipu_free(c);
	return copy;
}

static uint64_t stored_bodies(struct runtime_fixture *f)
{
	return db_scalar(f->db, "SELECT count(body) FROM messages", "");
}

/* ---- Order and paging -------------------------------------------------------------------- */

static void order_is_by_timestamp_and_author_with_pending_last(void **state)
{
	struct runtime_fixture *f = *state;
	struct input a = make(f, BOB, BOB, CONTENT_TEXT, "a", NULL);
	struct input b = make(f, CAROL, CAROL, CONTENT_TEXT, "b", NULL);
	struct input c = make(f, BOB, BOB, CONTENT_TEXT, "c", NULL);
	uint64_t mine = runtime_fixture_send(f, BOB, "mine");

	c.record.lamport = b.record.lamport;
	deliver(f, c);
	deliver(f, b);
	deliver(f, a);
	assert_page(f, "a b c mine", 0);
	runtime_fixture_settle(f, mine, NULL);
	receive(f, BOB, "d");
	assert_page(f, "a c mine d", .conversation = BOB);
	assert_page(f, "mine", .flags = QUIPU_QUERY_OUTGOING);
	assert_page(f, "a b", .flags = QUIPU_QUERY_INCOMING | QUIPU_QUERY_OLDEST, .limit = 2);
}

static void pages_cover_every_message_once_in_both_directions(void **state)
{
	struct runtime_fixture *f = *state;
	struct input in = receive(f, BOB, "0");
	struct quipu_query query = { .limit = 7, .flags = QUIPU_QUERY_CONTROL };
	struct quipu_page *page;
	unsigned i, next = 100;
	char text[8];

	for (i = 1; i < 100; i++) {
		struct input m;

		snprintf(text, sizeof text, "%u", i);
		m = i % 4 ? make(f, BOB, BOB, CONTENT_TEXT, text, NULL) :
			    make(f, BOB, BOB, CONTENT_REACTION, text, &in);
		m.record.lamport = 2 + i / 10; /* ties that span pages */
		deliver(f, m);
	}
	do {
		assert_int_equal(quipu_get_messages(f->q, &query, &page, NULL), 0);
		for (i = (unsigned)page->n; i--;)
			assert_int_equal(strtoull(page->items[i].text, NULL, 10), --next);
		query.before = page->older;
		quipu_free(page);
	} while (query.before);
	assert_int_equal(next, 0);
	query.flags |= QUIPU_QUERY_OLDEST;
	do {
		assert_int_equal(quipu_get_messages(f->q, &query, &page, NULL), 0);
		for (i = 0; i < page->n; i++)
			assert_int_equal(strtoull(page->items[i].text, NULL, 10), next++);
		query.after = page->newer;
		quipu_free(page);
	} while (query.after);
	assert_int_equal(next, 100);
	query.limit = QUIPU_PAGE_MAX + 1;
	assert_int_equal(quipu_get_messages(f->q, &query, &page, NULL), QUIPU_ERR_INVALID);
}

static void rejected_message_keeps_its_place(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t a, b, c;

	receive(f, CAROL, "old");
	a = runtime_fixture_send(f, BOB, "a");
	b = runtime_fixture_send(f, BOB, "b");
	c = runtime_fixture_send(f, BOB, "c");
	runtime_fixture_settle(f, b, "no-prekeys");
	assert_page(f, "old a b/no-prekeys c", 0);
	runtime_fixture_settle(f, a, NULL);
	runtime_fixture_settle(f, c, NULL);
	receive(f, BOB, "d");
	runtime_fixture_settle(f, runtime_fixture_send(f, CAROL, "e"), "role");
	receive(f, CAROL, "f");
	assert_page(f, "old a b/no-prekeys c d e/role f", 0);
	assert_int_equal(conversation(f, BOB).n_sent, 2);
	assert_int_equal(quipu_pending_count(f->q), 0);
}

static void page_ends_at_its_text_budget(void **state)
{
	struct runtime_fixture *f = *state;

	receive(f, BOB, "aa");
	receive(f, BOB, "bb");
	receive(f, BOB, "cc");
	assert_page(f, "cc", .text_budget = 1);
	assert_page(f, "bb cc", .text_budget = 3);
	assert_page(f, "bb cc", .text_budget = 1, .around = newest(f)->id);
}

static void adjacent_gaps_are_merged(void **state)
{
	static const uint64_t gaps[][2] = { { 2, 3 }, { 4, 4 }, { 7, 9 } };
	struct runtime_fixture *f = *state;
	unsigned i;

	receive(f, BOB, "a");
	for (i = 0; i < 3; i++)
		runtime_fixture_engine_event(f, &(struct delivery_event){ .type = DELIVERY_EV_GAP,
									  .from = gaps[i][0],
									  .to = gaps[i][1] });
	receive(f, BOB, "b");
	assert_string_equal(runtime_fixture_events(&f->main),
			    "message a\nmessage gap:2-4\nmessage gap:7-9\nmessage b\n");
	assert_page(f, "a gap:2-4 gap:7-9 b", 0);
	assert_page(f, "a b", .conversation = BOB);
	assert_page(f, "a gap:2-4 gap:7-9 b", .conversation = BOB, .flags = QUIPU_QUERY_GAPS);
}

static void expired_receipt_joins_gaps_but_starts_none(void **state)
{
	struct runtime_fixture *f = *state;

	for (uint64_t n = 1; n <= 4; n++)
		runtime_fixture_engine_event(f, &(struct delivery_event){ .type = DELIVERY_EV_GAP,
									  .from = n,
									  .to = n,
									  .no_message = n % 2 });
	assert_page(f, "gap:2-4", 0);
}

/* ---- Edits, reactions and deletions ------------------------------------------------------ */

/* Delivers the inputs in a random order, each twice. */
static void deliver_shuffled(struct runtime_fixture *f, const struct input *inputs, unsigned n)
{
	unsigned order[32], i;

	for (i = 0; i < 2 * n; i++) {
		unsigned j = (unsigned)rand_below(&f->rand, i + 1);

		order[i] = i % n;
		order[i] = order[j];
		order[j] = i % n;
	}
	for (i = 0; i < 2 * n; i++)
		deliver(f, inputs[order[i]]);
}

static void control_messages_converge_in_any_order(void **state)
{
	struct runtime_fixture *f = *state;
	struct input in[14];
	uint64_t group;

	for (group = GROUP; group < GROUP + 100; group++) {
		uint64_t bodies = stored_bodies(f);

		in[0] = make(f, BOB, group, CONTENT_TEXT, "first", NULL);
		in[1] = make(f, BOB, group, CONTENT_EDIT, "second", in);
		in[2] = make(f, BOB, group, CONTENT_EDIT, "third", in);
		in[3] = make(f, CAROL, group, CONTENT_EDIT, "forged", in);
		in[4] = make(f, BOB, group, CONTENT_EDIT, "late", in);
		in[4].record.time_ms += 24 * HOUR;
		in[5] = make(f, CAROL, group, CONTENT_REACTION, "x", in);
		in[6] = make(f, CAROL, group, CONTENT_REACTION, "y", in);
		in[7] = make(f, ME, group, CONTENT_REACTION, "z", in);
		in[8] = make(f, ME, group, CONTENT_REACTION, "", in);
		in[9] = make(f, BOB, BOB, CONTENT_DELETE, "", in); /* in another conversation */
		in[10] = make(f, CAROL, group, CONTENT_TEXT, "secret", NULL);
		in[11] = make(f, CAROL, group, CONTENT_EDIT, "more secret", in + 10);
		in[12] = make(f, CAROL, group, CONTENT_DELETE, "", in + 10);
		in[13] = make(f, BOB, group, CONTENT_REACTION, "w", in + 10);
		deliver_shuffled(f, in, 14);
		assert_page(f, "third*+y -", .conversation = group);
		assert_int_equal(stored_bodies(f) - bodies, 11);
		assert_int_equal(conversation(f, group).n_received, 2);
		assert_int_equal(conversation(f, group).n_unread, 1);
	}
}

static void own_changes_show_at_once_and_vanish_if_rejected(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t id = runtime_fixture_send(f, BOB, "text");
	struct quipu_sent edit, deletion;

	runtime_fixture_settle(f, id, NULL);
	assert_int_equal(quipu_edit(f->q, id, &(struct quipu_draft){ .text = "new" }, &edit, NULL),
			 0);
	assert_page(f, "new*", 0);
	assert_int_equal(quipu_delete(f->q, id, &deletion, NULL), 0);
	assert_page(f, "-", 0);
	assert_int_equal(quipu_react(f->q, id, "x", NULL, NULL), QUIPU_ERR_NOT_FOUND);
	runtime_fixture_settle(f, edit.id, "no-keys");
	runtime_fixture_settle(f, deletion.id, "no-keys");
	assert_page(f, "text", 0);
	assert_int_equal(quipu_delete(f->q, id, &deletion, NULL), 0);
	runtime_fixture_settle(f, deletion.id, NULL);
	assert_page(f, "- delete/no-keys delete", .flags = QUIPU_QUERY_CONTROL);
	assert_int_equal(stored_bodies(f), 2);
}

static void only_the_author_edits_within_a_day(void **state)
{
	const struct quipu_draft draft = { .text = "new" };
	struct runtime_fixture *f = *state;
	uint64_t id = runtime_fixture_send(f, BOB, "mine");

	runtime_fixture_settle(f, id, NULL);
	runtime_fixture_advance(f, 24 * HOUR);
	assert_int_equal(quipu_edit(f->q, id, &draft, NULL, NULL), QUIPU_ERR_DENIED);
	receive(f, BOB, "his");
	assert_int_equal(quipu_edit(f->q, newest(f)->id, &draft, NULL, NULL), QUIPU_ERR_DENIED);
	assert_int_equal(quipu_delete(f->q, newest(f)->id, NULL, NULL), QUIPU_ERR_DENIED);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void sender_rejects_what_a_recipient_would_drop(void **state)
{
	static char big[QUIPU_TEXT_MAX + 2];
	const struct quipu_draft bad[] = {
		{ .text = "caf\xe9" },
		{ .text = "" },
		{ .text = NULL },
		{ .text = "short",
		  .ranges = &(struct quipu_range){ QUIPU_STYLE_BOLD, 1, 5, 0 },
		  .n_ranges = 1 },
		{ .text = memset(big, 'x', sizeof big - 1) },
	};
	struct runtime_fixture *f = *state;
	uint64_t id = runtime_fixture_send(f, BOB, "fine");
	struct quipu_error error;
	unsigned i;

	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		assert_int_equal(quipu_edit(f->q, id, &bad[i], NULL, NULL), QUIPU_ERR_INVALID);
		assert_int_equal(quipu_send(f->q, BOB, &bad[i], NULL, &error), QUIPU_ERR_INVALID);
	}
	assert_string_equal(error.message,
			    "cannot send: the message is 32769 bytes, the limit is 32768");
	assert_int_equal(quipu_react(f->q, id, "\xff", NULL, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_react(f->q, id, big, NULL, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_set_label(f->q, BOB, "\xff", true, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_pending_count(f->q), 1);
}

static void idempotency_key_survives_a_restart(void **state)
{
	const struct quipu_draft draft = { .text = "once", .idempotency_key = "k" };
	struct runtime_fixture *f = *state;
	struct quipu_sent first, again;

	assert_int_equal(quipu_send(f->q, BOB, &draft, &first, NULL), 0);
	runtime_fixture_restart(f, 0);
	assert_int_equal(quipu_send(f->q, BOB, &draft, &again, NULL), 0);
	assert_true(!first.duplicate && again.duplicate && again.id == first.id);
	assert_int_equal(quipu_send(f->q, CAROL, &draft, &again, NULL), 0);
	assert_false(again.duplicate);
	runtime_fixture_advance(f, 0);
	assert_int_equal(delivery_outbox_len(f->q->engine), 2);
}

static void backlog_enters_the_outbox_in_order_and_in_part(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t ids[1000];
	struct msgrow row;

	for (unsigned i = 0; i < 1000; i++)
		ids[i] = runtime_fixture_send(f, BOB, "x");
	runtime_fixture_advance(f, 0);
	assert_int_equal(delivery_backlog(f->q->engine, BOB), DELIVERY_BACKLOG);
	assert_int_equal(conversation(f, BOB).n_pending, 1000);
	for (unsigned i = 0; i < 1000; i++) {
		assert_true(msgrow_get(f->q, ids[i], &row));
		assert_int_equal(row.seq, i < DELIVERY_BACKLOG ? i + 1 : 0);
	}
	/* Other conversations do not wait for that backlog. */
	runtime_fixture_send(f, CAROL, "x");
	runtime_fixture_send(f, GROUP, "x");
	runtime_fixture_advance(f, 0);
	assert_int_equal(delivery_outbox_len(f->q->engine), DELIVERY_BACKLOG + 2);
}

static void deletion_applies_to_an_undecryptable_own_copy(void **state)
{
	struct runtime_fixture *f = *state;
	struct input lost = make(f, ME, BOB, CONTENT_TEXT, "lost", NULL);

	deliver_undecryptable(f, lost);
	deliver(f, make(f, ME, BOB, CONTENT_DELETE, "", &lost));
	assert_page(f, "-", .conversation = BOB);
	assert_page(f, "-");
}

static struct input with_file(struct input in, const char *name)
{
	in.content.attachments[in.content.attachments_n++] = (struct attachment){
		.type = bytes_text("text/plain"), .name = bytes_text(name), .key = { 9 }, .len = 5
	};
	return in;
}

static void forwarding_copies_the_edited_text_and_the_files(void **state)
{
	struct runtime_fixture *f = *state;
	struct input in = with_file(make(f, BOB, BOB, CONTENT_TEXT, "old", NULL), "a.txt");
	struct input edit = make(f, BOB, BOB, CONTENT_EDIT, "@0000000000000100", &in);
	struct buf storage = BUF_INIT;
	struct quipu_message *m;
	struct attachment a;

	edit.content.ranges = bytes_of("\1\0\0\0\21", 5);
	deliver(f, with_file(in, "b.txt"));
	deliver(f, edit);
	assert_true(newest(f)->mentions_me);
	assert_int_equal(quipu_forward(f->q, newest(f)->id, CAROL, NULL, NULL), 0);
	deliver(f, make(f, BOB, BOB, CONTENT_DELETE, "", &in));
	assert_false(timeline_get_attachment(f->q, 2, &a, &storage));
	assert_false(timeline_get_attachment(f->q, 5, &a, &storage));
	assert_true(timeline_get_attachment(f->q, 4, &a, &storage));
	assert_true(a.key[0] == 9 && memcmp(a.name.data, "b.txt", 5) == 0);
	assert_int_equal(quipu_get_attachment_message(f->q, 3, &m, NULL), 0);
	assert_true(m->forwarded && m->conversation == CAROL && !m->mentions_me);
	assert_true(m->n_ranges == 1 && m->ranges[0].account == ME);
	assert_string_equal(m->text, "@0000000000000100");
	quipu_free(m);
	buf_release(&storage);
}

static void forwarding_a_rejected_message_to_its_conversation_retries_it(void **state)
{
	struct runtime_fixture *f = *state;
	const struct quipu_range mention = { QUIPU_STYLE_MENTION, 0, 17, ME };
	struct quipu_draft draft = {
		.text = "@0000000000000100", .ranges = &mention, .n_ranges = 1, .ttl_s = 60
	};
	struct quipu_sent sent;

	receive(f, BOB, "a");
	draft.reply_to = newest(f)->id;
	assert_int_equal(quipu_send(f->q, BOB, &draft, &sent, NULL), 0);
	runtime_fixture_settle(f, sent.id, "no-prekeys");
	assert_int_equal(quipu_forward(f->q, sent.id, BOB, NULL, NULL), 0);
	assert_true(newest(f)->id != sent.id && !newest(f)->forwarded);
	assert_true(newest(f)->mentions_me && newest(f)->target.id == draft.reply_to);
	runtime_fixture_settle(f, newest(f)->id, NULL);
	assert_int_not_equal(newest(f)->expires_ms, 0);
	assert_int_equal(quipu_forward(f->q, sent.id, CAROL, NULL, NULL), 0);
	assert_true(newest(f)->forwarded);
}

/* ---- Unreadable messages ----------------------------------------------------------------- */

static void resend_replaces_the_undecryptable_copy_once(void **state)
{
	struct runtime_fixture *f = *state;
	struct input a = make(f, BOB, BOB, CONTENT_TEXT, "a", NULL);
	struct input b = make(f, BOB, BOB, CONTENT_TEXT, "b", NULL);
	struct client_record forged = a.record;

	deliver_undecryptable(f, a);
	deliver_undecryptable(f, b);
	runtime_fixture_deliver(f, runtime_fixture_record(f, BOB, BOB), NULL);
	deliver(f, make(f, BOB, BOB, CONTENT_REACTION, "x", &a));
	deliver(f, make(f, BOB, BOB, CONTENT_DELETE, "", &b));
	forged.form = CLIENT_PLAIN;
	runtime_fixture_deliver(f, forged, NULL);
	assert_page(f, "? - !", 0);
	runtime_fixture_events(&f->main);
	deliver(f, resend_of(f, a));
	deliver(f, resend_of(f, a));
	deliver(f, resend_of(f, b));
	assert_page(f, "a+x - !", 0);
	assert_string_equal(runtime_fixture_events(&f->main), "message a+x\n");
	assert_int_equal(conversation(f, BOB).n_unread, 2);
}

static void resend_cannot_backdate_a_message_in_another_conversation(void **state)
{
	struct runtime_fixture *f = *state;
	struct input planted = make(f, BOB, BOB, CONTENT_TEXT, "late", NULL);

	deliver_undecryptable(f, planted);
	deliver(f, make(f, CAROL, GROUP, CONTENT_TEXT, "early", NULL));
	planted.content.conversation = GROUP;
	deliver(f, resend_of(f, planted));
	assert_page(f, "early late", .conversation = GROUP);
}

static void unencrypted_record_is_dropped_and_does_not_displace_the_original(void **state)
{
	struct runtime_fixture *f = *state;
	struct input a = make(f, BOB, BOB, CONTENT_TEXT, "real", NULL);
	struct client_record forged = a.record;

	forged.form = CLIENT_PLAIN;
	forged.body = bytes_of("forged", 6);
	deliver(f, make(f, BOB, BOB, CONTENT_REACTION, "x", &a));
	runtime_fixture_deliver(f, forged, NULL);
	deliver(f, make(f, ME, BOB, CONTENT_REACTION, "y", &a));
	assert_page(f, "", 0);
	deliver(f, a);
	assert_page(f, "real+y+x", 0);
	assert_int_equal(conversation(f, BOB).n_unread, 1);
}

static void reply_does_not_quote_a_forged_unencrypted_copy(void **state)
{
	struct runtime_fixture *f = *state;
	struct input a = make(f, BOB, BOB, CONTENT_TEXT, "real", NULL);
	struct client_record forged = a.record;

	forged.form = CLIENT_PLAIN;
	forged.body = bytes_of("forged", 6);
	runtime_fixture_deliver(f, forged, NULL);
	deliver(f, make(f, BOB, BOB, CONTENT_REPLY, "yes", &a));
	assert_string_equal(newest(f)->target.excerpt, "");
	deliver(f, a);
	assert_string_equal(newest(f)->target.excerpt, "real");
}

/* A sender that could compute the keys could make two of them collide. */
static void message_keys_differ_between_devices(void **state)
{
	static const char sql[] = "SELECT key FROM messages";
	struct runtime_fixture *f = *state, other;

	runtime_fixture_init(&other, 2);
	deliver(&other, receive(f, BOB, "a"));
	assert_int_not_equal(db_scalar(f->db, sql, ""), db_scalar(other.db, sql, ""));
	runtime_fixture_release(&other);
}

static void damaged_or_swapped_body_is_shown_as_corrupt(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t id;

	receive(f, BOB, "a");
	receive(f, BOB, "b");
	receive(f, BOB, "c");
	receive(f, BOB, "d");
	db_exec(f->db, "UPDATE messages SET body = (SELECT body FROM messages) WHERE inbox = 2",
		"");
	db_exec(f->db, "UPDATE messages SET kind = 99, mid = 'x' WHERE inbox = 3", "");
	db_exec(f->db, "UPDATE messages SET author = 5 WHERE inbox = 4", "");
	id = runtime_fixture_send(f, BOB, "queued");
	runtime_fixture_send(f, BOB, "next");
	db_exec(f->db, "UPDATE messages SET body = x'00' WHERE id = ?", "i", id);
	runtime_fixture_advance(f, 0);
	assert_page(f, "a # # # #/damaged next", 0);
	assert_page(f, "a", .search = "a");
}

static void search_ignores_case_and_sees_only_current_text(void **state)
{
	struct runtime_fixture *f = *state;
	struct input edited = receive(f, BOB, "Привет"), deleted = receive(f, BOB, "привет");

	receive(f, CAROL, "ПРИВЕТ");
	deliver(f, with_file(make(f, BOB, BOB, CONTENT_TEXT, "file", NULL), "Ärger.txt"));
	deliver(f, make(f, BOB, BOB, CONTENT_EDIT, "ÄRGER", &edited));
	deliver(f, make(f, BOB, BOB, CONTENT_DELETE, "", &deleted));
	assert_page(f, "ПРИВЕТ", .search = "привет");
	assert_page(f, "ÄRGER* file", .search = "ärger");
	assert_page(f, "file", .flags = QUIPU_QUERY_ATTACHMENTS);
}

/* ---- Events ------------------------------------------------------------------------------ */

static void every_process_gets_the_events(void **state)
{
	struct runtime_fixture *f = *state;
	struct runtime_process other;
	struct quipu_sent sent;
	struct input in;

	receive(f, BOB, "before");
	runtime_process_open(&other, f, NULL);
	assert_int_equal(
		quipu_send(other.q, BOB, &(struct quipu_draft){ .text = "a" }, &sent, NULL), 0);
	runtime_fixture_settle(f, sent.id, NULL);
	in = receive(f, BOB, "b");
	assert_string_equal(runtime_fixture_events(&other), "message a\nsettled a\nmessage b\n");
	deliver(f, make(f, BOB, BOB, CONTENT_EDIT, "c", &in));
	assert_string_equal(runtime_fixture_events(&other), "message c\nupdated c*\n");
	assert_string_equal(runtime_fixture_events(&other), "");
	runtime_process_close(&other);
}

static void consumer_resumes_after_the_last_message_that_it_took(void **state)
{
	struct runtime_fixture *f = *state;
	struct input lost = make(f, BOB, BOB, CONTENT_TEXT, "resent", NULL);
	struct runtime_process bot;

	receive(f, BOB, "before");
	runtime_process_open(&bot, f, "bot");
	deliver_undecryptable(f, lost);
	assert_string_equal(runtime_fixture_events(&bot), "message ?\n");
	runtime_process_close(&bot);
	deliver(f, resend_of(f, lost));
	receive(f, BOB, "a");
	receive(f, BOB, "b");
	receive(f, BOB, "c");
	runtime_process_open(&bot, f, "bot");
	bot.defer_at = "b";
	assert_string_equal(runtime_fixture_events(&bot), "message resent\nmessage a\n");
	runtime_process_close(&bot);
	runtime_process_open(&bot, f, "bot");
	assert_string_equal(runtime_fixture_events(&bot), "message b\nmessage c\n");
	runtime_process_close(&bot);
}

static void consumer_that_missed_the_placeholder_gets_a_resent_message_once(void **state)
{
	struct runtime_fixture *f = *state;
	struct input lost = make(f, BOB, BOB, CONTENT_TEXT, "resent", NULL);
	struct runtime_process bot;

	runtime_process_open(&bot, f, "bot");
	deliver_undecryptable(f, lost);
	receive(f, BOB, "a");
	deliver(f, resend_of(f, lost));
	assert_string_equal(runtime_fixture_events(&bot), "message a\nmessage resent\n");
	runtime_process_close(&bot);
}

/* ---- Conversations ----------------------------------------------------------------------- */

static void request_ends_with_an_answer_or_a_name(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t from;

	for (from = BOB; from < BOB + 3; from++) {
		struct input in = make(f, from, from, CONTENT_TEXT, "hi", NULL);

		in.record.flags = CLIENT_RECORD_REQUEST;
		deliver(f, in);
		assert_true(newest(f)->request && conversation(f, from).request);
	}
	runtime_fixture_send(f, BOB, "answer");
	receive(f, BOB + 1, "accepted on another device");
	assert_int_equal(quipu_set_contact(f->q, BOB + 2, "named", NULL), 0);
	for (from = BOB; from < BOB + 3; from++)
		assert_false(conversation(f, from).request);
}

static void count_receipt(void *arg, const struct client_entry *e)
{
	unsigned *n = arg;

	assert_true(e->cls != CLASS_RECEIPT || e->to == BOB);
	assert_int_equal(e->ttl, 0); /* a receipt must outlast any absence that a message does */
	*n += e->cls == CLASS_RECEIPT;
}

static unsigned receipts_sent(struct runtime_fixture *f)
{
	struct client_meta meta;
	unsigned n = 0;

	db_store_outbox(f->db, &meta, count_receipt, &n);
	return n;
}

static void receipts_are_batched_and_go_only_to_contacts(void **state)
{
	struct runtime_fixture *f = *state;
	struct runtime_process other;
	unsigned i;

	assert_int_equal(quipu_set_contact(f->q, BOB, "bob", NULL), 0);
	for (i = 0; i < 300; i++) {
		receive(f, BOB, "x");
		receive(f, CAROL, "x");
	}
	runtime_fixture_advance(f, 0);
	assert_int_equal(receipts_sent(f), 0);
	runtime_fixture_go_live(f);
	runtime_fixture_advance(f, 0);
	assert_int_equal(receipts_sent(f), 2);
	runtime_process_open(&other, f, NULL);
	assert_int_equal(quipu_mark_read(other.q, BOB, NULL, 0, true, NULL), 0);
	assert_int_equal(quipu_mark_read(other.q, CAROL, NULL, 0, true, NULL), 0);
	runtime_process_close(&other);
	receive(f, CAROL, "new");
	assert_int_equal(conversation(f, BOB).n_unread, 0);
	assert_int_equal(conversation(f, CAROL).n_unread, 1);
	runtime_fixture_advance(f, 999);
	assert_int_equal(receipts_sent(f), 2);
	runtime_fixture_advance(f, 1);
	assert_int_equal(receipts_sent(f), 4);
	assert_int_equal(account_state_get(f->q->sessions)->entries[0]->table, CRDT_READ);
}

static void only_the_recipient_can_confirm_a_message(void **state)
{
	struct runtime_fixture *f = *state;
	uint8_t plain[17] = { 2 };
	struct content c = { .kind = CONTENT_READ, .messages = bytes_of(plain + 1, 16) };
	struct client_record forged = runtime_fixture_record(f, BOB, BOB);

	runtime_fixture_settle(f, runtime_fixture_send(f, BOB, "x"), NULL);
	memcpy(plain + 1, newest(f)->mid, 16);
	runtime_fixture_deliver(f, runtime_fixture_record(f, CAROL, CAROL), &c);
	forged.cls = CLASS_RECEIPT;
	forged.form = CLIENT_PLAIN;
	forged.body = bytes_of(plain, sizeof plain);
	runtime_fixture_deliver(f, forged, NULL);
	assert_int_equal(newest(f)->delivery, QUIPU_DELIVERY_SENT);
	runtime_fixture_deliver(f, runtime_fixture_record(f, BOB, BOB), &c);
	c.kind = CONTENT_DELIVERED;
	runtime_fixture_deliver(f, runtime_fixture_record(f, BOB, BOB), &c);
	assert_int_equal(newest(f)->delivery, QUIPU_DELIVERY_READ);
}

/* ---- Export and import ------------------------------------------------------------------- */

/* Returns the number of messages that were new. */
static unsigned copy_history(struct runtime_fixture *from, struct runtime_fixture *to)
{
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;
	unsigned n = 0;

	while (timeline_export(from->q, &cursor, 0, &record)) {
		enum timeline_record result = timeline_import(to->q,
							      bytes_of(record.data, record.len));

		assert_int_not_equal(result, TIMELINE_RECORD_INVALID);
		n += result == TIMELINE_RECORD_MESSAGE;
	}
	buf_release(&record);
	return n;
}

static void import_restores_the_final_state_without_new_message_events(void **state)
{
	struct runtime_fixture *f = *state, copy;
	struct input a = receive(f, BOB, "a"), b = receive(f, BOB, "b"), c = receive(f, BOB, "c");
	struct input timed = make(f, BOB, BOB, CONTENT_TEXT, "timed", NULL);
	struct content receipt = { .kind = CONTENT_READ };

	timed.content.timer_s = 60;
	deliver(f, timed);
	deliver(f, make(f, BOB, BOB, CONTENT_EDIT, "timed edit", &timed));
	deliver(f, make(f, BOB, BOB, CONTENT_EDIT, "A", &a));
	deliver(f, make(f, ME, BOB, CONTENT_REACTION, "x", &a));
	deliver(f, make(f, BOB, BOB, CONTENT_DELETE, "", &b));
	runtime_fixture_settle(f, runtime_fixture_send(f, GROUP, "mine"), NULL);
	receipt.messages = bytes_of(newest(f)->mid, 16);
	runtime_fixture_deliver(f, runtime_fixture_record(f, CAROL, CAROL), &receipt);
	runtime_fixture_send(f, BOB, "pending");

	runtime_fixture_init(&copy, 2);
	deliver_undecryptable(&copy, a);
	deliver(&copy, b);
	deliver(&copy, make(f, BOB, BOB, CONTENT_DELETE, "", &c));
	runtime_fixture_events(&copy.main);
	assert_int_equal(copy_history(f, &copy), 3);
	assert_int_equal(copy_history(f, &copy), 0);
	assert_page(&copy, "A*+x - - mine", 0);
	/* The application has been told that this one was undecryptable. */
	assert_string_equal(runtime_fixture_events(&copy.main), "message A*+x\n");
	assert_int_equal(stored_bodies(&copy), 5);
	assert_true(newest(&copy)->delivery == QUIPU_DELIVERY_READ &&
		    newest(&copy)->n_receipts == 1);
	db_exec(copy.db, "UPDATE messages SET body = x'00' WHERE id = ?", "i", newest(&copy)->id);
	assert_int_equal(copy_history(f, &copy), 1);
	assert_page(&copy, "A*+x - - mine", 0);
	assert_int_equal(conversation(&copy, GROUP).n_sent, 1);
	runtime_fixture_release(&copy);
}

/* ---- Cost -------------------------------------------------------------------------------- */

static int count_step(void *arg)
{
	++*(uint64_t *)arg;
	return 0;
}

/* Adds n messages, and n control messages of each kind that refer to one message. */
static void flood(struct runtime_fixture *f, const struct input *target, unsigned n)
{
	quipu_batch_begin(f->q);
	while (n--) {
		struct input in = make(f, CAROL, CAROL, CONTENT_TEXT, "old", NULL);

		in.record.lamport = 1;
		deliver(f, in);
		deliver(f, make(f, BOB, BOB, CONTENT_EDIT, "edit", target));
		deliver(f, make(f, BOB, BOB, CONTENT_REACTION, "x", target));
	}
	assert_int_equal(quipu_batch_end(f->q, NULL), 0);
	runtime_fixture_advance(f, 0);
}

/* Returns the number of SQLite instructions that a round of ordinary work takes. */
static uint64_t measure(struct runtime_fixture *f, const struct input *target)
{
	sqlite3_stmt *s = db_query(f->db, "SELECT 1", "");
	struct quipu_conversations *list;
	uint64_t steps = 0;

	sqlite3_progress_handler(sqlite3_db_handle(s), 1, count_step, &steps);
	runtime_fixture_restart(f, 0);
	flood(f, target, 1);
	runtime_fixture_settle(f, runtime_fixture_send(f, CAROL, "x"), NULL);
	runtime_fixture_page(f->q, (struct quipu_query){ 0 });
	runtime_fixture_page(f->q, (struct quipu_query){ .conversation = BOB });
	runtime_fixture_page(f->q, (struct quipu_query){ .conversation = CAROL });
	assert_int_equal(quipu_get_conversations(f->q, &list, NULL), 0);
	quipu_free(list);
	runtime_fixture_advance(f, 0);
	sqlite3_progress_handler(sqlite3_db_handle(s), 0, NULL, NULL);
	db_done(s);
	return steps;
}

static void cost_does_not_depend_on_the_size_of_the_history(void **state)
{
	struct runtime_fixture *f = *state;
	struct input target;
	uint64_t small;

	f->lamport = 10;
	target = receive(f, BOB, "target");
	flood(f, &target, 100);
	small = measure(f, &target);
	flood(f, &target, 2000);
	assert_in_range(measure(f, &target), 1, small + small / 10);
}

static void receipts_for_a_steady_stream_leave_most_of_the_rate_limit(void **state)
{
	struct runtime_fixture *f = *state;

	assert_int_equal(quipu_set_contact(f->q, BOB, "bob", NULL), 0);
	runtime_fixture_go_live(f);
	for (unsigned seconds = 0; seconds < 500; seconds++) {
		receive(f, BOB, "x");
		runtime_fixture_advance(f, 1000);
	}
	assert_in_range(receipts_sent(f), 150, 160);
}

static void message_causes_its_event_although_the_history_overtakes_it(void **state)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("new") };
	struct runtime_fixture *f = *state, primary;
	struct client_record r = runtime_fixture_record(f, BOB, BOB);
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;

	runtime_fixture_init(&primary, 2);
	runtime_fixture_deliver(&primary, r, &c);
	assert_int_equal(timeline_export(primary.q, &cursor, 0, &record), TIMELINE_RECORD_MESSAGE);
	assert_int_equal(timeline_import(f->q, bytes_of(record.data, record.len)),
			 TIMELINE_RECORD_MESSAGE);
	assert_string_equal(runtime_fixture_events(&f->main), "");
	runtime_fixture_deliver(f, r, &c);
	assert_string_equal(runtime_fixture_events(&f->main), "message new\n");
	runtime_fixture_deliver(f, r, &c);
	assert_string_equal(runtime_fixture_events(&f->main), "");
	buf_release(&record);
	runtime_fixture_release(&primary);
}

static void edit_that_reaches_the_server_too_late_is_rejected(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t id = runtime_fixture_send(f, BOB, "old");
	struct quipu_sent edit;

	runtime_fixture_settle(f, id, NULL);
	assert_int_equal(quipu_edit(f->q, id, &(struct quipu_draft){ .text = "new" }, &edit, NULL),
			 0);
	runtime_fixture_advance(f, 24 * HOUR);
	runtime_fixture_events(&f->main);
	runtime_fixture_settle(f, edit.id, NULL);
	assert_non_null(strstr(runtime_fixture_events(&f->main), "updated old"));
	assert_page(f, "old new/edit-too-late", .flags = QUIPU_QUERY_CONTROL);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(order_is_by_timestamp_and_author_with_pending_last),
		T(pages_cover_every_message_once_in_both_directions),
		T(rejected_message_keeps_its_place),
		T(page_ends_at_its_text_budget),
		T(adjacent_gaps_are_merged),
		T(expired_receipt_joins_gaps_but_starts_none),
		T(control_messages_converge_in_any_order),
		T(own_changes_show_at_once_and_vanish_if_rejected),
		T(only_the_author_edits_within_a_day),
		T(sender_rejects_what_a_recipient_would_drop),
		T(idempotency_key_survives_a_restart),
		T(backlog_enters_the_outbox_in_order_and_in_part),
		T(forwarding_copies_the_edited_text_and_the_files),
		T(forwarding_a_rejected_message_to_its_conversation_retries_it),
		T(resend_replaces_the_undecryptable_copy_once),
		T(resend_cannot_backdate_a_message_in_another_conversation),
		T(unencrypted_record_is_dropped_and_does_not_displace_the_original),
		T(reply_does_not_quote_a_forged_unencrypted_copy),
		T(message_keys_differ_between_devices),
		T(damaged_or_swapped_body_is_shown_as_corrupt),
		T(search_ignores_case_and_sees_only_current_text),
		T(every_process_gets_the_events),
		T(consumer_resumes_after_the_last_message_that_it_took),
		T(consumer_that_missed_the_placeholder_gets_a_resent_message_once),
		T(request_ends_with_an_answer_or_a_name),
		T(receipts_are_batched_and_go_only_to_contacts),
		T(only_the_recipient_can_confirm_a_message),
		T(deletion_applies_to_an_undecryptable_own_copy),
		T(import_restores_the_final_state_without_new_message_events),
		T(cost_does_not_depend_on_the_size_of_the_history),
		T(receipts_for_a_steady_stream_leave_most_of_the_rate_limit),
		T(message_causes_its_event_although_the_history_overtakes_it),
		T(edit_that_reaches_the_server_too_late_is_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
