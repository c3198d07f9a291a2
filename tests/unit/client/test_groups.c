/* Groups as phones change them: roles, rules, titles, and who comes in by an invitation;
 * with a server that would like to lead him somewhere else. */
#include "client/e2ee/invitation.h"
#include "client/e2ee/title.h"
#include "tests/lib/messenger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static const uint64_t group = 1ull << 63 | 77;

/* Alice has a group with Bob and Carol; Dave is in none. */
static int setup(void **state)
{
	struct phones *w = calloc(1, sizeof *w);

	phones_init(w, 4, 1);
	phones_pass(w, 1000);
	phone_group(w, 0, group, GROUPCHANGE_CREATE, 6);
	phones_run(w);
	*state = w;
	return 0;
}

static int teardown(void **state)
{
	phones_release(*state);
	free(*state);
	return 0;
}

static const struct groupstate *seen_by(struct phones *w, unsigned i)
{
	return messenger_group_state(w->phone[i].crypt, group);
}

/* "" or why not. */
static const char *change(struct phones *w, unsigned who,
			  const struct messenger_group_request *wish)
{
	struct phone *p = &w->phone[who];
	unsigned before = p->changed, i;

	p->unchanged[0] = 0;
	assert_int_equal(messenger_group_change(p->crypt, group, wish, NULL), 0);
	for (i = 0; i < 4 && p->changed == before && !p->unchanged[0]; i++)
		phones_pass(w, 3000);
	assert_int_equal(p->changed - before, !p->unchanged[0]);
	return p->unchanged;
}

static const char *give_role(struct phones *w, unsigned who, unsigned to,
			     enum group_member_role role)
{
	const struct messenger_group_request wish = {
		.action = GROUPCHANGE_ROLE, .n = 1, .role = role, .accounts = &w->phone[to].account
	};

	return change(w, who, &wish);
}

static void roles_are_given_by_those_above(void **state)
{
	struct phones *w = *state;
	const uint64_t *account[] = { &w->phone[0].account, &w->phone[1].account,
				      &w->phone[2].account };
	unsigned i;

	assert_string_equal(give_role(w, 1, 2, GROUP_ROLE_ADMIN), "role");
	assert_string_equal(give_role(w, 0, 1, GROUP_ROLE_ADMIN), "");
	assert_string_equal(give_role(w, 0, 1, GROUP_ROLE_ADMIN), ""); /* he is one: fine */
	assert_string_equal(give_role(w, 1, 0, GROUP_ROLE_MEMBER), "role");
	assert_string_equal(give_role(w, 0, 2, GROUP_ROLE_OWNER), "");
	assert_string_equal(give_role(w, 0, 3, GROUP_ROLE_ADMIN), "no-target");
	for (i = 0; i < 3; i++) {
		assert_int_equal(groupstate_role(seen_by(w, i), *account[0]), GROUP_ROLE_ADMIN);
		assert_int_equal(groupstate_role(seen_by(w, i), *account[1]), GROUP_ROLE_ADMIN);
		assert_int_equal(groupstate_role(seen_by(w, i), *account[2]), GROUP_ROLE_OWNER);
	}
}

/* Two people change rules at the same time: neither undoes what the other one did. */
static void rules_are_changed_one_by_one(void **state)
{
	struct messenger_group_request wish = { .action = GROUPCHANGE_RULES,
						.number = GROUPRULES_SEND,
						.preserve_rules = GROUPRULES_ALL &
								  ~GROUPRULES_SEND };
	struct phones *w = *state;

	assert_string_equal(change(w, 1, &wish), "role");
	assert_string_equal(give_role(w, 0, 1, GROUP_ROLE_ADMIN), "");
	assert_int_equal(messenger_group_change(w->phone[0].crypt, group, &wish, NULL), 0);
	wish = (struct messenger_group_request){ .action = GROUPCHANGE_RULES,
						 .number = GROUPRULES_ADD,
						 .preserve_rules = GROUPRULES_ALL &
								   ~GROUPRULES_ADD };
	assert_string_equal(change(w, 1, &wish), "");
	assert_int_equal(seen_by(w, 2)->rules, GROUPRULES_SEND | GROUPRULES_ADD);
	phone_say_group(w, 2, group, "may I?");
	phone_say_group(w, 1, group, "I may");
	phones_run(w);
	assert_string_equal(w->phone[2].problem, "role");
	assert_string_equal(phone_log(&w->phone[0]), "I may\n");
	phone_group(w, 2, group, GROUPCHANGE_ADD, 8);
	phones_run(w);
	assert_string_equal(w->phone[2].unchanged, "role");
}

