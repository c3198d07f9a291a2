/* Tests group changes made by clients: roles, rules, titles and invite links, including attempts
 * by a malicious server to make a user join a different group. */
#include "client/contacts/group_info.h"
#include "client/e2ee/group/invitation.h"
#include "client/e2ee/group/title.h"
#include "client/sessions/manager_impl.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* Device 0 creates a group with the accounts of devices 1 and 2. Device 3 is not a member. */
static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 1);
	fixture_advance_ms(f, 1000);
	fixture_create_group(f, 0, 6);
	fixture_run(f);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

static const struct groupstate *group_state_on(struct sessions_fixture *f, unsigned i)
{
	return sessions_group_state(f->devices[i].sessions, f->group);
}

/* Requests a change and waits for the result. Returns "" on success, else the rejection reason. */
static const char *request_change(struct sessions_fixture *f, unsigned actor,
				  const struct sessions_group_request *request)
{
	struct test_device *p = &f->devices[actor];
	unsigned before = p->group_changes_done, i;

	p->group_reject_reason[0] = 0;
	assert_int_equal(sessions_group_change(p->sessions, f->group, request, NULL), 0);
	for (i = 0; i < 4 && p->group_changes_done == before && !p->group_reject_reason[0]; i++)
		fixture_advance_ms(f, 3000);
	assert_int_equal(p->group_changes_done - before, !p->group_reject_reason[0]);
	return p->group_reject_reason;
}

static const char *set_role(struct sessions_fixture *f, unsigned actor, unsigned to,
			    enum group_member_role role)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_ROLE,
							.n = 1,
							.role = role,
							.accounts = &f->devices[to].account };

	return request_change(f, actor, &request);
}

static void any_admin_changes_any_role(void **state)
{
	struct sessions_fixture *f = *state;
	const uint64_t *account[] = { &f->devices[0].account, &f->devices[1].account,
				      &f->devices[2].account };
	unsigned i;

	assert_string_equal(set_role(f, 1, 2, GROUP_ROLE_ADMIN), "role");
	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), "");
	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), ""); /* idempotent */
	assert_string_equal(set_role(f, 1, 0, GROUP_ROLE_MEMBER), "");
	assert_string_equal(set_role(f, 0, 2, GROUP_ROLE_ADMIN), "role");
	assert_string_equal(set_role(f, 1, 3, GROUP_ROLE_ADMIN), "no-target");
	for (i = 0; i < 3; i++) {
		assert_int_equal(groupstate_role(group_state_on(f, i), *account[0]),
				 GROUP_ROLE_MEMBER);
		assert_int_equal(groupstate_role(group_state_on(f, i), *account[1]),
				 GROUP_ROLE_ADMIN);
		assert_int_equal(groupstate_role(group_state_on(f, i), *account[2]),
				 GROUP_ROLE_MEMBER);
	}
}

static void resign_concurrently(struct sessions_fixture *f, struct sessions_group_request request)
{
	unsigned loser;

	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), "");
	for (unsigned i = 0; i < 2; i++) {
		request.accounts = &f->devices[i].account;
		assert_int_equal(
			sessions_group_change(f->devices[i].sessions, f->group, &request, NULL), 0);
	}
	fixture_advance_ms(f, 3000);
	loser = f->devices[0].group_reject_reason[0] ? 0 : 1;
	request.accounts = &f->devices[loser].account;
	assert_string_equal(f->devices[loser].group_reject_reason, "only-admin");
	assert_int_equal(groupstate_role(group_state_on(f, 2), *request.accounts),
			 GROUP_ROLE_ADMIN);
	assert_string_equal(request_change(f, loser, &request), "");
}

static void second_of_two_leaving_admins_must_repeat_its_request(void **state)
{
	resign_concurrently(*state, (struct sessions_group_request){ .action = GROUPCHANGE_LEAVE });
}

