/* Tests group messages between complete clients through a mock server
 * (tests/lib/sessions_fixture.h): the devices that can read them, and lost sender keys. */
#include "client/sessions/manager_impl.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 1);
	fixture_advance_ms(f, 1000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

/* All members decrypt the same ciphertext. A removed member does not get the rotated keys. */
static void removed_member_cannot_read_or_send(void **state)
{
	struct sessions_fixture *f = *state;
	unsigned rejected_sends;

	fixture_create_group(f, 0, 6);
	fixture_send_group_text(f, 0, f->group, "the first secret");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[1]), "the first secret\n");
	assert_string_equal(received_text(&f->devices[2]), "the first secret\n");
	fixture_send_group_text(f, 2, f->group, "the second secret");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[0]), "the second secret\n");

	/* An offline member misses the removal and queues a message in the old group epoch. */
	f->devices[1].offline = true;
	fixture_change_group(f, 0, f->group, GROUPCHANGE_REMOVE, 4);
	fixture_run(f);
	rejected_sends = f->rejected_sends;
	fixture_send_group_text(f, 1, f->group, "the third secret");
	f->devices[1].offline = false;
	fixture_advance_ms(f, 120000);
	assert_true(f->rejected_sends <= rejected_sends + 1);
	fixture_send_group_text(f, 0, f->group, "the fourth secret");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[0]), "the second secret\nthe third secret\n");
	assert_non_null(strstr(received_text(&f->devices[1]), "the fourth secret\n"));
	assert_string_equal(received_text(&f->devices[2]), "the first secret\n");
	assert_null(memmem(f->traffic.data, f->traffic.len, "secret", 6));
	fixture_send_group_text(f, 2, f->group, "let me in");
	fixture_run(f);
	assert_int_equal(f->devices[2].rejected, 1);
	assert_string_equal(f->devices[2].problem, "not-member");
	assert_int_equal(f->devices[0].alarms + f->devices[1].alarms + f->devices[2].alarms, 0);
}

/* The messages before the response are reported, so that the timeline requests them. */
static void lost_sender_key_is_requested_again(void **state)
{
	struct sessions_fixture *f = *state;

	f->drop_sender_keys = 2;
	fixture_create_group(f, 0, 6);
	fixture_send_group_text(f, 0, f->group, "one");
	fixture_run(f);
	fixture_advance_ms(f, 20000);
	assert_int_equal(f->devices[1].unreadable, 1);
	fixture_send_group_text(f, 0, f->group, "two");
	fixture_run(f);
	assert_non_null(strstr(received_text(&f->devices[1]), "two\n"));
	assert_non_null(strstr(received_text(&f->devices[2]), "two\n"));
	assert_null(strstr(received_text(&f->devices[1]), "one"));
}

/* A full mailbox receives a pointer to the group message, and the client fetches the body. */
static void group_message_is_fetched_when_the_mailbox_is_full(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *bob = &f->devices[1];

	fixture_create_group(f, 0, 2);
	fixture_send_group_text(f, 0, f->group, "one");
	fixture_run(f);
	bob->offline = true;
	fixture_run(f);
	f->full_mailbox_account = bob->account;
	fixture_send_group_text(f, 0, f->group, "two");
	fixture_send_group_text(f, 0, f->group, "three");
	fixture_run(f);
	f->full_mailbox_account = 0;
	fixture_send_group_text(f, 0, f->group, "four");
	fixture_run(f);
	bob->offline = false;
	fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(bob), "one\ntwo\nthree\nfour\n");
	assert_int_equal(bob->unreadable, 0);
}

static void corrupt_sender_key_is_requested_again_immediately(void **state)
{
	struct sessions_fixture *f = *state;

	f->corrupt_sender_keys = 1;
	fixture_create_group(f, 0, 2);
	fixture_send_group_text(f, 0, f->group, "one");
	fixture_advance_ms(f, 1000);
	assert_int_equal(f->devices[1].unreadable, 1);
	fixture_send_group_text(f, 0, f->group, "two");
	fixture_run(f);
	assert_non_null(strstr(received_text(&f->devices[1]), "two\n"));
}

/* Each device receives the messages of all others, including those of its own account. A device
 * that is removed from its account's list cannot read later messages. */
