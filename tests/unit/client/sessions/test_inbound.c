/* Tests the session manager's limits on other accounts: what it stores for them, the order and
 * budgets of the lookups that they cause, and that it sends nothing to a pending request. */
#include "base/proto/message_class.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/received_keys.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, EVE, STRANGERS = 0x10000 };
#define GROUP (1ull << 63 | 7)

static enum sessions_consent only_bob(void *arg, uint64_t conversation)
{
	const struct test_device *p = arg;

	return conversation == p->fixture->devices[BOB].account ? SESSIONS_ACCEPTED :
								  SESSIONS_PENDING;
}

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 3, 1);
	fixture_advance_ms(f, 1000);
	f->devices[ALICE].sessions->cfg.consent = only_bob;
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

/* Delivers noise to Alice, outside her inbox on the server. */
static enum delivery_decrypt_result deliver(struct sessions_fixture *f, uint64_t from,
					    uint32_t flags, uint8_t kind, uint32_t size)
{
	static const uint8_t noise[CLIENT_BODY_MAX];
	static uint64_t n = 1000000;
	struct test_device *alice = &f->devices[ALICE];
	struct delivery_cipher *cipher = sessions_cipher(alice->sessions);
	const struct delivery_in_envelope envelope = { .record = { .n = ++n,
								   .from = from,
								   .device = 1,
								   .flags = flags,
								   .cls = CLASS_MESSAGE,
								   .body = bytes_of(noise, size) },
						       .list_epoch = 1,
						       .kind = kind,
						       .key = noise,
						       .key_len = 60 };
	enum delivery_decrypt_result result = cipher->ops->decrypt(cipher, &envelope, NULL,
								   &(uint64_t){ 0 });

	assert_int_equal(alice->mem.store.ops->sync(&alice->mem.store, NULL), 0);
	return result;
}

static enum delivery_decrypt_result deliver_request(struct sessions_fixture *f, uint64_t from,
						    uint32_t size)
{
	return deliver(f, from, CLIENT_RECORD_REQUEST, 1, size);
}

static void strangers_cannot_take_the_space_for_deferred_envelopes(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	size_t in_memory = alice->sessions->rows.bytes;
	unsigned n = 0;

	while (deliver_request(f, STRANGERS, 60000) == DELIVERY_DECRYPT_DEFERRED)
		assert_in_range(++n, 1, 20);
	assert_int_equal(alice->unreadable, 1); /* it is reported, not dropped */
	for (n = 1; deliver_request(f, STRANGERS + n, 60000) == DELIVERY_DECRYPT_DEFERRED; n++)
		assert_in_range(n, 1, 300);
	assert_true(n > 200);
	assert_null(peers_find(alice->sessions, STRANGERS + n));
	assert_int_equal(alice->sessions->rows.bytes, in_memory);
	assert_int_equal(deliver(f, f->devices[BOB].account, 0, 1, 60000),
			 DELIVERY_DECRYPT_DEFERRED);
}

static void lookups_for_strangers_are_rationed_and_come_last(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	unsigned before = f->list_requests;

	for (unsigned i = 0; i < 1000; i++)
		deliver_request(f, STRANGERS + i, 100);
	fixture_run(f);
	assert_int_equal(f->list_requests - before, 200);
	/* Neither quipu_sync() nor a contact's first message waits for the others. */
	assert_int_equal(sessions_pending_count(alice->sessions), 0);
	fixture_send_text(f, BOB, ALICE, "first");
	fixture_send_text(f, ALICE, EVE, "hello");
	fixture_run(f);
	assert_non_null(strstr(received_text(alice), "first\n"));
	assert_string_equal(received_text(&f->devices[EVE]), "hello\n");
	assert_int_equal(sessions_deadline_us(alice->sessions), f->now_us + 1000000);
	before = f->list_requests;
	fixture_advance_ms(f, 10000);
	assert_int_equal(f->list_requests - before, 10);
}

static void lookups_for_group_changes_are_rationed_until_the_user_writes(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[BOB].sessions;
	struct buf b = BUF_INIT;
	struct groupchange c;
	unsigned before;

	fixture_create_group(f, BOB, 1 << EVE);
	fixture_run(f);
	before = f->list_requests;
	for (uint32_t i = 0; i < 50; i++) {
		groupstate_init_change(&f->group_state, &c, GROUPCHANGE_DEVICE,
				       f->devices[EVE].account, 0);
		c.number = 1;
		groupchange_sign(&c, NULL, NULL);
		assert_int_equal(groupstate_apply(&f->group_state, &c), GROUP_ACCEPTED);
		buf_clear(&b);
		groupchange_encode(&b, &c);
		buf_lv(&f->changes, b.data, b.len);
		sessions_on_group_notice(m, f->group, b.data, b.len);
		fixture_run(f);
	}
	buf_release(&b);
	assert_int_equal(f->list_requests - before, 10);
	fixture_send_group_text(f, BOB, f->group, "hello");
	fixture_run(f);
	assert_int_equal(f->list_requests - before, 12); /* Eve looks up the sender */
	assert_string_equal(received_text(&f->devices[EVE]), "hello\n");
}

