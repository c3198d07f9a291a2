/* Tests what a hostile server can do in a group with a removed device or a replaced identity. */
#include "client/sessions/groups/rights.h"
#include "tests/lib/group_signer.h"
#include "tests/unit/client/sessions/group_fixture.h"

/* Gives the account another identity key with the same device, and tells no group. */
static void replace_identity(unsigned i)
{
	struct session_manager *m = f.devices[i].sessions;
	const struct devlist old = *list_of(i);

	sign_key_generate(&m->own->aik, &f.devices[i].rand);
	sessions_create_own_list(m, &old);
	m->own->published_epoch = list_of(i)->epoch;
	buf_clear(&f.lists[i]);
	devlist_encode(&f.lists[i], list_of(i));
	keylog_model_add_list(&f.key_log, f.devices[i].account, buf_bytes(&f.lists[i]));
	sessions_lookup(alice->sessions, f.devices[i].account);
	fixture_advance_ms(&f, 1000);
}

static void new_identity_of_an_admin_has_no_rights(void **state)
{
	struct writer w;

	(void)state;
	replace_identity(OWNER);
	assert_false(alice_shares_key_with(OWNER));
	assert_true(alice_shares_key_with(MEMBER));
	w = new_writer(OWNER);
	assert_string_equal(inject(&w), "");
	append(make_change(GROUPCHANGE_ADD, OWNER, INTRUDER));
	assert_false(alice_shares_key_with(INTRUDER));
	assert_int_not_equal(alice->alarms, 0);
}

static void imported_pin_of_another_key_retires_the_sender_key(void **state)
{
	const struct sessions_pin pin = { .fingerprint = { 1 }, .verified = true };

	(void)state;
	assert_true(alice_shares_key_with(MEMBER));
	sessions_import_pin(alice->sessions, f.devices[MEMBER].account, &pin);
	assert_false(alice_shares_key_with(MEMBER));
	assert_string_equal(received_text(&f.devices[MEMBER]), "secret\n");
}

static void changed_identity_gets_the_key_once_it_is_reviewed(void **state)
{
	struct test_device *member = &f.devices[MEMBER];

	(void)state;
	assert_true(alice_shares_key_with(MEMBER));
	AZ(sessions_accept_identity(alice->sessions, member->account, true, NULL));
	replace_identity(MEMBER);
	notify(ALICE, make_change(GROUPCHANGE_REREGISTERED, MEMBER, NO_ONE));
	notify(ALICE, make_change(GROUPCHANGE_APPROVE, OWNER, MEMBER));
	assert_false(alice_shares_key_with(MEMBER));
	AZ(sessions_accept_identity(alice->sessions, member->account, true, NULL));
	assert_true(alice_shares_key_with(MEMBER));
}

static void queued_key_is_not_encrypted_for_a_later_identity(void **state)
{
	struct test_device *member = &f.devices[MEMBER];
	size_t old;

	(void)state;
	refuse_requests("0000000000000102"); /* the member's list, which Alice has never pinned */
	fixture_send_group_text(&f, ALICE, f.group, "old");
	pass_hours(1);
	assert_string_equal(received_text(&f.devices[OWNER]), "old\n");
	old = last_group_record(MEMBER);
	replace_identity(MEMBER);
	notify(ALICE, make_change(GROUPCHANGE_REREGISTERED, MEMBER, NO_ONE));
	notify(ALICE, make_change(GROUPCHANGE_APPROVE, OWNER, MEMBER));
	alice->outage.path = NULL;
	pass_hours(1);
	replay(old);
	fixture_advance_ms(&f, 1000);
	assert_null(strstr(received_text(member), "old"));
}

static void remove_laptop_secretly(void)
{
	static struct groupstate hidden;

	hidden = f.group_state;
	memset(&f.group_state, 0, sizeof f.group_state);
	fixture_remove_device(&f, LAPTOP);
	AZ(sessions_remove_device(f.devices[OWNER].sessions, f.devices[LAPTOP].device, NULL));
	fixture_advance_ms(&f, 1000);
	f.group_state = hidden;
}

