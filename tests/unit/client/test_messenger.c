/* Phones that talk through a server which must not understand them: first contact,
 * crashes, lists that change, identities that change, what could not be read. */
#include "tests/lib/messenger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static int setup(void **state)
{
	struct phones *w = calloc(1, sizeof *w);

	phones_init(w, 4, 1);
	phones_pass(w, 1000);
	*state = w;
	return 0;
}

static int teardown(void **state)
{
	phones_release(*state);
	free(*state);
	return 0;
}

static void the_first_message_arrives_and_the_server_cannot_read_it(void **state)
{
	struct phones *w = *state;

	assert_true(messenger_ready(w->phone[0].crypt) && messenger_ready(w->phone[1].crypt));
	phone_say(w, 0, 1, "the first secret");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[1]), "the first secret\n");
	phone_say(w, 1, 0, "the second secret");
	phone_say(w, 1, 0, "the third secret");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[0]), "the second secret\nthe third secret\n");
	assert_null(memmem(w->seen.data, w->seen.len, "secret", 6));
	assert_int_equal(w->phone[0].alarms + w->phone[1].alarms, 0);
	assert_int_equal(w->takes, 1);
	assert_int_equal(client_outbox_len(w->phone[0].client), 0);
}

/* Published keys are enough: nobody has to be there. */
static void a_message_waits_for_somebody_who_is_away(void **state)
{
	struct phones *w = *state;

	w->phone[1].offline = true;
	phones_run(w);
	phone_say(w, 0, 1, "good morning");
	phones_run(w);
	assert_int_equal(client_outbox_len(w->phone[0].client), 0);
	w->phone[1].offline = false;
	phones_pass(w, 120000);
	assert_string_equal(phone_log(&w->phone[1]), "good morning\n");
}

/* Power goes wherever it likes, acks get lost: each message is read once, and no ratchet
 * ever encrypts two things with one key (the receiver would see a repeated one). */
static void crashes_lose_and_double_nothing(void **state)
{
	struct phones *w = *state;
	struct rand dice;
	char line[32];
	unsigned i;

	rand_seeded(&dice, 5);
	for (i = 0; i < 60; i++) {
		unsigned who = (unsigned)rand_below(&dice, 2);

		snprintf(line, sizeof line, "line %u", i);
		phone_say(w, 0, 1, line);
		/* What the user typed is durable before he is told so. */
		assert_int_equal(w->phone[0].mem.store.ops->sync(&w->phone[0].mem.store, NULL), 0);
		w->lose_acks = (unsigned)rand_below(&dice, 3);
		if (rand_below(&dice, 2))
			phones_run(w);
		phone_crash(w, who, (size_t)rand_below(&dice, 6));
		phones_pass(w, 1000);
	}
	w->lose_acks = 0;
	phones_pass(w, 100000);
	phones_pass(w, 100000);
	/* A record that was shown but not stored when the power went is shown again. */
	assert_int_equal(client_outbox_len(w->phone[0].client), 0);
	for (i = 0; i < 60; i++) {
		snprintf(line, sizeof line, "line %u\n", i);
		assert_non_null(strstr(phone_log(&w->phone[1]), line));
	}
	assert_null(strchr(phone_log(&w->phone[1]), '?'));
	assert_int_equal(w->phone[1].unreadable + w->phone[0].alarms + w->phone[1].alarms, 0);
}

/* The account has a new owner, with another device. */
static void begin_anew(struct phones *w, unsigned i)
{
	struct phone *p = &w->phone[i];

	client_free(p->client);
	messenger_free(p->crypt);
	store_mem_release(&p->mem);
	store_mem_init(&p->mem);
	memset(&w->shelf[i], 0, sizeof w->shelf[i]);
	p->device++; /* no number is given twice */
	phone_open(w, i);
}

