/* Tests polls, locations and contact cards. test_attachments.c covers view-once messages. */
#include "client/quipu_identity.h"
#include "client/quipu_kinds.h"
#include "client/timeline/export.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, CAROL = 0x300, MALLORY = 0x400 };
#define GROUP (1ull << 63 | 7)

static struct runtime_fixture f;
static struct quipu_page *page;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	quipu_free(page);
	page = NULL;
	runtime_fixture_release(&f);
	return 0;
}

/* A record with its content, which can arrive at any time and on any device. */
struct sent {
	struct client_record record;
	struct content content;
};

static struct sent deliver(struct sent s)
{
	runtime_fixture_deliver(&f, s.record, &s.content);
	return s;
}

static struct sent new_poll(uint32_t flags)
{
	return (struct sent){ runtime_fixture_record(&f, BOB, GROUP),
			      { .kind = CONTENT_POLL,
				.text = bytes_text("Lunch?"),
				.options = bytes_text("Pizza\nSoup\nSalad\n"),
				.flags = flags } };
}

static struct sent control(const struct sent *poll, uint64_t from, enum content_kind kind,
			   uint32_t choices)
{
	struct sent s = { runtime_fixture_record(&f, from, GROUP),
			  { .kind = kind, .ref.sender = poll->record.from, .choices = choices } };

	memcpy(s.content.ref.mid, poll->record.mid, sizeof s.content.ref.mid);
	return s;
}

#define vote(poll, from, choices) control(poll, from, CONTENT_VOTE, choices)
#define closing(poll, from) control(poll, from, CONTENT_POLL_CLOSE, 0)

static const struct quipu_message *last(uint64_t conversation)
{
	quipu_free(page);
	AZ(quipu_get_messages(f.q, &(struct quipu_query){ .conversation = conversation }, &page,
			      NULL));
	assert_true(page->n);
	return &page->items[page->n - 1];
}

/* Lists the initials of each option's voters, as in "bc||m", and adds "." if the poll is closed. */
static const char *tally(uint64_t conversation)
{
	const struct quipu_tally *t = last(conversation)->poll;
	static char text[64];
	char *p = text;

	assert_non_null(t);
	for (size_t i = 0; i < t->n_options; i++) {
		for (size_t k = 0; k < t->options[i].n_voters; k++)
			*p++ = "?ibcm"[t->options[i].voters[k] >> 8];
		*p++ = '|';
	}
	snprintf(p - 1, 2, "%s", t->closed ? "." : "");
	return text;
}

static void every_order_of_arrival_gives_the_same_tally(void **state)
{
	enum { N = 8, ROUNDS = 100 };

	(void)state;
	for (int round = 0; round < ROUNDS; round++) {
		struct sent poll = new_poll(0), all[N] = { poll };

		all[1] = vote(&poll, CAROL, 1);
		all[2] = vote(&poll, MALLORY, 4);
		all[3] = vote(&poll, CAROL, 2);
		all[4] = vote(&poll, MALLORY, 0);
		all[5] = closing(&poll, BOB);
		all[6] = vote(&poll, CAROL, 4);
		all[7] = closing(&poll, BOB);
		for (size_t left = N; left; left--) {
			size_t i = rand_below(&f.rand, left);

			deliver(deliver(all[i]));
			all[i] = all[left - 1];
		}
		assert_string_equal(tally(GROUP), "|c|.");
	}
}

/* Adds a field of 2,000 bytes that no version knows. */
static void deliver_padded(struct sent s)
{
	struct buf b = BUF_INIT;

	s.content.conversation = GROUP;
	memcpy(s.content.mid, s.record.mid, sizeof s.content.mid);
	AZ(content_encode(&s.content, &b, NULL));
	b.data[0]++; /* the number of entries of the CBOR map */
	buf_put(&b, "\x18\xc8\x59\x07\xd0", 5);
	memset(buf_extend(&b, 2000), 0, 2000);
	s.record.cls = CLASS_CONTROL;
	runtime_fixture_deliver_encoded(&f, s.record, buf_bytes(&b));
	buf_release(&b);
}