static void a_title_is_sealed_and_can_be_checked(void **state)
{
	static const uint8_t key[PRIM_KEY] = { 1 };
	const struct span k = span_of(key, sizeof key), text = span_text("the secret place");
	struct phones *w = *state;
	const struct groupstate *s;
	struct buf b = BUF_INIT;
	struct messenger_group_request wish = { .action = GROUPCHANGE_TITLE };

	title_encrypt(key, group, text, &b);
	wish.data = span_of(b.data, b.len);
	assert_string_equal(change(w, 1, &wish), "");
	buf_release(&b);
	s = seen_by(w, 2);
	assert_true(title_matches(s->title, s->title_len, &k, group, text));
	assert_false(title_matches(s->title, s->title_len, &k, group + 1, text));
	assert_false(
		title_matches(s->title, s->title_len, &k, group, span_text("the secret plac")));
	assert_null(memmem(w->seen.data, w->seen.len, "secret", 6));
	wish = (struct messenger_group_request){ .action = GROUPCHANGE_TIMER, .number = 3600 };
	assert_string_equal(change(w, 2, &wish), "");
	assert_int_equal(seen_by(w, 1)->timer, 3600);
}

/* The event of our own change comes, and the answer does not. */
static void a_change_whose_answer_was_lost_is_made_once(void **state)
{
	struct phones *w = *state;
	struct messenger_group_request wish = { .action = GROUPCHANGE_ADD,
						.n = 1,
						.accounts = &w->phone[3].account };

	w->lose_changes = 1;
	assert_string_equal(change(w, 0, &wish), "");
	wish.action = GROUPCHANGE_REMOVE;
	w->lose_changes = 2;
	assert_string_equal(change(w, 0, &wish), "");
	assert_int_equal(seen_by(w, 1)->epoch, 3);
	wish = (struct messenger_group_request){ .action = GROUPCHANGE_LEAVE };
	w->lose_changes = 1;
	assert_string_equal(change(w, 2, &wish), "");
	assert_int_equal(seen_by(w, 1)->n, 2);
}

/* Old messages come from the own devices alone: a member could have written them in anybody's
 * name, of any conversation. */
static void no_member_tells_what_was_said_long_ago(void **state)
{
	struct content c = { .kind = CONTENT_HISTORY, .data = span_text("they all said yes") };
	struct phones *w = *state;
	uint64_t seq;

	phone_say_group(w, 1, group, "hello");
	phones_run(w);
	assert_int_equal(messenger_send(w->phone[1].crypt, group, &c, 0, &seq, NULL), 0);
	phones_run(w);
	assert_int_equal(client_outbox_len(w->phone[1].client), 0);
	assert_int_equal(messenger_counts(w->phone[0].crypt)->invalid, 1);
	assert_int_equal(messenger_counts(w->phone[2].crypt)->invalid, 1);
}

/* ---- invitations ------------------------------------------------------------- */

static const char *invite(struct phones *w, unsigned who, struct invitation *out)
{
	static uint8_t next;
	struct invitation fresh = { .seed = { ++next } };
	const struct messenger_group_request wish = { .action = GROUPCHANGE_INVITE,
						      .invite = &fresh,
						      .only_if_absent = true };
	const char *problem = change(w, who, &wish);

	assert_int_equal(messenger_group_invite(w->phone[who].crypt, group, out), !*problem);
	return problem;
}

static const char *join(struct phones *w, unsigned who, const struct invitation *i)
{
	const struct messenger_group_request wish = { .action = GROUPCHANGE_JOIN, .invite = i };

	return change(w, who, &wish);
}

static void who_is_invited_comes_in_until_the_link_ends(void **state)
{
	const struct messenger_group_request end = { .action = GROUPCHANGE_INVITE };
	struct phones *w = *state;
	struct invitation i, none;

	assert_string_equal(invite(w, 1, &i), "role");
	assert_string_equal(invite(w, 0, &i), "");
	assert_int_equal(i.group, group);
	assert_string_equal(invite(w, 0, &none), ""); /* the same one */
	assert_memory_equal(&none, &i, sizeof i);
	phone_crash(w, 0, SIZE_MAX); /* it is kept */
	assert_true(messenger_group_invite(w->phone[0].crypt, group, &none));
	assert_memory_equal(&none, &i, sizeof i);
	/* The group goes on meanwhile. */
	phone_say_group(w, 1, group, "before");
	assert_string_equal(give_role(w, 0, 1, GROUP_ROLE_ADMIN), "");
	assert_string_equal(invite(w, 1, &none), "exists");
	assert_string_equal(join(w, 3, &i), "");
	assert_string_equal(join(w, 3, &i), "");
	assert_string_equal(invite(w, 3, &none), ""); /* and may hand it on */
	assert_int_equal(seen_by(w, 3)->n, 4);
	phone_say_group(w, 0, group, "welcome");
	phones_run(w);
	phone_say_group(w, 3, group, "here I am");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[3]), "welcome\n");
	assert_non_null(strstr(phone_log(&w->phone[1]), "here I am\n"));
	assert_string_equal(change(w, 1, &end), "");
	assert_false(messenger_group_invite(w->phone[0].crypt, group, &none));
	phone_group(w, 3, group, GROUPCHANGE_LEAVE, 0);
	phones_run(w);
	assert_string_equal(join(w, 3, &i), "link");
	assert_int_equal(w->phone[3].alarms, 0);
}

