/* Tests what a hostile server can do to a member's view of a group, alone or with the keys of a
 * member or a former member. */
#include "tests/unit/client/sessions/group_fixture.h"

/* ---- Messages ---------------------------------------------------------------------------- */

static void outsider_cannot_write_in_any_epoch(void **state)
{
	struct writer member = new_writer(MEMBER), outsider = new_writer(INTRUDER);

	(void)state;
	assert_string_equal(inject(&member), "x\n");
	assert_string_equal(inject(&outsider), "");
	append(make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE));
	assert_string_equal(inject(&outsider), "");
	append(make_change(GROUPCHANGE_ADD, OWNER, INTRUDER));
	assert_string_equal(inject(&outsider), "");
	assert_string_equal(inject(&member), "x\n");
}

static void former_member_cannot_write_after_the_notice(void **state)
{
	struct writer w = new_writer(MEMBER);

	(void)state;
	fixture_change_group(&f, OWNER, f.group, GROUPCHANGE_REMOVE, 1 << MEMBER);
	fixture_run(&f);
	assert_string_equal(inject(&w), "");
	/* A placeholder would let it supply the text as a resent message. */
	put_message(&w)->body.len = 3;
	fixture_advance_ms(&f, 1000);
	assert_string_equal(received_text(alice), "");
}

static void refused_history_excuses_an_unknown_sender_only_after_a_first_fetch(void **state)
{
	struct writer w;

	(void)state;
	for (unsigned first_fetch = 0; first_fetch < 2; first_fetch++) {
		alice->outage.path = NULL;
		if (first_fetch) {
			assert_true(sessions_forget_group(alice->sessions, f.group));
			append(make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE));
		}
		w = new_writer(INTRUDER);
		w.context.gepoch++;
		refuse_requests("/changes");
		alice->outage.status = 404;
		inject(&w);
		assert_int_equal(alice->unreadable, first_fetch);
	}
}

static void pointer_admits_only_a_body_that_existed_before_it(void **state)
{
	struct writer w = new_writer(MEMBER);
	struct content late = { .kind = CONTENT_TEXT,
				.conversation = f.group,
				.text = bytes_text("late") };
	struct buf plain = BUF_INIT;
	struct inbox_record *planted;

	(void)state;
	refuse_requests("/messages");
	put_message(&w)->pointer = true;
	put_message(&w)->pointer = true;
	planted = &f.records[f.n_records - 1];
	fixture_advance_ms(&f, 1000);
	notify(ALICE, make_change(GROUPCHANGE_REMOVE, OWNER, MEMBER));
	memcpy(late.mid, planted->mid, sizeof late.mid);
	AZ(content_encode(&late, &plain, NULL));
	buf_clear(&planted->body);
	AZ(sender_key_encrypt(&w.key, &w.context, plain.data, plain.len, 0, &planted->body));
	buf_release(&plain);
	alice->outage.path = NULL;
	pass_hours(1);
	assert_string_equal(received_text(alice), "x\n");
}

static void withholding_the_notice_gains_an_hour(void **state)
{
	struct writer w = new_writer(MEMBER);

	(void)state;
	append(make_change(GROUPCHANGE_REMOVE, OWNER, MEMBER));
	fixture_crash_device(&f, ALICE, 0);
	assert_string_equal(inject(&w), "x\n");
	pass_hours(1);
	assert_string_equal(inject(&w), "");
}

static void jump_of_the_clock_does_not_replace_the_notice(void **state)
{
	struct writer w = new_writer(MEMBER);

	(void)state;
	append(make_change(GROUPCHANGE_REMOVE, OWNER, MEMBER));
	alice->clock_ahead_ms = 2 * HOUR_MS;
	fixture_advance_ms(&f, 1000);
	assert_string_equal(inject(&w), "x\n");
	fixture_advance_ms(&f, 120000);
	assert_string_equal(inject(&w), "");
}