static void revoked_device_has_no_rights_although_the_group_was_not_told(void **state)
{
	struct writer w;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	w = new_writer(LAPTOP);
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
	/* These may have been in flight. */
	assert_string_equal(inject(&w), "x\n");
	append(make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE));
	assert_int_equal(alice->alarms, 0);

	fixture_crash_device(&f, ALICE, 0);
	fixture_advance_ms(&f, 180000);
	fixture_advance_ms(&f, 1000);
	assert_string_equal(inject(&w), "");
	append(make_change(GROUPCHANGE_ADD, LAPTOP, INTRUDER));
	assert_false(alice_shares_key_with(INTRUDER));
	assert_int_not_equal(alice->alarms, 0);
}

static void statement_does_not_keep_a_replaced_identity_valid(void **state)
{
	struct own_keys *own = f.devices[OWNER].sessions->own;
	struct devlist list = *list_of(OWNER);
	struct groupchange c = make_change(GROUPCHANGE_DEVICE, OWNER, NO_ONE);

	(void)state;
	c.number = list.epoch = UINT32_MAX;
	list.previous[0] = 1;
	devlist_sign(&list, &own->aik);
	groupchange_sign(&c, NULL, NULL);
	append(c);
	replace_identity(OWNER);
	for (unsigned late = 0; late < 2; late++) {
		c = make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE);
		c.list = list;
		groupchange_sign(&c, &own->self.ik, NULL);
		append(c);
		assert_int_equal(alice->alarms, late);
		pass_hours(1);
	}
}

static void eviction_does_not_end_a_revocation(void **state)
{
	struct writer w;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	w = new_writer(LAPTOP);
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	pass_hours(1);
	append(make_change(GROUPCHANGE_EVICTED, OWNER, NO_ONE));
	assert_string_equal(inject(&w), "");
}

/* Alice uses `frozen` from now on. The caller releases it. */
static void withhold_list(struct keylog_model *frozen)
{
	fixture_link_device(&f, LAPTOP, OWNER);
	assert_true(alice_shares_key_with(OWNER));
	keylog_model_copy(frozen, &f.key_log);
	remove_laptop_secretly();
	alice->key_log = frozen;
	append(make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE));
	assert_false(alice_shares_key_with(OWNER));
	assert_true(alice_shares_key_with(MEMBER));
}

static void withheld_list_stops_the_keys(void **state)
{
	struct keylog_model frozen;

	(void)state;
	withhold_list(&frozen);
	keylog_model_release(&frozen);
}

/* The owner removes the laptop, and the server keeps serving the old list. The victim learns of the
 * new one from a signed change, or else from a statement. */
static void remove_laptop_without_publication(unsigned victim, bool signed_change)
{
	struct groupchange c;

	f.devices[OWNER].outage.path = "/devices/list";
	f.devices[OWNER].outage.status = 503;
	f.devices[OWNER].outage.body = "";
	AZ(sessions_remove_device(f.devices[OWNER].sessions, f.devices[LAPTOP].device, NULL));
	c = signed_change ? make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE) : list_statement(OWNER);
	notify(victim, c);
}

static void check_that_laptop_cannot_read_from_the_tablet(bool signed_change)
{
	const unsigned tablet = INTRUDER;

	fixture_link_device(&f, tablet, OWNER);
	fixture_link_device(&f, LAPTOP, OWNER);
	fixture_send_group_text(&f, tablet, f.group, "before");
	fixture_advance_ms(&f, 1000);
	remove_laptop_without_publication(tablet, signed_change);
	fixture_send_group_text(&f, tablet, f.group, "after");
	pass_hours(1);
	/* The list is withheld from Alice too, so she cannot authorize the tablet. */
	assert_string_equal(received_text(alice), "before\n?\n");
	assert_non_null(strstr(received_text(&f.devices[LAPTOP]), "before"));
	assert_null(strstr(received_text(&f.devices[LAPTOP]), "after"));
}

static void list_in_a_change_stops_the_keys_for_a_device_of_the_own_account(void **state)
{
	(void)state;
	check_that_laptop_cannot_read_from_the_tablet(true);
}

static void withheld_list_of_the_own_account_stops_the_keys(void **state)
{
	(void)state;
	check_that_laptop_cannot_read_from_the_tablet(false);
}