/* Somebody registers anew: a banner, and after a comparison nothing goes out unasked. */
static void a_new_identity_is_never_silent(void **state)
{
	struct phones *w = *state;
	struct phone *bob = &w->phone[1];

	phone_say(w, 0, 1, "one");
	phones_run(w);
	assert_int_equal(messenger_accept_identity(w->phone[0].crypt, bob->account, true, NULL), 0);
	begin_anew(w, 1);
	phones_pass(w, 1000);
	messenger_lookup(w->phone[0].crypt, bob->account);
	phones_run(w);
	assert_int_equal(w->phone[0].identity, 1);
	phone_say(w, 0, 1, "two");
	phones_run(w);
	assert_int_equal(w->phone[0].refused, 1);
	assert_string_equal(w->phone[0].problem, "identity-changed");
	assert_int_equal(messenger_accept_identity(w->phone[0].crypt, bob->account, false, NULL),
			 0);
	phone_say(w, 0, 1, "three");
	phones_run(w);
	assert_string_equal(phone_log(bob), "one\n?\nthree\n"); /* not written for this device */
}

/* A session that is lost on one side: the message is asked for, comes again, and says
 * which one it is. */
static void what_cannot_be_read_comes_again(void **state)
{
	struct phones *w = *state;
	struct client_row gone = { .table = 4, .id = w->phone[0].account, .sub = 1 };
	struct phone *bob = &w->phone[1];

	phone_say(w, 0, 1, "one");
	phones_run(w);
	phone_say(w, 1, 0, "answer");
	phones_run(w);
	phone_say(w, 0, 1, "two");
	phones_run(w);
	assert_int_equal(bob->mem.store.ops->row(&bob->mem.store, &gone, NULL), 0);
	phone_crash(w, 1, SIZE_MAX);
	phones_pass(w, 60000);
	phone_say(w, 0, 1, "three");
	phones_pass(w, 60000);
	assert_string_equal(phone_log(bob), "one\ntwo\n?\nagain: three\n");
	phone_say(w, 0, 1, "four");
	phones_run(w);
	assert_string_equal(phone_log(bob), "one\ntwo\n?\nagain: three\nfour\n");
	assert_int_equal(messenger_counts(w->phone[0].crypt)->resent, 1);
}

/* Its account signs for a device, whose keys nobody has. */
static void list_one_more(struct phones *w, uint32_t device)
{
	struct phone *a = &w->phone[0];
	struct messenger_contact_info me;
	struct device_identity id;
	uint8_t proof[64];

	identity_generate(&id, SUITES_ALL, &a->rand);
	messenger_get_contact(a->crypt, a->account, &me);
	devlist_prove(proof, a->account, me.aik, id.auth.public, &id.ik);
	assert_int_equal(
		messenger_add_device(a->crypt, device, id.ik.public, id.auth.public, proof, NULL),
		0);
	identity_release(&id);
}

/* Whoever wrote before the second device was there meets 409, and nothing is lost. */
static void two_devices_of_one_account_read_the_same(void **state)
{
	struct phones *w = *state;

	phone_say(w, 1, 0, "one");
	phones_run(w);
	phone_link(w, 2, 0);
	buf_clear(&w->phone[2].log);
	assert_true(messenger_ready(w->phone[2].crypt) && !messenger_unlisted(w->phone[2].crypt));
	phone_say(w, 1, 0, "two");
	phones_run(w);
	assert_int_equal(w->mismatches, 1);
	assert_string_equal(phone_log(&w->phone[0]), "one\ntwo\n");
	assert_string_equal(phone_log(&w->phone[2]), "two\n");
	assert_int_equal(w->phone[1].devices, 1);
	/* Either one's words are the other's too. */
	phone_say(w, 0, 1, "from the first");
	phones_run(w);
	phone_say(w, 2, 1, "from the second");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[1]), "from the first\nfrom the second\n");
	assert_string_equal(phone_log(&w->phone[0]), "one\ntwo\nfrom the second\n");
	assert_string_equal(phone_log(&w->phone[2]), "two\nfrom the first\n");
	assert_int_equal(w->phone[0].alarms + w->phone[1].alarms + w->phone[2].alarms, 0);
}

/* A device is logged out, and its account signs no list without it: the others get what is
 * written all the same, from who had written to it and from who had not. */
