/* Tests the state that an account's devices share (a CRDT) under offline edits, crashes, lost
 * acks and late linking. In the fixture, devices 0 and 1 belong to the same account. */
#include "base/alloc.h"
#include "client/sessions/account_state.h"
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

enum { BOB = 0x103 }; /* account of device 3; the tests modify the conversation with it */

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 3);
	fixture_advance_ms(f, 1000);
	fixture_link_device(f, 1, 0);
	fixture_advance_ms(f, 10000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

static struct bytes bob_conversation_key(uint8_t key[8])
{
	return crdt_conversation_key(key, BOB);
}

static void apply_change(struct sessions_fixture *f, unsigned i, struct crdt *change)
{
	struct err e;

	if (account_state_update(f->devices[i].sessions, change, &e))
		fail_msg("%s", e.msg);
	crdt_release(change);
}

static void set_value(struct sessions_fixture *f, unsigned i, enum crdt_table table,
		      const char *value)
{
	struct crdt c;
	uint8_t key[8];

	crdt_init(&c);
	crdt_write(&c, table, bob_conversation_key(key), bytes_text(value));
	apply_change(f, i, &c);
}

static void set_label(struct sessions_fixture *f, unsigned i, const char *text, bool on)
{
	struct bytes key = bytes_text(text);
	struct crdt c;

	crdt_init(&c);
	if (on)
		crdt_add(&c, CRDT_LABEL, key);
	else
		crdt_remove(&c, CRDT_LABEL, key, account_state_get(f->devices[i].sessions));
	apply_change(f, i, &c);
}

/* Returns the value on device i, or "-" if there is none. */
static const char *get_value(struct sessions_fixture *f, unsigned i, enum crdt_table table)
{
	static char text[32];
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(account_state_get(f->devices[i].sessions), table,
						   bob_conversation_key(key));

	snprintf(text, sizeof text, "%.*s", entry ? (int)entry->value.len : 1,
		 entry ? (const char *)entry->value.data : "-");
	return text;
}

static void assert_same_state(struct sessions_fixture *f, unsigned a, unsigned b)
{
	struct buf x = BUF_INIT, y = BUF_INIT;

	crdt_encode(account_state_get(f->devices[a].sessions), &x);
	crdt_encode(account_state_get(f->devices[b].sessions), &y);
	assert_int_equal(x.len, y.len);
	assert_memory_equal(x.data, y.data, x.len);
	buf_release(&x);
	buf_release(&y);
}

static void offline_changes_converge(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[0].offline = f->devices[1].offline = true;
	fixture_run(f);
	set_value(f, 0, CRDT_MUTE, "first");
	set_value(f, 1, CRDT_MUTE, "second");
	set_value(f, 0, CRDT_PIN, "1");
	set_label(f, 1, "work", true);
	/* Each device sees its own writes immediately. */
	assert_string_equal(get_value(f, 0, CRDT_MUTE), "first");
	assert_string_equal(get_value(f, 1, CRDT_MUTE), "second");
	assert_string_equal(get_value(f, 1, CRDT_PIN), "-");
	f->devices[0].offline = false;
	fixture_advance_ms(f, 120000);
	f->devices[1].offline = false;
	fixture_advance_ms(f, 120000);
	assert_same_state(f, 0, 1);
	/* The write that reached the server last wins. */
	assert_string_equal(get_value(f, 0, CRDT_MUTE), "second");
	assert_string_equal(get_value(f, 1, CRDT_PIN), "1");
	assert_true(crdt_has(account_state_get(f->devices[0].sessions), CRDT_LABEL,
			     bytes_text("work")));
	set_label(f, 0, "work", false);
	fixture_run(f);
	assert_false(crdt_has(account_state_get(f->devices[1].sessions), CRDT_LABEL,
			      bytes_text("work")));
	assert_null(memmem(f->traffic.data, f->traffic.len, "second", 6));
	assert_int_equal(f->devices[0].rejected + f->devices[1].rejected, 0);
}

/* On an account with one device the last write wins, even without timestamps from the server. A
 * device that is linked later imports that write from a snapshot and can overwrite it. */
static void single_device_state_is_local_until_a_device_is_linked(void **state)
{
	struct sessions_fixture *f = *state;
	struct buf snapshot = BUF_INIT;
	bool more = true;

	f->devices[2].offline = true;
	set_value(f, 2, CRDT_MUTE, "z");
	set_value(f, 2, CRDT_MUTE, "a");
	assert_string_equal(get_value(f, 2, CRDT_MUTE), "a");
	assert_int_equal(delivery_outbox_len(f->devices[2].client), 0);
	assert_int_equal(f->devices[2].mem.store.ops->sync(&f->devices[2].mem.store, NULL), 0);
	fixture_crash_device(f, 2, 0);
	assert_string_equal(get_value(f, 2, CRDT_MUTE), "a");
	f->devices[2].offline = false;
	fixture_advance_ms(f, 120000);
	fixture_link_device(f, 3, 2);
	fixture_advance_ms(f, 10000);
	account_state_export_snapshot(f->devices[2].sessions, &snapshot);
	assert_int_equal(account_state_merge_snapshot(f->devices[0].sessions, snapshot.data,
						      snapshot.len, &more, NULL),
			 ERR_CHECKSUM);
	assert_true(account_state_snapshot_due(f->devices[3].sessions));
	assert_int_equal(account_state_merge_snapshot(f->devices[3].sessions, snapshot.data,
						      snapshot.len, &more, NULL),
			 0);
	assert_false(more);
	account_state_snapshot_checked(f->devices[3].sessions);
	assert_false(account_state_snapshot_due(f->devices[3].sessions));
	buf_release(&snapshot);
	assert_string_equal(get_value(f, 3, CRDT_MUTE), "a");
	set_value(f, 3, CRDT_MUTE, "b");
	fixture_run(f);
	assert_string_equal(get_value(f, 2, CRDT_MUTE), "b");
	assert_same_state(f, 2, 3);
}

/* A document that is too large for one row spans several. They must be written atomically, or
 * the store could not be opened after a crash. */
static void large_document_is_written_atomically(void **state)
{
	struct sessions_fixture *f = *state;
	struct client_store *store = &f->devices[2].mem.store;
	char text[CRDT_KEY_MAX + 1];
	struct crdt c;
	size_t survive;
	unsigned i;

	f->devices[2].offline = true;
	crdt_init(&c);
	for (i = 0; i < 2500; i++) {
		snprintf(text, sizeof text, "%0*u", CRDT_KEY_MAX, i);
		crdt_add(&c, CRDT_LABEL, bytes_text(text));
	}
	apply_change(f, 2, &c);
	assert_int_equal(store->ops->sync(store, NULL), 0);
	for (survive = 0; survive < 4; survive++) {
		text[0] = (char)('a' + survive);
		set_value(f, 2, CRDT_MUTE, text);
		fixture_crash_device(f, 2, survive);
		assert_int_equal(account_state_get(f->devices[2].sessions)->n,
				 2500 + (survive > 0));
	}
}

static void change_that_does_not_fit_is_rejected_before_it_is_sent(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[0].sessions;
	char text[CRDT_KEY_MAX + 1];
	unsigned added = 0, batch = 256;
	struct crdt c;

	while (batch) {
		crdt_init(&c);
		for (unsigned i = 0; i < batch; i++) {
			snprintf(text, sizeof text, "%0*u", CRDT_KEY_MAX, added + i);
			crdt_add(&c, CRDT_LABEL, bytes_text(text));
		}
		if (account_state_update(m, &c, NULL) == ERR_FULL) {
			assert_int_equal(delivery_outbox_len(f->devices[0].client), 0);
			batch /= 2;
		} else {
			added += batch;
		}
		crdt_release(&c);
		fixture_advance_ms(f, 1000);
		assert_int_equal(account_state_get(m)->n, added);
	}
	assert_in_range(added, CRDT_MAX / (2 * CRDT_KEY_MAX), CRDT_MAX / CRDT_KEY_MAX);
	assert_same_state(f, 0, 1);
}

static void random_change(struct sessions_fixture *f, unsigned i, struct rand *rng)
{
	char text[2] = { (char)('a' + rand_below(rng, 3)), 0 };
	uint8_t key[8];
	struct crdt c;

	switch (rand_below(rng, 4)) {
	case 0:
		crdt_init(&c);
		crdt_raise(&c, CRDT_READ, bob_conversation_key(key), 1 + rand_below(rng, 1000));
		apply_change(f, i, &c);
		break;
	case 1:
		set_value(f, i, CRDT_ARCHIVE, text);
		break;
	default:
		set_label(f, i, text, rand_below(rng, 2));
		break;
	}
}

static void state_converges_despite_crashes_and_lost_acks(void **state)
{
	struct sessions_fixture *f = *state;
	struct rand rng;
	unsigned i, round;

	rand_seeded(&rng, 11);
	for (round = 0; round < 200; round++) {
		i = (unsigned)rand_below(&rng, 2);
		f->devices[i].offline = rand_below(&rng, 2);
		random_change(f, i, &rng);
		f->drop_acks = (unsigned)rand_below(&rng, 3);
		if (rand_below(&rng, 2))
			fixture_run(f);
		if (rand_below(&rng, 4) == 0)
			fixture_crash_device(f, i, (size_t)rand_below(&rng, 6));
		fixture_advance_ms(f, 1000);
	}
	f->drop_acks = 0;
	f->devices[0].offline = f->devices[1].offline = false;
	fixture_advance_ms(f, 300000);
	assert_int_equal(delivery_outbox_len(f->devices[0].client), 0);
	assert_int_equal(delivery_outbox_len(f->devices[1].client), 0);
	assert_same_state(f, 0, 1);
	assert_int_not_equal(account_state_get(f->devices[0].sessions)->n, 0);
}

static void a_snapshot_cannot_exhaust_the_clock(void **state)
{
	struct sessions_fixture *f = *state;
	struct buf snapshot = BUF_INIT;
	bool more;

	delivery_advance_clock(f->devices[2].client, (1ull << 53) - 1000);
	set_value(f, 2, CRDT_MUTE, "forged");
	account_state_export_snapshot(f->devices[2].sessions, &snapshot);
	fixture_link_device(f, 3, 2);
	assert_int_equal(account_state_merge_snapshot(f->devices[3].sessions, snapshot.data,
						      snapshot.len, &more, NULL),
			 0);
	assert_string_equal(get_value(f, 3, CRDT_MUTE), "forged");
	assert_true(delivery_lamport(f->devices[3].client) < 1ull << 52);
	buf_release(&snapshot);
}

static int merge_snapshot_of(struct sessions_fixture *f, unsigned author, unsigned reader)
{
	struct buf snapshot = BUF_INIT;
	bool more;
	int rv;

	account_state_export_snapshot(f->devices[author].sessions, &snapshot);
	rv = account_state_merge_snapshot(f->devices[reader].sessions, snapshot.data, snapshot.len,
					  &more, NULL);
	buf_release(&snapshot);
	return rv;
}

static void removed_device_can_neither_read_nor_write_a_snapshot(void **state)
{
	struct sessions_fixture *f = *state;

	fixture_link_device(f, 2, 0);
	assert_int_equal(merge_snapshot_of(f, 1, 2), 0);
	assert_int_equal(sessions_remove_device(f->devices[0].sessions, f->devices[1].device, NULL),
			 0);
	fixture_crash_device(f, 0, 0);
	fixture_link_device(f, 3, 0); /* device 2 skips the list of the removal */
	for (unsigned i = 1; i <= 2; i++)
		sessions_refresh(f->devices[i].sessions);
	fixture_advance_ms(f, 10000);
	assert_true(account_state_snapshot_overdue(f->devices[2].sessions));
	for (unsigned author = 0; author < 4; author++)
		for (unsigned reader = 0; reader < 4; reader++)
			assert_int_equal(merge_snapshot_of(f, author, reader),
					 (author == 1) != (reader == 1) ? ERR_CHECKSUM : 0);
}

static void set_timer(struct sessions_fixture *f, unsigned from, unsigned to, uint32_t seconds)
{
	struct content c = { .kind = CONTENT_TIMER, .timer_s = seconds };
	uint64_t seq;

	assert_int_equal(account_state_send_timer(f->devices[from].sessions, f->devices[to].account,
						  &c, &seq, NULL),
			 0);
}

static uint32_t get_timer(struct sessions_fixture *f, unsigned i, unsigned peer)
{
	return account_state_timer(account_state_get(f->devices[i].sessions),
				   f->devices[peer].account);
}

static void all_devices_agree_on_the_timer(void **state)
{
	struct sessions_fixture *f = *state;

	set_timer(f, 0, 3, 60);
	assert_int_equal(get_timer(f, 0, 3), 60);
	fixture_run(f);
	assert_int_equal(get_timer(f, 3, 0), 60);
	assert_int_equal(get_timer(f, 1, 3), 60);

	/* After concurrent changes all devices agree on one of the values. */
	set_timer(f, 3, 0, 300);
	set_timer(f, 1, 3, 0);
	fixture_run(f);
	assert_int_equal(get_timer(f, 0, 3), get_timer(f, 3, 0));
	assert_int_equal(get_timer(f, 0, 3), get_timer(f, 1, 3));
}

/* The server's Lamport clock wraps around to 0. The client must not store a timer change that it
 * cannot parse again, or its store could not be opened after a restart. */
static void zero_lamport_timestamp_leaves_the_store_readable(void **state)
{
	struct sessions_fixture *f = *state;
	unsigned i;

	f->lamport = UINT64_MAX;
	set_timer(f, 3, 0, 60);
	fixture_run(f);
	for (i = 0; i < f->n; i++)
		fixture_crash_device(f, i, SIZE_MAX);
	assert_int_equal(get_timer(f, 0, 3), 60);
	assert_int_equal(get_timer(f, 3, 0), 60);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(offline_changes_converge, setup, teardown),
		cmocka_unit_test_setup_teardown(
			single_device_state_is_local_until_a_device_is_linked, setup, teardown),
		cmocka_unit_test_setup_teardown(large_document_is_written_atomically, setup,
						teardown),
		cmocka_unit_test_setup_teardown(
			change_that_does_not_fit_is_rejected_before_it_is_sent, setup, teardown),
		cmocka_unit_test_setup_teardown(state_converges_despite_crashes_and_lost_acks,
						setup, teardown),
		cmocka_unit_test_setup_teardown(a_snapshot_cannot_exhaust_the_clock, setup,
						teardown),
		cmocka_unit_test_setup_teardown(all_devices_agree_on_the_timer, setup, teardown),
		cmocka_unit_test_setup_teardown(zero_lamport_timestamp_leaves_the_store_readable,
						setup, teardown),
		cmocka_unit_test_setup_teardown(
			removed_device_can_neither_read_nor_write_a_snapshot, setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
