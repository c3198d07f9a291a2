/* Tests a malicious server that claims an admin's account was erased, and forges a change in which
 * that admin adds the server's own account. Alice has never fetched the admin's device list, so she
 * cannot verify the signature. She must not send her sender key to the intruder. */
#include "client/sessions/group_table.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, OWNER, ADMIN, INTRUDER, MEMBER, NEWCOMER };
#define GROUP (1ull << 63 | 77)

struct attack {
	struct sessions_fixture f;
	struct buf last;    /* the change that was appended last */
	struct buf genuine; /* an earlier change, signed by the owner */
};

static void sign_and_append(struct attack *a, struct groupchange *c, const struct sign_key *signer,
			    const struct sign_key *invite)
{
	groupchange_sign(c, signer, invite);
	assert_int_equal(groupstate_apply(&a->f.group_state, c), GROUP_ACCEPTED);
	buf_clear(&a->last);
	groupchange_encode(&a->last, c);
	buf_lv(&a->f.changes, a->last.data, a->last.len);
}

/* Appends a change to the server's history of the group, without notifying the members. `signer`
 * is NULL for a server statement. */
static void append_change(struct attack *a, enum groupchange_action action, unsigned actor,
			  const struct sign_key *signer, unsigned targets)
{
	struct groupchange c;
	unsigned i;

	groupstate_init_change(&a->f.group_state, &c, action, a->f.devices[actor].account,
			       signer ? 1 : 0);
	c.number = action == GROUPCHANGE_DEVICE || action == GROUPCHANGE_REREGISTERED;
	for (i = 0; i < a->f.n; i++)
		if (targets >> i & 1)
			c.targets[c.n++] = a->f.devices[i].account;
	sign_and_append(a, &c, signer, NULL);
}

static const struct sign_key *key_of(const struct attack *a, unsigned device)
{
	return &a->f.devices[device].sessions->own->self.ik;
}

static void forge_addition(struct attack *a, unsigned targets)
{
	append_change(a, GROUPCHANGE_ADD, ADMIN, key_of(a, INTRUDER), targets);
}

static void notify_alice(struct attack *a, const struct buf *change)
{
	sessions_on_group_notice(a->f.devices[ALICE].sessions, GROUP, change->data, change->len);
}

static const struct sessions_group *alices_group(const struct attack *a)
{
	return groups_find(a->f.devices[ALICE].sessions, GROUP);
}

static int setup(void **state)
{
	struct attack *a = calloc(1, sizeof *a);
	struct sessions_fixture *f = &a->f;
	struct sessions_group_request promotion = { .action = GROUPCHANGE_ROLE,
						    .accounts = &f->devices[ADMIN].account,
						    .n = 1,
						    .role = GROUP_ROLE_ADMIN };

	sessions_fixture_init(f, FIXTURE_DEVICES_MAX, 1);
	fixture_advance_ms(f, 1000);
	fixture_change_group(f, OWNER, GROUP, GROUPCHANGE_CREATE, 1 << ALICE | 1 << ADMIN);
	fixture_run(f);
	assert_int_equal(sessions_group_change(f->devices[OWNER].sessions, GROUP, &promotion, NULL),
			 0);
	fixture_run(f);
	f->devices[OWNER].offline = f->devices[ADMIN].offline = true;
	f->devices[INTRUDER].offline = true;
	buf_clear(&f->lists[ADMIN]);
	*state = a;
	return 0;
}

static int teardown(void **state)
{
	struct attack *a = *state;

	sessions_fixture_release(&a->f);
	buf_release(&a->last);
	buf_release(&a->genuine);
	free(a);
	return 0;
}

/* Lets Alice apply the forged change. The response to her next fetch stays in transit. */
static void run_until_unverified(struct attack *a)
{
	unsigned i;

	notify_alice(a, &a->last);
	a->f.devices[ALICE].delay_responses = true;
	fixture_run(&a->f);
	for (i = 0; i < 10 && !alices_group(a)->unverified; i++)
		fixture_deliver_response(&a->f, ALICE);
	assert_true(alices_group(a)->unverified && a->f.devices[ALICE].response.in_transit);
}