/* Resending and history transfers wait until the session manager has caught up. */
static void unavailable_shard_does_not_keep_the_sessions_from_catching_up(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[ALICE].sessions;
	struct client_request r;
	unsigned request;

	deliver(f, f->devices[BOB].account, 0, 1, 100);
	sessions_on_group_notice(m, GROUP, NULL, 0);
	assert_int_equal(sessions_pending_count(m), 2);
	for (unsigned seconds = 0; seconds < 10; seconds++, f->now_us += 1000000)
		while ((request = sessions_next_request(m, &r)))
			sessions_on_response(m, request, 503, "", 0, 0);
	assert_int_equal(sessions_pending_count(m), 0);
}

static void lookup_for_a_direct_message_precedes_those_for_a_large_group(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[ALICE].sessions;
	struct client_request r;

	for (unsigned i = 0; i < 1000; i++)
		sessions_lookup(m, STRANGERS + i);
	sessions_lookup(m, f->devices[BOB].account);
	fixture_send_text(f, ALICE, BOB, "hello");
	assert_true(sessions_next_request(m, &r));
	assert_int_equal(m->request->account, f->devices[BOB].account);
}

static void heartbeat_waits_for_the_session_that_it_announces(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	unsigned settled;

	fixture_send_text(f, ALICE, BOB, "hello");
	fixture_run(f);
	settled = alice->settled;
	alice->delay_responses = true;
	sessions_renew_session(alice->sessions, f->devices[BOB].account, 1);
	assert_int_equal(sessions_send_heartbeat(alice->sessions, f->devices[BOB].account), 0);
	fixture_run(f);
	assert_int_equal(alice->settled, settled);
	fixture_deliver_response(f, ALICE);
	assert_int_equal(alice->settled, settled + 1);
}

static void oldest_strangers_are_forgotten(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[ALICE].sessions;

	fixture_send_text(f, BOB, ALICE, "first");
	fixture_run(f);
	for (unsigned i = 0; i < INBOUND_STRANGERS_MAX + 200; i++) {
		deliver_request(f, STRANGERS + i, 100);
		if (i % 100 == 99)
			fixture_advance_ms(f, 200000);
	}
	assert_int_equal(m->peers.len, INBOUND_STRANGERS_MAX + 2);
	assert_null(peers_find(m, STRANGERS));
	assert_int_equal(sessions_has_keys(m, f->devices[BOB].account), 1);
}

static void keys_for_unknown_groups_take_one_row(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	size_t before = alice->mem.state.rows.bytes;
	struct key_dist dist = { 0 };
	struct buf b = BUF_INIT;

	key_dist_generate(&dist, 1, &alice->rand);
	peers_touch(alice->sessions, STRANGERS, ORIGIN_STRANGER);
	for (uint64_t i = 0; i < 1000; i++) {
		buf_clear(&b);
		assert_true(key_dist_add_recipient(&dist, alice->account, 1, GROUP + i, &b));
		received_keys_add(alice->sessions, STRANGERS, 1, &(struct bytes){ b.data, b.len });
		assert_int_equal(alice->mem.store.ops->sync(&alice->mem.store, NULL), 0);
	}
	assert_in_range(alice->mem.state.rows.bytes - before, 15 << 10, 17 << 10);
	assert_int_equal(alice->sessions->groups.len, 0);
	key_dist_release(&dist);
	buf_release(&b);
}

