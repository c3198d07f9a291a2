/* Tests that the timeline keeps the messages of an account's successive identities apart. */
#include "base/proto/message_class.h"
#include "client/api/modules.h"
#include "client/sessions/peers.h"
#include "client/timeline/export.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, OLD = 1, NEW = 2, THIRD = 3 };
#define GROUP (1ull << 63 | 7)

static struct runtime_fixture f, other; /* two devices of one account */

static uint64_t tag_of(uint32_t identity)
{
	const struct devlist list = group_signer_list(identity);

	return sessions_identity_tag(list.fingerprint);
}

static void pin(uint32_t identity, enum sessions_event_type type)
{
	struct sessions_peer *bob = peers_find_or_add(f.q->sessions, BOB);
	const struct sessions_event ev = { .type = type,
					   .account = BOB,
					   .former_identity =
						   sessions_identity_tag(bob->list.fingerprint) };
	const struct devlist list = group_signer_list(identity);

	AZ(runtime_enter(f.q, 0, NULL));
	peers_set_list(bob, &list);
	timeline_module.on_sessions(f.q, &ev);
	AZ(runtime_leave(f.q, 0, NULL));
}

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_fixture_init(&other, 2);
	pin(OLD, SESSIONS_EV_NEW_CONTACT);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	runtime_fixture_release(&other);
	return 0;
}

static struct client_record record_of(uint32_t identity, uint64_t conversation)
{
	struct client_record r = runtime_fixture_record(&f, BOB, conversation);

	r.identity = tag_of(identity);
	return r;
}

