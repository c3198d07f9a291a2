/* What the devices of an account share, with whole phones: changes made apart, crashes,
 * lost answers, a device that comes later. */
#include "base/alloc.h"
#include "client/messenger/account_state.h"
#include "tests/lib/messenger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

enum { BOB = 0x103 }; /* of whom it is said: phone 3 */

static int setup(void **state)
{
	struct phones *w = calloc(1, sizeof *w);

	phones_init(w, 4, 3);
	phones_pass(w, 1000);
	phone_link(w, 1, 0);
	phones_pass(w, 10000);
	*state = w;
	return 0;
}

static int teardown(void **state)
{
	phones_release(*state);
	free(*state);
	return 0;
}

static struct span bob(uint8_t key[8])
{
	return crdt_conversation_key(key, BOB);
}

static void share(struct phones *w, unsigned i, struct crdt *change)
{
	struct err e;

	if (account_state_update(w->phone[i].crypt, change, &e))
		fail_msg("%s", e.msg);
	crdt_release(change);
}

static void set(struct phones *w, unsigned i, enum crdt_table state, const char *value)
{
	struct crdt c;
	uint8_t key[8];

	crdt_init(&c);
	crdt_write(&c, state, bob(key), span_text(value));
	share(w, i, &c);
}

static void label(struct phones *w, unsigned i, const char *text, bool on)
{
	struct span key = span_text(text);
	struct crdt c;

	crdt_init(&c);
	if (on)
		crdt_add(&c, CRDT_LABEL, key);
	else
		crdt_remove(&c, CRDT_LABEL, key, account_state_get(w->phone[i].crypt));
	share(w, i, &c);
}

static const char *get(struct phones *w, unsigned i, enum crdt_table state)
{
	static char text[32];
	uint8_t key[8];
	const struct crdt_entry *en = crdt_find(account_state_get(w->phone[i].crypt), state,
						bob(key));

	snprintf(text, sizeof text, "%.*s", en ? (int)en->value.n : 1,
		 en ? (const char *)en->value.p : "-");
	return text;
}

static void assert_agree(struct phones *w, unsigned a, unsigned b)
{
	struct buf x = BUF_INIT, y = BUF_INIT;

	crdt_encode(account_state_get(w->phone[a].crypt), &x);
	crdt_encode(account_state_get(w->phone[b].crypt), &y);
	assert_int_equal(x.len, y.len);
	assert_memory_equal(x.data, y.data, x.len);
	buf_release(&x);
	buf_release(&y);
}

static void devices_that_were_apart_agree(void **state)
{
	struct phones *w = *state;

	w->phone[0].offline = w->phone[1].offline = true;
	phones_run(w);
	set(w, 0, CRDT_MUTE, "first");
	set(w, 1, CRDT_MUTE, "second");
	set(w, 0, CRDT_PIN, "1");
	label(w, 1, "work", true);
	/* Each sees what it said itself, at once. */
	assert_string_equal(get(w, 0, CRDT_MUTE), "first");
	assert_string_equal(get(w, 1, CRDT_MUTE), "second");
	assert_string_equal(get(w, 1, CRDT_PIN), "-");
	w->phone[0].offline = false;
	phones_pass(w, 120000);
	w->phone[1].offline = false;
	phones_pass(w, 120000);
	assert_agree(w, 0, 1);
	assert_string_equal(get(w, 0, CRDT_MUTE), "second"); /* who came to the server last */
	assert_string_equal(get(w, 1, CRDT_PIN), "1");
	assert_true(crdt_has(account_state_get(w->phone[0].crypt), CRDT_LABEL, span_text("work")));
	label(w, 0, "work", false);
	phones_run(w);
	assert_false(crdt_has(account_state_get(w->phone[1].crypt), CRDT_LABEL, span_text("work")));
	assert_null(memmem(w->seen.data, w->seen.len, "second", 6));
	assert_int_equal(w->phone[0].refused + w->phone[1].refused, 0);
}

/* Of one device alone the last word counts, also when it has heard no clock but its own;
 * and it is older than what is said later, when there are two. */