static void list_in_a_change_removes_a_device_from_all_conversations(void **state)
{
	struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("private") };
	struct writer w;
	uint64_t entry;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	w = new_writer(LAPTOP);
	remove_laptop_without_publication(ALICE, true);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	claim_current_state(&w);
	assert_string_equal(inject(&w), "");
	AZ(sessions_send(f.devices[LAPTOP].sessions, alice->account, &text, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	assert_null(strstr(received_text(alice), "private"));
	text = (struct content){ .kind = CONTENT_TEXT, .text = bytes_text("secret") };
	AZ(sessions_send(alice->sessions, f.devices[OWNER].account, &text, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	assert_int_equal(f.records[f.n_records - 1].from, alice->account);
	assert_null(strstr(received_text(&f.devices[LAPTOP]), "secret"));
}

static void list_in_a_change_removes_a_device_that_is_pinned_later(void **state)
{
	struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("secret") };
	struct groupstate hidden = f.group_state;
	uint64_t entry;

	(void)state;
	assert_true(alice_shares_key_with(OWNER));
	memset(&f.group_state, 0, sizeof f.group_state);
	fixture_link_device(&f, LAPTOP, OWNER);
	f.group_state = hidden;
	assert_int_equal(peers_find(alice->sessions, f.devices[OWNER].account)->list.epoch, 1);
	remove_laptop_without_publication(ALICE, true);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	AZ(sessions_send(alice->sessions, f.devices[OWNER].account, &text, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	assert_int_equal(peers_find(alice->sessions, f.devices[OWNER].account)->list.epoch, 2);
	assert_null(strstr(received_text(&f.devices[LAPTOP]), "secret"));
}

static void withheld_list_stops_the_messages_of_linked_devices(void **state)
{
	struct writer laptop, primary;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	laptop = new_writer(LAPTOP);
	primary = new_writer(OWNER);
	remove_laptop_without_publication(ALICE, false);
	assert_null(strchr(inject(&laptop), 'x'));
	claim_current_state(&laptop);
	assert_null(strchr(inject(&laptop), 'x'));
	assert_int_equal(alice->unreadable, 2);
	assert_string_equal(inject(&primary), "x\n");
}

/* Returns true if the recipient's session manager passes on a resent message of the group, or its
 * timestamp. */
static bool resend_arrives(unsigned from, unsigned to, bool timestamp)
{
	struct content text = { .kind = CONTENT_TEXT,
				.conversation = f.group,
				.text = bytes_text("x") };
	struct content answer = { .kind = CONTENT_RESEND,
				  .ref = { .sender = f.devices[from].account, .mid = { 1 } } };
	struct buf plain = BUF_INIT;
	uint64_t entry;

	text.mid[0] = 1;
	AZ(content_encode(&text, &plain, NULL));
	if (timestamp)
		answer.group = f.group;
	else
		answer.data = buf_bytes(&plain);
	buf_clear(&f.devices[to].received);
	AZ(sessions_send(f.devices[from].sessions, f.devices[to].account, &answer, 0, &entry,
			 NULL));
	fixture_advance_ms(&f, 1000);
	buf_release(&plain);
	return f.devices[to].received.len;
}

static void withheld_list_stops_resent_messages_in_both_directions(void **state)
{
	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	for (int timestamp = 0; timestamp < 2; timestamp++) {
		assert_true(resend_arrives(LAPTOP, ALICE, timestamp));
		assert_true(resend_arrives(ALICE, LAPTOP, timestamp));
	}
	remove_laptop_without_publication(ALICE, false);
	for (int timestamp = 0; timestamp < 2; timestamp++) {
		assert_false(resend_arrives(LAPTOP, ALICE, timestamp));
		assert_false(resend_arrives(ALICE, LAPTOP, timestamp));
	}
}

/* Returns a sender key of the laptop, whose removal Alice has just learned of. */
static struct writer removed_laptop(void)
{
	struct writer w;

	fixture_link_device(&f, LAPTOP, OWNER);
	w = new_writer(LAPTOP);
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
	return w;
}

static void readmission_with_an_old_list_does_not_end_a_revocation(void **state)
{
	struct groupchange c;
	struct writer w;

	(void)state;
	set_rules(0);
	w = removed_laptop();
	pass_hours(1);
	append(make_change(GROUPCHANGE_EVICTED, OWNER, NO_ONE));
	c = make_change(GROUPCHANGE_ADD, MEMBER, OWNER);
	c.identities[0].list_epoch--;
	groupchange_sign(&c, &f.devices[MEMBER].sessions->own->self.ik, NULL);
	append(c);
	claim_current_state(&w);
	assert_string_equal(inject(&w), "");
}

static void readmit_with_the_laptops_list(void)
{
	struct groupchange c;

	append(make_change(GROUPCHANGE_EVICTED, OWNER, NO_ONE));
	pass_hours(1);
	c = make_change(GROUPCHANGE_ADD, MEMBER, OWNER);
	c.identities[0] = group_identity_of(list_of(LAPTOP));
	groupchange_sign(&c, &f.devices[MEMBER].sessions->own->self.ik, NULL);
	append(c);
	assert_int_equal(alice->alarms, 0);
}

static void readmission_does_not_let_a_removed_device_sign(void **state)
{
	(void)state;
	set_rules(0);
	removed_laptop();
	readmit_with_the_laptops_list();
	append(make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE));
	assert_int_equal(alices_view()->epoch, f.group_state.epoch - 1);
}

/* The shard cannot reject it, because the change may have been in flight. */
static void late_change_of_a_removed_device_is_recognized(void **state)
{
	struct groupchange c;

	(void)state;
	set_rules(0);
	removed_laptop();
	c = make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE);
	assert_false(sessions_signer_was_removed(alice->sessions, &c));
	notify(ALICE, list_statement(OWNER));
	readmit_with_the_laptops_list();
	c = make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE);
	append(c);
	assert_int_equal(alices_view()->epoch, c.epoch);
	assert_true(sessions_signer_was_removed(alice->sessions, &c));
	pass_hours(1);
	append(make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE));
	assert_int_equal(alices_view()->epoch, c.epoch);
}

