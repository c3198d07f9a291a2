/* Tests group changes in the timeline and deletions by admins, for each order in which a device
 * can learn of a change from the session manager and from the server's notice. Also tests the order
 * of a device's own changes and its unsent messages. */
#include "base/proto/message_class.h"
#include "client/api/modules.h"
#include "client/contacts/profiles.h"
#include "client/quipu_attachments.h"
#include "client/quipu_groups.h"
#include "client/sessions/group_table.h"
#include "client/timeline/exchange/group_changes.h"
#include "client/timeline/exchange/invitations.h"
#include "client/timeline/model/consent.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, OWNER = 0x200, ADMIN = 0x300, MEMBER = 0x400 };
#define GROUP (1ull << 63 | 7)

static int setup(void **state)
{
	*state = calloc(1, sizeof(struct runtime_fixture));
	runtime_fixture_init(*state, 1);
	return 0;
}

static int teardown(void **state)
{
	runtime_fixture_release(*state);
	free(*state);
	return 0;
}

static struct groupstate server; /* the group's state on the server */

struct change {
	struct groupchange change;
	struct client_record notice;
};

/* The owner makes a change on the server. `role` is for ADMIN. */
static struct change commit(struct runtime_fixture *f, enum groupchange_action action,
			    enum group_member_role role)
{
	struct change c = { .notice = runtime_fixture_record(f, OWNER, GROUP) };

	if (action == GROUPCHANGE_CREATE)
		memset(&server, 0, sizeof server);
	groupstate_init_change(&server, &c.change, action, OWNER, 1);
	c.change.group = GROUP;
	c.change.role = role;
	if (action == GROUPCHANGE_CREATE)
		c.change.targets[c.change.n++] = ME;
	c.change.targets[c.change.n++] = ADMIN;
	if (action == GROUPCHANGE_CREATE)
		c.change.targets[c.change.n++] = MEMBER;
	group_signer_sign(&c.change, NULL);
	assert_int_equal(groupstate_apply(&server, &c.change), GROUP_ACCEPTED);
	return c;
}

static void notify(struct runtime_fixture *f, struct change c)
{
	struct buf b = BUF_INIT;

	groupchange_encode(&b, &c.change);
	c.notice.cls = CLASS_EVENT;
	c.notice.form = CLIENT_PLAIN;
	c.notice.body = buf_bytes(&b);
	runtime_fixture_deliver(f, c.notice, NULL);
	buf_release(&b);
}

static void verify(struct runtime_fixture *f, struct change c)
{
	struct sessions_group *g = groups_find_or_add(f->q->sessions, GROUP);

	assert_int_equal(groupstate_apply(&g->state, &c.change), GROUP_ACCEPTED);
	timeline_module.on_sessions(f->q,
				    &(struct sessions_event){ .type = SESSIONS_EV_GROUP_CHANGE,
							      .account = GROUP,
							      .change = &c.change });
}

static void apply(struct runtime_fixture *f, struct change c)
{
	notify(f, c);
	verify(f, c);
}

