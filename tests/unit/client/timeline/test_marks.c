/* Tests starred and pinned messages, and the query for copies that leave the device. */
#include "client/sessions/account_state.h"
#include "client/sessions/group_table.h"
#include "client/timeline/model/marks.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, EVE = 0x300 };
#define GROUP (1ull << 63 | 7)

static struct runtime_fixture f;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	return quipu_set_contact(f.q, BOB, "bob", NULL);
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static struct client_record record(uint64_t from, uint64_t conversation)
{
	return runtime_fixture_record(&f, from, conversation);
}

static struct client_record receive(struct client_record r, const char *text)
{
	runtime_fixture_deliver(
		&f, r, &(struct content){ .kind = CONTENT_TEXT, .text = bytes_text(text) });
	return r;
}

static void control(struct client_record r, enum content_kind kind, struct client_record target)
{
	struct content c = { .kind = kind, .ref.sender = target.from };

	memcpy(c.ref.mid, target.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, r, &c);
}

static uint64_t id_of(struct client_record r)
{
	struct msgrow row;

	assert_true(msgrow_find(f.q, r.from, r.mid, &row));
	return row.id;
}

static const char *page(uint64_t conversation, unsigned flags)
{
	return runtime_fixture_page(
		f.q, (struct quipu_query){ .conversation = conversation, .flags = flags });
}

static const char *pins(uint64_t conversation)
{
	return page(conversation, QUIPU_QUERY_PINNED);
}

static void update_state(struct crdt *delta)
{
	assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
	assert_int_equal(account_state_update(f.q->sessions, delta, NULL), 0);
	assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
	crdt_release(delta);
}

static void stars_are_paged_in_the_order_of_the_timeline(void **state)
{
	struct client_record a = receive(record(BOB, BOB), "a"), b = receive(record(EVE, EVE), "b");
	struct client_record c = receive(record(BOB, BOB), "c");
	struct quipu_query older = { .flags = QUIPU_QUERY_STARRED, .before = id_of(c), .limit = 1 };

	(void)state;
	receive(record(BOB, BOB), "plain");
	assert_int_equal(quipu_star_message(f.q, id_of(c), true, NULL), 0);
	assert_int_equal(quipu_star_message(f.q, id_of(a), true, NULL), 0);
	assert_int_equal(quipu_star_message(f.q, id_of(b), true, NULL), 0);
	assert_string_equal(page(0, QUIPU_QUERY_STARRED), "a b c");
	assert_string_equal(page(BOB, QUIPU_QUERY_STARRED), "a c");
	assert_string_equal(runtime_fixture_page(f.q, older), "b");
	assert_int_equal(quipu_star_message(f.q, id_of(b), false, NULL), 0);
	control(record(BOB, BOB), CONTENT_DELETE, a);
	assert_string_equal(page(0, QUIPU_QUERY_STARRED), "c");
	assert_int_equal(quipu_star_message(f.q, id_of(a), true, NULL), QUIPU_ERR_NOT_FOUND);
}

static void star_can_precede_its_message_and_stars_are_limited(void **state)
{
	struct client_record early = record(BOB, BOB), other = receive(record(BOB, BOB), "other");
	struct msgrow row = { .author = BOB };
	uint8_t key[STAR_KEY_LEN];
	struct crdt delta;

	(void)state;
	memcpy(row.mid, early.mid, sizeof row.mid);
	for (unsigned batch = 0; batch < QUIPU_STARS_MAX / 500; batch++) {
		crdt_init(&delta);
		for (unsigned i = 0; i < 500; i++, row.author++)
			crdt_write(&delta, CRDT_STAR, marks_star_key(key, &row), bytes_text("\1"));
		update_state(&delta);
	}
	receive(early, "early");
	assert_string_equal(page(0, QUIPU_QUERY_STARRED), "early");
	assert_int_equal(quipu_star_message(f.q, id_of(other), true, NULL), QUIPU_ERR_DENIED);
	assert_int_equal(quipu_star_message(f.q, id_of(early), false, NULL), 0);
}