static void a_removed_device_keeps_nothing_from_the_others(void **state)
{
	struct phones *w = *state;
	struct messenger_contact_info me;

	phone_link(w, 2, 0);
	phone_say(w, 0, 1, "hello");
	phone_say(w, 1, 0, "one");
	phones_run(w);
	phone_remove(w, 2);
	phone_say(w, 1, 0, "two");
	phone_say(w, 3, 0, "from a stranger");
	phones_pass(w, 1000);
	assert_string_equal(phone_log(&w->phone[0]), "one\ntwo\nfrom a stranger\n");
	assert_string_equal(phone_log(&w->phone[2]), "hello\none\n");
	assert_int_equal(w->mismatches, 1);
	/* Nobody is told a second time. */
	phone_say(w, 1, 0, "three");
	phones_pass(w, 1000);
	assert_int_equal(w->mismatches, 1);
	/* Its own account hears of it in the same way, and signs a list without it. */
	phone_say(w, 0, 1, "four");
	phones_pass(w, 1000);
	assert_string_equal(phone_log(&w->phone[1]), "hello\nfour\n");
	assert_int_equal(w->mismatches, 2);
	messenger_get_contact(w->phone[0].crypt, w->phone[0].account, &me);
	assert_int_equal(me.devices, 1);
	assert_int_equal(w->phone[0].refused + w->phone[1].refused + w->phone[3].refused, 0);
	assert_int_equal(w->phone[0].alarms + w->phone[1].alarms + w->phone[3].alarms, 0);
}

/* Else the server would refuse each later list, and no device could be linked any more. */
static void the_next_list_is_without_removed_devices(void **state)
{
	static const uint32_t there[] = { 1, 4 };
	struct phones *w = *state;
	struct messenger_contact_info me;

	list_one_more(w, 2);
	phones_run(w);
	list_one_more(w, 3);
	phones_run(w);
	messenger_set_registered_devices(w->phone[0].crypt, there, 2);
	list_one_more(w, 4);
	messenger_get_contact(w->phone[0].crypt, w->phone[0].account, &me);
	assert_int_equal(me.devices, 2);
	assert_int_equal(me.device[0].device, 1);
	assert_int_equal(me.device[1].device, 4);
	/* Whatever the server says: not without the one that signs. */
	messenger_set_registered_devices(w->phone[0].crypt, there + 1, 1);
	phones_run(w);
	messenger_get_contact(w->phone[0].crypt, w->phone[0].account, &me);
	assert_int_equal(me.devices, 2);
}

/* Who has no device left is told to be out of reach; with a new one he is back. */
static void an_account_without_devices_is_out_of_reach(void **state)
{
	struct phones *w = *state;

	phone_say(w, 0, 1, "one");
	phones_run(w);
	phone_remove(w, 1);
	phone_say(w, 0, 1, "two");
	phones_pass(w, 1000);
	assert_int_equal(w->phone[0].refused, 1);
	assert_string_equal(w->phone[0].problem, "no-keys");
	w->phone[1].removed = w->phone[1].offline = false;
	begin_anew(w, 1);
	phones_pass(w, 60000);
	phone_say(w, 0, 1, "three");
	phones_pass(w, 60000);
	assert_non_null(strstr(phone_log(&w->phone[1]), "three\n"));
}

/* The list that names a new device is not at the server yet: that is no reason for the
 * device to believe that it is on none, and what it says waits. */
static void a_linked_device_may_be_faster_than_its_list(void **state)
{
	struct phones *w = *state;

	w->phone[0].offline = true;
	phone_link(w, 2, 0);
	assert_false(messenger_unlisted(w->phone[2].crypt));
	w->phone[0].offline = false;
	phones_pass(w, 60000);
	phone_say(w, 2, 1, "here I am");
	phones_pass(w, 60000);
	assert_string_equal(phone_log(&w->phone[1]), "here I am\n");
	assert_int_equal(w->phone[2].refused, 0);
}

