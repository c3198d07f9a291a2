/* Tests that the session manager survives corrupt rows of its key store (row_repair.c). */
#include "client/sessions/own_keys.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, SPARE = 32, ROWS_MAX = 64 };
enum damage { FLIP_BIT, CHANGE_KEY, DELETE_ROW, DAMAGES };

static struct sessions_fixture f;
static struct test_device *const alice = &f.devices[ALICE], *const bob = &f.devices[BOB];

static void exchange_messages(const char *text, const char *group_text)
{
	for (unsigned from = ALICE; from <= BOB; from++) {
		fixture_send_text(&f, from, !from, text);
		fixture_send_group_text(&f, from, f.group, group_text);
		for (unsigned i = 0; i < 4; i++)
			fixture_advance_ms(&f, 5000);
	}
}

static void start(void)
{
	uint8_t key[32];

	sessions_fixture_init(&f, 2, 1);
	fixture_advance_ms(&f, 1000);
	fixture_create_group(&f, ALICE, 1 << BOB);
	fixture_run(&f);
	exchange_messages("early", "early");
	sessions_state_key(alice->sessions, key);
	sessions_accept_identity(alice->sessions, bob->account, true, NULL);
}

static void damage_row(enum damage damage, uint8_t table, uint64_t id, uint32_t sub)
{
	struct key_rows *rows = &alice->mem.state.rows;
	struct client_row row = *key_rows_get(rows, table, id, sub);

	if (damage == FLIP_BIT) {
		((uint8_t *)(uintptr_t)row.value)[row.len / 2] ^= 1;
		return;
	}
	row.id ^= 1u << 20;
	if (damage == CHANGE_KEY)
		key_rows_put(rows, &row);
	key_rows_put(rows, &(struct client_row){ table, id, sub, NULL, 0 });
}

static void damage_both_copies(uint8_t table, uint64_t id)
{
	damage_row(FLIP_BIT, table, id, 0);
	damage_row(FLIP_BIT, table + SPARE, id, 0);
}

struct row_list {
	struct client_row rows[ROWS_MAX];
	unsigned n;
};

static void list_row(void *arg, const struct client_row *row)
{
	struct row_list *list = arg;

	assert_true(list->n < ROWS_MAX);
	list->rows[list->n++] = *row;
}

static void check_recovery(enum damage damage, const struct client_row *row)
{
	struct sessions_peer_info contact;
	unsigned reports;

	start();
	damage_row(damage, row->table, row->id, row->sub);
	fixture_crash_device(&f, ALICE, 0);
	reports = alice->rows_restored + alice->rows_lost;
	if (damage == FLIP_BIT)
		assert_int_equal(reports, 1);
	fixture_crash_device(&f, ALICE, 0);
	assert_int_equal(alice->rows_restored + alice->rows_lost, reports);

	exchange_messages("direct", "group");
	/* A sender key that was requested decrypts only the messages after the reported one. */
	if (row->table == KEYSTORE_SENDER_KEYS && alice->unreadable)
		exchange_messages("later", "group");
	for (unsigned i = ALICE; i <= BOB; i++) {
		const char *received = received_text(&f.devices[i]);

		if (!strstr(received, "direct") || !strstr(received, "group"))
			fail_msg("damage %d in table %u: device %u has %s", damage, row->table, i,
				 received);
		assert_int_equal(f.devices[i].alarms + f.devices[i].identity_events, 0);
	}
	sessions_get_peer(alice->sessions, bob->account, &contact);
	assert_true(contact.verified && !contact.changed && alice->sessions->own->primary);
	sessions_fixture_release(&f);
}

static void device_works_after_any_single_row_is_damaged(void **state)
{
	struct row_list list = { 0 };

	(void)state;
	start();
	key_rows_each(&alice->mem.state.rows, list_row, &list);
	sessions_fixture_release(&f);
	assert_true(list.n >= 19);
	for (unsigned i = 0; i < list.n; i++)
		for (enum damage damage = 0; damage < DAMAGES; damage++)
			check_recovery(damage, &list.rows[i]);
}

static void lost_contact_pin_blocks_sending_until_accepted(void **state)
{
	(void)state;
	start();
	damage_both_copies(KEYSTORE_PEER, bob->account);
	fixture_crash_device(&f, ALICE, 0);
	fixture_crash_device(&f, ALICE, 0);
	assert_int_equal(alice->rows_lost, 1);
	fixture_send_text(&f, ALICE, BOB, "blocked");
	fixture_advance_ms(&f, 1000);
	assert_int_equal(alice->identity_events, 1);
	assert_string_equal(alice->problem, "identity-changed");
	sessions_accept_identity(alice->sessions, bob->account, false, NULL);
	fixture_send_text(&f, ALICE, BOB, "accepted");
	fixture_advance_ms(&f, 1000);
	assert_string_equal(received_text(bob), "early\nearly\naccepted\n");
	sessions_fixture_release(&f);
}

static void lost_key_log_pin_fails_lookups_until_reset(void **state)
{
	(void)state;
	start();
	store_mem_crash(&alice->mem, SIZE_MAX);
	damage_both_copies(KEYSTORE_KEY_LOG, 0);
	fixture_crash_device(&f, ALICE, 0);
	fixture_crash_device(&f, ALICE, 0);
	assert_int_equal(alice->rows_lost, 1);
	sessions_lookup(alice->sessions, bob->account);
	fixture_send_text(&f, ALICE, BOB, "blocked");
	fixture_advance_ms(&f, 1000);
	assert_non_null(strstr(alice->alarm, "must be reset"));
	assert_string_equal(alice->problem, "unproven");
	sessions_key_log_reset(alice->sessions, NULL);
	fixture_crash_device(&f, ALICE, 0);
	fixture_send_text(&f, ALICE, BOB, "accepted");
	fixture_advance_ms(&f, 1000);
	assert_string_equal(received_text(bob), "early\nearly\naccepted\n");
	sessions_fixture_release(&f);
}

static void lost_group_state_and_own_list_are_fetched_again(void **state)
{
	(void)state;
	start();
	damage_both_copies(KEYSTORE_GROUP, f.group);
	damage_both_copies(KEYSTORE_PEER, alice->account);
	fixture_crash_device(&f, ALICE, 0);
	assert_int_equal(alice->rows_lost, 2);
	exchange_messages("direct", "group");
	assert_string_equal(received_text(bob), "early\nearly\ndirect\ngroup\n");
	sessions_fixture_release(&f);
}

static void lost_identity_is_not_replaced(void **state)
{
	struct session_manager *m;

	(void)state;
	start();
	damage_row(DELETE_ROW, KEYSTORE_IDENTITY, 0, 0);
	damage_row(FLIP_BIT, KEYSTORE_IDENTITY + SPARE, 0, 0);
	assert_int_equal(sessions_open(&m, &alice->sessions->cfg, NULL), ERR_CHECKSUM);
	assert_int_equal(alice->mem.n_pending, 0);
	sessions_fixture_release(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(device_works_after_any_single_row_is_damaged),
		cmocka_unit_test(lost_contact_pin_blocks_sending_until_accepted),
		cmocka_unit_test(lost_key_log_pin_fails_lookups_until_reset),
		cmocka_unit_test(lost_group_state_and_own_list_are_fetched_again),
		cmocka_unit_test(lost_identity_is_not_replaced),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