static void endless_inbox_gains_one_more_hour(void **state)
{
	struct writer w = new_writer(MEMBER);

	(void)state;
	append(make_change(GROUPCHANGE_REMOVE, OWNER, MEMBER));
	alice->never_caught_up = true;
	for (unsigned hour = 1; hour <= 2; hour++) {
		fixture_crash_device(&f, ALICE, SIZE_MAX);
		pass_hours(1);
		assert_string_equal(inject(&w), hour == 1 ? "x\n" : "");
	}
}

static void member_cannot_write_where_only_admins_may(void **state)
{
	struct writer before = new_writer(MEMBER), after, owner;

	(void)state;
	set_rules(GROUPRULES_SEND);
	after = new_writer(MEMBER);
	owner = new_writer(OWNER);
	assert_string_equal(inject(&before), "");
	assert_string_equal(inject(&after), "");
	assert_string_equal(inject(&owner), "x\n");
}

static void message_from_another_history_is_one_conflict_and_no_alarm(void **state)
{
	struct writer w = new_writer(MEMBER);

	(void)state;
	w.context.state_hash[0] ^= 1;
	for (unsigned i = 0; i < 300; i++)
		append(make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE));
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	assert_string_equal(inject(&w), "");
	assert_string_equal(inject(&w), "");
	assert_int_equal(alice->conflicts, 1);
	assert_int_equal(alice->alarms, 0);
}

/* ---- Keys -------------------------------------------------------------------------------- */