static void change_of_a_removed_device_that_was_never_pinned_is_recognized(void **state)
{
	const struct groupstate hidden = f.group_state;
	struct groupchange c;

	(void)state;
	memset(&f.group_state, 0, sizeof f.group_state);
	fixture_link_device(&f, LAPTOP, OWNER);
	f.group_state = hidden;
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
	c = make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE);
	assert_true(sessions_signer_was_removed(alice->sessions, &c));
	c = make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE);
	assert_false(sessions_signer_was_removed(alice->sessions, &c));
}

static void waiting_rekey_is_dropped_when_a_device_is_removed(void **state)
{
	const uint8_t hash[SHA256_LEN] = { 1 };

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	f.refused_action = GROUPCHANGE_REKEY;
	sessions_group_rekey(f.devices[OWNER].sessions, f.group, hash);
	pass_hours(1);
	remove_laptop_secretly();
	f.refused_action = 0;
	pass_hours(1);
	assert_true(prim_is_zero(f.group_state.table_key_hash, sizeof hash));
	sessions_group_rekey(f.devices[OWNER].sessions, f.group, hash);
	fixture_advance_ms(&f, 1000);
	assert_memory_equal(f.group_state.table_key_hash, hash, sizeof hash);
}

static void link_secretly(unsigned i)
{
	static struct groupstate hidden;

	hidden = f.group_state;
	memset(&f.group_state, 0, sizeof f.group_state);
	fixture_link_device(&f, i, OWNER);
	f.group_state = hidden;
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
}

static void earlier_list_does_not_postpone_a_removal(void **state)
{
	struct writer w;

	(void)state;
	link_secretly(INTRUDER);
	pass_hours(1);
	refuse_requests("/changes");
	link_secretly(LAPTOP);
	notify(ALICE, list_statement(OWNER));
	w = new_writer(LAPTOP);
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	pass_hours(1);
	assert_string_equal(inject(&w), "");
}

static void jump_of_the_clock_does_not_cut_off_a_removed_device(void **state)
{
	struct writer w = removed_laptop();

	(void)state;
	alice->clock_ahead_ms = 2 * HOUR_MS;
	fixture_advance_ms(&f, 1000);
	assert_string_equal(inject(&w), "x\n");
	fixture_advance_ms(&f, 120000);
	assert_string_equal(inject(&w), "");
}