static void one_device_needs_nobody(void **state)
{
	struct phones *w = *state;
	struct buf snapshot = BUF_INIT;
	bool more = true;

	w->phone[2].offline = true;
	set(w, 2, CRDT_MUTE, "z");
	set(w, 2, CRDT_MUTE, "a");
	assert_string_equal(get(w, 2, CRDT_MUTE), "a");
	assert_int_equal(client_outbox_len(w->phone[2].client), 0);
	assert_int_equal(w->phone[2].mem.store.ops->sync(&w->phone[2].mem.store, NULL), 0);
	phone_crash(w, 2, 0);
	assert_string_equal(get(w, 2, CRDT_MUTE), "a");
	w->phone[2].offline = false;
	phones_pass(w, 120000);
	phone_link(w, 3, 2);
	phones_pass(w, 10000);
	account_state_export_snapshot(w->phone[2].crypt, &snapshot);
	assert_int_equal(account_state_merge_snapshot(w->phone[0].crypt, snapshot.data,
						      snapshot.len, &more, NULL),
			 ERR_CHECKSUM);
	assert_true(account_state_snapshot_due(w->phone[3].crypt));
	assert_int_equal(account_state_merge_snapshot(w->phone[3].crypt, snapshot.data,
						      snapshot.len, &more, NULL),
			 0);
	assert_false(more);
	account_state_snapshot_checked(w->phone[3].crypt);
	assert_false(account_state_snapshot_due(w->phone[3].crypt));
	buf_release(&snapshot);
	assert_string_equal(get(w, 3, CRDT_MUTE), "a");
	set(w, 3, CRDT_MUTE, "b");
	phones_run(w);
	assert_string_equal(get(w, 2, CRDT_MUTE), "b");
	assert_agree(w, 2, 3);
}

/* What is larger than a row is in several: all of one state, or no program opens it. */
static void a_large_document_is_never_torn(void **state)
{
	struct phones *w = *state;
	struct client_store *store = &w->phone[2].mem.store;
	char text[CRDT_KEY_MAX + 1];
	struct crdt c;
	size_t survive;
	unsigned i;

	w->phone[2].offline = true;
	crdt_init(&c);
	for (i = 0; i < 2500; i++) {
		snprintf(text, sizeof text, "%0*u", CRDT_KEY_MAX, i);
		crdt_add(&c, CRDT_LABEL, span_text(text));
	}
	share(w, 2, &c);
	assert_int_equal(store->ops->sync(store, NULL), 0);
	for (survive = 0; survive < 4; survive++) {
		text[0] = (char)('a' + survive);
		set(w, 2, CRDT_MUTE, text);
		phone_crash(w, 2, survive);
		assert_int_equal(account_state_get(w->phone[2].crypt)->n, 2500 + (survive > 0));
	}
}

static void random_change(struct phones *w, unsigned i, struct rand *dice)
{
	char text[2] = { (char)('a' + rand_below(dice, 3)), 0 };
	uint8_t key[8];
	struct crdt c;

	switch (rand_below(dice, 4)) {
	case 0:
		crdt_init(&c);
		crdt_raise(&c, CRDT_READ, bob(key), 1 + rand_below(dice, 1000));
		share(w, i, &c);
		break;
	case 1:
		set(w, i, CRDT_ARCHIVE, text);
		break;
	default:
		label(w, i, text, rand_below(dice, 2));
		break;
	}
}

static void crashes_and_lost_answers_part_nobody(void **state)
{
	struct phones *w = *state;
	struct rand dice;
	unsigned i, round;

	rand_seeded(&dice, 11);
	for (round = 0; round < 200; round++) {
		i = (unsigned)rand_below(&dice, 2);
		w->phone[i].offline = rand_below(&dice, 2);
		random_change(w, i, &dice);
		w->lose_acks = (unsigned)rand_below(&dice, 3);
		if (rand_below(&dice, 2))
			phones_run(w);
		if (rand_below(&dice, 4) == 0)
			phone_crash(w, i, (size_t)rand_below(&dice, 6));
		phones_pass(w, 1000);
	}
	w->lose_acks = 0;
	w->phone[0].offline = w->phone[1].offline = false;
	phones_pass(w, 300000);
	assert_int_equal(client_outbox_len(w->phone[0].client), 0);
	assert_int_equal(client_outbox_len(w->phone[1].client), 0);
	assert_agree(w, 0, 1);
	assert_int_not_equal(account_state_get(w->phone[0].crypt)->n, 0);
}

static void a_snapshot_cannot_exhaust_the_clock(void **state)
{
	struct phones *w = *state;
	struct buf snapshot = BUF_INIT;
	bool more;

	client_advance_clock(w->phone[2].client, (1ull << 53) - 1000);
	set(w, 2, CRDT_MUTE, "forged");
	account_state_export_snapshot(w->phone[2].crypt, &snapshot);
	phone_link(w, 3, 2);
	assert_int_equal(account_state_merge_snapshot(w->phone[3].crypt, snapshot.data,
						      snapshot.len, &more, NULL),
			 0);
	assert_string_equal(get(w, 3, CRDT_MUTE), "forged");
	assert_true(client_lamport(w->phone[3].client) < 1ull << 52);
	buf_release(&snapshot);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(devices_that_were_apart_agree, setup, teardown),
		cmocka_unit_test_setup_teardown(one_device_needs_nobody, setup, teardown),
		cmocka_unit_test_setup_teardown(a_large_document_is_never_torn, setup, teardown),
		cmocka_unit_test_setup_teardown(crashes_and_lost_answers_part_nobody, setup,
						teardown),
		cmocka_unit_test_setup_teardown(a_snapshot_cannot_exhaust_the_clock, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