/* While one list is on its way another is made: that one goes too. */
static void a_list_made_during_a_call_is_published(void **state)
{
	struct phones *w = *state;
	struct phone *a = &w->phone[0];
	struct messenger_contact_info me;
	struct client_request r;

	a->offline = true;
	phone_link(w, 2, 0);
	assert_true(messenger_next_request(a->crypt, &r));
	assert_string_equal(r.path, "/v1/devices/list");
	list_one_more(w, 3);
	messenger_on_response(a->crypt, 200, "{}", 2, 0);
	assert_true(messenger_next_request(a->crypt, &r));
	assert_string_equal(r.path, "/v1/devices/list");
	messenger_on_response(a->crypt, 200, "{}", 2, 0);
	messenger_get_contact(a->crypt, a->account, &me);
	assert_int_equal(me.devices, 3);
}

/* Who registers anew and speaks at once is heard once his list is there. */
static void the_first_words_after_a_new_registration_go_out(void **state)
{
	struct phones *w = *state;
	struct phone *bob = &w->phone[1];

	begin_anew(w, 1);
	phone_say(w, 1, 0, "it is me");
	phones_run(w);
	assert_int_equal(client_outbox_len(bob->client), 0);
	assert_string_equal(phone_log(&w->phone[0]), "it is me\n");
}

static void an_account_without_keys_is_told_apart(void **state)
{
	struct phones *w = *state;
	struct content c = { .kind = CONTENT_TEXT, .text = span_text("hello?") };
	uint64_t seq;

	assert_int_equal(messenger_send(w->phone[0].crypt, 0x999, &c, 0, &seq, NULL), 0);
	phones_run(w);
	assert_string_equal(w->phone[0].problem, "no-keys");
	assert_int_equal(messenger_has_keys(w->phone[0].crypt, 0x999), 0);
	phone_say(w, 0, 1, "goes on");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[1]), "goes on\n");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

/* One ciphertext for all who are in; whoever went has the key of before and no other. */
static void a_group_reads_and_who_was_removed_does_not(void **state)
{
	const uint64_t group = 1ull << 63 | 77;
	struct phones *w = *state;
	unsigned mismatches;

	phone_group(w, 0, group, GROUPCHANGE_CREATE, 6);
	phone_say_group(w, 0, group, "the first secret");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[1]), "the first secret\n");
	assert_string_equal(phone_log(&w->phone[2]), "the first secret\n");
	phone_say_group(w, 2, group, "the second secret");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[0]), "the second secret\n");

	/* Who is away does not know, and sends for the group of before. */
	w->phone[1].offline = true;
	phone_group(w, 0, group, GROUPCHANGE_REMOVE, 4);
	phones_run(w);
	mismatches = w->mismatches;
	phone_say_group(w, 1, group, "the third secret");
	w->phone[1].offline = false;
	phones_pass(w, 120000);
	assert_true(w->mismatches <= mismatches + 1);
	phone_say_group(w, 0, group, "the fourth secret");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[0]), "the second secret\nthe third secret\n");
	assert_non_null(strstr(phone_log(&w->phone[1]), "the fourth secret\n"));
	assert_string_equal(phone_log(&w->phone[2]), "the first secret\n");
	assert_null(memmem(w->seen.data, w->seen.len, "secret", 6));
	phone_say_group(w, 2, group, "let me in");
	phones_run(w);
	assert_int_equal(w->phone[2].refused, 1);
	assert_string_equal(w->phone[2].problem, "not-member");
	assert_int_equal(w->phone[0].alarms + w->phone[1].alarms + w->phone[2].alarms, 0);
}

/* What was written under a key that never came is read once it is asked for: all of it,
 * also when there is a newer key by then. */