static void correction_of_the_clock_does_not_reopen_a_cutoff(void **state)
{
	struct writer w = removed_laptop();

	(void)state;
	alice->clock_ahead_ms = 2 * HOUR_MS;
	fixture_advance_ms(&f, 180000);
	assert_string_equal(inject(&w), "");
	alice->clock_ahead_ms = 0;
	put_message(&w)->pointer = true;
	fixture_advance_ms(&f, 60000);
	assert_string_equal(received_text(alice), "");
}

static void step_back_of_the_clock_drops_no_message_from_before_a_cutoff(void **state)
{
	struct writer w;

	(void)state;
	alice->clock_ahead_ms = 2 * HOUR_MS;
	w = removed_laptop();
	refuse_requests("/messages");
	put_message(&w)->pointer = true;
	fixture_advance_ms(&f, 1000);
	fixture_advance_ms(&f, 180000);
	assert_string_equal(received_text(alice), "");
	alice->clock_ahead_ms = 0;
	assert_string_equal(inject(&w), "");
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	refuse_requests(NULL);
	pass_hours(1);
	assert_string_equal(received_text(alice), "x\n");
}

static void jump_of_the_clock_revokes_no_change_in_flight(void **state)
{
	struct groupchange in_flight;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	in_flight = make_change(GROUPCHANGE_ADD, OWNER, INTRUDER);
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
	alice->clock_ahead_ms = 2 * HOUR_MS;
	fixture_advance_ms(&f, 1000);
	append(in_flight);
	assert_int_equal(alice->alarms, 0);
	assert_true(alice_shares_key_with(INTRUDER));
}

static void backlog_of_a_removed_device_is_shown_for_an_hour_at_most(void **state)
{
	struct writer w = removed_laptop();

	(void)state;
	alice->offline = alice->never_caught_up = true;
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	pass_hours(3);
	alice->offline = false;
	put_message(&w);
	pass_hours(1);
	assert_string_equal(received_text(alice), "x\n");
	fixture_advance_ms(&f, 600000);
	assert_string_equal(inject(&w), "");
}

static void withheld_fetch_does_not_keep_a_removed_device_writing(void **state)
{
	struct writer w;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	w = new_writer(LAPTOP);
	remove_laptop_secretly();
	refuse_requests("/changes");
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
	fixture_advance_ms(&f, 180000);
	assert_string_equal(inject(&w), "");
}

static void refused_list_keeps_neither_a_removed_device_writing_nor_its_user_from_leaving(
	void **state)
{
	struct writer w;

	(void)state;
	fixture_link_device(&f, LAPTOP, ALICE);
	w = new_writer(LAPTOP);
	assert_string_equal(inject(&w), "x\n");
	refuse_requests("/devices/list");
	AZ(sessions_remove_device(alice->sessions, f.devices[LAPTOP].device, NULL));
	assert_string_equal(inject(&w), "");
	fixture_change_group(&f, ALICE, f.group, GROUPCHANGE_LEAVE, 0);
	pass_hours(1);
	assert_int_equal(role_of(ALICE), GROUP_ROLE_NONE);
}

static void withheld_list_stops_the_keys_after_a_restart(void **state)
{
	const struct sessions_peer *owner;
	struct keylog_model frozen;
	uint64_t entry;

	(void)state;
	withhold_list(&frozen);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	AZ(sessions_send(alice->sessions, f.devices[OWNER].account,
			 &(struct content){ .kind = CONTENT_GROUP_ANSWER, .group = f.group }, 0,
			 &entry, NULL));
	fixture_advance_ms(&f, 1000);
	owner = peers_find(alice->sessions, f.devices[OWNER].account);
	assert_false(sessions_group_has_member(alice->sessions, f.group, owner->account));
	keylog_model_release(&frozen);
}