static void inviter_cannot_make_a_decline_fail_by_resigning(void **state)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_LEAVE,
							.declines = true };
	struct sessions_fixture *f = *state;

	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), "");
	for (unsigned i = 0; i < 2; i++)
		assert_int_equal(
			sessions_group_change(f->devices[i].sessions, f->group, &request, NULL), 0);
	fixture_advance_ms(f, 3000);
	for (unsigned i = 0; i < 2; i++)
		assert_false(groupstate_role(group_state_on(f, 2), f->devices[i].account));
}

static void second_of_two_self_demotions_must_be_repeated(void **state)
{
	resign_concurrently(*state, (struct sessions_group_request){ .action = GROUPCHANGE_ROLE,
								     .n = 1,
								     .role = GROUP_ROLE_MEMBER });
}

/* The removed member must first fetch the signer's keys, and can then no longer fetch changes. */
static void removal_by_an_unknown_signer_is_applied(void **state)
{
	struct sessions_fixture *f = *state;

	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), "");
	fixture_change_group(f, 1, f->group, GROUPCHANGE_REMOVE, 1 << 2);
	fixture_run(f);
	assert_int_equal(groupstate_role(group_state_on(f, 2), f->devices[2].account),
			 GROUP_ROLE_NONE);
}

/* Two admins change different rules concurrently, and both changes take effect. */
static void concurrent_rule_changes_both_apply(void **state)
{
	struct sessions_group_request request = { .action = GROUPCHANGE_RULES,
						  .number = GROUPRULES_SEND,
						  .preserve_rules = GROUPRULES_ALL &
								    ~GROUPRULES_SEND };
	struct sessions_fixture *f = *state;

	assert_string_equal(request_change(f, 1, &request), "role");
	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), "");
	assert_int_equal(sessions_group_change(f->devices[0].sessions, f->group, &request, NULL),
			 0);
	request = (struct sessions_group_request){ .action = GROUPCHANGE_RULES,
						   .number = GROUPRULES_ADD,
						   .preserve_rules = GROUPRULES_ALL &
								     ~GROUPRULES_ADD };
	assert_string_equal(request_change(f, 1, &request), "");
	assert_int_equal(group_state_on(f, 2)->rules, GROUPRULES_SEND | GROUPRULES_ADD);
	fixture_send_group_text(f, 2, f->group, "may I?");
	fixture_send_group_text(f, 1, f->group, "I may");
	fixture_run(f);
	assert_string_equal(f->devices[2].problem, "role");
	assert_string_equal(received_text(&f->devices[0]), "I may\n");
	fixture_change_group(f, 2, f->group, GROUPCHANGE_ADD, 8);
	fixture_run(f);
	assert_string_equal(f->devices[2].group_reject_reason, "role");
}

static void title_is_encrypted_and_verifiable(void **state)
{
	static const uint8_t key[PRIM_KEY] = { 1 };
	const struct bytes k = bytes_of(key, sizeof key), text = bytes_text("the secret place");
	struct sessions_fixture *f = *state;
	const struct groupstate *s;
	struct buf b = BUF_INIT;
	struct sessions_group_request request = { .action = GROUPCHANGE_TITLE };

	title_encrypt(key, f->group, text, NULL, &b);
	request.data = bytes_of(b.data, b.len);
	assert_string_equal(request_change(f, 1, &request), "");
	buf_release(&b);
	s = group_state_on(f, 2);
	assert_true(title_matches(s->title, s->title_len, &k, f->group, text, NULL));
	assert_false(title_matches(s->title, s->title_len, &k, f->group + 1, text, NULL));
	assert_false(title_matches(s->title, s->title_len, &k, f->group, text, key));
	assert_false(title_matches(s->title, s->title_len, &k, f->group,
				   bytes_text("the secret plac"), NULL));
	assert_null(memmem(f->traffic.data, f->traffic.len, "secret", 6));
	request = (struct sessions_group_request){ .action = GROUPCHANGE_TIMER, .number = 3600 };
	assert_string_equal(request_change(f, 2, &request), "");
	assert_int_equal(group_state_on(f, 1)->timer, 3600);
}