static void a_lost_group_key_is_asked_for(void **state)
{
	const uint64_t group = 1ull << 63 | 83;
	struct phones *w = *state;

	w->lose_keys = 2;
	phone_group(w, 0, group, GROUPCHANGE_CREATE, 6);
	phone_say_group(w, 0, group, "one");
	phones_run(w);
	phone_say_group(w, 0, group, "two");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[1]), "");
	phones_pass(w, 60000);
	assert_string_equal(phone_log(&w->phone[1]), "one\ntwo\n");
	assert_string_equal(phone_log(&w->phone[2]), "one\ntwo\n");

	phone_group(w, 0, group, GROUPCHANGE_ADD, 8);
	phones_run(w);
	w->lose_keys = 1;
	phone_say_group(w, 0, group, "three");
	phones_run(w);
	phone_group(w, 0, group, GROUPCHANGE_REMOVE, 4);
	phone_say_group(w, 0, group, "four");
	phones_pass(w, 60000);
	assert_string_equal(phone_log(&w->phone[1]), "one\ntwo\nthree\nfour\n");
	assert_string_equal(phone_log(&w->phone[2]), "one\ntwo\nthree\n");
	assert_null(strstr(phone_log(&w->phone[3]), "one"));
	assert_non_null(strstr(phone_log(&w->phone[3]), "three\n"));
	assert_int_equal(w->phone[1].unreadable + w->phone[2].unreadable, 0);
}

/* This server replays the whole inbox to the new holder, who then requests the keys. */
static void a_new_identity_cannot_request_old_group_keys(void **state)
{
	const uint64_t group = 1ull << 63 | 95;
	struct phones *w = *state;

	phone_group(w, 0, group, GROUPCHANGE_CREATE, 6);
	w->lose_keys = 2;
	phone_say_group(w, 0, group, "old");
	phones_run(w);
	begin_anew(w, 1);
	phones_pass(w, 1000);
	messenger_lookup(w->phone[0].crypt, w->phone[1].account);
	phones_run(w);
	phone_say_group(w, 0, group, "new");
	phones_run(w);
	phones_pass(w, 60000);
	assert_non_null(strstr(phone_log(&w->phone[2]), "old\n"));
	assert_non_null(strstr(phone_log(&w->phone[1]), "new\n"));
	assert_null(strstr(phone_log(&w->phone[1]), "old\n"));
}

/* Into a full mailbox goes where the message is. */
static void a_message_that_did_not_fit_the_mailbox_is_fetched(void **state)
{
	const uint64_t group = 1ull << 63 | 86;
	struct phones *w = *state;
	struct phone *bob = &w->phone[1];

	phone_group(w, 0, group, GROUPCHANGE_CREATE, 2);
	phone_say_group(w, 0, group, "one");
	phones_run(w);
	bob->offline = true;
	phones_run(w);
	w->full = bob->account;
	phone_say_group(w, 0, group, "two");
	phone_say_group(w, 0, group, "three");
	phones_run(w);
	w->full = 0;
	phone_say_group(w, 0, group, "four");
	phones_run(w);
	bob->offline = false;
	phones_pass(w, 60000);
	assert_string_equal(phone_log(bob), "one\ntwo\nthree\nfour\n");
	assert_int_equal(bob->unreadable, 0);
}

static void a_damaged_group_key_is_asked_for_at_once(void **state)
{
	const uint64_t group = 1ull << 63 | 84;
	struct phones *w = *state;

	w->spoil_keys = 1;
	phone_group(w, 0, group, GROUPCHANGE_CREATE, 2);
	phone_say_group(w, 0, group, "one");
	phones_pass(w, 1000);
	assert_string_equal(phone_log(&w->phone[1]), "one\n");
}

/* Each device writes and reads, those of one account among themselves too; one that is
 * taken off the list reads nothing more. */