static void alice_sends(struct attack *a)
{
	a->f.devices[ALICE].delay_responses = false;
	fixture_run(&a->f);
	fixture_send_group_text(&a->f, ALICE, GROUP, "secret");
	fixture_advance_ms(&a->f, 60000);
}

static void assert_attack_fails(struct attack *a)
{
	alice_sends(a);
	assert_null(key_dist_find(&alices_group(a)->sender_key, a->f.devices[INTRUDER].account));
	assert_true(a->f.devices[ALICE].alarms > 0);
	assert_string_equal(a->f.devices[ALICE].problem, "group-history");
}

static void unconfirmed_change_is_rejected(void **state)
{
	struct attack *a = *state;

	forge_addition(a, 1 << INTRUDER);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

/* The first notice makes Alice look up the admin. The second arrives when no fetch is pending. */
static void change_sent_only_in_notices_is_rejected(void **state)
{
	struct attack *a = *state;
	size_t genuine_len = a->f.changes.len;

	forge_addition(a, 1 << INTRUDER);
	a->f.changes.len = genuine_len;
	notify_alice(a, &a->last);
	fixture_run(&a->f);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

static void signed_change_from_another_history_confirms_nothing(void **state)
{
	struct attack *a = *state;
	struct groupstate *before = malloc(sizeof *before);
	size_t genuine_len = a->f.changes.len;

	*before = a->f.group_state;
	append_change(a, GROUPCHANGE_TIMER, OWNER, key_of(a, OWNER), 0);
	append_change(a, GROUPCHANGE_TIMER, OWNER, key_of(a, OWNER), 0);
	buf_put(&a->genuine, a->last.data, a->last.len);
	a->f.group_state = *before;
	a->f.changes.len = genuine_len;
	free(before);
	forge_addition(a, 1 << INTRUDER);
	run_until_unverified(a);
	notify_alice(a, &a->genuine);
	assert_attack_fails(a);
}

static void fetch_that_ends_with_404_confirms_nothing(void **state)
{
	struct attack *a = *state;

	forge_addition(a, 1 << INTRUDER);
	run_until_unverified(a);
	a->f.devices[ALICE].response.status = 404;
	fixture_deliver_response(&a->f, ALICE);
	append_change(a, GROUPCHANGE_DEVICE, ALICE, NULL, 0);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

static void intruder_cannot_confirm_its_own_addition(void **state)
{
	struct attack *a = *state;

	forge_addition(a, 1 << INTRUDER);
	append_change(a, GROUPCHANGE_TIMER, INTRUDER, key_of(a, INTRUDER), 0);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

/* Removing Alice must not make her forget who the earlier members were. */
static void server_cannot_make_the_group_appear_new(void **state)
{
	struct attack *a = *state;

	append_change(a, GROUPCHANGE_ERASED, ALICE, NULL, 0);
	forge_addition(a, 1 << ALICE | 1 << INTRUDER);
	append_change(a, GROUPCHANGE_TIMER, INTRUDER, key_of(a, INTRUDER), 0);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

/* A join is signed over whichever hash the server names as the latest. */
static void join_of_an_earlier_member_confirms_nothing(void **state)
{
	struct attack *a = *state;
	struct sign_key invite;
	struct groupchange c;

	sign_key_from_seed(&invite, (const uint8_t[SIGN_SEED_LEN]){ 1 });
	append_change(a, GROUPCHANGE_ADD, OWNER, key_of(a, OWNER), 1 << MEMBER);
	forge_addition(a, 1 << INTRUDER);
	append_change(a, GROUPCHANGE_REMOVE, ADMIN, key_of(a, INTRUDER), 1 << MEMBER);
	groupstate_init_change(&a->f.group_state, &c, GROUPCHANGE_INVITE,
			       a->f.devices[ADMIN].account, 1);
	c.data_len = SIGN_PUBLIC_LEN;
	memcpy(c.data, invite.public, SIGN_PUBLIC_LEN);
	sign_and_append(a, &c, key_of(a, INTRUDER), NULL);
	groupstate_init_change(&a->f.group_state, &c, GROUPCHANGE_JOIN,
			       a->f.devices[MEMBER].account, 1);
	sign_and_append(a, &c, key_of(a, MEMBER), &invite);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

/* After the statement, the member's key may be one that the server generated. */
static void reregistered_member_confirms_nothing(void **state)
{
	struct attack *a = *state;

	append_change(a, GROUPCHANGE_ADD, OWNER, key_of(a, OWNER), 1 << MEMBER);
	forge_addition(a, 1 << INTRUDER);
	append_change(a, GROUPCHANGE_REREGISTERED, MEMBER, NULL, 0);
	append_change(a, GROUPCHANGE_LEAVE, MEMBER, key_of(a, MEMBER), 0);
	notify_alice(a, &a->last);
	assert_attack_fails(a);
}

/* An honest server issues this statement for an account that ignores too many invitations. */
static void member_removed_by_the_server_can_be_added_again(void **state)
{
	struct attack *a = *state;

	append_change(a, GROUPCHANGE_ERASED, ALICE, NULL, 0);
	append_change(a, GROUPCHANGE_ADD, OWNER, key_of(a, OWNER), 1 << ALICE);
	notify_alice(a, &a->last);
	alice_sends(a);
	assert_int_equal(a->f.devices[ALICE].alarms + a->f.devices[ALICE].rejected, 0);
}

/* The admin was really erased, and only the members that the admin added are still active. */
static void new_member_accepts_a_history_continued_by_later_members(void **state)
{
	struct attack *a = *state;
	struct test_device *newcomer = &a->f.devices[NEWCOMER];

	append_change(a, GROUPCHANGE_ADD, ADMIN, key_of(a, ADMIN), 1 << MEMBER);
	append_change(a, GROUPCHANGE_ADD, MEMBER, key_of(a, MEMBER), 1 << NEWCOMER);
	sessions_on_group_notice(newcomer->sessions, GROUP, a->last.data, a->last.len);
	fixture_run(&a->f);
	assert_int_equal(newcomer->alarms, 0);
	assert_int_equal(sessions_group_state(newcomer->sessions, GROUP)->epoch,
			 a->f.group_state.epoch);
}

/* The forgery follows the change that added the newcomer, who has not read the history before. */
static void check_first_read_rejects_forgery(struct attack *a)
{
	struct test_device *newcomer = &a->f.devices[NEWCOMER];

	forge_addition(a, 1 << INTRUDER);
	append_change(a, GROUPCHANGE_TIMER, INTRUDER, key_of(a, INTRUDER), 0);
	sessions_on_group_notice(newcomer->sessions, GROUP, a->last.data, a->last.len);
	fixture_run(&a->f);
	fixture_send_group_text(&a->f, NEWCOMER, GROUP, "secret");
	fixture_advance_ms(&a->f, 60000);
	assert_true(newcomer->alarms > 0);
	assert_string_equal(newcomer->problem, "group-history");
}

static void new_member_rejects_a_forgery_after_its_addition(void **state)
{
	append_change(*state, GROUPCHANGE_ADD, OWNER, key_of(*state, OWNER), 1 << NEWCOMER);
	check_first_read_rejects_forgery(*state);
}

static void claiming_that_the_adder_was_erased_does_not_help(void **state)
{
	append_change(*state, GROUPCHANGE_ADD, ADMIN, key_of(*state, ADMIN), 1 << NEWCOMER);
	check_first_read_rejects_forgery(*state);
}

static enum sessions_group_status confirm_to_alice(struct attack *a, unsigned member)
{
	struct session_manager *m = a->f.devices[ALICE].sessions;

	sessions_group_confirm(m, GROUP, a->f.devices[member].account, a->f.group_state.epoch,
			       a->f.group_state.hash);
	fixture_run(&a->f);
	return sessions_group_status(m, GROUP);
}

static void only_an_earlier_member_confirms_by_message(void **state)
{
	struct attack *a = *state;

	append_change(a, GROUPCHANGE_ADD, ADMIN, key_of(a, ADMIN), 1 << MEMBER);
	notify_alice(a, &a->last);
	fixture_run(&a->f);
	assert_int_equal(confirm_to_alice(a, MEMBER), SESSIONS_GROUP_REJECTED);
	a->f.group_state.hash[0] ^= 1;
	assert_int_equal(confirm_to_alice(a, OWNER), SESSIONS_GROUP_REJECTED);
	a->f.group_state.hash[0] ^= 1;
	assert_int_equal(confirm_to_alice(a, OWNER), SESSIONS_GROUP_CURRENT);
	alice_sends(a);
	assert_non_null(key_dist_find(&alices_group(a)->sender_key, a->f.devices[MEMBER].account));
}

static void different_history_of_a_member_raises_an_alarm(void **state)
{
	struct attack *a = *state;

	confirm_to_alice(a, OWNER);
	assert_int_equal(a->f.devices[ALICE].alarms, 0);
	a->f.group_state.hash[0] ^= 1;
	confirm_to_alice(a, OWNER);
	assert_int_equal(a->f.devices[ALICE].alarms, 1);
}

/* To Alice, this is the same as a genuine change by an account that has since been erased. */
static void change_confirmed_by_an_earlier_member_is_accepted(void **state)
{
	struct attack *a = *state;

	forge_addition(a, 1 << INTRUDER);
	append_change(a, GROUPCHANGE_TIMER, OWNER, key_of(a, OWNER), 0);
	notify_alice(a, &a->last);
	alice_sends(a);
	assert_int_equal(a->f.devices[ALICE].alarms + a->f.devices[ALICE].rejected, 0);
	assert_non_null(
		key_dist_find(&alices_group(a)->sender_key, a->f.devices[INTRUDER].account));
}

/* The admin's change is genuine, but the admin was erased before Alice saw it. */
static void rejected_history_is_accepted_after_a_confirmation_and_a_restart(void **state)
{
	struct attack *a = *state;

	append_change(a, GROUPCHANGE_ADD, ADMIN, key_of(a, ADMIN), 1 << MEMBER);
	notify_alice(a, &a->last);
	alice_sends(a);
	assert_int_equal(a->f.devices[ALICE].rejected, 1);
	append_change(a, GROUPCHANGE_TIMER, OWNER, key_of(a, OWNER), 0);
	fixture_crash_device(&a->f, ALICE, SIZE_MAX);
	alice_sends(a);
	assert_string_equal(received_text(&a->f.devices[MEMBER]), "secret\n");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(unconfirmed_change_is_rejected),
		T(change_sent_only_in_notices_is_rejected),
		T(signed_change_from_another_history_confirms_nothing),
		T(fetch_that_ends_with_404_confirms_nothing),
		T(intruder_cannot_confirm_its_own_addition),
		T(server_cannot_make_the_group_appear_new),
		T(join_of_an_earlier_member_confirms_nothing),
		T(reregistered_member_confirms_nothing),
		T(member_removed_by_the_server_can_be_added_again),
		T(new_member_accepts_a_history_continued_by_later_members),
		T(new_member_rejects_a_forgery_after_its_addition),
		T(claiming_that_the_adder_was_erased_does_not_help),
		T(only_an_earlier_member_confirms_by_message),
		T(different_history_of_a_member_raises_an_alarm),
		T(change_confirmed_by_an_earlier_member_is_accepted),
		T(rejected_history_is_accepted_after_a_confirmation_and_a_restart),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