static void latest_pin_decides_in_any_order_of_arrival(void **state)
{
	struct client_record a = record(BOB, BOB), pin = record(BOB, BOB), unpin = record(BOB, BOB);
	struct client_record again = record(BOB, BOB);
	struct quipu_message *m;

	(void)state;
	control(unpin, CONTENT_UNPIN, a);
	receive(a, "a");
	control(pin, CONTENT_PIN, a);
	assert_string_equal(pins(BOB), "");
	control(again, CONTENT_PIN, a);
	assert_string_equal(pins(BOB), "a");
	assert_int_equal(quipu_get_message(f.q, id_of(a), &m, NULL), 0);
	assert_int_equal(m->pinned_by, BOB);
	quipu_free(m);
	control(record(BOB, BOB), CONTENT_DELETE, a);
	assert_string_equal(pins(BOB), "");
}

static void pin_from_another_conversation_has_no_effect(void **state)
{
	struct client_record a = receive(record(BOB, BOB), "a");

	(void)state;
	control(record(EVE, EVE), CONTENT_PIN, a);
	assert_string_equal(pins(BOB), "");
	assert_string_equal(pins(EVE), "");
}

static void own_pin_counts_until_it_is_rejected(void **state)
{
	struct quipu_sent sent;

	(void)state;
	assert_int_equal(
		quipu_pin_message(f.q, id_of(receive(record(BOB, BOB), "a")), true, &sent, NULL),
		0);
	assert_string_equal(pins(BOB), "a");
	runtime_fixture_advance(&f, 10);
	runtime_fixture_settle(&f, sent.id, "refused");
	assert_string_equal(pins(BOB), "");
}

static void newest_pins_displace_the_oldest(void **state)
{
	(void)state;
	for (char text[2] = "a"; *text <= 'a' + QUIPU_PINS_MAX; ++*text) {
		struct client_record r = receive(record(BOB, BOB), text);

		control(record(BOB, BOB), CONTENT_PIN, r);
	}
	assert_string_equal(pins(BOB), "b c d e f g h i j k");
}

static void only_admins_pin_in_a_restricted_group(void **state)
{
	struct groupstate *group = &groups_find_or_add(f.q->sessions, GROUP)->state;
	struct client_record a, b;
	struct groupchange create;

	(void)state;
	groupstate_init_change(group, &create, GROUPCHANGE_CREATE, BOB, 1);
	create.group = GROUP;
	create.targets[create.n++] = ME;
	create.targets[create.n++] = EVE;
	group_signer_sign(&create, NULL);
	assert_int_equal(groupstate_apply(group, &create), GROUP_ACCEPTED);
	a = receive(record(BOB, GROUP), "a");
	b = receive(record(EVE, GROUP), "b");
	control(record(BOB, GROUP), CONTENT_PIN, a);
	control(record(EVE, GROUP), CONTENT_UNPIN, a);
	control(record(EVE, GROUP), CONTENT_PIN, b);
	assert_string_equal(pins(GROUP), "b");
	group->rules = GROUPRULES_SEND;
	assert_string_equal(pins(GROUP), "a");
	assert_int_equal(quipu_pin_message(f.q, id_of(b), true, NULL, NULL), QUIPU_ERR_DENIED);
}

static void lasting_query_has_nothing_of_a_disappearing_message(void **state)
{
	const struct quipu_query query = { .flags = QUIPU_QUERY_LASTING, .limit = 1 };
	struct client_record secret = record(BOB, BOB);
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("secret"), .timer_s = 60 };
	struct quipu_page *p;

	(void)state;
	runtime_fixture_deliver(&f, secret, &c);
	c = (struct content){ .kind = CONTENT_REPLY, .text = bytes_text("re"), .ref.sender = BOB };
	memcpy(c.ref.mid, secret.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, record(BOB, BOB), &c);
	assert_int_equal(quipu_get_messages(f.q, &query, &p, NULL), 0);
	assert_true(p->n == 1 && !p->has_older);
	assert_string_equal(p->items[0].text, "re");
	assert_string_equal(p->items[0].target.excerpt, "");
	quipu_free(p);
}

#define T(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(stars_are_paged_in_the_order_of_the_timeline),
		T(star_can_precede_its_message_and_stars_are_limited),
		T(latest_pin_decides_in_any_order_of_arrival),
		T(pin_from_another_conversation_has_no_effect),
		T(own_pin_counts_until_it_is_rejected),
		T(newest_pins_displace_the_oldest),
		T(only_admins_pin_in_a_restricted_group),
		T(lasting_query_has_nothing_of_a_disappearing_message),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