static void keys_of_removed_devices_are_limited_and_deleted_with_their_group(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *bob = &f->devices[BOB];
	struct key_dist dist = { 0 };
	struct buf b = BUF_INIT;
	size_t before, full = 0;

	fixture_create_group(f, EVE, 1 << BOB);
	fixture_send_group_text(f, EVE, f->group, "one");
	fixture_run(f);
	before = bob->mem.state.rows.bytes;
	key_dist_generate(&dist, 1, &bob->rand);
	assert_true(key_dist_add_recipient(&dist, bob->account, 1, f->group, &b));
	for (uint32_t device = 2; device <= 600; device++) {
		received_keys_add(bob->sessions, f->devices[EVE].account, device,
				  &(struct bytes){ b.data, b.len });
		assert_int_equal(bob->mem.store.ops->sync(&bob->mem.store, NULL), 0);
		if (device == 300)
			full = bob->mem.state.rows.bytes;
	}
	assert_true(full > before);
	assert_int_equal(bob->mem.state.rows.bytes, full);
	fixture_send_group_text(f, EVE, f->group, "two");
	fixture_run(f);
	assert_string_equal(received_text(bob), "one\ntwo\n");
	assert_true(sessions_forget_group(bob->sessions, f->group));
	assert_int_equal(bob->mem.store.ops->sync(&bob->mem.store, NULL), 0);
	assert_true(bob->mem.state.rows.bytes < before);
	key_dist_release(&dist);
	buf_release(&b);
}

static void pending_request_gets_no_heartbeat_and_loses_no_prekey(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	unsigned claims;

	f->record_flags = CLIENT_RECORD_REQUEST;
	for (unsigned i = 0; i < 60; i++)
		fixture_send_text(f, EVE, ALICE, "are you there?");
	fixture_run(f);
	claims = f->prekey_claims;
	assert_int_equal(deliver_request(f, f->devices[EVE].account, 100), DELIVERY_DECRYPT_FAILED);
	fixture_advance_ms(f, 60000);
	assert_int_equal(alice->settled, 0);
	assert_int_equal(f->prekey_claims, claims);
	/* This device knows that Bob is accepted, although the server does not yet. */
	for (unsigned i = 0; i < 60; i++)
		fixture_send_text(f, BOB, ALICE, "are you there?");
	fixture_run(f);
	assert_int_equal(alice->settled, 1);
}

static void pending_invitation_gets_no_key_request(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	f->record_flags = CLIENT_RECORD_REQUEST;
	f->drop_sender_keys = 1;
	fixture_create_group(f, EVE, 1 << ALICE);
	fixture_send_group_text(f, EVE, f->group, "are you there?");
	for (int i = 0; i < 10; i++)
		fixture_advance_ms(f, 600000);
	assert_int_equal(alice->settled, 0);
	assert_int_equal(alice->unreadable, 1);
	alice->sessions->cfg.consent = NULL;
	fixture_advance_ms(f, 3600000);
	fixture_advance_ms(f, 60000);
	fixture_send_group_text(f, EVE, f->group, "hello");
	fixture_run(f);
	assert_string_equal(received_text(alice), "?\nhello\n");
}

static void omitted_device_reports_the_message_only_if_it_was_listed(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	assert_int_equal(deliver(f, f->devices[BOB].account, 0, 0, 100), DELIVERY_DECRYPT_FAILED);
	assert_int_equal(alice->unreadable, 1);
	sessions_set_first_epoch(alice->sessions, 2);
	assert_int_equal(deliver(f, f->devices[BOB].account, 0, 0, 100), DELIVERY_DECRYPT_FAILED);
	assert_int_equal(alice->unreadable, 1);
}

static void signer_without_a_budget_does_not_delay_other_members(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[BOB].sessions;

	fixture_create_group(f, ALICE, 1 << BOB | 1 << EVE);
	fixture_run(f);
	peers_find_or_add(m, f->devices[EVE].account)->inbound.lookups_us = UINT64_MAX / 2;
	fixture_change_group(f, EVE, f->group, GROUPCHANGE_LEAVE, 0);
	fixture_run(f);
	fixture_send_group_text(f, ALICE, f->group, "hello");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[BOB]), "hello\n");
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(strangers_cannot_take_the_space_for_deferred_envelopes),
		T(lookups_for_strangers_are_rationed_and_come_last),
		T(lookups_for_group_changes_are_rationed_until_the_user_writes),
		T(unavailable_shard_does_not_keep_the_sessions_from_catching_up),
		T(oldest_strangers_are_forgotten),
		T(keys_for_unknown_groups_take_one_row),
		T(pending_request_gets_no_heartbeat_and_loses_no_prekey),
		T(pending_invitation_gets_no_key_request),
		T(omitted_device_reports_the_message_only_if_it_was_listed),
		T(signer_without_a_budget_does_not_delay_other_members),
		T(lookup_for_a_direct_message_precedes_those_for_a_large_group),
		T(heartbeat_waits_for_the_session_that_it_announces),
		T(keys_of_removed_devices_are_limited_and_deleted_with_their_group),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
