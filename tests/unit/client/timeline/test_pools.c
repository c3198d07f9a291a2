/* Tests the limits on the rows that other accounts cause, and that a flood displaces only
 * itself. */
#include "base/codec/cbor.h"
#include "client/api/modules.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/decrypt.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/peers.h"
#include "client/timeline/exchange/invitations.h"
#include "client/timeline/model/consent.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, CAROL = 0x300, EVE = 0x1000, MIB = 1 << 20 };
#define GROUP (1ull << 63 | 7)

#define assert_page(f, expected, ...)                                                          \
	assert_string_equal(runtime_fixture_page((f)->q, (struct quipu_query){ __VA_ARGS__ }), \
			    expected)

static int setup(void **state)
{
	*state = malloc(sizeof(struct runtime_fixture));
	runtime_fixture_init(*state, 1);
	return 0;
}

static int teardown(void **state)
{
	runtime_fixture_release(*state);
	free(*state);
	return 0;
}

static struct bytes long_text(void)
{
	static char text[CONTENT_TEXT_MAX];

	return bytes_of(memset(text, 'x', sizeof text), sizeof text);
}

static void receive(struct runtime_fixture *f, uint64_t from, uint32_t flags, struct content *c)
{
	struct client_record r = runtime_fixture_record(f, from, from);

	r.flags = flags;
	runtime_fixture_deliver(f, r, c);
}

static void flood(struct runtime_fixture *f, uint64_t from, uint32_t flags, struct content c,
		  size_t bytes)
{
	c.text = long_text();
	for (size_t n = 0; n < bytes; n += c.text.len) {
		if (c.ref.sender)
			rand_fill(&f->rand, c.ref.mid, sizeof c.ref.mid);
		receive(f, from, flags, &c);
	}
}

static uint64_t stored_bytes(struct runtime_fixture *f, uint64_t first, uint64_t last)
{
	return db_scalar(f->db,
			 "SELECT sum(length(body)) FROM messages WHERE author BETWEEN ? AND ?",
			 "ii", first, last);
}

static void flood_of_requests_spares_other_requests(void **state)
{
	const struct content text = { .kind = CONTENT_TEXT };
	struct runtime_fixture *f = *state;

	receive(f, CAROL, CLIENT_RECORD_REQUEST,
		&(struct content){ .kind = CONTENT_TEXT, .text = bytes_text("hello") });
	flood(f, EVE, CLIENT_RECORD_REQUEST, text, 18 * MIB);
	assert_in_range(stored_bytes(f, EVE, EVE), 15 * MIB, 16 * MIB);
	for (uint64_t i = 1; i <= 10; i++)
		flood(f, EVE + i, CLIENT_RECORD_REQUEST, text, 12 * MIB);
	assert_in_range(stored_bytes(f, EVE, EVE + 10), 120 * MIB, 128 * MIB);
	assert_page(f, "hello", .conversation = CAROL);
}

static void accepted_request_is_never_discarded(void **state)
{
	const struct content text = { .kind = CONTENT_TEXT };
	struct runtime_fixture *f = *state;

	flood(f, BOB, CLIENT_RECORD_REQUEST, text, 10 * MIB);
	runtime_fixture_send(f, BOB, "go on");
	flood(f, BOB, CLIENT_RECORD_REQUEST, text, 10 * MIB);
	assert_true(stored_bytes(f, BOB, BOB) >= 20 * MIB);
}

static void edits_without_a_target_are_limited_per_sender(void **state)
{
	struct content early = { .kind = CONTENT_REACTION, .text = bytes_text("y") };
	struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("late") };
	struct runtime_fixture *f = *state;
	struct client_record late = runtime_fixture_record(f, BOB, BOB);

	early.ref.sender = BOB;
	memcpy(early.ref.mid, late.mid, sizeof late.mid);
	receive(f, BOB, 0, &early);
	for (uint64_t i = 0; i < 9; i++)
		flood(f, EVE + i, 0,
		      (struct content){ .kind = CONTENT_EDIT, .ref.sender = EVE + i }, 5 * MIB);
	assert_in_range(stored_bytes(f, EVE + 8, EVE + 8), 3 * MIB, 4 * MIB);
	assert_in_range(stored_bytes(f, EVE, EVE + 8), 30 * MIB, 32 * MIB);
	runtime_fixture_deliver(f, late, &text);
	/* With its target, the reaction no longer competes with its author's other orphans. */
	flood(f, BOB, 0, (struct content){ .kind = CONTENT_EDIT, .ref.sender = BOB }, 5 * MIB);
	assert_page(f, "late+y", .conversation = BOB);
}

