/* Tests what a hostile server can do to Alice's view of a group, alone or with the keys of a
 * member, a former member or a removed device. Only admins may add members. */
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "client/sessions/group_table.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/sessions_fixture_impl.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, OWNER, MEMBER, INTRUDER, LAPTOP, NO_ONE };
#define HOUR_MS 3600000ull

static struct sessions_fixture f;
static struct test_device *const alice = &f.devices[ALICE];

static void set_rules(uint32_t rules)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_RULES,
							.number = rules };

	AZ(sessions_group_change(f.devices[OWNER].sessions, f.group, &request, NULL));
	fixture_run(&f);
}

static int setup(void **state)
{
	(void)state;
	sessions_fixture_init(&f, NO_ONE, 1);
	fixture_advance_ms(&f, 1000);
	fixture_create_group(&f, OWNER, 1 << ALICE | 1 << MEMBER);
	fixture_run(&f);
	set_rules(GROUPRULES_ADD);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	sessions_fixture_release(&f);
	return 0;
}

static struct devlist *list_of(unsigned i)
{
	return &peers_find(f.devices[i].sessions, f.devices[i].account)->list;
}

static const struct groupstate *alices_view(void)
{
	return sessions_group_state(alice->sessions, f.group);
}

static enum group_member_role role_of(unsigned i)
{
	return groupstate_role(&f.group_state, f.devices[i].account);
}

/* Returns the next change, as the device would sign it or the server would issue it. */
static struct groupchange make_change(enum groupchange_action action, unsigned actor,
				      unsigned target)
{
	const struct test_device *d = &f.devices[actor];
	struct groupchange c;

	groupstate_init_change(&f.group_state, &c, action, d->account, 0);
	c.device = groupchange_is_server_issued(&c) ? 0 : d->device;
	c.list = *list_of(actor);
	if (target != NO_ONE) {
		c.identities[0] = group_identity_of(list_of(target));
		c.targets[c.n++] = f.devices[target].account;
	}
	groupchange_sign(&c, c.device ? &d->sessions->own->self.ik : NULL, NULL);
	return c;
}

/* Appends a change, valid or not. */
static void append_silently(struct groupchange c)
{
	struct buf b = BUF_INIT;

	groupstate_apply(&f.group_state, &c);
	groupchange_encode(&b, &c);
	buf_lv(&f.changes, b.data, b.len);
	buf_release(&b);
}

/* Also makes Alice fetch the change. She gets no notice. */
static void append(struct groupchange c)
{
	append_silently(c);
	sessions_on_group_notice(alice->sessions, f.group, NULL, 0);
	fixture_advance_ms(&f, 1000);
}

/* Appends a change, and gives its notice to one device. */
static void notify(unsigned i, struct groupchange c)
{
	struct buf b = BUF_INIT;

	AZ(groupstate_apply(&f.group_state, &c));
	groupchange_encode(&b, &c);
	buf_lv(&f.changes, b.data, b.len);
	sessions_on_group_notice(f.devices[i].sessions, f.group, b.data, b.len);
	buf_release(&b);
	fixture_advance_ms(&f, 1000);
}

/* Returns the server's statement about the list that the device has signed last. */
static struct groupchange list_statement(unsigned i)
{
	struct groupchange c = make_change(GROUPCHANGE_DEVICE, i, NO_ONE);

	c.number = list_of(i)->epoch;
	groupchange_sign(&c, NULL, NULL);
	return c;
}

static bool alice_shares_key_with(unsigned i)
{
	fixture_send_group_text(&f, ALICE, f.group, "secret");
	fixture_advance_ms(&f, 1000);
	return key_dist_find(&groups_find(alice->sessions, f.group)->sender_key,
			     f.devices[i].account);
}

/* A sender key that Alice has received, and the state that its messages claim. */
struct writer {
	struct sender_key key;
	struct sender_key_context context;
};