/* Appends a copy of a record to Alice's inbox. */
static void key_request_reveals_no_earlier_message_to_a_new_device(void **state)
{
	struct content request = { .kind = CONTENT_RETRY, .reason = CONTENT_NO_SENDER_KEY };
	struct test_device *laptop = &f.devices[LAPTOP];
	uint64_t entry;
	size_t old;

	(void)state;
	fixture_send_group_text(&f, OWNER, f.group, "old");
	fixture_advance_ms(&f, 1000);
	assert_string_equal(received_text(alice), "old\n");
	old = last_group_record(ALICE);
	fixture_link_device(&f, LAPTOP, ALICE);
	fixture_send_group_text(&f, OWNER, f.group, "new");
	fixture_advance_ms(&f, 1000);
	AZ(sessions_send(laptop->sessions, f.devices[OWNER].account, &request, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	replay(old);
	pass_hours(1);
	assert_non_null(strstr(received_text(laptop), "new\n"));
	assert_null(strstr(received_text(laptop), "old"));
}

static void queued_key_is_not_encrypted_for_a_device_that_is_linked_later(void **state)
{
	struct test_device *laptop = &f.devices[LAPTOP];
	size_t old;

	(void)state;
	f.unacknowledged_keys_to = alice->account;
	fixture_send_group_text(&f, OWNER, f.group, "old");
	fixture_advance_ms(&f, 1000);
	old = last_group_record(ALICE);
	fixture_link_device(&f, LAPTOP, ALICE);
	f.unacknowledged_keys_to = 0;
	fixture_crash_device(&f, OWNER, SIZE_MAX);
	fixture_advance_ms(&f, 1000);
	replay(old);
	pass_hours(1);
	assert_non_null(strstr(received_text(alice), "old\n"));
	assert_null(strstr(received_text(laptop), "old"));
}

static void message_without_a_key_is_reported_once(void **state)
{
	struct writer w = new_writer(MEMBER);

	(void)state;
	sender_key_generate(&w.key, 0, &alice->rand);
	inject(&w);
	pass_hours(1);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	pass_hours(1);
	assert_int_equal(alice->keys_missed, 1);
}

static void message_that_a_resent_key_has_overtaken_is_reported(void **state)
{
	struct writer w = new_writer(MEMBER), late;

	(void)state;
	sender_key_generate(&w.key, 0, &alice->rand);
	late = w;
	buf_clear(&put_message(&w)->body);
	share_key(&w, MEMBER);
	alice->unreadable = 0;
	inject(&late);
	assert_int_equal(alice->unreadable, 1);
}

/* ---- Changes ----------------------------------------------------------------------------- */

static void withheld_change_that_a_member_names_is_a_conflict(void **state)
{
	const struct groupchange c = make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE);

	(void)state;
	assert_true(sessions_group_compare(alice->sessions, f.group, c.actor, c.epoch, c.hash));
	assert_false(
		sessions_group_compare(alice->sessions, f.group, c.actor, c.epoch + 1, c.previous));
	fixture_advance_ms(&f, 1000);
	append(c);
	pass_hours(1);
	assert_int_equal(alice->conflicts, 0);
	sessions_group_compare(alice->sessions, f.group, c.actor, c.epoch + 1, c.hash);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	pass_hours(1);
	assert_int_equal(alice->conflicts, 1);
}

static void invite_key_cannot_invalidate_the_history(void **state)
{
	(void)state;
	for (unsigned seed = 2; seed--;) {
		struct groupchange c = make_change(GROUPCHANGE_INVITE, OWNER, NO_ONE);
		const struct sign_key key = group_signer_key(seed);

		c.data_len = sizeof key.public;
		memcpy(c.data, key.public, c.data_len);
		groupchange_sign(&c, &f.devices[OWNER].sessions->own->self.ik, NULL);
		append(c);
	}
	assert_int_equal(alices_view()->epoch, 4);
}

static void new_device_knows_no_former_members(void **state)
{
	struct session_manager *m;

	(void)state;
	fixture_change_group(&f, OWNER, f.group, GROUPCHANGE_REMOVE, 1 << MEMBER);
	fixture_run(&f);
	fixture_link_device(&f, LAPTOP, ALICE);
	m = f.devices[LAPTOP].sessions;
	sessions_lookup(m, f.devices[MEMBER].account);
	sessions_lookup(alice->sessions, f.devices[MEMBER].account);
	fixture_advance_ms(&f, 1000);
	assert_true(sessions_group_has_this_device(m, f.group));
	assert_false(sessions_group_had_member(m, f.group, f.devices[MEMBER].account));
	assert_true(sessions_group_had_member(alice->sessions, f.group, f.devices[MEMBER].account));
}

static void statements_make_no_admin(void **state)
{
	(void)state;
	append(make_change(GROUPCHANGE_REREGISTERED, ALICE, NO_ONE));
	append(make_change(GROUPCHANGE_REREGISTERED, OWNER, NO_ONE));
	append(make_change(GROUPCHANGE_EVICTED, OWNER, NO_ONE));
	assert_int_equal(alices_view()->epoch, 5);
	assert_int_equal(groupstate_role(alices_view(), f.devices[MEMBER].account),
			 GROUP_ROLE_MEMBER);
}

static void change_of_an_erased_account_is_verified(void **state)
{
	struct groupchange forged;

	(void)state;
	fixture_erase_lists(&f, OWNER);
	append(make_change(GROUPCHANGE_ADD, OWNER, LAPTOP));
	assert_true(alice_shares_key_with(LAPTOP));
	assert_int_equal(alice->alarms, 0);
	forged = make_change(GROUPCHANGE_ADD, OWNER, INTRUDER);
	groupchange_sign(&forged, &f.devices[INTRUDER].sessions->own->self.ik, NULL);
	append(forged);
	assert_false(alice_shares_key_with(INTRUDER));
	assert_string_equal(alice->problem, "group-history");
}

static void another_account_cannot_start_the_history(void **state)
{
	struct groupchange c;

	(void)state;
	assert_true(sessions_forget_group(alice->sessions, f.group));
	memset(&f.group_state, 0, sizeof f.group_state);
	buf_clear(&f.changes);
	c = make_change(GROUPCHANGE_CREATE, INTRUDER, ALICE);
	c.group = f.group;
	groupchange_sign(&c, &f.devices[INTRUDER].sessions->own->self.ik, NULL);
	append(c);
	assert_null(alices_view());
	assert_int_equal(alice->alarms, 1);
}

static void member_leaves_a_group_whose_history_is_invalid(void **state)
{
	(void)state;
	append(make_change(GROUPCHANGE_ADD, MEMBER, INTRUDER));
	assert_int_equal(sessions_group_status(alice->sessions, f.group), SESSIONS_GROUP_REJECTED);
	fixture_change_group(&f, ALICE, f.group, GROUPCHANGE_LEAVE, 0);
	fixture_advance_ms(&f, 1000);
	assert_int_equal(alice->group_changes_done, 1);
	assert_int_equal(groupstate_role(&f.group_state, alice->account), GROUP_ROLE_NONE);
}

static void acceptance_of_a_change_whose_epoch_is_taken_is_no_success(void **state)
{
	static const char no_changes[] = "{\"changes\":[],\"complete\":true}";
	const struct groupchange other = make_change(GROUPCHANGE_DEVICE, MEMBER, NO_ONE);
	struct client_request r;
	unsigned post;
	const struct sessions_group_request request = { .action = GROUPCHANGE_TIMER, .number = 5 };
	struct buf b = BUF_INIT;

	(void)state;
	AZ(sessions_group_change(alice->sessions, f.group, &request, NULL));
	sessions_on_response(alice->sessions, sessions_next_request(alice->sessions, &r), 200,
			     no_changes, strlen(no_changes), 0);
	post = sessions_next_request(alice->sessions, &r);
	assert_string_equal(r.method, "POST");
	groupchange_encode(&b, &other);
	sessions_on_group_notice(alice->sessions, f.group, b.data, b.len);
	sessions_on_response(alice->sessions, post, 200, "", 0, 0);
	assert_string_equal(alice->group_reject_reason, "group-history");
	buf_release(&b);
}

static void change_that_keeps_losing_fails_and_lets_the_member_leave(void **state)
{
	static const char no_changes[] = "{\"changes\":[],\"complete\":true}";
	struct sessions_group_request request = { .action = GROUPCHANGE_TIMER, .number = 5 };
	struct client_request r;

	(void)state;
	AZ(sessions_group_change(alice->sessions, f.group, &request, NULL));
	sessions_on_response(alice->sessions, sessions_next_request(alice->sessions, &r), 200,
			     no_changes, strlen(no_changes), 0);
	refuse_requests("/changes");
	alice->outage.status = 409;
	alice->outage.body = "{\"type\":\"/problems/group-reserved\"}";
	for (unsigned s = 0; s < 60; s++)
		fixture_advance_ms(&f, 1000);
	assert_string_equal(alice->group_reject_reason, "group-contended");
	request = (struct sessions_group_request){ .action = GROUPCHANGE_LEAVE };
	AZ(sessions_group_change(alice->sessions, f.group, &request, NULL));
}

static void hints_of_further_changes_do_not_delay_a_requested_change(void **state)
{
	static const char no_changes[] = "{\"changes\":[],\"complete\":true}";
	const struct sessions_group_request request = { .action = GROUPCHANGE_TIMER, .number = 5 };
	struct client_request r;
	unsigned fetch;

	(void)state;
	AZ(sessions_group_change(alice->sessions, f.group, &request, NULL));
	fetch = sessions_next_request(alice->sessions, &r);
	sessions_on_group_notice(alice->sessions, f.group, NULL, 0);
	sessions_on_response(alice->sessions, fetch, 200, no_changes, strlen(no_changes), 0);
	AN(sessions_next_request(alice->sessions, &r));
	assert_string_equal(r.method, "POST");
}

/* ---- Promotions -------------------------------------------------------------------------- */

static void request_promotion(unsigned i)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_ROLE,
							.role = GROUP_ROLE_ADMIN,
							.accounts = &f.devices[i].account,
							.n = 1 };

	AZ(sessions_group_change(f.devices[OWNER].sessions, f.group, &request, NULL));
}