static void removing_a_device_revokes_the_links_of_its_account(void **state)
{
	struct invitation invite = { .seed = { 1 } }, kept;
	struct sessions_group_request request = { .action = GROUPCHANGE_INVITE, .invite = &invite };

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	AZ(sessions_group_change(f.devices[LAPTOP].sessions, f.group, &request, NULL));
	fixture_advance_ms(&f, 1000);
	assert_true(sessions_group_invite(f.devices[LAPTOP].sessions, f.group, &invite));
	/* A plain member could not revoke the link, and so does not keep it. */
	request.action = GROUPCHANGE_JOIN;
	AZ(sessions_group_change(f.devices[INTRUDER].sessions, f.group, &request, NULL));
	fixture_advance_ms(&f, 1000);
	assert_int_equal(role_of(INTRUDER), GROUP_ROLE_MEMBER);
	assert_false(sessions_group_invite(f.devices[INTRUDER].sessions, f.group, &kept));

	f.refused_action = GROUPCHANGE_INVITE;
	fixture_remove_device(&f, LAPTOP);
	AZ(sessions_remove_device(f.devices[OWNER].sessions, f.devices[LAPTOP].device, NULL));
	fixture_advance_ms(&f, 1000);
	fixture_crash_device(&f, OWNER, SIZE_MAX);
	fixture_send_group_text(&f, OWNER, f.group, "held");
	pass_hours(1);
	assert_string_equal(received_text(alice), "");
	f.refused_action = 0;
	pass_hours(1);
	assert_true(prim_is_zero(f.group_state.invite_key, sizeof f.group_state.invite_key));
	assert_string_equal(received_text(alice), "held\n");
}

static void number_of_a_removed_device_is_not_listed_again(void **state)
{
	struct session_manager *primary = f.devices[OWNER].sessions;
	const struct devlist_device *other = &list_of(INTRUDER)->devices[0];
	struct err e;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	AZ(sessions_remove_device(primary, f.devices[LAPTOP].device, NULL));
	assert_int_equal(sessions_add_device(primary, f.devices[LAPTOP].device, other->identity,
					     other->auth, other->proof, &e),
			 ERR_INVALID);
	assert_non_null(strstr(e.msg, "are not new"));
}

static void send_while_the_lookup_fails(unsigned member, const char *text)
{
	refuse_requests("/v1/transparency/");
	sessions_lookup(alice->sessions, f.devices[member].account);
	fixture_advance_ms(&f, 1000);
	fixture_send_group_text(&f, ALICE, f.group, text);
	fixture_advance_ms(&f, 1000);
}

static uint64_t alices_key(void)
{
	return groups_find(alice->sessions, f.group)->sender_key.key.id;
}

static void removal_between_two_failed_lookups_rotates_the_key(void **state)
{
	uint64_t key;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	assert_true(alice_shares_key_with(OWNER));
	send_while_the_lookup_fails(OWNER, "before");
	alice->outage.path = NULL;
	pass_hours(1);
	assert_non_null(strstr(received_text(&f.devices[LAPTOP]), "before"));
	key = alices_key();
	remove_laptop_secretly();
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	fixture_advance_ms(&f, 1000);
	send_while_the_lookup_fails(OWNER, "after");
	assert_int_not_equal(alices_key(), key);
}

static void group_messages_wait_while_the_server_refuses_a_removal(void **state)
{
	(void)state;
	fixture_link_device(&f, LAPTOP, ALICE);
	refuse_requests("/devices/list");
	fixture_remove_device(&f, LAPTOP);
	AZ(sessions_remove_device(alice->sessions, f.devices[LAPTOP].device, NULL));
	fixture_send_group_text(&f, ALICE, f.group, "held");
	pass_hours(1);
	assert_string_equal(received_text(&f.devices[MEMBER]), "");
	alice->outage.path = NULL;
	pass_hours(1);
	assert_string_equal(received_text(&f.devices[MEMBER]), "held\n");
}

static void refusal_of_a_later_list_does_not_let_a_removed_device_sign(void **state)
{
	const struct sign_key key = group_signer_key(99);
	struct client_request r;
	struct groupchange late;
	uint8_t proof[SIGN_LEN];

	(void)state;
	fixture_link_device(&f, LAPTOP, ALICE);
	late = make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE);
	AZ(sessions_remove_device(alice->sessions, f.devices[LAPTOP].device, NULL));
	devlist_prove(proof, alice->account, list_of(ALICE)->aik, key.public, &key);
	AZ(sessions_add_device(alice->sessions, 9, key.public, key.public, proof, NULL));
	sessions_on_response(alice->sessions, sessions_next_request(alice->sessions, &r), 200, "",
			     0, 0);
	assert_string_equal(r.path, "/v1/devices/list");
	refuse_requests("/devices/list");
	pass_hours(1);
	assert_int_equal(
		rights_apply(alice->sessions, groups_find(alice->sessions, f.group), &late),
		GROUP_OLD_LIST);
}