static void all_devices_of_a_group_read_everything(void **state)
{
	const uint64_t group = 1ull << 63 | 85;
	static const char *const say[] = { "a\n", "b\n", "c\n", "d\n" };
	struct phones *w = *state;
	unsigned i, k;

	phone_link(w, 2, 0);
	phone_link(w, 3, 1);
	phone_group(w, 0, group, GROUPCHANGE_CREATE, 2);
	phones_run(w);
	for (i = 0; i < 4; i++) {
		phone_say_group(w, i, group, (const char[]){ say[i][0], 0 });
		phones_pass(w, 1000);
	}
	for (i = 0; i < 4; i++)
		for (k = 0; k < 4; k++)
			assert_int_equal(!strstr(phone_log(&w->phone[i]), say[k]), i == k);
	assert_int_equal(messenger_remove_device(w->phone[0].crypt, 2, NULL), 0);
	phones_pass(w, 1000);
	phone_say_group(w, 1, group, "secret");
	phone_say_group(w, 3, group, "secret");
	phone_say_group(w, 0, group, "secret");
	phones_pass(w, 60000);
	assert_non_null(strstr(phone_log(&w->phone[0]), "secret\nsecret\n"));
	assert_null(strstr(phone_log(&w->phone[2]), "secret"));
	for (i = 0; i < 4; i++)
		assert_int_equal(w->phone[i].alarms + w->phone[i].refused, 0);
}

/* The server adds somebody and signs for it as well as it can. */
static void a_ghost_member_is_refused(void **state)
{
	const uint64_t group = 1ull << 63 | 78;
	struct phones *w = *state;
	struct sign_key own;
	struct groupchange c;
	struct buf b = BUF_INIT;

	phone_group(w, 0, group, GROUPCHANGE_CREATE, 2);
	phones_run(w);
	assert_int_equal(messenger_group_state(w->phone[1].crypt, group)->n, 2);
	sign_key_from_seed(&own, (const uint8_t[SIGN_SEED_LEN]){ 1 });
	groupstate_init_change(&w->room, &c, GROUPCHANGE_ADD, w->phone[0].account, 1);
	c.n = 1;
	c.targets[0] = w->phone[2].account;
	groupchange_sign(&c, &own, NULL);
	groupchange_encode(&b, &c);
	assert_int_equal(groupstate_apply(&w->room, &c), GROUP_ACCEPTED);
	buf_lv(&w->changes, b.data, b.len);
	buf_release(&b);
	phone_say_group(w, 1, group, "for two");
	phones_pass(w, 1000);
	assert_int_equal(messenger_group_state(w->phone[1].crypt, group)->n, 2);
	assert_int_equal(w->phone[1].refused, 1);
	assert_int_equal(w->phone[1].alarms, 1);
	assert_string_equal(phone_log(&w->phone[2]), "");
}

/* The device that made the group is gone, and its account too may be: who comes later can
 * follow its changes all the same. */
static void a_newcomer_follows_changes_of_devices_that_are_gone(void **state)
{
	const uint64_t group = 1ull << 63 | 79;
	struct phones *w = *state;

	phone_link(w, 2, 0);
	phone_group(w, 2, group, GROUPCHANGE_CREATE, 1u << 1);
	phones_run(w);
	assert_int_equal(messenger_group_state(w->phone[1].crypt, group)->n, 2);
	assert_int_equal(messenger_remove_device(w->phone[0].crypt, 2, NULL), 0);
	w->phone[2].offline = true;
	phones_pass(w, 1000);
	phone_group(w, 1, group, GROUPCHANGE_ADD, 1u << 3);
	phones_pass(w, 60000);
	assert_int_equal(w->phone[3].alarms, 0);
	assert_non_null(messenger_group_state(w->phone[3].crypt, group));
	phone_say_group(w, 3, group, "here I am");
	phones_pass(w, 1000);
	assert_string_equal(phone_log(&w->phone[0]), "here I am\n");
	assert_string_equal(phone_log(&w->phone[1]), "here I am\n");
	assert_string_equal(phone_log(&w->phone[2]), "");
}