static void statements_choose_no_successor_for_a_leaving_admin(void **state)
{
	(void)state;
	request_promotion(ALICE);
	fixture_run(&f);
	fixture_change_group(&f, OWNER, f.group, GROUPCHANGE_ADD, 1 << INTRUDER);
	fixture_run(&f);
	fixture_change_group(&f, OWNER, f.group, GROUPCHANGE_LEAVE, 0);
	append_silently(make_change(GROUPCHANGE_REREGISTERED, ALICE, NO_ONE));
	append_silently(make_change(GROUPCHANGE_REREGISTERED, MEMBER, NO_ONE));
	pass_hours(1);
	assert_string_equal(f.devices[OWNER].group_reject_reason, "only-admin");
	fixture_change_group(&f, OWNER, f.group, GROUPCHANGE_LEAVE, 0);
	pass_hours(1);
	assert_int_equal(role_of(OWNER), GROUP_ROLE_NONE);
	assert_int_equal(role_of(INTRUDER), GROUP_ROLE_MEMBER);
}

static void promotion_does_not_pass_to_a_substituted_identity(void **state)
{
	struct groupchange c;

	(void)state;
	set_rules(0);
	request_promotion(ALICE);
	append_silently(make_change(GROUPCHANGE_REREGISTERED, ALICE, NO_ONE));
	c = make_change(GROUPCHANGE_APPROVE, MEMBER, ALICE);
	c.identities[0] = group_identity_of(list_of(INTRUDER));
	groupchange_sign(&c, &f.devices[MEMBER].sessions->own->self.ik, NULL);
	append_silently(c);
	pass_hours(1);
	assert_false(groupstate_unapproved(&f.group_state, alice->account));
	assert_int_equal(role_of(ALICE), GROUP_ROLE_MEMBER);
}

