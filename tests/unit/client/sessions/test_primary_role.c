/* Tests the transfer of the primary role in the session manager. Device 0 is the primary device,
 * devices 1 and 2 are linked to it, and device 3 is a contact. */
#include "client/sessions/manager_impl.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define SESSIONS(i) (f->devices[i].sessions)
#define SECRETS "the recovery key"

static struct offer {
	struct devlist list;
	struct buf data;
} offers[2];

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 3);
	for (unsigned i = 1; i <= 2; i++) {
		fixture_advance_ms(f, 10000);
		fixture_link_device(f, i, 0);
	}
	fixture_advance_ms(f, 10000);
	fixture_send_text(f, 3, 0, "before");
	fixture_advance_ms(f, 10000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	buf_release(&offers[0].data);
	buf_release(&offers[1].data);
	memset(offers, 0, sizeof offers);
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

static void make_offer(struct sessions_fixture *f, unsigned from, unsigned to, struct offer *o)
{
	assert_int_equal(sessions_offer_role(SESSIONS(from), f->devices[to].device,
					     bytes_text(SECRETS), &o->list, &o->data, NULL),
			 0);
}

static void adopt(void *arg, struct bytes secrets)
{
	(void)arg;
	assert_true(bytes_equal(secrets, bytes_text(SECRETS)));
}

static bool take(struct sessions_fixture *f, unsigned i, const struct offer *o)
{
	return sessions_take_role(SESSIONS(i), buf_bytes(&o->data), adopt, NULL);
}

/* Publishes any new list, and has the account's devices look it up. */
static void spread_list(struct sessions_fixture *f)
{
	fixture_advance_ms(f, 10000);
	for (unsigned i = 0; i <= 2; i++)
		sessions_refresh(SESSIONS(i));
	fixture_advance_ms(f, 10000);
}

static void commit(struct sessions_fixture *f, unsigned from, const struct offer *o)
{
	assert_int_equal(sessions_commit_offer(SESSIONS(from), &o->list, NULL), 0);
	spread_list(f);
}

static void role_moves_with_the_identity_although_both_devices_crash(void **state)
{
	struct sessions_fixture *f = *state;
	uint8_t keys[2][PRIM_KEY];

	make_offer(f, 0, 1, offers);
	commit(f, 0, offers);
	fixture_crash_device(f, 0, 0);
	assert_true(take(f, 1, offers));
	fixture_crash_device(f, 1, 0);
	assert_true(sessions_is_primary(SESSIONS(0))); /* until it has seen the next list */
	spread_list(f);
	fixture_crash_device(f, 0, SIZE_MAX);
	assert_null(sessions_account_key(SESSIONS(0)));

	/* The former primary device gets a new state key like any linked device. */
	assert_int_equal(sessions_remove_device(SESSIONS(1), f->devices[2].device, NULL), 0);
	spread_list(f);
	sessions_state_key(SESSIONS(0), keys[0]);
	sessions_state_key(SESSIONS(1), keys[1]);
	assert_memory_equal(keys[0], keys[1], PRIM_KEY);
	fixture_send_text(f, 3, 0, "after");
	fixture_advance_ms(f, 10000);
	assert_string_equal(received_text(&f->devices[0]), "before\nafter\n");
	assert_int_equal(f->devices[3].identity_events, 0);
	assert_int_equal(f->devices[0].alarms + f->devices[1].alarms + f->devices[3].alarms, 0);
}

static void notice_of_a_new_list_survives_a_restart_before_its_lookup(void **state)
{
	struct sessions_fixture *f = *state;

	make_offer(f, 0, 1, offers);
	assert_int_equal(sessions_commit_offer(SESSIONS(0), &offers->list, NULL), 0);
	fixture_advance_ms(f, 10000);
	assert_int_equal(sessions_next_primary(SESSIONS(1)), 0);
	sessions_refresh(SESSIONS(1));
	fixture_crash_device(f, 1, SIZE_MAX);
	fixture_advance_ms(f, 10000);
	assert_true(take(f, 1, offers));
	assert_false(sessions_own_lookup_is_due(SESSIONS(1)));
}

static void offer_opens_only_with_its_own_list_and_on_its_device(void **state)
{
	struct sessions_fixture *f = *state;

	make_offer(f, 0, 1, &offers[0]);
	make_offer(f, 0, 1, &offers[1]);
	assert_false(take(f, 1, &offers[1]));
	commit(f, 0, &offers[1]);
	assert_false(take(f, 1, &offers[0]));
	assert_false(take(f, 2, &offers[1]));
	assert_true(take(f, 1, &offers[1]));
}

static void offer_is_obsolete_after_another_list(void **state)
{
	struct sessions_fixture *f = *state;

	make_offer(f, 0, 1, offers);
	assert_int_equal(sessions_remove_device(SESSIONS(0), f->devices[2].device, NULL), 0);
	assert_int_equal(sessions_commit_offer(SESSIONS(0), &offers->list, NULL), ERR_INVALID);
}

static void only_the_removal_of_the_next_primary_device_ends_its_turn(void **state)
{
	struct sessions_fixture *f = *state;

	make_offer(f, 0, 1, offers);
	commit(f, 0, offers);
	assert_int_equal(sessions_remove_device(SESSIONS(0), f->devices[2].device, NULL), ERR_FULL);
	assert_int_equal(sessions_remove_device(SESSIONS(0), f->devices[1].device, NULL), 0);
	spread_list(f);
	assert_true(sessions_is_primary(SESSIONS(0)) && sessions_published(SESSIONS(0)));
	assert_int_equal(sessions_remove_device(SESSIONS(0), f->devices[2].device, NULL), 0);
}

static void former_primary_device_does_not_fork_the_lists_of_a_successor_that_is_gone(void **state)
{
	struct sessions_fixture *f = *state;

	make_offer(f, 0, 1, offers);
	commit(f, 0, offers);
	assert_true(take(f, 1, offers));
	fixture_advance_ms(f, 10000);
	assert_true(sessions_is_primary(SESSIONS(0)));
	sessions_on_inactive_devices(SESSIONS(0), &f->devices[1].device, 1);
	spread_list(f);
	assert_false(sessions_is_primary(SESSIONS(0)));
	assert_int_equal(f->devices[0].alarms, 0);
}

static void next_primary_device_that_logs_out_first_is_dropped(void **state)
{
	struct sessions_fixture *f = *state;

	make_offer(f, 0, 1, offers);
	commit(f, 0, offers);
	sessions_on_inactive_devices(SESSIONS(0), &f->devices[1].device, 1);
	fixture_advance_ms(f, 10000);
	assert_true(sessions_is_primary(SESSIONS(0)) && sessions_published(SESSIONS(0)));
	assert_int_equal(sessions_next_primary(SESSIONS(0)), 0);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(role_moves_with_the_identity_although_both_devices_crash),
		T(former_primary_device_does_not_fork_the_lists_of_a_successor_that_is_gone),
		T(next_primary_device_that_logs_out_first_is_dropped),
		T(notice_of_a_new_list_survives_a_restart_before_its_lookup),
		T(offer_opens_only_with_its_own_list_and_on_its_device),
		T(offer_is_obsolete_after_another_list),
		T(only_the_removal_of_the_next_primary_device_ends_its_turn),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