/* Who removes somebody ends the link, which he may know; a new one lets him in again. */
static void who_left_may_be_invited_again(void **state)
{
	struct phones *w = *state;
	struct invitation i;

	assert_string_equal(invite(w, 0, &i), "");
	phone_group(w, 0, group, GROUPCHANGE_REMOVE, 4);
	phones_run(w);
	assert_string_equal(join(w, 2, &i), "link");
	assert_string_equal(invite(w, 0, &i), "");
	assert_string_equal(join(w, 2, &i), "");
	assert_int_equal(seen_by(w, 2)->n, 3);
	assert_int_equal(w->phone[2].alarms, 0);
}

/* The server has a group of its own under that number, with the same link. */
static void nobody_is_led_into_another_group(void **state)
{
	struct phones *w = *state;
	struct invitation i;

	assert_string_equal(invite(w, 0, &i), "");
	i.change_hash[0] ^= 1;
	assert_string_equal(join(w, 3, &i), "group-history");
	assert_int_equal(w->phone[3].alarms, 1);
	phone_say_group(w, 3, group, "secret");
	phones_run(w);
	assert_string_equal(phone_log(&w->phone[0]), "");
}

/* Anybody could make a group with that number, and put people into it. */
static void to_be_a_member_proves_no_invitation(void **state)
{
	struct phones *w = *state;
	struct invitation i = { .group = group, .seed = { 99 }, .change_hash = { 1 } };

	assert_string_equal(join(w, 2, &i), "link");
	assert_string_equal(invite(w, 0, &i), "");
	phones_run(w);
	phone_crash(w, 2, SIZE_MAX);
	i.change_hash[0] ^= 1;
	assert_string_equal(join(w, 2, &i), "group-history");
	i.change_hash[0] ^= 1;
	assert_string_equal(join(w, 2, &i), "");
	assert_int_equal(seen_by(w, 2)->n, 3);
}

static void an_invitation_has_one_spelling(void **state)
{
	struct invitation i = { .group = group,
				.seed = { 1 },
				.change_hash = { 2 },
				.title = "caf\xc3\xa9" },
			  back;
	struct buf b = BUF_INIT;
	char *text;
	size_t n;

	(void)state;
	invitation_format_link(&i, &b);
	text = (char *)b.data;
	assert_memory_equal(text, "quipu:group/1/gAAAAAAAAE0B", 26);
	assert_int_equal(invitation_parse_link(&back, text, b.len), 0);
	assert_memory_equal(&back, &i, offsetof(struct invitation, title) + sizeof i.title);
	for (n = 0; n < b.len - 7; n++) /* the title is cut */
		assert_int_equal(invitation_parse_link(&back, text, n), ERR_FORMAT);
	text[12] = '2';
	assert_int_equal(invitation_parse_link(&back, text, b.len), ERR_VERSION);
	text[12] = '1';
	text[14] = 'A'; /* an account's number */
	assert_int_equal(invitation_parse_link(&back, text, b.len), ERR_FORMAT);
	assert_int_equal(invitation_parse_link(&back, "quipu:link?v=1", 14), ERR_FORMAT);
	buf_release(&b);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(roles_are_given_by_those_above),
		T(rules_are_changed_one_by_one),
		T(a_title_is_sealed_and_can_be_checked),
		T(a_change_whose_answer_was_lost_is_made_once),
		T(who_is_invited_comes_in_until_the_link_ends),
		T(who_left_may_be_invited_again),
		T(no_member_tells_what_was_said_long_ago),
		T(nobody_is_led_into_another_group),
		T(to_be_a_member_proves_no_invitation),
		cmocka_unit_test(an_invitation_has_one_spelling),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