static void false_identity_is_not_promoted(void **state)
{
	const struct own_keys *intruder = f.devices[INTRUDER].sessions->own;
	uint64_t bob = f.devices[LAPTOP].account;
	struct sessions_group_request promotion = {
		.action = GROUPCHANGE_ROLE, .role = GROUP_ROLE_ADMIN, .accounts = &bob, .n = 1
	};
	struct devlist forged = *list_of(INTRUDER);
	struct groupchange c;

	(void)state;
	set_rules(0);
	fixture_change_group(&f, OWNER, f.group, GROUPCHANGE_ADD, 1 << LAPTOP);
	fixture_run(&f);
	f.devices[LAPTOP].offline = true;
	forged.account = bob;
	devlist_prove(forged.devices[0].proof, bob, forged.aik, forged.devices[0].auth,
		      &intruder->self.ik);
	devlist_sign(&forged, &intruder->aik);
	notify(OWNER, make_change(GROUPCHANGE_REREGISTERED, LAPTOP, NO_ONE));
	c = make_change(GROUPCHANGE_APPROVE, MEMBER, LAPTOP);
	c.identities[0] = group_identity_of(&forged);
	groupchange_sign(&c, &f.devices[MEMBER].sessions->own->self.ik, NULL);
	notify(OWNER, c);
	AZ(sessions_group_change(f.devices[OWNER].sessions, f.group, &promotion, NULL));
	pass_hours(1);
	assert_int_equal(role_of(LAPTOP), GROUP_ROLE_MEMBER);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(outsider_cannot_write_in_any_epoch),
		T(former_member_cannot_write_after_the_notice),
		T(refused_history_excuses_an_unknown_sender_only_after_a_first_fetch),
		T(pointer_admits_only_a_body_that_existed_before_it),
		T(withholding_the_notice_gains_an_hour),
		T(jump_of_the_clock_does_not_replace_the_notice),
		T(endless_inbox_gains_one_more_hour),
		T(member_cannot_write_where_only_admins_may),
		T(message_from_another_history_is_one_conflict_and_no_alarm),
		T(key_request_reveals_no_earlier_message_to_a_new_device),
		T(queued_key_is_not_encrypted_for_a_device_that_is_linked_later),
		T(message_without_a_key_is_reported_once),
		T(message_that_a_resent_key_has_overtaken_is_reported),
		T(withheld_change_that_a_member_names_is_a_conflict),
		T(invite_key_cannot_invalidate_the_history),
		T(new_device_knows_no_former_members),
		T(statements_make_no_admin),
		T(change_of_an_erased_account_is_verified),
		T(another_account_cannot_start_the_history),
		T(member_leaves_a_group_whose_history_is_invalid),
		T(acceptance_of_a_change_whose_epoch_is_taken_is_no_success),
		T(change_that_keeps_losing_fails_and_lets_the_member_leave),
		T(hints_of_further_changes_do_not_delay_a_requested_change),
		T(statements_choose_no_successor_for_a_leaving_admin),
		T(promotion_does_not_pass_to_a_substituted_identity),
		T(false_identity_is_not_promoted),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