static void forged_votes_and_closings_have_no_effect(void **state)
{
	struct sent poll = new_poll(0), forged;

	(void)state;
	poll.record.identity = 1;
	deliver(poll);
	deliver(vote(&poll, CAROL, 1));
	deliver(vote(&poll, CAROL, 8)); /* no such option */
	deliver(vote(&poll, CAROL, 6)); /* two options */
	deliver(closing(&poll, MALLORY));
	forged = vote(&poll, MALLORY, 2); /* outside the group, which only its content names */
	forged.record.group = 0;
	forged.content.conversation = GROUP;
	deliver(forged);
	forged = vote(&poll, MALLORY, 2);
	forged.record.group = GROUP + 1;
	deliver(forged);
	forged = closing(&poll, BOB); /* by the next owner of the author's number */
	forged.record.identity = 2;
	deliver(forged);
	deliver_padded(vote(&poll, CAROL, 2));
	assert_string_equal(tally(GROUP), "c||");
}

static void a_flood_after_the_closing_changes_nothing(void **state)
{
	struct sent poll = deliver(new_poll(CONTENT_MULTIPLE));

	(void)state;
	deliver(vote(&poll, CAROL, 5));
	deliver(closing(&poll, BOB));
	deliver(vote(&poll, MALLORY, 2));
	for (int i = 0; i < 50; i++) {
		deliver(vote(&poll, CAROL, 2));
		deliver(closing(&poll, BOB));
	}
	assert_string_equal(tally(GROUP), "c||c.");
	assert_in_range(db_scalar(f.db, "SELECT count(*) FROM messages", ""), 1, 2 + 2 * 33);
}

static void a_late_vote_with_an_early_timestamp_does_not_count(void **state)
{
	struct sent poll = deliver(new_poll(0));
	struct sent racing = vote(&poll, CAROL, 1), late = vote(&poll, CAROL, 2);
	uint64_t closed_ms = deliver(closing(&poll, BOB)).record.time_ms;

	(void)state;
	racing.record.time_ms = closed_ms + 1000;
	late.record.time_ms = closed_ms + 60000;
	deliver(racing);
	deliver(late);
	assert_string_equal(tally(GROUP), "c||.");
}

static uint64_t send_poll(void)
{
	struct quipu_sent sent;

	AZ(quipu_send_poll(f.q, BOB, &(struct quipu_draft){ .text = "Lunch?" },
			   (const char *[]){ "Pizza", "Soup" }, 2, false, &sent, NULL));
	return sent.id;
}