static struct client_record post(struct runtime_fixture *f, struct client_record r,
				 const char *text)
{
	runtime_fixture_deliver(
		f, r, &(struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
	return r;
}

static struct client_record record(struct runtime_fixture *f, uint64_t from)
{
	return runtime_fixture_record(f, from, GROUP);
}

/* Delivers a deletion, and decides it as the holder does once it has caught up. */
static void delete_message(struct runtime_fixture *f, struct client_record r,
			   struct client_record target)
{
	struct content c = { .kind = CONTENT_DELETE, .ref.sender = target.from };

	memcpy(c.ref.mid, target.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(f, r, &c);
	group_changes_check_deletions(f->q);
}

static const char *history(struct runtime_fixture *f)
{
	return runtime_fixture_page(f->q, (struct quipu_query){ .conversation = GROUP });
}

static void change_is_shown_once_verified_and_placed_by_its_notice(void **state)
{
	struct runtime_fixture *f = *state;
	struct change create = commit(f, GROUPCHANGE_CREATE, 0);
	struct client_record a = record(f, MEMBER);
	struct change promote = commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_ADMIN);

	notify(f, create);
	assert_string_equal(history(f), "");
	assert_string_equal(runtime_fixture_events(&f->main), "");
	verify(f, create);
	verify(f, promote); /* fetched ahead of the inbox */
	assert_string_equal(runtime_fixture_events(&f->main),
			    "message change:1\nmessage change:2\n");
	post(f, a, "a");
	notify(f, promote);
	post(f, record(f, MEMBER), "b");
	assert_string_equal(history(f), "change:1 a change:2 b");
}

/* Otherwise a member could hide its own change behind a message with the same ID. */
static void message_cannot_take_the_identity_of_a_change(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record r = record(f, OWNER);
	struct change create = commit(f, GROUPCHANGE_CREATE, 0);

	memcpy(r.mid, create.change.hash, sizeof r.mid);
	post(f, r, "a");
	apply(f, create);
	delete_message(f, record(f, OWNER), r);
	r.from = GROUP;
	delete_message(f, record(f, OWNER), r);
	assert_string_equal(history(f), "- change:1");
}

static void only_a_current_admin_deletes_for_everyone(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record a, b, c;

	apply(f, commit(f, GROUPCHANGE_CREATE, 0));
	a = post(f, record(f, MEMBER), "a");
	b = post(f, record(f, MEMBER), "b");
	c = record(f, MEMBER);
	delete_message(f, record(f, ADMIN), a);
	apply(f, commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_ADMIN));
	delete_message(f, record(f, ADMIN), b);
	delete_message(f, record(f, ADMIN), c);
	apply(f, commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_MEMBER));
	delete_message(f, record(f, ADMIN), a);
	post(f, c, "c");
	apply(f, commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_ADMIN));
	apply(f, commit(f, GROUPCHANGE_REMOVE, 0));
	delete_message(f, record(f, ADMIN), a);
	assert_string_equal(history(f), "change:1 a - - change:2 change:3 change:4 change:5");
}

static void device_that_fetched_ahead_reaches_the_same_result(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record a, b, in_office, too_late;
	struct change demote;

	apply(f, commit(f, GROUPCHANGE_CREATE, 0));
	apply(f, commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_ADMIN));
	a = post(f, record(f, MEMBER), "a");
	b = post(f, record(f, MEMBER), "b");
	in_office = record(f, ADMIN);
	demote = commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_MEMBER);
	too_late = record(f, ADMIN);
	verify(f, demote);
	delete_message(f, in_office, a);
	assert_string_equal(history(f), "change:1 change:2 a b change:3");
	notify(f, demote);
	delete_message(f, too_late, b);
	/* The server backdates another attempt. */
	too_late = record(f, ADMIN);
	too_late.lamport = in_office.lamport;
	delete_message(f, too_late, b);
	assert_string_equal(history(f), "change:1 change:2 - b change:3");
}

/* A resent message normally takes the place of its undecryptable copy in the order. */
static void former_admin_cannot_backdate_a_deletion_by_resending(void **state)
{
	struct runtime_fixture *f = *state;
	struct content c = { .kind = CONTENT_DELETE, .ref.sender = MEMBER };
	struct client_record planted, later;

	apply(f, commit(f, GROUPCHANGE_CREATE, 0));
	apply(f, commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_ADMIN));
	planted = record(f, ADMIN);
	planted.form = CLIENT_UNREADABLE;
	runtime_fixture_deliver(f, planted, NULL);
	apply(f, commit(f, GROUPCHANGE_ROLE, GROUP_ROLE_MEMBER));
	memcpy(c.ref.mid, post(f, record(f, MEMBER), "a").mid, sizeof c.ref.mid);
	later = record(f, ADMIN);
	memcpy(later.mid, planted.mid, sizeof later.mid);
	runtime_fixture_deliver(f, later, &c);
	group_changes_check_deletions(f->q);
	assert_string_equal(history(f), "change:1 change:2 change:3 a");
}

