/* Tests the messenger when WebSocket traffic overtakes an HTTP response. The response then
 * describes an earlier state of the server, and answers a request that the messenger chose in an
 * earlier state of its own. */
#include "tests/lib/messenger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, CAROL, DAVE };
#define GROUP (1ull << 63 | 77)

static int setup(void **state)
{
	struct messenger_fixture *f = calloc(1, sizeof *f);

	messenger_fixture_init(f, 4, 1);
	fixture_advance_ms(f, 1000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	messenger_fixture_release(*state);
	free(*state);
	return 0;
}

/* Lets the server handle the device's next request, and keeps the response in transit. */
static void delay_response(struct messenger_fixture *f, unsigned device)
{
	f->devices[device].delay_responses = true;
	fixture_run(f);
	assert_true(f->devices[device].response.in_transit);
}

static void deliver_response(struct messenger_fixture *f, unsigned device)
{
	f->devices[device].delay_responses = false;
	fixture_run(f);
}

/* The mock server has no key log, so Alice fetches device lists without proofs. Bob's tree head
 * makes her ask for proofs again, but the response in transit is still one without a proof. */
static void check_gossip_during_lookup(struct messenger_fixture *f, unsigned looked_up)
{
	struct test_device *alice = &f->devices[ALICE];
	struct content c = { .kind = CONTENT_TEXT, .text = span_text("hi"), .head_size = 1 };
	struct messenger_contact_info info;
	uint64_t seq;

	fixture_send_text(f, ALICE, BOB, "hello");
	fixture_run(f);
	messenger_lookup(alice->messenger, f->devices[looked_up].account);
	delay_response(f, ALICE);
	assert_int_equal(
		messenger_send(f->devices[BOB].messenger, alice->account, &c, 0, &seq, NULL), 0);
	fixture_run(f);
	deliver_response(f, ALICE);
	assert_int_equal(alice->alarms, 1);
	assert_non_null(strstr(alice->alarm, "this contact sees a key log"));
	messenger_get_contact(alice->messenger, f->devices[looked_up].account, &info);
	assert_true(info.known && !info.unproven);
	messenger_get_contact(alice->messenger, f->devices[BOB].account, &info);
	assert_true(info.unproven);
}

static void gossip_during_own_lookup_reveals_a_hidden_key_log(void **state)
{
	check_gossip_during_lookup(*state, ALICE);
}

static void gossip_during_other_lookup_does_not_blame_that_account(void **state)
{
	check_gossip_during_lookup(*state, CAROL);
}

static void device_linked_during_a_lookup_is_readable(void **state)
{
	struct messenger_fixture *f = *state;

	messenger_lookup(f->devices[ALICE].messenger, f->devices[BOB].account);
	delay_response(f, ALICE);
	fixture_link_device(f, CAROL, BOB);
	fixture_send_text(f, CAROL, ALICE, "from the new device");
	fixture_run(f);
	deliver_response(f, ALICE);
	assert_string_equal(received_text(&f->devices[ALICE]), "from the new device\n");
}

static void group_change_by_a_device_linked_during_a_lookup_is_valid(void **state)
{
	struct messenger_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	fixture_change_group(f, BOB, GROUP, GROUPCHANGE_CREATE, 1 << ALICE);
	fixture_run(f);
	messenger_lookup(alice->messenger, f->devices[BOB].account);
	delay_response(f, ALICE);
	fixture_link_device(f, CAROL, BOB);
	fixture_change_group(f, CAROL, GROUP, GROUPCHANGE_ADD, 1 << DAVE);
	fixture_run(f);
	deliver_response(f, ALICE);
	assert_int_equal(alice->alarms, 0);
	assert_int_equal(messenger_group_state(alice->messenger, GROUP)->n, 3);
}

/* Otherwise a sender could block the account's messages by triggering lookups continuously. */
static void lookup_completes_although_it_is_requested_continuously(void **state)
{
	struct messenger_fixture *f = *state;
	struct messenger *alice = f->devices[ALICE].messenger;
	uint64_t bob = f->devices[BOB].account;
	unsigned i;

	messenger_lookup(alice, bob);
	for (i = 0; i < 2; i++) {
		struct test_device *p = &f->devices[ALICE];

		delay_response(f, ALICE);
		messenger_lookup(alice, bob);
		p->response.in_transit = false;
		messenger_on_response(alice, p->response.status,
				      (const char *)p->response.body.data, p->response.body.len, 0);
	}
	assert_int_equal(messenger_has_keys(alice, bob), 1);
}

/* The response in transit is a 404, because Alice was not a member yet. */
static void member_added_during_a_fetch_loads_the_group(void **state)
{
	struct messenger_fixture *f = *state;

	fixture_change_group(f, BOB, GROUP, GROUPCHANGE_CREATE, 1 << CAROL);
	fixture_run(f);
	fixture_send_group_text(f, ALICE, GROUP, "hello");
	delay_response(f, ALICE);
	fixture_change_group(f, BOB, GROUP, GROUPCHANGE_ADD, 1 << ALICE);
	fixture_run(f);
	deliver_response(f, ALICE);
	assert_non_null(messenger_group_state(f->devices[ALICE].messenger, GROUP));
	assert_string_equal(received_text(&f->devices[BOB]), "hello\n");
}

/* The response in transit is an empty page. Alice cannot apply the change in the notice, because
 * she does not have the device list of its author. */
static void change_announced_during_a_fetch_is_fetched(void **state)
{
	struct messenger_fixture *f = *state;
	struct messenger *alice = f->devices[ALICE].messenger;

	fixture_change_group(f, BOB, GROUP, GROUPCHANGE_CREATE, 1 << ALICE | 1 << CAROL);
	fixture_run(f);
	messenger_on_group_notice(alice, GROUP, NULL, 0);
	delay_response(f, ALICE);
	fixture_change_group(f, CAROL, GROUP, GROUPCHANGE_LEAVE, 0);
	fixture_run(f);
	assert_int_equal(f->group_state.n, 2);
	deliver_response(f, ALICE);
	assert_int_equal(messenger_group_state(alice, GROUP)->n, 2);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(gossip_during_own_lookup_reveals_a_hidden_key_log),
		T(gossip_during_other_lookup_does_not_blame_that_account),
		T(device_linked_during_a_lookup_is_readable),
		T(group_change_by_a_device_linked_during_a_lookup_is_valid),
		T(lookup_completes_although_it_is_requested_continuously),
		T(member_added_during_a_fetch_loads_the_group),
		T(change_announced_during_a_fetch_is_fetched),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