static void own_votes_count_unless_they_are_rejected_or_late(void **state)
{
	struct sent poll = new_poll(0), end;
	struct quipu_sent sent;
	uint64_t id;

	(void)state;
	poll.record.group = 0;
	deliver(poll);
	id = last(BOB)->id;
	assert_int_equal(quipu_vote(f.q, id, 3, NULL, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_vote(f.q, id, 8, NULL, NULL), QUIPU_ERR_INVALID);
	assert_int_equal(quipu_close_poll(f.q, id, NULL, NULL), QUIPU_ERR_DENIED);
	assert_int_equal(quipu_forward(f.q, id, CAROL, NULL, NULL), QUIPU_ERR_DENIED);
	AZ(quipu_vote(f.q, id, 1, &sent, NULL));
	runtime_fixture_settle(&f, sent.id, NULL);
	AZ(quipu_vote(f.q, id, 2, &sent, NULL));
	assert_string_equal(tally(BOB), "|i|");
	runtime_fixture_settle(&f, sent.id, "refused");
	assert_string_equal(tally(BOB), "i||");
	AZ(quipu_vote(f.q, id, 4, &sent, NULL));
	end = closing(&poll, BOB);
	end.record.group = 0;
	runtime_fixture_settle(&f, sent.id, NULL);
	assert_string_equal(tally(BOB), "||i");
	deliver(end);
	assert_string_equal(tally(BOB), "i||.");
	assert_int_equal(quipu_vote(f.q, id, 2, NULL, NULL), QUIPU_ERR_DENIED);
}

static void a_poll_needs_valid_options_and_can_be_retried(void **state)
{
	const struct quipu_draft draft = { .text = "?" };
	uint64_t id = send_poll();

	(void)state;
	assert_int_equal(
		quipu_send_poll(f.q, BOB, &draft, (const char *[]){ "a" }, 1, false, NULL, NULL),
		QUIPU_ERR_INVALID);
	assert_int_equal(quipu_send_poll(f.q, BOB, &draft, (const char *[]){ "a", "" }, 2, false,
					 NULL, NULL),
			 QUIPU_ERR_INVALID);
	assert_int_equal(quipu_send_poll(f.q, BOB, &draft, (const char *[]){ "a", "b\nc" }, 2,
					 false, NULL, NULL),
			 QUIPU_ERR_INVALID);
	runtime_fixture_settle(&f, id, "refused");
	AZ(quipu_forward(f.q, id, BOB, NULL, NULL));
	assert_int_not_equal(last(BOB)->id, id);
	assert_string_equal(last(BOB)->poll->options[1].text, "Soup");
}

static void the_tally_survives_an_export_and_goes_with_its_poll(void **state)
{
	struct sent poll = deliver(new_poll(0));
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;
	struct runtime_fixture other;
	struct quipu *own = f.q;

	(void)state;
	deliver(vote(&poll, CAROL, 2));
	deliver(closing(&poll, BOB));
	deliver(vote(&poll, MALLORY, 1));
	for (int i = 0; i < 40; i++)
		deliver(vote(&poll, CAROL, 4));
	runtime_fixture_init(&other, 2);
	AZ(runtime_enter(other.q, 0, NULL));
	while (timeline_export(own, &cursor, 0, &record))
		timeline_import(other.q, buf_bytes(&record));
	AZ(runtime_leave(other.q, 0, NULL));
	f.q = other.q;
	assert_string_equal(tally(GROUP), "|c|.");
	assert_string_equal(
		runtime_fixture_page(f.q, (struct quipu_query){ .search = "SALAD lunch" }),
		"Lunch?");
	f.q = own;
	buf_release(&record);
	runtime_fixture_release(&other);
	deliver(control(&poll, BOB, CONTENT_DELETE, 0));
	assert_null(last(GROUP)->poll);
	assert_int_equal(db_scalar(f.db, "SELECT count(*) FROM messages WHERE length(body)", ""),
			 1);
}

static void a_location_can_be_a_reply_and_be_forwarded(void **state)
{
	const struct quipu_draft draft = { .text = "*Opera*",
					   .reply_to = send_poll(),
					   .flags = QUIPU_SEND_MARKUP };
	const struct quipu_message *m;
	struct quipu_sent sent;

	(void)state;
	assert_int_equal(quipu_send_location(f.q, BOB, &draft,
					     &(struct quipu_location){ 90.1, 0, 0 }, NULL, NULL),
			 QUIPU_ERR_INVALID);
	assert_int_equal(quipu_send_location(f.q, BOB, &draft,
					     &(struct quipu_location){ 0, __builtin_nan(""), 0 },
					     NULL, NULL),
			 QUIPU_ERR_INVALID);
	AZ(quipu_send_location(f.q, BOB, &draft,
			       &(struct quipu_location){ -33.8567844, 151.2152967, 12 }, &sent,
			       NULL));
	assert_string_equal(last(BOB)->target.excerpt, "Lunch?");
	AZ(quipu_forward(f.q, sent.id, CAROL, NULL, NULL));
	m = last(CAROL);
	assert_true(m->forwarded && !m->target.author && m->location->accuracy_m == 12);
	assert_true(m->location->latitude == -33.8567844 && m->location->longitude == 151.2152967);
	assert_string_equal(m->text, "*Opera*");
}

static void a_card_binds_no_name_or_number(void **state)
{
	struct content card = { .kind = CONTENT_CARD,
				.text = bytes_text("Bank"),
				.phone = 12025550123 };
	char number[QUIPU_NUMBER_SIZE];
	uint64_t id;

	(void)state;
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, MALLORY, MALLORY), &card);
	runtime_fixture_advance(&f, 10);
	assert_string_equal(last(MALLORY)->card->number, "+12025550123");
	assert_false(quipu_get_number(f.q, MALLORY, number));
	assert_int_equal(quipu_resolve(f.q, "Bank", &id, NULL), QUIPU_ERR_NOT_FOUND);
	assert_int_equal(quipu_resolve(f.q, "+12025550123", &id, NULL), QUIPU_ERR_NOT_FOUND);
	assert_string_equal(runtime_fixture_page(f.q, (struct quipu_query){ .search = "5550123" }),
			    "Bank");
	assert_int_equal(quipu_send_card(f.q, BOB, &(struct quipu_draft){ .text = "Bank" }, "bank",
					 NULL, NULL),
			 QUIPU_ERR_INVALID);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(every_order_of_arrival_gives_the_same_tally),
		TEST(forged_votes_and_closings_have_no_effect),
		TEST(a_flood_after_the_closing_changes_nothing),
		TEST(a_late_vote_with_an_early_timestamp_does_not_count),
		TEST(own_votes_count_unless_they_are_rejected_or_late),
		TEST(a_poll_needs_valid_options_and_can_be_retried),
		TEST(the_tally_survives_an_export_and_goes_with_its_poll),
		TEST(a_location_can_be_a_reply_and_be_forwarded),
		TEST(a_card_binds_no_name_or_number),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