/* The server knows the IDs of all messages, and can create accounts. */
static void only_members_confirm_a_group_message(void **state)
{
	struct runtime_fixture *f = *state;
	struct content c = { .kind = CONTENT_READ };
	struct quipu_message *m;
	uint64_t id;

	apply(f, commit(f, GROUPCHANGE_CREATE, 0));
	id = runtime_fixture_send(f, GROUP, "a");
	runtime_fixture_settle(f, id, NULL);
	assert_int_equal(quipu_get_message(f->q, id, &m, NULL), 0);
	c.messages = bytes_of(m->mid, sizeof m->mid);
	runtime_fixture_deliver(f, runtime_fixture_record(f, 0x999, ME), &c);
	runtime_fixture_deliver(f, runtime_fixture_record(f, MEMBER, ME), &c);
	quipu_free(m);
	assert_int_equal(quipu_get_message(f->q, id, &m, NULL), 0);
	assert_true(m->n_receipts == 1 && m->receipts[0].account == MEMBER);
	quipu_free(m);
}

static bool is_invitation(struct runtime_fixture *f)
{
	struct quipu_conversation *c;
	bool invitation;

	assert_int_equal(quipu_get_conversation(f->q, GROUP, &c, NULL), QUIPU_OK);
	invitation = c->invitation;
	quipu_free(c);
	return invitation;
}

static void invitation_is_pending_before_its_first_message(void **state)
{
	struct runtime_fixture *f = *state;
	struct change create = commit(f, GROUPCHANGE_CREATE, GROUP_ROLE_NONE);

	create.notice.flags |= CLIENT_RECORD_REQUEST;
	apply(f, create);
	assert_true(is_invitation(f));
	post(f, record(f, MEMBER), "sent after another device accepted");
	assert_false(is_invitation(f));
}

static void earlier_consent_does_not_cover_an_addition_whose_notice_was_lost(void **state)
{
	struct runtime_fixture *f = *state;
	struct client_record control;

	invitation_is_pending_before_its_first_message(state);
	control = record(f, MEMBER);
	control.flags |= CLIENT_RECORD_REQUEST;
	timeline_module.on_sessions(f->q, &(struct sessions_event){ .type = SESSIONS_EV_INVITATION,
								    .record = &control });
	assert_true(is_invitation(f));
}

/* Offers a profile of MEMBER, as a group would that has admitted it with the keys of `keys_of`. */
static bool offer_profile(struct runtime_fixture *f, uint64_t keys_of, const char *name)
{
	const struct sign_key ik = group_signer_key(keys_of);
	const uint8_t key[PROFILE_KEY_LEN] = { 1 };
	struct profile_signer signer = { group_signer_list(keys_of), 1 };
	struct group_identity member;
	struct buf blob = BUF_INIT;
	json_t *body;
	bool valid;

	signer.list.account = MEMBER;
	devlist_prove(signer.list.devices[0].proof, MEMBER, signer.list.aik, ik.public, &ik);
	devlist_sign(&signer.list, &ik);
	member = group_identity_of(&signer.list);
	profile_encrypt(key, &(struct user_profile){ .version = 5, .name = bytes_text(name) },
			&signer, &ik, &f->rand, &blob);
	body = json_pack("{s:o}", "profile", json_bytes(blob.data, blob.len));
	valid = profiles_merge_member(f->q, MEMBER, &member, key,
				      &(struct runtime_response){ .ok = true, .json = body });
	json_decref(body);
	buf_release(&blob);
	return valid;
}

static void one_group_cannot_rename_a_member_of_another(void **state)
{
	struct runtime_fixture *f = *state;
	struct groupchange statement = { .action = GROUPCHANGE_REREGISTERED,
					 .actor = MEMBER,
					 .number = 9 };

	assert_true(offer_profile(f, MEMBER, "Carol"));
	assert_false(offer_profile(f, 0x55, "Mallory"));
	assert_true(sessions_lookup_pending(f->q->sessions, MEMBER));
	profiles_module.on_sessions(
		f->q,
		&(struct sessions_event){ .type = SESSIONS_EV_GROUP_CHANGE, .change = &statement });
	assert_int_equal(profile_version(f->q, MEMBER), 0);
	assert_false(offer_profile(f, 0x55, "Mallory"));
	assert_true(offer_profile(f, MEMBER, "Carol"));
}