static void only_the_latest_edits_of_a_message_are_kept(void **state)
{
	struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("first") };
	struct content edit = { .kind = CONTENT_EDIT, .ref.sender = BOB, .text = long_text() };
	struct runtime_fixture *f = *state;

	receive(f, BOB, 0, &text);
	memcpy(edit.ref.mid, text.mid, sizeof text.mid);
	for (int i = 0; i < 100; i++)
		receive(f, BOB, 0, &edit);
	edit.text = bytes_text("last");
	receive(f, BOB, 0, &edit);
	assert_page(f, "last*", .conversation = BOB);
	assert_in_range(stored_bytes(f, BOB, BOB), 1, MIB);
}

static void reactions_that_are_padded_with_unknown_fields_are_limited(void **state)
{
	struct runtime_fixture *f = *state;

	for (int i = 0; i < 200; i++) {
		struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("x") };
		struct content reaction = { .kind = CONTENT_REACTION,
					    .conversation = BOB,
					    .ref.sender = BOB,
					    .text = bytes_text("y") };
		struct client_record r;
		struct buf b = BUF_INIT;

		receive(f, BOB, 0, &text);
		r = runtime_fixture_record(f, BOB, BOB);
		r.cls = CLASS_CONTROL;
		memcpy(reaction.mid, r.mid, sizeof r.mid);
		memcpy(reaction.ref.mid, text.mid, sizeof text.mid);
		assert_int_equal(content_encode(&reaction, &b, NULL), 0);
		b.data[0]++; /* the size of the map */
		cbor_put_head(&b, CBOR_UINT, 60);
		cbor_put_bytes(&b, CBOR_BYTES, long_text().data, long_text().len);
		runtime_fixture_deliver_encoded(f, r, bytes_of(b.data, b.len));
		buf_release(&b);
	}
	assert_page(f, "x+y", .conversation = BOB, .limit = 1);
	assert_in_range(stored_bytes(f, BOB, BOB), 3 * MIB, 4 * MIB + 100000);
}

static void reactions_to_an_erased_message_leave_limited_tombstones(void **state)
{
	struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("gone") };
	struct content reaction = { .kind = CONTENT_REACTION, .ref.sender = BOB };
	struct runtime_fixture *f = *state;

	receive(f, BOB, 0, &text);
	memcpy(reaction.ref.mid, text.mid, sizeof text.mid);
	assert_int_equal(quipu_clear_conversation(f->q, BOB, NULL), 0);
	quipu_batch_begin(f->q);
	for (int i = 0; i < 33000; i++)
		receive(f, BOB, 0, &reaction);
	assert_int_equal(quipu_batch_end(f->q, NULL), 0);
	/* Once the target's own tombstone has gone, the latest 32 reactions are kept. */
	assert_int_equal(db_scalar(f->db, "SELECT count(*) FROM messages", ""), 32768 + 32);
}

static void request_whose_messages_are_gone_leaves_nothing(void **state)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("hello"), .timer_s = 60 };
	struct runtime_fixture *f = *state;
	struct client_record r = runtime_fixture_record(f, EVE, EVE);

	r.flags = CLIENT_RECORD_REQUEST;
	r.ttl = c.timer_s;
	runtime_fixture_deliver(f, r, &c);
	assert_int_equal(db_scalar(f->db, "SELECT count(*) FROM conversations", ""), 1);
	for (int i = 0; i < 2; i++) /* the message expires, and then its tombstone */
		runtime_fixture_advance(f, 92 * 86400000ull);
	assert_int_equal(db_scalar(f->db, "SELECT count(*) FROM conversations", ""), 0);
}

/* Delivers and applies a change that names the accounts from `first` on. Only Bob is a contact. */
static void change_group(struct runtime_fixture *f, uint64_t actor, uint64_t group,
			 enum groupchange_action action, uint64_t first, uint32_t n)
{
	struct sessions_group *g = groups_find_or_add(f->q->sessions, group);
	struct client_record notice = runtime_fixture_record(f, actor, group);
	struct buf b = BUF_INIT;
	struct groupchange c;

	groupstate_init_change(&g->state, &c, action, actor, 1);
	c.group = group;
	c.role = action == GROUPCHANGE_ROLE ? GROUP_ROLE_ADMIN : 0;
	for (; c.n < n; c.n++)
		c.targets[c.n] = first + c.n;
	group_signer_sign(&c, NULL);
	groupchange_encode(&b, &c);
	notice.cls = CLASS_EVENT;
	notice.form = CLIENT_PLAIN;
	notice.flags = actor == BOB ? 0 : CLIENT_RECORD_REQUEST;
	runtime_fixture_deliver_encoded(f, notice, bytes_of(b.data, b.len));
	buf_release(&b);
	assert_int_equal(groupstate_apply(&g->state, &c), GROUP_ACCEPTED);
	groups_store(f->q->sessions, g);
	g->want_changes = g->behind = false;
	timeline_module.on_sessions(
		f->q, &(struct sessions_event){
			      .type = SESSIONS_EV_GROUP_CHANGE, .account = group, .change = &c });
}