/* Behind the group's word that a device is gone nothing counts that it signed. */
static void a_device_that_is_gone_changes_nothing_more(void **state)
{
	const uint64_t group = 1ull << 63 | 80;
	struct phones *w = *state;
	struct groupchange c;
	struct buf b = BUF_INIT;

	phone_link(w, 2, 0);
	phone_group(w, 2, group, GROUPCHANGE_CREATE, 1u << 1);
	phones_run(w);
	assert_int_equal(messenger_remove_device(w->phone[0].crypt, 2, NULL), 0);
	phones_pass(w, 1000);
	/* Together with the server: it signs on top of that. */
	groupstate_init_change(&w->room, &c, GROUPCHANGE_TIMER, w->phone[2].account, 2);
	c.number = 60;
	groupchange_sign(&c, &w->phone[2].ik, NULL);
	groupchange_encode(&b, &c);
	assert_int_equal(groupstate_apply(&w->room, &c), GROUP_ACCEPTED);
	buf_lv(&w->changes, b.data, b.len);
	buf_release(&b);
	phone_group(w, 1, group, GROUPCHANGE_ADD, 1u << 3);
	phones_pass(w, 60000);
	assert_int_equal(w->phone[1].alarms, 1);
	assert_int_equal(messenger_group_state(w->phone[1].crypt, group)->timer, 0);
}

/* An erased account has no lists: who invites vouches for its changes. */
static void an_erased_account_leaves_a_group_that_can_be_joined(void **state)
{
	const uint64_t group = 1ull << 63 | 81;
	struct phones *w = *state;

	phone_group(w, 0, group, GROUPCHANGE_CREATE, 1u << 1);
	phones_run(w);
	w->phone[0].offline = true;
	buf_clear(&w->lists[0]);
	phone_group(w, 1, group, GROUPCHANGE_ADD, 1u << 3);
	phones_pass(w, 60000);
	phone_say_group(w, 3, group, "here I am");
	phones_pass(w, 60000);
	assert_string_equal(phone_log(&w->phone[1]), "here I am\n");
	assert_int_equal(w->phone[3].alarms, 0);
}

/* The server names an account that nobody can ask. */
static void a_ghost_of_an_erased_account_is_refused(void **state)
{
	const uint64_t group = 1ull << 63 | 82;
	struct phones *w = *state;
	struct sign_key own;
	struct groupchange c;
	struct buf b = BUF_INIT;

	sign_key_from_seed(&own, (const uint8_t[SIGN_SEED_LEN]){ 1 });
	groupstate_init_change(&w->room, &c, GROUPCHANGE_CREATE, 0x999, 1);
	c.group = group;
	c.n = 1;
	c.targets[0] = w->phone[1].account;
	groupchange_sign(&c, &own, NULL);
	groupchange_encode(&b, &c);
	assert_int_equal(groupstate_apply(&w->room, &c), GROUP_ACCEPTED);
	buf_lv(&w->changes, b.data, b.len);
	buf_release(&b);
	phone_say_group(w, 1, group, "who is there?");
	phones_pass(w, 60000);
	assert_int_equal(w->phone[1].refused, 1);
	assert_int_equal(w->phone[1].alarms, 1);
	assert_null(messenger_group_state(w->phone[1].crypt, group));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(the_first_message_arrives_and_the_server_cannot_read_it),
		T(a_message_waits_for_somebody_who_is_away),
		T(crashes_lose_and_double_nothing),
		T(a_new_identity_is_never_silent),
		T(what_cannot_be_read_comes_again),
		T(two_devices_of_one_account_read_the_same),
		T(a_removed_device_keeps_nothing_from_the_others),
		T(an_account_without_devices_is_out_of_reach),
		T(the_next_list_is_without_removed_devices),
		T(a_linked_device_may_be_faster_than_its_list),
		T(a_list_made_during_a_call_is_published),
		T(the_first_words_after_a_new_registration_go_out),
		T(an_account_without_keys_is_told_apart),
		T(a_group_reads_and_who_was_removed_does_not),
		T(a_ghost_member_is_refused),
		T(a_new_identity_cannot_request_old_group_keys),
		T(a_lost_group_key_is_asked_for),
		T(a_message_that_did_not_fit_the_mailbox_is_fetched),
		T(a_damaged_group_key_is_asked_for_at_once),
		T(all_devices_of_a_group_read_everything),
		T(a_newcomer_follows_changes_of_devices_that_are_gone),
		T(a_device_that_is_gone_changes_nothing_more),
		T(an_erased_account_leaves_a_group_that_can_be_joined),
		T(a_ghost_of_an_erased_account_is_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