static bool is_chosen(struct runtime_fixture *f)
{
	bool chosen;

	runtime_fixture_advance(f, 0);
	AZ(runtime_enter(f->q, 0, NULL));
	chosen = group_was_chosen(f->q, group_info_find(f->q, GROUP));
	AZ(runtime_leave(f->q, 0, NULL));
	return chosen;
}

static void server_cannot_choose_a_group_for_the_user(void **state)
{
	struct runtime_fixture *f = *state;
	struct change create = commit(f, GROUPCHANGE_CREATE, GROUP_ROLE_NONE);
	struct sessions_peer *owner = peers_find_or_add(f->q->sessions, OWNER);
	struct client_record forged = record(f, ME);
	struct group_info *info;

	create.notice.flags |= CLIENT_RECORD_REQUEST;
	apply(f, create);
	info = group_info_find_or_add(f->q, GROUP);
	info->inviter = OWNER;
	info->inviter_identity = group_identity_of(&create.change.list);
	info->inviter_device = create.change.device;
	owner->list = create.change.list;
	owner->has_list = true;
	post(f, record(f, MEMBER), "without the request flag");
	post(f, runtime_fixture_record(f, OWNER, 0), "a direct message without it");
	forged.form = CLIENT_UNREADABLE;
	runtime_fixture_deliver(f, forged, NULL);
	assert_false(is_invitation(f));
	assert_false(is_chosen(f));

	AZ(quipu_set_contact(f->q, OWNER, "owner", NULL));
	assert_true(is_chosen(f));
	owner->list.devices[0].device++; /* the signer was removed, and never pinned */
	assert_false(is_chosen(f));
	owner->list = group_signer_list(MEMBER); /* the change was signed with a false key */
	assert_false(is_chosen(f));
	AZ(runtime_enter(f->q, 0, NULL));
	timeline_choose_group(f->q, GROUP);
	AZ(runtime_leave(f->q, 0, NULL));
	assert_true(is_chosen(f));
}

/* Returns true if adding a contact as this device, under the given list, causes a secret to
 * leave. */
static bool addition_shares_secrets(struct runtime_fixture *f, struct change add,
				    struct devlist list)
{
	struct buf table = BUF_INIT;
	bool shares;

	add.change.action = GROUPCHANGE_ADD;
	add.change.actor = ME;
	add.change.device = f->q->device;
	add.change.list = list;
	AZ(runtime_enter(f->q, 0, NULL));
	profile_key_put(f->q, MEMBER, &(struct profile_key){ .version = 5, .direct = true });
	groups_module.on_sessions(f->q, &(struct sessions_event){ .type = SESSIONS_EV_GROUP_CHANGE,
								  .change = &add.change });
	shares = group_info_find(f->q, GROUP)->flags & GROUP_ANNOUNCE ||
		 !db_value_get(f->db, DB_VALUE_GROUP_PROFILES, GROUP, &table);
	AZ(runtime_leave(f->q, 0, NULL));
	buf_release(&table);
	return shares;
}

static void change_with_a_false_key_is_no_action_of_the_user(void **state)
{
	struct runtime_fixture *f = *state;
	struct sessions_peer *own = peers_find_or_add(f->q->sessions, ME);
	struct change create = commit(f, GROUPCHANGE_CREATE, GROUP_ROLE_NONE);

	apply(f, create);
	own->list = group_signer_list(ME);
	own->has_list = true;
	assert_false(addition_shares_secrets(f, create, group_signer_list(0x55)));
	assert_true(addition_shares_secrets(f, create, own->list));
	/* A removed device can sign under the account's key too. */
	assert_false(is_chosen(f));
}

/* Returns the action of the change that the session manager has been given, or 0. */
static unsigned submitted_action(struct runtime_fixture *f)
{
	const struct sessions_group *g = groups_find_or_add(f->q->sessions, GROUP);

	return g->pending ? g->pending->change.action : 0;
}

