/* Tests how the session manager uses the key directory when requests fail: the publication of
 * device lists, and prekey claims. */
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/peers.h"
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

enum { ALICE, BOB, LAPTOP, TABLET };

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 1);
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

/* Takes the next request of a device that the fixture considers offline. */
static struct client_request expect_request(struct test_device *d, const char *path)
{
	struct client_request r;

	assert_true(sessions_next_request(d->sessions, &r));
	assert_non_null(strstr(r.path, path));
	return r;
}

/* ---- Device lists ------------------------------------------------------------------------ */

static void expect_published(struct sessions_fixture *f, uint32_t epoch, unsigned devices)
{
	struct test_device *alice = &f->devices[ALICE];
	struct devlist l;

	alice->offline = false;
	fixture_advance_ms(f, 60000);
	assert_true(sessions_published(alice->sessions));
	assert_int_equal(devlist_decode(&l, f->lists[ALICE].data, f->lists[ALICE].len, NULL), 0);
	assert_int_equal(l.epoch, epoch);
	assert_int_equal(l.n, devices);
	fixture_send_text(f, BOB, ALICE, "hello");
	fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(alice), "hello\n");
	assert_int_equal(alice->alarms + f->devices[BOB].alarms, 0);
}

static void unpublished_lists_are_published_in_order_after_a_restart(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[ALICE].offline = true;
	fixture_link_device(f, LAPTOP, ALICE);
	fixture_link_device(f, TABLET, ALICE);
	assert_false(sessions_published(f->devices[ALICE].sessions));
	fixture_crash_device(f, ALICE, 0);
	expect_published(f, 3, 3);
}

static void list_whose_response_was_lost_is_extended(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	alice->delay_responses = true;
	fixture_link_device(f, LAPTOP, ALICE);
	assert_true(alice->response.in_transit);
	alice->response.status = 0;
	fixture_link_device(f, TABLET, ALICE);
	alice->delay_responses = false;
	fixture_run(f);
	expect_published(f, 3, 3);
}

/* A hostile server could log the rejected list, and ignore another one of that epoch. */
static void unpublished_list_with_a_removed_device_is_followed_and_not_replaced(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[ALICE].offline = true;
	fixture_link_device(f, LAPTOP, ALICE);
	fixture_link_device(f, TABLET, ALICE);
	fixture_remove_device(f, LAPTOP);
	f->devices[TABLET].offline = true;
	f->devices[ALICE].offline = false;
	fixture_advance_ms(f, 60000);
	assert_true(sessions_published(f->devices[ALICE].sessions));
	assert_int_equal(
		sessions_remove_device(f->devices[ALICE].sessions, f->devices[TABLET].device, NULL),
		0);
	expect_published(f, 5, 1);
}

/* ---- Prekey claims ----------------------------------------------------------------------- */

static void fail_claim(struct sessions_fixture *f, char key[40])
{
	struct test_device *bob = &f->devices[BOB];

	fixture_advance_ms(f, 60000);
	snprintf(key, 40, "%s", expect_request(bob, "/take").idempotency_key);
	sessions_on_response(bob->sessions, 1, 0, "", 0, 0);
}

static void only_an_identical_claim_reuses_its_idempotency_key(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *bob = f->devices[BOB].sessions;
	struct sessions_peer *alice = peers_find_or_add(bob, f->devices[ALICE].account);
	char first[40], repeated[40], changed[40];

	sessions_lookup(bob, alice->account);
	fixture_run(f);
	f->devices[BOB].offline = true;
	alice->want_keys = true;
	fail_claim(f, first);
	fail_claim(f, repeated);
	assert_string_equal(first, repeated);
	fixture_link_device(f, LAPTOP, ALICE);
	assert_int_equal(device_lists_accept(bob, alice, f->lists[ALICE].data, f->lists[ALICE].len),
			 0);
	fail_claim(f, changed);
	assert_string_not_equal(first, changed);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(unpublished_lists_are_published_in_order_after_a_restart),
		T(list_whose_response_was_lost_is_extended),
		T(unpublished_list_with_a_removed_device_is_followed_and_not_replaced),
		T(only_an_identical_claim_reuses_its_idempotency_key),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