/* Any member can pass the info on, so it must be unable to change a part of it. */
static void change_commits_to_the_description(void **state)
{
	static const uint8_t key[PRIM_KEY] = { 7 };
	const struct group_details signed_info = { bytes_of(key, sizeof key), bytes_text("Trip"),
						   bytes_text("ab"), bytes_text("cd") };
	static const char *const forged[][2] = {
		{ "ab", "ce" }, { "ab", "" }, { "abc", "d" }, { "", "" }
	};
	struct sessions_group_request request = { .action = GROUPCHANGE_TITLE };
	struct sessions_fixture *f = *state;
	struct group_details d = signed_info;
	struct buf b = BUF_INIT;

	group_details_encrypt(&signed_info, f->group, &b);
	request.data = buf_bytes(&b);
	assert_string_equal(request_change(f, 1, &request), "");
	assert_true(group_details_match(&signed_info, group_state_on(f, 2)));
	for (size_t i = 0; i < sizeof forged / sizeof *forged; i++) {
		d.picture = bytes_text(forged[i][0]);
		d.description = bytes_text(forged[i][1]);
		assert_false(group_details_match(&d, group_state_on(f, 2)));
	}
	buf_release(&b);
}

/* The client receives the notification of its own change, but not the HTTP response. */
static void change_is_applied_once_when_the_response_is_lost(void **state)
{
	struct sessions_fixture *f = *state;
	struct sessions_group_request request = { .action = GROUPCHANGE_ADD,
						  .n = 1,
						  .accounts = &f->devices[3].account };

	f->drop_change_responses = 1;
	assert_string_equal(request_change(f, 0, &request), "");
	request.action = GROUPCHANGE_REMOVE;
	f->drop_change_responses = 2;
	assert_string_equal(request_change(f, 0, &request), "");
	assert_int_equal(group_state_on(f, 1)->epoch, 3);
	request = (struct sessions_group_request){ .action = GROUPCHANGE_LEAVE };
	f->drop_change_responses = 1;
	assert_string_equal(request_change(f, 2, &request), "");
	assert_int_equal(group_state_on(f, 1)->n, 2);
}

/* Message history is accepted only from the account's own devices. Otherwise a group member could
 * forge messages from any sender in any conversation. */
static void history_from_a_group_member_is_rejected(void **state)
{
	struct content c = { .kind = CONTENT_HISTORY, .data = bytes_text("forged old history") };
	struct sessions_fixture *f = *state;
	uint64_t seq;

	fixture_send_group_text(f, 1, f->group, "hello");
	fixture_run(f);
	assert_int_equal(sessions_send(f->devices[1].sessions, f->group, &c, 0, &seq, NULL), 0);
	fixture_run(f);
	assert_int_equal(delivery_outbox_len(f->devices[1].client), 0);
	assert_int_equal(sessions_counts(f->devices[0].sessions)->invalid, 1);
	assert_int_equal(sessions_counts(f->devices[2].sessions)->invalid, 1);
}

/* Sends a chat message whose content is not valid CBOR, as a faulty client would. */
static void send_malformed(struct test_device *from, uint64_t to)
{
	struct delivery_draft d = { .to = to, .cls = CLASS_MESSAGE, .encrypted = true };
	struct buf stored = BUF_INIT;
	uint8_t mid[16];
	uint64_t seq;

	rand_fill(&from->rand, mid, sizeof mid);
	sessions_encrypt_stored(from->sessions, mid, "caf\xe9", 4, &stored);
	d.mid = mid;
	d.body = stored.data;
	d.body_len = stored.len;
	assert_int_equal(delivery_send(from->client, &d, &seq, NULL), 0);
	buf_release(&stored);
}

static void malformed_chat_message_is_delivered_as_such(void **state)
{
	struct sessions_fixture *f = *state;

	send_malformed(&f->devices[1], f->group);
	send_malformed(&f->devices[1], f->devices[0].account);
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[0]), "!\n!\n");
	assert_string_equal(received_text(&f->devices[2]), "!\n");
}

/* ---- invitations ------------------------------------------------------------- */

static const char *invite(struct sessions_fixture *f, unsigned actor, struct invitation *out)
{
	static uint8_t next;
	struct invitation fresh = { .seed = { ++next } };
	const struct sessions_group_request request = { .action = GROUPCHANGE_INVITE,
							.invite = &fresh,
							.only_if_absent = true };
	const char *problem = request_change(f, actor, &request);

	assert_int_equal(sessions_group_invite(f->devices[actor].sessions, f->group, out),
			 !*problem);
	return problem;
}