static void assert_admissions_are_refused(struct runtime_fixture *f)
{
	struct quipu_op ops[3] = { 0 };

	quipu_group_add(f->q, GROUP, &(uint64_t){ MEMBER }, 1, &ops[0]);
	quipu_group_approve(f->q, GROUP, MEMBER, &ops[1]);
	quipu_group_answer_request(f->q, GROUP, MEMBER, true, &ops[2]);
	runtime_fixture_advance(f, 0);
	for (size_t i = 0; i < 3; i++) {
		assert_int_equal(ops[i].error.code, QUIPU_ERR_BUSY);
		assert_string_equal(ops[i].error.name, "unsent-messages");
	}
	assert_int_equal(submitted_action(f), 0);
}

static void assert_addition_is_submitted(struct runtime_fixture *f)
{
	struct quipu_op op = { 0 };

	quipu_group_add(f->q, GROUP, &(uint64_t){ MEMBER }, 1, &op);
	assert_int_equal(submitted_action(f), GROUPCHANGE_ADD);
	quipu_cancel(f->q, &op);
}

static void admission_is_refused_until_the_messages_to_its_group_are_settled(void **state)
{
	struct runtime_fixture *f = *state;
	uint64_t message;

	runtime_fixture_send(f, OWNER, "elsewhere");
	message = runtime_fixture_send(f, GROUP, "private");
	assert_admissions_are_refused(f); /* in the queue */
	assert_admissions_are_refused(f); /* in the outbox */
	runtime_fixture_settle(f, message, NULL);
	assert_addition_is_submitted(f);
}

static long read_one_byte(void *arg, void *data, size_t size)
{
	bool *done = arg;

	if (*done || !size)
		return 0;
	*(char *)data = 'x';
	*done = true;
	return 1;
}

static void admission_is_refused_until_an_upload_is_canceled(void **state)
{
	struct runtime_fixture *f = *state;
	bool done = false;
	const struct quipu_file file = { .name = "file", .read = read_one_byte, .arg = &done };
	struct quipu_uploads *uploads;
	struct quipu_op op = { 0 };

	quipu_send_data(f->q, GROUP, &(struct quipu_draft){ .flags = QUIPU_SEND_DETACHED }, &file,
			1, NULL, &op);
	assert_admissions_are_refused(f); /* before the file is staged */
	runtime_fixture_advance(f, 1000);
	assert_int_equal(quipu_get_uploads(f->q, GROUP, &uploads, NULL), QUIPU_OK);
	assert_int_equal(uploads->n, 1);
	assert_admissions_are_refused(f);
	assert_int_equal(quipu_cancel_upload(f->q, uploads->items[0].id, NULL), QUIPU_OK);
	assert_addition_is_submitted(f);
	quipu_free(uploads);
}

static void removal_overtakes_unsent_messages(void **state)
{
	struct runtime_fixture *f = *state;
	struct quipu_op op = { 0 };

	runtime_fixture_send(f, GROUP, "private");
	quipu_group_remove(f->q, GROUP, &(uint64_t){ ADMIN }, 1, &op);
	assert_int_equal(submitted_action(f), GROUPCHANGE_REMOVE);
	quipu_cancel(f->q, &op);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(change_is_shown_once_verified_and_placed_by_its_notice),
		T(message_cannot_take_the_identity_of_a_change),
		T(only_a_current_admin_deletes_for_everyone),
		T(device_that_fetched_ahead_reaches_the_same_result),
		T(former_admin_cannot_backdate_a_deletion_by_resending),
		T(one_group_cannot_rename_a_member_of_another),
		T(server_cannot_choose_a_group_for_the_user),
		T(change_with_a_false_key_is_no_action_of_the_user),
		T(only_members_confirm_a_group_message),
		T(invitation_is_pending_before_its_first_message),
		T(earlier_consent_does_not_cover_an_addition_whose_notice_was_lost),
		T(admission_is_refused_until_the_messages_to_its_group_are_settled),
		T(admission_is_refused_until_an_upload_is_canceled),
		T(removal_overtakes_unsent_messages),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
