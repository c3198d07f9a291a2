/* Tests the session manager when WebSocket traffic overtakes an HTTP response. The response then
 * describes an earlier state of the server, and answers a request that the session manager chose in
 * an earlier state of its own. */
#include "client/sessions/group_table.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, CAROL, DAVE, ERIN, FRANK };

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, FIXTURE_DEVICES_MAX, 1);
	fixture_advance_ms(f, 1000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

/* Lets the server handle the device's next request, and keeps the response in transit. */
static void delay_response(struct sessions_fixture *f, unsigned device)
{
	f->devices[device].delay_responses = true;
	fixture_run(f);
	assert_true(f->devices[device].response.in_transit);
}

static void end_delay(struct sessions_fixture *f, unsigned device)
{
	f->devices[device].delay_responses = false;
	fixture_run(f);
}

static void device_linked_during_a_lookup_is_readable(void **state)
{
	struct sessions_fixture *f = *state;

	sessions_lookup(f->devices[ALICE].sessions, f->devices[BOB].account);
	delay_response(f, ALICE);
	fixture_link_device(f, CAROL, BOB);
	fixture_send_text(f, CAROL, ALICE, "from the new device");
	fixture_run(f);
	end_delay(f, ALICE);
	assert_string_equal(received_text(&f->devices[ALICE]), "from the new device\n");
}

static void group_change_by_a_device_linked_during_a_lookup_is_valid(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	fixture_create_group(f, BOB, 1 << ALICE);
	fixture_run(f);
	sessions_lookup(alice->sessions, f->devices[BOB].account);
	delay_response(f, ALICE);
	fixture_link_device(f, CAROL, BOB);
	fixture_change_group(f, CAROL, f->group, GROUPCHANGE_ADD, 1 << DAVE);
	fixture_run(f);
	end_delay(f, ALICE);
	assert_int_equal(alice->alarms, 0);
	assert_int_equal(sessions_group_state(alice->sessions, f->group)->n, 3);
}

/* Bob's message makes the first lookup outdated, and his new device the second. */
static void device_linked_during_a_repeated_lookup_is_valid(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	sessions_lookup(alice->sessions, f->devices[BOB].account);
	delay_response(f, ALICE);
	fixture_send_text(f, BOB, ALICE, "one");
	fixture_run(f);
	fixture_deliver_response(f, ALICE);
	fixture_link_device(f, CAROL, BOB);
	fixture_send_text(f, CAROL, ALICE, "two");
	fixture_create_group(f, CAROL, 1 << ALICE);
	fixture_run(f);
	end_delay(f, ALICE);
	assert_string_equal(received_text(alice), "one\ntwo\n");
	assert_int_equal(alice->alarms, 0);
	assert_non_null(sessions_group_state(alice->sessions, f->group));
}

/* A sender can trigger lookups continuously, with messages from an unlisted device. */
static void continuous_lookups_do_not_block_sending(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	unsigned i;

	fixture_send_text(f, ALICE, BOB, "to Bob");
	fixture_send_text(f, ALICE, CAROL, "to Carol");
	delay_response(f, ALICE);
	for (i = 0; i < 20; i++) {
		sessions_lookup(alice->sessions, f->devices[BOB].account);
		fixture_deliver_response(f, ALICE);
	}
	assert_string_equal(received_text(&f->devices[BOB]), "to Bob\n");
	assert_string_equal(received_text(&f->devices[CAROL]), "to Carol\n");
}

/* Each response is overtaken by a notice that is empty, or is signed by a stranger. */
static void continuous_group_notices_do_not_block_sending(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *alice = f->devices[ALICE].sessions;
	struct buf notice = BUF_INIT;
	struct groupchange c;
	unsigned i;

	fixture_create_group(f, BOB, 1 << ALICE);
	fixture_run(f);
	sessions_on_group_notice(alice, f->group, NULL, 0);
	fixture_send_group_text(f, ALICE, f->group, "hello");
	delay_response(f, ALICE);
	for (i = 0; i < 4 * GROUP_HINTS_MAX; i++) {
		groupstate_init_change(&f->group_state, &c, GROUPCHANGE_TIMER, 0x1000 + i, 1);
		group_signer_sign(&c, NULL);
		buf_clear(&notice);
		groupchange_encode(&notice, &c);
		sessions_on_group_notice(alice, f->group, notice.data, i % 2 ? notice.len : 0);
		fixture_deliver_response(f, ALICE);
	}
	buf_release(&notice);
	assert_string_equal(received_text(&f->devices[BOB]), "hello\n");
	/* A postponed notice still leads to a fetch. */
	end_delay(f, ALICE);
	assert_true(groups_find(alice, f->group)->behind);
	fixture_advance_ms(f, GROUP_RECHECK_US / 1000);
	assert_false(groups_find(alice, f->group)->behind);
}

static void message_that_claims_a_future_epoch_causes_few_fetches(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	unsigned fetches = 0, i;

	fixture_create_group(f, BOB, 1 << ALICE);
	fixture_run(f);
	/* The server accepts Bob's message for an epoch that has no change. */
	f->group_state.epoch = groups_find(f->devices[BOB].sessions, f->group)->state.epoch = 9;
	fixture_send_group_text(f, BOB, f->group, "from the future");
	alice->delay_responses = true;
	fixture_run(f);
	for (i = 0; i < 100; i++) {
		for (unsigned k = 0; k < SESSIONS_REQUESTS_MAX; k++)
			fetches += alice->sessions->in_flight->requests[k].call ==
				   CALL_GET_GROUP_CHANGES;
		fixture_deliver_response(f, ALICE);
		fixture_advance_ms(f, 1000);
	}
	assert_in_range(fetches, 1, 5);
	assert_string_equal(received_text(alice), "?\n");
	assert_int_equal(sessions_pending_count(alice->sessions), 0);
}

static void group_notice_survives_a_crash_before_the_fetch(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[ALICE].delay_responses = true;
	fixture_create_group(f, BOB, 0);
	fixture_run(f);
	fixture_change_group(f, BOB, f->group, GROUPCHANGE_ADD, 1 << ALICE);
	fixture_advance_ms(f, 1000);
	fixture_advance_ms(f, 1000);
	assert_null(sessions_group_state(f->devices[ALICE].sessions, f->group));
	f->devices[ALICE].response.in_transit = f->devices[ALICE].delay_responses = false;
	fixture_crash_device(f, ALICE, SIZE_MAX);
	fixture_advance_ms(f, 1000);
	assert_non_null(sessions_group_state(f->devices[ALICE].sessions, f->group));
}

static void prekeys_used_up_during_a_count_are_replaced(void **state)
{
	struct sessions_fixture *f = *state;
	struct prekey_pool *pool = &f->prekey_pools[ALICE];

	sessions_refresh(f->devices[ALICE].sessions);
	delay_response(f, ALICE);
	pool->next_one_time = pool->keys.n_one_time;
	sessions_refresh(f->devices[ALICE].sessions);
	end_delay(f, ALICE);
	assert_true(pool->keys.n_one_time > pool->next_one_time);
}

static void request_session_reset(struct sessions_fixture *f, unsigned of)
{
	sessions_renew_session(f->devices[ALICE].sessions, f->devices[of].account,
			       f->devices[of].device);
}

static void session_reset_during_a_prekey_claim_is_performed(void **state)
{
	struct sessions_fixture *f = *state;
	unsigned claims;

	fixture_link_device(f, CAROL, BOB);
	fixture_send_text(f, ALICE, BOB, "hello");
	fixture_run(f);
	claims = f->prekey_claims;
	request_session_reset(f, BOB);
	delay_response(f, ALICE);
	request_session_reset(f, CAROL);
	fixture_run(f);
	end_delay(f, ALICE);
	assert_true(f->prekey_claims >= claims + 2);
	assert_int_equal(
		peers_find(f->devices[ALICE].sessions, f->devices[BOB].account)->renew_mask, 0);
}

static void check_readded_member_can_send(struct sessions_fixture *f, bool delay)
{
	fixture_create_group(f, BOB, 1 << ALICE | 1 << CAROL);
	fixture_run(f);
	fixture_change_group(f, BOB, f->group, GROUPCHANGE_REMOVE, 1 << ALICE);
	fixture_run(f);
	sessions_on_group_notice(f->devices[ALICE].sessions, f->group, NULL, 0);
	f->devices[ALICE].delay_responses = delay;
	fixture_run(f);
	fixture_change_group(f, BOB, f->group, GROUPCHANGE_ADD, 1 << ALICE);
	fixture_run(f);
	end_delay(f, ALICE);
	fixture_send_group_text(f, ALICE, f->group, "hello");
	fixture_run(f);
	assert_string_equal(received_text(&f->devices[BOB]), "hello\n");
}

static void member_added_again_before_a_404_arrives_can_send(void **state)
{
	check_readded_member_can_send(*state, true);
}

static void member_added_again_after_a_404_can_send(void **state)
{
	check_readded_member_can_send(*state, false);
}

/* The response in transit is a 404, because Alice was not a member yet. */
static void member_added_during_a_fetch_loads_the_group(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_create_group(f, BOB, 1 << CAROL);
	fixture_run(f);
	fixture_send_group_text(f, ALICE, f->group, "hello");
	delay_response(f, ALICE);
	fixture_change_group(f, BOB, f->group, GROUPCHANGE_ADD, 1 << ALICE);
	fixture_run(f);
	end_delay(f, ALICE);
	assert_non_null(sessions_group_state(f->devices[ALICE].sessions, f->group));
	assert_string_equal(received_text(&f->devices[BOB]), "hello\n");
}

/* The response in transit is an empty page. Alice cannot apply the change in the notice, because
 * she does not have the device list of its author. */
static void change_announced_during_a_fetch_is_fetched(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *alice = f->devices[ALICE].sessions;

	fixture_create_group(f, BOB, 1 << ALICE | 1 << CAROL);
	fixture_run(f);
	sessions_on_group_notice(alice, f->group, NULL, 0);
	delay_response(f, ALICE);
	fixture_change_group(f, CAROL, f->group, GROUPCHANGE_LEAVE, 0);
	fixture_run(f);
	assert_int_equal(f->group_state.n, 2);
	end_delay(f, ALICE);
	assert_int_equal(sessions_group_state(alice, f->group)->n, 2);
}

/* ---- random schedules -------------------------------------------------------------------- */

#define SEEDS 30
#define STEPS 60

/* Alice, Bob and Carol are in a group, which Dave enters and leaves. The last two devices are
 * linked to Alice's or Bob's account at some point. */
struct schedule {
	struct sessions_fixture *f;
	struct rand rand;
	unsigned next_link;
	unsigned n_sent;
	unsigned recipients
		[STEPS]; /* for each message, a bit mask of the devices that must get it */
};

static void send_next_text(struct schedule *s, unsigned from, unsigned to, bool to_group)
{
	char text[16];

	snprintf(text, sizeof text, "<%u>", s->n_sent);
	if (to_group)
		fixture_send_group_text(s->f, from, s->f->group, text);
	else
		fixture_send_text(s->f, from, to, text);
	s->recipients[s->n_sent++] = (to_group ? 1u << ALICE | 1u << BOB | 1u << CAROL : 1u << to) &
				     ~(1u << from);
}

static void link_next_device(struct schedule *s, unsigned primary)
{
	struct sessions_fixture *f = s->f;
	unsigned i;

	end_delay(f, primary);
	fixture_link_device(f, s->next_link++, primary);
	/* The real server announces the new device list to the account's devices. */
	for (i = 0; i < s->next_link; i++)
		if (f->devices[i].account == f->devices[primary].account)
			sessions_refresh(f->devices[i].sessions);
}

static void run_random_step(struct schedule *s)
{
	struct sessions_fixture *f = s->f;
	unsigned action = (unsigned)rand_below(&s->rand, 12);
	unsigned other = (unsigned)rand_below(&s->rand, 3);
	unsigned i = (unsigned)rand_below(&s->rand, s->next_link - 1);
	struct test_device *p;

	i += i >= DAVE;
	p = &f->devices[i];
	if (action < 2)
		p->delay_responses = other != 0;
	else if (action < 5)
		fixture_deliver_response(f, i);
	else if (action < 9)
		send_next_text(s, i, other, action >= 7 || p->account == f->devices[other].account);
	else if (action == 9 && s->next_link < f->n)
		link_next_device(s, other & 1);
	else if (action == 10 && p->account == f->devices[ALICE].account &&
		 !groups_find_or_add(p->sessions, f->group)->pending)
		fixture_change_group(f, i, f->group,
				     groupstate_role(&f->group_state, f->devices[DAVE].account) ?
					     GROUPCHANGE_REMOVE :
					     GROUPCHANGE_ADD,
				     1 << DAVE);
	else
		sessions_lookup(p->sessions, f->devices[other].account);
	fixture_advance_ms(f, 20);
}

static void check_device(const struct schedule *s, unsigned i, unsigned seed)
{
	struct test_device *p = &s->f->devices[i];
	/* A linked device is delivered earlier group messages, whose keys may be gone. */
	unsigned unreadable = p->unreadable - (i >= ERIN ? p->keys_missed : 0), k;

	if (p->alarms || unreadable || p->rejected || sessions_pending_count(p->sessions))
		fail_msg("seed %u, device %u: %u alarms, %u unreadable, %u rejected, %zu pending",
			 seed, i, p->alarms, unreadable, p->rejected,
			 sessions_pending_count(p->sessions));
	for (k = 0; k < s->n_sent; k++) {
		const char *found;
		char text[16];

		snprintf(text, sizeof text, "<%u>", k);
		found = strstr(received_text(p), text);
		if (s->recipients[k] >> i & 1 && (!found || strstr(found + 1, text)))
			fail_msg("seed %u, device %u: message %u is missing or duplicated", seed, i,
				 k);
	}
}

static void random_delays_cause_no_loss_and_no_alarms(void **state)
{
	struct sessions_fixture *f = *state;
	unsigned seed, i;

	for (seed = 1; seed <= SEEDS; seed++) {
		struct schedule s = { .f = f, .next_link = ERIN };

		sessions_fixture_release(f);
		sessions_fixture_init(f, FIXTURE_DEVICES_MAX, seed);
		rand_seeded(&s.rand, seed);
		fixture_advance_ms(f, 1000);
		fixture_create_group(f, ALICE, 1 << BOB | 1 << CAROL);
		fixture_run(f);
		for (i = 0; i < STEPS; i++)
			run_random_step(&s);
		for (i = 0; i < f->n; i++)
			end_delay(f, i);
		for (i = 0; i < 30; i++)
			fixture_advance_ms(f, 5000);
		for (i = 0; i < f->n; i++)
			check_device(&s, i, seed);
	}
}

/* The server would soon refuse the surplus, and with it every new signed prekey. */
static void daily_maintenance_does_not_refill_from_an_old_count(void **state)
{
	struct sessions_fixture *f = *state;
	const struct keyring *keyring = &f->devices[ALICE].sessions->own->keyring;
	uint32_t next_id;

	prekeys_used_up_during_a_count_are_replaced(state);
	f->prekey_pools[ALICE].keys.n_kem = KEYRING_KEM_FULL; /* the mock keeps only one upload */
	next_id = keyring->next_id;
	for (unsigned day = 0; day < 3; day++)
		fixture_advance_ms(f, KEYRING_DAY_MS);
	assert_int_equal(keyring->next_id, next_id);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(device_linked_during_a_lookup_is_readable),
		T(group_change_by_a_device_linked_during_a_lookup_is_valid),
		T(device_linked_during_a_repeated_lookup_is_valid),
		T(continuous_lookups_do_not_block_sending),
		T(continuous_group_notices_do_not_block_sending),
		T(message_that_claims_a_future_epoch_causes_few_fetches),
		T(group_notice_survives_a_crash_before_the_fetch),
		T(prekeys_used_up_during_a_count_are_replaced),
		T(session_reset_during_a_prekey_claim_is_performed),
		T(member_added_again_before_a_404_arrives_can_send),
		T(member_added_again_after_a_404_can_send),
		T(member_added_during_a_fetch_loads_the_group),
		T(change_announced_during_a_fetch_is_fetched),
		T(random_delays_cause_no_loss_and_no_alarms),
		T(daily_maintenance_does_not_refill_from_an_old_count),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