static const char *join(struct sessions_fixture *f, unsigned actor, const struct invitation *i)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_JOIN, .invite = i };

	return request_change(f, actor, &request);
}

static void invite_link_works_until_revoked(void **state)
{
	const struct sessions_group_request revoke_link = { .action = GROUPCHANGE_INVITE };
	struct sessions_fixture *f = *state;
	struct invitation i, other;

	assert_string_equal(invite(f, 1, &i), "role");
	assert_string_equal(invite(f, 0, &i), "");
	assert_int_equal(i.group, f->group);
	assert_string_equal(invite(f, 0, &other), ""); /* returns the existing invitation */
	assert_memory_equal(&other, &i, sizeof i);
	fixture_crash_device(f, 0, SIZE_MAX); /* the invitation survives a restart */
	assert_true(sessions_group_invite(f->devices[0].sessions, f->group, &other));
	assert_memory_equal(&other, &i, sizeof i);
	/* The invitation remains valid after other group changes. */
	fixture_send_group_text(f, 1, f->group, "before");
	assert_string_equal(set_role(f, 0, 1, GROUP_ROLE_ADMIN), "");
	assert_string_equal(invite(f, 1, &other), "exists");
	assert_string_equal(join(f, 3, &i), "");
	assert_string_equal(join(f, 3, &i), "");
	assert_string_equal(invite(f, 3, &other), "exists"); /* it does not keep the link */
	assert_int_equal(group_state_on(f, 3)->n, 4);
	fixture_send_group_text(f, 0, f->group, "welcome");
	fixture_run(f);
	fixture_send_group_text(f, 3, f->group, "here I am");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[3]), "welcome\n");
	assert_non_null(strstr(received_text(&f->devices[1]), "here I am\n"));
	assert_string_equal(request_change(f, 1, &revoke_link), "");
	assert_false(sessions_group_invite(f->devices[0].sessions, f->group, &other));
	fixture_change_group(f, 3, f->group, GROUPCHANGE_LEAVE, 0);
	fixture_run(f);
	assert_string_equal(join(f, 3, &i), "link");
	assert_int_equal(f->devices[3].alarms, 0);
}

/* The fixture's server copies every message to a waiting member, as a hostile one would. */
static void waiting_member_gets_no_key_until_an_admin_approves_it(void **state)
{
	struct sessions_fixture *f = *state;
	const struct sessions_group_request rule = { .action = GROUPCHANGE_RULES,
						     .number = GROUPRULES_JOIN };
	const struct sessions_group_request grant = { .action = GROUPCHANGE_APPROVE,
						      .accounts = &f->devices[3].account,
						      .n = 1,
						      .number = GROUPCHANGE_REQUEST };
	struct invitation i;

	assert_string_equal(request_change(f, 0, &rule), "");
	assert_string_equal(invite(f, 0, &i), "");
	assert_string_equal(join(f, 3, &i), "");
	assert_string_equal(join(f, 3, &i), "");
	fixture_crash_device(f, 1, SIZE_MAX);
	assert_true(groupstate_is_waiting(group_state_on(f, 1), f->devices[3].account));
	fixture_send_group_text(f, 1, f->group, "secret");
	fixture_send_group_text(f, 3, f->group, "let me in");
	fixture_advance_ms(f, 200000);
	assert_string_equal(f->devices[3].problem, "waiting");
	assert_string_equal(request_change(f, 1, &grant), "role");
	assert_string_equal(request_change(f, 0, &grant), "");
	fixture_send_group_text(f, 1, f->group, "welcome");
	fixture_advance_ms(f, 200000);
	assert_string_equal(received_text(&f->devices[3]), "?\nwelcome\n");
}