static void group_messages_reach_exactly_the_listed_devices(void **state)
{
	static const char *const texts[] = { "a\n", "b\n", "c\n", "d\n" };
	struct sessions_fixture *f = *state;
	unsigned i, k;

	fixture_link_device(f, 2, 0);
	fixture_link_device(f, 3, 1);
	fixture_create_group(f, 0, 2);
	fixture_run(f);
	for (i = 0; i < 4; i++) {
		fixture_send_group_text(f, i, f->group, (const char[]){ texts[i][0], 0 });
		fixture_advance_ms(f, 1000);
	}
	for (i = 0; i < 4; i++)
		for (k = 0; k < 4; k++)
			assert_int_equal(!strstr(received_text(&f->devices[i]), texts[k]), i == k);
	assert_int_equal(sessions_remove_device(f->devices[0].sessions, 2, NULL), 0);
	fixture_advance_ms(f, 1000);
	fixture_send_group_text(f, 1, f->group, "secret");
	fixture_send_group_text(f, 3, f->group, "secret");
	fixture_send_group_text(f, 0, f->group, "secret");
	fixture_advance_ms(f, 60000);
	assert_non_null(strstr(received_text(&f->devices[0]), "secret\nsecret\n"));
	assert_null(strstr(received_text(&f->devices[2]), "secret"));
	for (i = 0; i < 4; i++)
		assert_int_equal(f->devices[i].alarms + f->devices[i].rejected, 0);
}

/* The server adds a member with a change that it signs with its own key. */
static void member_added_by_the_server_is_rejected(void **state)
{
	struct sessions_fixture *f = *state;
	struct groupchange c;
	struct buf b = BUF_INIT;

	fixture_create_group(f, 0, 2);
	fixture_run(f);
	assert_int_equal(sessions_group_state(f->devices[1].sessions, f->group)->n, 2);
	groupstate_init_change(&f->group_state, &c, GROUPCHANGE_ADD, f->devices[0].account, 1);
	c.n = 1;
	c.targets[0] = f->devices[2].account;
	group_signer_sign(&c, NULL);
	f->group_state.identities[0] = group_identity_of(&c.list);
	groupchange_encode(&b, &c);
	assert_int_equal(groupstate_apply(&f->group_state, &c), GROUP_ACCEPTED);
	buf_lv(&f->changes, b.data, b.len);
	buf_release(&b);
	fixture_send_group_text(f, 1, f->group, "for two");
	fixture_advance_ms(f, 1000);
	assert_int_equal(sessions_group_state(f->devices[1].sessions, f->group)->n, 2);
	assert_int_equal(f->devices[1].rejected, 1);
	assert_int_equal(f->devices[1].alarms, 1);
	assert_string_equal(received_text(&f->devices[2]), "");
}

/* The device that created the group has been removed. A member that joins later can still verify
 * the group's history. */
static void new_member_accepts_old_changes_of_a_removed_device(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_link_device(f, 2, 0);
	fixture_create_group(f, 2, 1u << 1);
	fixture_run(f);
	assert_int_equal(sessions_group_state(f->devices[1].sessions, f->group)->n, 2);
	assert_int_equal(sessions_remove_device(f->devices[0].sessions, 2, NULL), 0);
	f->devices[2].offline = true;
	fixture_advance_ms(f, 1000);
	fixture_change_group(f, 1, f->group, GROUPCHANGE_ADD, 1u << 3);
	fixture_advance_ms(f, 60000);
	assert_int_equal(f->devices[3].alarms, 0);
	assert_non_null(sessions_group_state(f->devices[3].sessions, f->group));
	fixture_send_group_text(f, 3, f->group, "here I am");
	fixture_advance_ms(f, 1000);
	assert_string_equal(received_text(&f->devices[0]), "here I am\n");
	assert_string_equal(received_text(&f->devices[1]), "here I am\n");
	assert_string_equal(received_text(&f->devices[2]), "");
}

static void group_created_by_a_deleted_account_can_be_joined(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_create_group(f, 0, 1u << 1);
	fixture_run(f);
	f->devices[0].offline = true;
	fixture_erase_lists(f, 0);
	fixture_change_group(f, 1, f->group, GROUPCHANGE_ADD, 1u << 3);
	fixture_advance_ms(f, 60000);
	fixture_send_group_text(f, 3, f->group, "here I am");
	fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(&f->devices[1]), "here I am\n");
	assert_int_equal(f->devices[3].alarms, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(removed_member_cannot_read_or_send),
		T(lost_sender_key_is_requested_again),
		T(group_message_is_fetched_when_the_mailbox_is_full),
		T(corrupt_sender_key_is_requested_again_immediately),
		T(group_messages_reach_exactly_the_listed_devices),
		T(member_added_by_the_server_is_rejected),
		T(new_member_accepts_old_changes_of_a_removed_device),
		T(group_created_by_a_deleted_account_can_be_joined),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