static void changes_of_a_pending_invitation_are_limited(void **state)
{
	struct runtime_fixture *f = *state;

	change_group(f, EVE, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	for (uint64_t i = 1; i <= 10; i++) {
		change_group(f, EVE, GROUP, GROUPCHANGE_ADD, EVE + 10 * i, 10);
		change_group(f, EVE, GROUP, GROUPCHANGE_REMOVE, EVE + 10 * i, 10);
	}
	flood(f, EVE, CLIENT_RECORD_REQUEST, (struct content){ .kind = CONTENT_TEXT }, 17 * MIB);
	assert_page(f, "", .conversation = GROUP);
	assert_int_equal(db_scalar(f->db, "SELECT count(*) FROM resend_floors", ""), 0);
}

static void flood_of_invitations_spares_other_inviters_and_accepted_groups(void **state)
{
	struct runtime_fixture *f = *state;

	change_group(f, CAROL, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	for (uint64_t i = 1; i <= 600; i++) {
		change_group(f, EVE, GROUP + i, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
		if (i == 1)
			runtime_fixture_send(f, GROUP + i, "hello");
	}
	runtime_fixture_advance(f, 0);
	runtime_fixture_restart(f, 0);
	assert_int_equal(f->q->sessions->groups.len, 513);
	assert_int_equal(db_scalar(f->db, "SELECT count(*) FROM conversations", ""), 513);
	assert_page(f, "change:1", .conversation = GROUP);
	assert_page(f, "change:1 hello", .conversation = GROUP + 1);
	assert_page(f, "", .conversation = GROUP + 2);
}

static void discarded_invitation_leaves_no_receipts(void **state)
{
	static const char count[] = "SELECT (SELECT count(*) FROM group_receipts)"
				    " + (SELECT count(*) FROM unconfirmed_devices)";
	struct runtime_fixture *f = *state;
	struct client_record own = runtime_fixture_record(f, RUNTIME_FIXTURE_ACCOUNT, GROUP);
	struct client_record receipt = runtime_fixture_record(f, EVE, EVE);
	struct sessions_peer *eve = peers_find_or_add(f->q->sessions, EVE);

	change_group(f, EVE, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	eve->has_list = true;
	eve->list.n = 1;
	eve->list.devices[0].device = receipt.device + 1;
	own.lamport = 0; /* with any other timestamp, a message of this account keeps the group */
	timeline_module.on_sessions(
		f->q, &(struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &own });
	runtime_fixture_deliver(f, receipt,
				&(struct content){ .kind = CONTENT_DELIVERED,
						   .messages = bytes_of(own.mid, sizeof own.mid) });
	assert_int_equal(db_scalar(f->db, count, ""), 2);
	for (uint64_t i = 1; i <= 512; i++)
		change_group(f, EVE, GROUP + i, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	runtime_fixture_advance(f, 0);
	assert_page(f, "", .conversation = GROUP);
	assert_int_equal(db_scalar(f->db, count, ""), 0);
}

static void group_whose_first_notice_was_not_delivered_is_an_invitation(void **state)
{
	struct runtime_fixture *f = *state;
	struct delivery_in_envelope envelope = { .record = runtime_fixture_record(f, EVE, GROUP),
						 .offset = 1 };
	struct buf content = BUF_INIT;

	envelope.record.flags = CLIENT_RECORD_REQUEST;
	assert_int_equal(groups_decrypt(f->q->sessions, &envelope, &content, &(uint64_t){ 0 }),
			 DELIVERY_DECRYPT_DEFERRED);
	assert_false(sessions_may_respond(f->q->sessions, &envelope.record));
}

static void accepting_an_account_accepts_only_its_own_invitations(void **state)
{
	struct runtime_fixture *f = *state;

	change_group(f, CAROL, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	change_group(f, EVE, GROUP + 1, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	assert_false(timeline_is_accepted(f->q, GROUP));
	assert_int_equal(quipu_set_contact(f->q, CAROL, "carol", NULL), 0);
	runtime_fixture_advance(f, 0);
	assert_true(timeline_is_accepted(f->q, GROUP));
	assert_false(timeline_is_accepted(f->q, GROUP + 1));
}

static void inviter_counts_only_once_the_group_is_current(void **state)
{
	struct runtime_fixture *f = *state;

	change_group(f, CAROL, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	sessions_on_group_notice(f->q->sessions, GROUP, NULL, 0);
	assert_int_equal(quipu_set_contact(f->q, CAROL, "carol", NULL), 0);
	runtime_fixture_advance(f, 0);
	assert_false(timeline_is_accepted(f->q, GROUP));
	change_group(f, CAROL, GROUP, GROUPCHANGE_ADD, EVE, 1);
	runtime_fixture_advance(f, 0);
	assert_true(timeline_is_accepted(f->q, GROUP));
}

static void accepting_a_group_fetches_the_changes_that_the_server_may_have_dropped(void **state)
{
	struct runtime_fixture *f = *state;

	change_group(f, EVE, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	timeline_answer_invitation(f->q, GROUP, true);
	assert_int_equal(sessions_group_status(f->q->sessions, GROUP), SESSIONS_GROUP_FETCHING);
}

static void declined_group_is_accepted_if_a_contact_adds_the_account_again(void **state)
{
	struct runtime_fixture *f = *state;

	change_group(f, BOB, GROUP, GROUPCHANGE_CREATE, EVE, 1);
	change_group(f, BOB, GROUP, GROUPCHANGE_ROLE, EVE, 1);
	change_group(f, EVE, GROUP, GROUPCHANGE_ADD, RUNTIME_FIXTURE_ACCOUNT, 1);
	change_group(f, EVE, GROUP, GROUPCHANGE_REMOVE, RUNTIME_FIXTURE_ACCOUNT, 1);
	timeline_answer_invitation(f->q, GROUP, false);
	assert_false(timeline_is_accepted(f->q, GROUP));
	change_group(f, BOB, GROUP, GROUPCHANGE_ADD, RUNTIME_FIXTURE_ACCOUNT, 1);
	assert_true(timeline_is_accepted(f->q, GROUP));
}

static void invitation_closes_when_the_server_refuses_the_changes_of_its_group(void **state)
{
	struct runtime_fixture *f = *state;
	struct quipu_conversation *c;

	change_group(f, EVE, GROUP, GROUPCHANGE_CREATE, RUNTIME_FIXTURE_ACCOUNT, 1);
	for (int denied = 0; denied < 2; denied++) {
		assert_int_equal(quipu_get_conversation(f->q, GROUP, &c, NULL), 0);
		assert_int_equal(c->invitation, !denied);
		assert_int_equal(c->lapsed, denied);
		quipu_free(c);
		sessions_emit(f->q->sessions, SESSIONS_EV_GROUP_DENIED, GROUP, NULL);
		runtime_fixture_advance(f, 0);
		runtime_fixture_restart(f, 0);
	}
}

static void edits_that_are_never_shown_are_limited(void **state)
{
	struct content edit = { .kind = CONTENT_EDIT, .ref.sender = BOB };
	struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("first") };
	struct runtime_fixture *f = *state;

	for (int i = 0; i < 20; i++) {
		struct client_record target = runtime_fixture_record(f, BOB, GROUP);

		memcpy(edit.ref.mid, target.mid, sizeof target.mid);
		if (i % 2)
			runtime_fixture_deliver(f, target, &text);
		for (int j = 0; j <= 40; j++) {
			edit.text = j < 40 ? long_text() : bytes_text("last");
			runtime_fixture_deliver(
				f, runtime_fixture_record(f, j % 2 ? EVE : BOB, GROUP), &edit);
		}
		runtime_fixture_deliver(f, target, &text);
	}
	assert_page(f, "last* last*", .conversation = GROUP, .limit = 2,
		    .flags = QUIPU_QUERY_OLDEST);
	assert_in_range(stored_bytes(f, BOB, BOB), 1, 4 * MIB);
	assert_in_range(stored_bytes(f, EVE, EVE), 1, 4 * MIB);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(flood_of_requests_spares_other_requests),
		T(accepted_request_is_never_discarded),
		T(edits_without_a_target_are_limited_per_sender),
		T(only_the_latest_edits_of_a_message_are_kept),
		T(reactions_that_are_padded_with_unknown_fields_are_limited),
		T(reactions_to_an_erased_message_leave_limited_tombstones),
		T(changes_of_a_pending_invitation_are_limited),
		T(flood_of_invitations_spares_other_inviters_and_accepted_groups),
		T(discarded_invitation_leaves_no_receipts),
		T(group_whose_first_notice_was_not_delivered_is_an_invitation),
		T(accepting_an_account_accepts_only_its_own_invitations),
		T(edits_that_are_never_shown_are_limited),
		T(inviter_counts_only_once_the_group_is_current),
		T(accepting_a_group_fetches_the_changes_that_the_server_may_have_dropped),
		T(declined_group_is_accepted_if_a_contact_adds_the_account_again),
		T(request_whose_messages_are_gone_leaves_nothing),
		T(invitation_closes_when_the_server_refuses_the_changes_of_its_group),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
