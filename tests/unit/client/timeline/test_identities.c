/* Tests that the timeline keeps the messages of an account's successive identities apart. */
#include "client/api/modules.h"
#include "client/sessions/removals.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, OLD = 1, NEW = 2 }; /* each identity has one device, with its number */
#define GROUP (1ull << 63 | 7)

static struct runtime_fixture f;

static void pin(uint32_t identity, enum sessions_event_type event)
{
	struct sessions_peer *bob = peers_find_or_add(f.q->sessions, BOB);
	struct devlist list = group_signer_list(identity);

	list.devices[0].device = identity;
	AZ(runtime_enter(f.q, 0, NULL));
	removals_on_list(f.q->sessions, bob, &list);
	peers_set_list(bob, &list);
	timeline_module.on_sessions(f.q, &(struct sessions_event){ .type = event, .account = BOB });
	AZ(runtime_leave(f.q, 0, NULL));
}

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	pin(OLD, SESSIONS_EV_NEW_CONTACT);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static struct client_record post(struct client_record r, const char *text)
{
	runtime_fixture_deliver(
		&f, r, &(struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
	return r;
}

/* Edits the target, or deletes it if the text is empty. target.replayed makes that a resend. */
static void alter(uint32_t identity, struct client_record target, const char *text)
{
	struct client_record r = runtime_fixture_record(&f, BOB, target.group);
	struct content c = { .kind = *text ? CONTENT_EDIT : CONTENT_DELETE,
			     .ref.sender = BOB,
			     .text = bytes_text(text) };

	r.device = identity;
	r.replayed = target.replayed;
	memcpy(c.ref.mid, target.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, r, &c);
}

static bool shows(uint64_t conversation, const char *text)
{
	return strstr(
		runtime_fixture_page(f.q, (struct quipu_query){ .conversation = conversation }),
		text);
}

static void new_identity_alters_only_its_own_messages(void **state)
{
	const uint64_t conversations[] = { BOB, GROUP };

	(void)state;
	for (const uint64_t *c = conversations; c < conversations + 2; c++) {
		struct client_record old = post(runtime_fixture_record(&f, BOB, *c), "genuine");

		pin(NEW, SESSIONS_EV_IDENTITY);
		alter(NEW, old, "forged");
		alter(NEW, old, "");
		old.replayed = true; /* for a placeholder with a false device number */
		alter(OLD, old, "");
		assert_true(shows(*c, "genuine"));
		alter(NEW, post(runtime_fixture_record(&f, BOB, *c), "typo"), "corrected");
		assert_true(shows(*c, "corrected*"));
	}
}

static void group_edit_of_the_former_identity_may_arrive_after_the_change(void **state)
{
	struct client_record old = post(runtime_fixture_record(&f, BOB, GROUP), "typo");

	(void)state;
	pin(NEW, SESSIONS_EV_IDENTITY);
	alter(OLD, old, "corrected");
	assert_true(shows(GROUP, "corrected*"));
}

static void message_that_the_new_identity_has_resent_is_its_own(void **state)
{
	struct client_record r = runtime_fixture_record(&f, BOB, BOB), unreadable = r;

	(void)state;
	unreadable.form = CLIENT_UNREADABLE;
	runtime_fixture_deliver(&f, unreadable, NULL);
	pin(NEW, SESSIONS_EV_IDENTITY);
	alter(NEW, post(r, "typo"), "corrected");
	assert_true(shows(BOB, "corrected*"));
}

static uint64_t notices_after_forgetting(uint32_t next_identity)
{
	AZ(runtime_enter(f.q, 0, NULL));
	peers_forget(f.q->sessions, peers_find(f.q->sessions, BOB));
	AZ(runtime_leave(f.q, 0, NULL));
	pin(next_identity, SESSIONS_EV_NEW_CONTACT);
	return db_scalar(f.db, "SELECT count(*) FROM messages WHERE kind = ?", "u",
			 QUIPU_MESSAGE_IDENTITY_CHANGE);
}

static void flood_of_strangers_does_not_hide_a_change_of_identity(void **state)
{
	struct client_record old = post(runtime_fixture_record(&f, BOB, BOB), "request");

	(void)state;
	assert_int_equal(notices_after_forgetting(OLD), 0);
	assert_int_equal(notices_after_forgetting(NEW), 1);
	alter(NEW, old, "");
	assert_true(shows(BOB, "request"));
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(new_identity_alters_only_its_own_messages),
		T(group_edit_of_the_former_identity_may_arrive_after_the_change),
		T(message_that_the_new_identity_has_resent_is_its_own),
		T(flood_of_strangers_does_not_hide_a_change_of_identity),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