/* Removing a member revokes the link, which that member may know. A new link allows rejoining. */
static void removed_member_needs_a_new_invite_link(void **state)
{
	struct sessions_fixture *f = *state;
	struct invitation i;

	assert_string_equal(invite(f, 0, &i), "");
	fixture_change_group(f, 0, f->group, GROUPCHANGE_REMOVE, 4);
	fixture_run(f);
	assert_string_equal(join(f, 2, &i), "link");
	assert_string_equal(invite(f, 0, &i), "");
	assert_string_equal(join(f, 2, &i), "");
	assert_int_equal(group_state_on(f, 2)->n, 3);
	assert_int_equal(f->devices[2].alarms, 0);
}

/* The wrong hash simulates a server that substitutes its own group with the same ID and link. */
static void join_fails_when_the_invitation_hash_differs(void **state)
{
	struct sessions_fixture *f = *state;
	struct invitation i;

	assert_string_equal(invite(f, 0, &i), "");
	i.change_hash[0] ^= 1;
	assert_string_equal(join(f, 3, &i), "group-history");
	assert_int_equal(f->devices[3].alarms, 1);
	fixture_send_group_text(f, 3, f->group, "secret");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[0]), "");
}

/* An attacker could create a group with the same ID and add the user to it, so an invitation must
 * be verified even if the user is already a member. */
static void invitation_is_verified_for_existing_members(void **state)
{
	struct sessions_fixture *f = *state;
	struct invitation i = { .group = f->group, .seed = { 99 }, .change_hash = { 1 } };

	assert_string_equal(join(f, 2, &i), "link");
	assert_string_equal(invite(f, 0, &i), "");
	fixture_run(f);
	fixture_crash_device(f, 2, SIZE_MAX);
	i.change_hash[0] ^= 1;
	assert_string_equal(join(f, 2, &i), "group-history");
	i.change_hash[0] ^= 1;
	assert_string_equal(join(f, 2, &i), "");
	assert_int_equal(group_state_on(f, 2)->n, 3);
}

static void invite_link_parser_accepts_only_the_canonical_form(void **state)
{
	struct invitation i = { .group = 1ull << 63 | 77,
				.seed = { 1 },
				.change_hash = { 2 },
				.title = "caf\xc3\xa9" },
			  parsed;
	struct buf b = BUF_INIT;
	char *text;
	size_t n;

	(void)state;
	invitation_format_link(&i, &b);
	text = (char *)b.data;
	assert_memory_equal(text, "quipu:group/1/gAAAAAAAAE0B", 26);
	assert_int_equal(invitation_parse_link(&parsed, text, b.len), 0);
	assert_memory_equal(&parsed, &i, offsetof(struct invitation, title) + sizeof i.title);
	for (n = 0; n < b.len - 7; n++) /* truncated before the title */
		assert_int_equal(invitation_parse_link(&parsed, text, n), ERR_FORMAT);
	text[12] = '2';
	assert_int_equal(invitation_parse_link(&parsed, text, b.len), ERR_VERSION);
	text[12] = '1';
	text[14] = 'A'; /* turns the group ID into an account ID */
	assert_int_equal(invitation_parse_link(&parsed, text, b.len), ERR_FORMAT);
	assert_int_equal(invitation_parse_link(&parsed, "quipu:link?v=1", 14), ERR_FORMAT);
	buf_release(&b);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(any_admin_changes_any_role),
		T(second_of_two_leaving_admins_must_repeat_its_request),
		T(inviter_cannot_make_a_decline_fail_by_resigning),
		T(second_of_two_self_demotions_must_be_repeated),
		T(removal_by_an_unknown_signer_is_applied),
		T(concurrent_rule_changes_both_apply),
		T(title_is_encrypted_and_verifiable),
		T(change_commits_to_the_description),
		T(change_is_applied_once_when_the_response_is_lost),
		T(invite_link_works_until_revoked),
		T(waiting_member_gets_no_key_until_an_admin_approves_it),
		T(removed_member_needs_a_new_invite_link),
		T(history_from_a_group_member_is_rejected),
		T(malformed_chat_message_is_delivered_as_such),
		T(join_fails_when_the_invitation_hash_differs),
		T(invitation_is_verified_for_existing_members),
		cmocka_unit_test(invite_link_parser_accepts_only_the_canonical_form),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