static void list_in_a_change_ends_the_right_to_sign_in_other_groups(void **state)
{
	struct sessions_group *other = groups_find_or_add(alice->sessions, f.group ^ 1);
	struct groupchange add;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	assert_true(alice_shares_key_with(OWNER));
	other->state = f.group_state;
	add = make_change(GROUPCHANGE_ADD, LAPTOP, INTRUDER);
	remove_laptop_without_publication(ALICE, true);
	/* The fixture's server has only one group, so the test completes the other's fetch. */
	refuse_requests("/changes");
	pass_hours(1);
	rights_on_fetched(alice->sessions, other);
	assert_int_equal(rights_apply(alice->sessions, other, &add), GROUP_OLD_LIST);
}

static void eviction_does_not_release_a_key_to_a_withheld_list(void **state)
{
	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	assert_true(alice_shares_key_with(OWNER));
	remove_laptop_without_publication(ALICE, false);
	append(make_change(GROUPCHANGE_EVICTED, OWNER, NO_ONE));
	assert_false(sessions_group_had_member(alice->sessions, f.group, f.devices[OWNER].account));
}

static void erased_account_cannot_sign_although_the_group_was_not_told(void **state)
{
	(void)state;
	assert_true(alice_shares_key_with(OWNER));
	keylog_model_add_list(&f.key_log, f.devices[OWNER].account, bytes_of(NULL, 0));
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	pass_hours(1);
	assert_int_equal(alice->alarms, 0);
	append(make_change(GROUPCHANGE_ADD, OWNER, INTRUDER));
	assert_int_equal(alices_view()->epoch, f.group_state.epoch - 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(new_identity_of_an_admin_has_no_rights),
		T(revoked_device_has_no_rights_although_the_group_was_not_told),
		T(statement_does_not_keep_a_replaced_identity_valid),
		T(eviction_does_not_end_a_revocation),
		T(withheld_list_stops_the_keys),
		T(list_in_a_change_stops_the_keys_for_a_device_of_the_own_account),
		T(withheld_list_of_the_own_account_stops_the_keys),
		T(list_in_a_change_removes_a_device_from_all_conversations),
		T(list_in_a_change_removes_a_device_that_is_pinned_later),
		T(withheld_list_stops_the_messages_of_linked_devices),
		T(withheld_list_stops_resent_messages_in_both_directions),
		T(readmission_with_an_old_list_does_not_end_a_revocation),
		T(readmission_does_not_let_a_removed_device_sign),
		T(late_change_of_a_removed_device_is_recognized),
		T(change_of_a_removed_device_that_was_never_pinned_is_recognized),
		T(waiting_rekey_is_dropped_when_a_device_is_removed),
		T(imported_pin_of_another_key_retires_the_sender_key),
		T(changed_identity_gets_the_key_once_it_is_reviewed),
		T(queued_key_is_not_encrypted_for_a_later_identity),
		T(earlier_list_does_not_postpone_a_removal),
		T(jump_of_the_clock_does_not_cut_off_a_removed_device),
		T(correction_of_the_clock_does_not_reopen_a_cutoff),
		T(step_back_of_the_clock_drops_no_message_from_before_a_cutoff),
		T(jump_of_the_clock_revokes_no_change_in_flight),
		T(backlog_of_a_removed_device_is_shown_for_an_hour_at_most),
		T(withheld_fetch_does_not_keep_a_removed_device_writing),
		T(refused_list_keeps_neither_a_removed_device_writing_nor_its_user_from_leaving),
		T(withheld_list_stops_the_keys_after_a_restart),
		T(removing_a_device_revokes_the_links_of_its_account),
		T(number_of_a_removed_device_is_not_listed_again),
		T(removal_between_two_failed_lookups_rotates_the_key),
		T(group_messages_wait_while_the_server_refuses_a_removal),
		T(refusal_of_a_later_list_does_not_let_a_removed_device_sign),
		T(list_in_a_change_ends_the_right_to_sign_in_other_groups),
		T(eviction_does_not_release_a_key_to_a_withheld_list),
		T(erased_account_cannot_sign_although_the_group_was_not_told),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