static struct client_record post(struct runtime_fixture *to, struct client_record r,
				 const char *text)
{
	runtime_fixture_deliver(
		to, r, &(struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
	return r;
}

/* Edits the target, or deletes it if the text is empty. */
static void alter(struct runtime_fixture *to, uint32_t identity, struct client_record target,
		  const char *text)
{
	struct content c = { .kind = *text ? CONTENT_EDIT : CONTENT_DELETE,
			     .ref.sender = BOB,
			     .text = bytes_text(text) };

	memcpy(c.ref.mid, target.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(to, record_of(identity, target.group), &c);
}

static void add_placeholder(struct runtime_fixture *to, struct client_record r)
{
	r.identity = 0;
	AZ(runtime_enter(to->q, 0, NULL));
	timeline_module.on_sessions(
		to->q, &(struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &r });
	AZ(runtime_leave(to->q, 0, NULL));
}

/* Answers the request for a placeholder, with a deletion answer if the text is empty. The answer
 * claims that `target.identity` wrote it. */
static void resend(struct client_record answer, struct client_record target, const char *text)
{
	struct content original = { .kind = CONTENT_TEXT,
				    .conversation = answer.from == BOB ? f.q->account : BOB,
				    .text = bytes_text(text) };
	struct content c = { .kind = CONTENT_RESEND,
			     .ref.sender = BOB,
			     .identity = target.identity };
	struct buf body = BUF_INIT;

	memcpy(original.mid, target.mid, sizeof target.mid);
	memcpy(c.ref.mid, target.mid, sizeof target.mid);
	if (!*text) {
		original.kind = CONTENT_DELETE;
		original.ref = c.ref;
	}
	AZ(content_encode(&original, &body, NULL));
	c.data = buf_bytes(&body);
	runtime_fixture_deliver(&f, answer, &c);
	buf_release(&body);
}

static void import_history(void)
{
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;

	AZ(runtime_enter(f.q, 0, NULL));
	while (timeline_export(other.q, &cursor, 0, &record))
		AN(timeline_import(f.q, buf_bytes(&record)) != TIMELINE_RECORD_INVALID);
	AZ(runtime_leave(f.q, 0, NULL));
	buf_release(&record);
}

static bool shows(uint64_t conversation, const char *text)
{
	return strstr(
		runtime_fixture_page(f.q, (struct quipu_query){ .conversation = conversation }),
		text);
}

static uint64_t count_notices(void)
{
	return db_scalar(f.db, "SELECT count(*) FROM messages WHERE kind = ?", "i",
			 QUIPU_MESSAGE_IDENTITY_CHANGE);
}

static void new_identity_alters_only_its_own_messages(void **state)
{
	const uint64_t conversations[] = { BOB, GROUP };

	(void)state;
	for (const uint64_t *c = conversations; c < conversations + 2; c++) {
		struct client_record old = post(&f, record_of(OLD, *c), "genuine");

		alter(&f, NEW, old, "forged");
		alter(&f, NEW, old, "");
		assert_true(shows(*c, "genuine"));
		alter(&f, NEW, post(&f, record_of(NEW, *c), "typo"), "corrected");
		assert_true(shows(*c, "corrected*"));
	}
}

static void group_edit_of_the_former_identity_may_arrive_after_the_change(void **state)
{
	struct client_record old = post(&f, record_of(OLD, GROUP), "typo");

	(void)state;
	pin(NEW, SESSIONS_EV_IDENTITY);
	alter(&f, OLD, old, "corrected");
	assert_true(shows(GROUP, "corrected*"));
}

static void imported_message_is_protected_in_any_order(void **state)
{
	struct client_record old = post(&other, record_of(OLD, BOB), "typo");

	(void)state;
	alter(&other, OLD, old, "genuine");
	pin(NEW, SESSIONS_EV_IDENTITY);
	for (unsigned i = 0; i < 2; i++) {
		for (unsigned n = 0; n < 40; n++) /* more than a message keeps */
			alter(&f, NEW, old, "forged");
		alter(&f, NEW, old, "");
		import_history();
		assert_true(shows(BOB, "genuine*"));
	}
}

static void resent_message_belongs_to_the_identity_that_resent_it(void **state)
{
	struct client_record r = record_of(THIRD, BOB);

	(void)state;
	add_placeholder(&f, r);
	resend(record_of(NEW, BOB), r, "typo");
	alter(&f, NEW, r, "corrected");
	alter(&f, THIRD, r, "forged");
	assert_true(shows(BOB, "corrected*"));
}

static uint64_t shown_deleted_by(const struct client_record *r)
{
	struct quipu_message *m;
	struct msgrow row;
	uint64_t account;

	assert_true(msgrow_find(f.q, BOB, r->mid, &row));
	AZ(quipu_get_message(f.q, row.id, &m, NULL));
	account = m->deleted_by;
	quipu_free(m);
	return account;
}

static void deletion_answer_erases_no_copy_of_the_message(void **state)
{
	struct client_record kept = post(&f, record_of(OLD, BOB), "genuine");
	struct client_record lost = post(&other, record_of(OLD, BOB), "elsewhere");
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;
	unsigned exported = 0;

	(void)state;
	add_placeholder(&f, lost);
	resend(record_of(OLD, BOB), kept, "");
	resend(record_of(OLD, BOB), lost, "");
	assert_true(shows(BOB, "genuine"));
	assert_int_equal(shown_deleted_by(&lost), BOB);
	while (timeline_export(f.q, &cursor, 0, &record) == TIMELINE_RECORD_MESSAGE)
		exported++;
	buf_release(&record);
	assert_int_equal(exported, 1);
	import_history();
	assert_true(shows(BOB, "elsewhere"));
	assert_int_equal(shown_deleted_by(&lost), 0);
}

/* The class of an undecryptable record is the server's claim. */
static void deletion_answer_does_not_take_the_place_of_a_control_message(void **state)
{
	struct client_record lost = post(&other, record_of(OLD, BOB), "elsewhere");

	(void)state;
	lost.cls = CLASS_CONTROL;
	add_placeholder(&f, lost);
	resend(record_of(OLD, BOB), lost, "");
	import_history();
	assert_true(shows(BOB, "elsewhere"));
}

static void own_device_resends_a_message_with_its_identity(void **state)
{
	struct client_record r = record_of(OLD, BOB);

	(void)state;
	add_placeholder(&f, r);
	resend(runtime_fixture_record(&f, f.q->account, f.q->account), r, "typo");
	alter(&f, OLD, r, "corrected");
	alter(&f, NEW, r, "forged");
	assert_true(shows(BOB, "corrected*"));
}

/* The other device has only placeholders, and so cannot tell who may delete them. */
static void false_deletion_does_not_spread_by_export(void **state)
{
	struct client_record kept = post(&f, record_of(OLD, BOB), "genuine");
	struct client_record regretted = post(&f, record_of(OLD, BOB), "regretted");

	(void)state;
	add_placeholder(&other, kept);
	add_placeholder(&other, regretted);
	alter(&other, NEW, kept, "");
	alter(&other, OLD, regretted, "");
	import_history();
	assert_true(shows(BOB, "genuine") && !shows(BOB, "regretted"));
}

static void one_notice_follows_the_imported_messages_of_each_former_identity(void **state)
{
	uint64_t lamports[3];

	(void)state;
	post(&f, record_of(OLD, BOB), "first");
	pin(THIRD, SESSIONS_EV_IDENTITY);
	for (uint32_t identity = OLD; identity <= THIRD; identity++) {
		post(&other, record_of(identity, BOB), "one");
		lamports[identity - OLD] = post(&other, record_of(identity, BOB), "two").lamport;
	}
	import_history();
	assert_int_equal(count_notices(), 2);
	for (unsigned i = 0; i < 2; i++)
		assert_true(db_scalar(f.db, "SELECT 1 FROM messages WHERE kind = ? AND lamport = ?",
				      "ii", QUIPU_MESSAGE_IDENTITY_CHANGE, lamports[i]));
}

static uint64_t notices_after_forgetting(uint32_t next_identity)
{
	AZ(runtime_enter(f.q, 0, NULL));
	peers_forget(f.q->sessions, peers_find(f.q->sessions, BOB));
	AZ(runtime_leave(f.q, 0, NULL));
	pin(next_identity, SESSIONS_EV_NEW_CONTACT);
	return count_notices();
}

static void flood_of_strangers_does_not_hide_a_change_of_identity(void **state)
{
	(void)state;
	post(&f, record_of(OLD, BOB), "request");
	assert_int_equal(notices_after_forgetting(OLD), 0);
	assert_int_equal(notices_after_forgetting(NEW), 1);
}

static void deleted_chat_still_shows_a_change_of_identity(void **state)
{
	(void)state;
	post(&f, record_of(OLD, BOB), "hello");
	runtime_fixture_settle(&f, runtime_fixture_send(&f, BOB, "hi"), NULL);
	assert_int_equal(quipu_delete_conversation(f.q, BOB, NULL), 0);
	f.clock_error_ms = -3600000;
	pin(NEW, SESSIONS_EV_IDENTITY);
	runtime_fixture_advance(&f, 10);
	assert_int_equal(db_scalar(f.db,
				   "SELECT count(*) FROM messages WHERE kind = ? AND lane = ?",
				   "ii", QUIPU_MESSAGE_IDENTITY_CHANGE, LANE_VISIBLE),
			 1);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(new_identity_alters_only_its_own_messages),
		T(group_edit_of_the_former_identity_may_arrive_after_the_change),
		T(imported_message_is_protected_in_any_order),
		T(resent_message_belongs_to_the_identity_that_resent_it),
		T(deletion_answer_erases_no_copy_of_the_message),
		T(deletion_answer_does_not_take_the_place_of_a_control_message),
		T(own_device_resends_a_message_with_its_identity),
		T(false_deletion_does_not_spread_by_export),
		T(one_notice_follows_the_imported_messages_of_each_former_identity),
		T(flood_of_strangers_does_not_hide_a_change_of_identity),
		T(deleted_chat_still_shows_a_change_of_identity),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