static void share_key(const struct writer *w, unsigned i)
{
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct buf distribution = BUF_INIT;
	uint64_t entry;

	sender_key_encode_distribution(&w->key, f.group, &distribution);
	c.data = buf_bytes(&distribution);
	AZ(sessions_send(f.devices[i].sessions, alice->account, &c, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	buf_release(&distribution);
}

static void claim_current_state(struct writer *w)
{
	w->context.gepoch = f.group_state.epoch;
	memcpy(w->context.state_hash, f.group_state.hash, sizeof w->context.state_hash);
}

static struct writer new_writer(unsigned i)
{
	struct test_device *d = &f.devices[i];
	struct writer w = {
		.context = { .group = f.group, .account = d->account, .device = d->device }
	};

	claim_current_state(&w);
	sender_key_generate(&w.key, 0, &d->rand);
	share_key(&w, i);
	return w;
}

static struct inbox_record *put_message(struct writer *w)
{
	struct content text = { .kind = CONTENT_TEXT,
				.conversation = f.group,
				.text = bytes_text("x") };
	struct inbox_record *r = mock_server_append_record(&f, alice->account);
	struct buf plain = BUF_INIT;

	r->from = w->context.account;
	r->device = w->context.device;
	r->group = f.group;
	r->cls = CLASS_MESSAGE;
	r->mid[0] = text.mid[0] = (uint8_t)f.n_records;
	AZ(content_encode(&text, &plain, NULL));
	AZ(sender_key_encrypt(&w->key, &w->context, plain.data, plain.len, 0, &r->body));
	buf_release(&plain);
	buf_clear(&alice->received);
	return r;
}

/* Returns what Alice shows for the next message. */
static const char *inject(struct writer *w)
{
	put_message(w);
	fixture_advance_ms(&f, 1000);
	return received_text(alice);
}

static void refuse_requests(const char *path)
{
	alice->outage.path = path;
	alice->outage.status = 503;
	alice->outage.body = "";
}

static void pass_hours(unsigned hours)
{
	for (unsigned i = 0; i < hours * 360; i++)
		fixture_advance_ms(&f, HOUR_MS / 360);
}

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
static void replay(const struct inbox_record *original)
{
	struct inbox_record *r = mock_server_append_record(&f, alice->account);

	r->from = original->from;
	r->device = original->device;
	r->group = original->group;
	r->cls = original->cls;
	memcpy(r->mid, original->mid, sizeof r->mid);
	buf_put(&r->body, original->body.data, original->body.len);
}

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
	for (old = f.n_records - 1; !f.records[old].group;)
		old--;
	fixture_link_device(&f, LAPTOP, ALICE);
	fixture_send_group_text(&f, OWNER, f.group, "new");
	fixture_advance_ms(&f, 1000);
	AZ(sessions_send(laptop->sessions, f.devices[OWNER].account, &request, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	replay(&f.records[old]);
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
	for (old = f.n_records - 1; !f.records[old].group || f.records[old].to != alice->account;)
		old--;
	fixture_link_device(&f, LAPTOP, ALICE);
	f.unacknowledged_keys_to = 0;
	fixture_crash_device(&f, OWNER, SIZE_MAX);
	fixture_advance_ms(&f, 1000);
	replay(&f.records[old]);
	pass_hours(1);
	assert_non_null(strstr(received_text(alice), "old\n"));
	assert_null(strstr(received_text(laptop), "old"));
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

static void withheld_list_stops_the_keys(void **state)
{
	struct keylog_model frozen;

	(void)state;
	fixture_link_device(&f, LAPTOP, OWNER);
	assert_true(alice_shares_key_with(OWNER));
	keylog_model_copy(&frozen, &f.key_log);
	remove_laptop_secretly();
	alice->key_log = &frozen;
	append(make_change(GROUPCHANGE_TIMER, OWNER, NO_ONE));
	assert_false(alice_shares_key_with(OWNER));
	assert_true(alice_shares_key_with(MEMBER));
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

/* Returns true if the recipient's session manager passes on a resent message of the group. */
static bool resend_arrives(unsigned from, unsigned to)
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
	assert_true(resend_arrives(LAPTOP, ALICE));
	assert_true(resend_arrives(ALICE, LAPTOP));
	remove_laptop_without_publication(ALICE, false);
	assert_false(resend_arrives(LAPTOP, ALICE));
	assert_false(resend_arrives(ALICE, LAPTOP));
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

static void check_that_readmitted_laptop_cannot_sign(void)
{
	struct groupchange c;

	append(make_change(GROUPCHANGE_EVICTED, OWNER, NO_ONE));
	pass_hours(1);
	c = make_change(GROUPCHANGE_ADD, MEMBER, OWNER);
	c.identities[0] = group_identity_of(list_of(LAPTOP));
	groupchange_sign(&c, &f.devices[MEMBER].sessions->own->self.ik, NULL);
	append(c);
	assert_int_equal(alice->alarms, 0);
	append(make_change(GROUPCHANGE_TIMER, LAPTOP, NO_ONE));
	assert_int_equal(alices_view()->epoch, c.epoch);
}

static void readmission_does_not_let_a_secretly_removed_device_sign(void **state)
{
	(void)state;
	set_rules(0);
	removed_laptop();
	check_that_readmitted_laptop_cannot_sign();
}

static void readmission_does_not_let_an_openly_removed_device_sign(void **state)
{
	(void)state;
	set_rules(0);
	removed_laptop();
	notify(ALICE, list_statement(OWNER));
	check_that_readmitted_laptop_cannot_sign();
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
	uint64_t entry;

	(void)state;
	withheld_list_stops_the_keys(NULL);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	AZ(sessions_send(alice->sessions, f.devices[OWNER].account,
			 &(struct content){ .kind = CONTENT_GROUP_ANSWER, .group = f.group }, 0,
			 &entry, NULL));
	fixture_advance_ms(&f, 1000);
	owner = peers_find(alice->sessions, f.devices[OWNER].account);
	assert_false(sessions_group_has_member(alice->sessions, f.group, owner->account));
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
	static const char no_changes[] = "{\"changes\":[]}";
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

/* ---- Changes without a request by the user ----------------------------------------------- */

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

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(outsider_cannot_write_in_any_epoch),
		T(former_member_cannot_write_after_the_notice),
		T(pointer_admits_only_a_body_that_existed_before_it),
		T(withholding_the_notice_gains_an_hour),
		T(member_cannot_write_where_only_admins_may),
		T(message_from_another_history_is_one_conflict_and_no_alarm),
		T(key_request_reveals_no_earlier_message_to_a_new_device),
		T(message_that_a_resent_key_has_overtaken_is_reported),
		T(new_identity_of_an_admin_has_no_rights),
		T(revoked_device_has_no_rights_although_the_group_was_not_told),
		T(statements_make_no_admin),
		T(change_of_an_erased_account_is_verified),
		T(another_account_cannot_start_the_history),
		T(member_leaves_a_group_whose_history_is_invalid),
		T(statement_does_not_keep_a_replaced_identity_valid),
		T(withheld_list_stops_the_keys),
		T(list_in_a_change_stops_the_keys_for_a_device_of_the_own_account),
		T(withheld_list_of_the_own_account_stops_the_keys),
		T(list_in_a_change_removes_a_device_from_all_conversations),
		T(withheld_list_stops_the_messages_of_linked_devices),
		T(withheld_list_stops_resent_messages_in_both_directions),
		T(readmission_with_an_old_list_does_not_end_a_revocation),
		T(readmission_does_not_let_a_secretly_removed_device_sign),
		T(readmission_does_not_let_an_openly_removed_device_sign),
		T(list_in_a_change_removes_a_device_that_is_pinned_later),
		T(queued_key_is_not_encrypted_for_a_device_that_is_linked_later),
		T(earlier_list_does_not_postpone_a_removal),
		T(backlog_of_a_removed_device_is_shown_for_an_hour_at_most),
		T(withheld_change_that_a_member_names_is_a_conflict),
		T(invite_key_cannot_invalidate_the_history),
		T(new_device_knows_no_former_members),
		T(eviction_does_not_end_a_revocation),
		T(endless_inbox_gains_one_more_hour),
		T(withheld_fetch_does_not_keep_a_removed_device_writing),
		T(refused_list_keeps_neither_a_removed_device_writing_nor_its_user_from_leaving),
		T(withheld_list_stops_the_keys_after_a_restart),
		T(acceptance_of_a_change_whose_epoch_is_taken_is_no_success),
		T(removing_a_device_revokes_the_links_of_its_account),
		T(statements_choose_no_successor_for_a_leaving_admin),
		T(promotion_does_not_pass_to_a_substituted_identity),
		T(number_of_a_removed_device_is_not_listed_again),
		T(false_identity_is_not_promoted),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
