/* Tests which phone numbers a device shows and reveals, the settings for that, and contacts without
 * unique names. The fixture has no server, so the tests report the results of lookups. */
#include "client/contacts/settings_cache.h"
#include "client/account/account.h"
#include "client/api/modules.h"
#include "client/contacts/number_store.h"
#include "client/sessions/account_state.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, CAROL = 0x300 };
#define GROUP (1ull << 63 | 0x400)
#define FIRST "+491713920001"
#define SECOND "+491713920002"
#define DAYS 86400000ull

static struct runtime_fixture f;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static void claim(uint64_t from, uint64_t conversation, uint64_t number)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text("hi"), .number = number };
	struct client_record r = runtime_fixture_record(&f, from, conversation);

	r.flags = CLIENT_RECORD_REQUEST;
	runtime_fixture_deliver(&f, r, &c);
	runtime_fixture_advance(&f, 1);
}

static void answer_lookup(const char *number, uint64_t holder, uint64_t claimant)
{
	assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
	numbers_on_lookup(f.q, number, holder, claimant);
	assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
}

static void apply(struct crdt *delta)
{
	assert_int_equal(runtime_enter(f.q, 0, NULL), 0);
	assert_int_equal(account_state_update(f.q->sessions, delta, NULL), 0);
	assert_int_equal(runtime_leave(f.q, 0, NULL), 0);
	crdt_release(delta);
	runtime_fixture_advance(&f, 1);
}

static void share_number(uint64_t account, const char *number)
{
	uint8_t key[8], value[8];
	struct crdt delta;

	put_be64(value, number_parse(number));
	crdt_init(&delta);
	crdt_write(&delta, CRDT_NUMBER, crdt_conversation_key(key, account), bytes_of(value, 8));
	apply(&delta);
}

static void share_visibility(uint64_t version, bool hidden)
{
	struct crdt delta;
	uint8_t key[8];

	crdt_init(&delta);
	crdt_raise(&delta, CRDT_HIDDEN, crdt_conversation_key(key, ME), version << 1 | hidden);
	apply(&delta);
}

static const char *shown(uint64_t account)
{
	static char e164[QUIPU_NUMBER_SIZE];

	quipu_get_number(f.q, account, e164);
	return e164;
}

static bool awaits_lookup(uint64_t account)
{
	return number_record_load(f.q, account).pending;
}

static uint64_t resolve(const char *name)
{
	uint64_t id;

	quipu_resolve(f.q, name, &id, NULL);
	return id;
}

static void claimed_number_is_shown_only_after_its_proof(void **state)
{
	(void)state;
	claim(BOB, BOB, number_parse(FIRST));
	claim(CAROL, CAROL, number_parse(FIRST));
	assert_true(awaits_lookup(BOB) && awaits_lookup(CAROL));
	assert_string_equal(shown(BOB), "");
	answer_lookup(FIRST, BOB, BOB);
	answer_lookup(FIRST, 0, CAROL);
	assert_string_equal(shown(BOB), FIRST);
	assert_string_equal(shown(CAROL), "");
	assert_int_equal(resolve("+49 171 3920001"), BOB);
	claim(BOB, BOB, number_parse(FIRST));
	claim(CAROL, CAROL, number_parse(FIRST));
	assert_false(awaits_lookup(BOB) || awaits_lookup(CAROL));
}

static void invalid_claims_and_those_in_groups_are_ignored(void **state)
{
	(void)state;
	claim(BOB, BOB, UINT64_MAX);
	assert_false(awaits_lookup(BOB));
	claim(CAROL, GROUP, number_parse(FIRST));
	assert_false(awaits_lookup(CAROL));
}

static void number_from_another_device_is_only_a_claim(void **state)
{
	(void)state;
	share_number(BOB, FIRST);
	assert_true(awaits_lookup(BOB));
	assert_string_equal(shown(BOB), "");
}

/* Another device keeps writing `theirs`, while each lookup of FIRST here leads to `holder`. */
static void disagree_about_bob(const char *theirs, uint64_t holder)
{
	assert_int_equal(quipu_set_contact(f.q, BOB, "", NULL), 0);
	quipu_connect(f.q);
	runtime_fixture_go_live(&f);
	answer_lookup(FIRST, holder, 0);
	runtime_fixture_advance(&f, 1);
	for (unsigned round = 0; round < 3; round++) {
		share_number(BOB, theirs);
		assert_int_equal(number_in_account_state(f.q, BOB), number_parse(theirs));
		answer_lookup(FIRST, holder, BOB);
		numbers_on_check_ended(f.q, false);
		runtime_fixture_advance(&f, 1);
		assert_int_equal(number_in_account_state(f.q, BOB),
				 holder ? number_parse(FIRST) : 0);
	}
}

static void shared_number_is_withdrawn_only_after_a_lookup(void **state)
{
	(void)state;
	disagree_about_bob(FIRST, 0);
}

static void withdrawn_number_is_shared_again_only_after_a_lookup(void **state)
{
	(void)state;
	disagree_about_bob("", BOB);
}

static void changed_hidden_and_reassigned_numbers_disappear(void **state)
{
	(void)state;
	answer_lookup(FIRST, BOB, 0);
	claim(BOB, BOB, number_parse(SECOND));
	answer_lookup(FIRST, BOB, BOB); /* the answer to an earlier lookup */
	assert_true(awaits_lookup(BOB));
	answer_lookup(SECOND, BOB, BOB);
	assert_string_equal(shown(BOB), SECOND);

	answer_lookup(SECOND, CAROL, 0);
	assert_string_equal(shown(BOB), "");
	assert_string_equal(shown(CAROL), SECOND);

	claim(CAROL, CAROL, 0);
	assert_true(awaits_lookup(CAROL));
	answer_lookup(SECOND, 0, CAROL);
	assert_string_equal(shown(CAROL), "");
}

static void number_expires_if_the_server_refuses_new_proofs(void **state)
{
	(void)state;
	assert_int_equal(quipu_set_contact(f.q, BOB, "", NULL), 0);
	answer_lookup(FIRST, BOB, 0);
	runtime_fixture_restart(&f, 29 * DAYS);
	assert_string_equal(shown(BOB), FIRST);
	runtime_fixture_restart(&f, 2 * DAYS);
	assert_string_equal(shown(BOB), "");
	assert_int_equal(resolve(FIRST), 0);
}

static uint64_t revealed_to(uint64_t conversation)
{
	struct content c = { .kind = CONTENT_TEXT };

	numbers_module.on_outgoing(f.q, conversation, &c);
	return c.number;
}

static void own_number_goes_to_no_group_and_only_while_discoverable(void **state)
{
	char e164[QUIPU_NUMBER_SIZE];

	(void)state;
	assert_int_equal(quipu_complete_number(f.q, "0171 3920002", e164, NULL), QUIPU_ERR_INVALID);
	share_number(ME, FIRST);
	assert_int_equal(quipu_complete_number(f.q, "0171 3920002", e164, NULL), 0);
	assert_string_equal(e164, SECOND);
	assert_int_equal(revealed_to(BOB), 0); /* the setting is unknown */
	share_visibility(1, false);
	assert_int_equal(revealed_to(BOB), number_parse(FIRST));
	assert_int_equal(revealed_to(GROUP), 0);
	share_visibility(2, true);
	assert_int_equal(revealed_to(BOB), 0);
}

static void primary_device_stops_sharing_its_number_when_it_hands_over_the_role(void **state)
{
	struct buf offer = BUF_INIT;
	struct sessions_peer_info own;
	struct device_identity next;
	struct devlist list;
	uint8_t proof[64];

	(void)state;
	identity_generate(&next, SUITES_ALL, &f.rand);
	AZ(runtime_enter(f.q, 0, NULL));
	monitor_restart(f.q, FIRST);
	sessions_get_peer(f.q->sessions, ME, &own);
	devlist_prove(proof, ME, own.aik, next.auth.public, &next.ik);
	AZ(sessions_add_device(f.q->sessions, 2, next.ik.public, next.auth.public, proof, NULL));
	AZ(runtime_leave(f.q, 0, NULL));
	share_number(ME, SECOND);
	assert_string_equal(shown(ME), FIRST);

	AZ(runtime_enter(f.q, 0, NULL));
	AZ(sessions_offer_role(f.q->sessions, 2, bytes_text(""), &list, &offer, NULL));
	AZ(sessions_commit_offer(f.q->sessions, &list, NULL));
	AZ(runtime_leave(f.q, 0, NULL));
	share_number(ME, SECOND);
	assert_string_equal(shown(ME), SECOND);
	buf_release(&offer);
}

static void another_device_cannot_reveal_a_number_that_the_server_hides(void **state)
{
	struct buf cache = BUF_INIT;

	(void)state;
	settings_cache_put(&cache, &(struct settings_cache){ .version = 2, .time_ms = f.now_ms });
	AZ(runtime_enter(f.q, 0, NULL));
	db_value_put(f.db, DB_VALUE_SETTINGS, 0, cache.data, cache.len);
	AZ(runtime_leave(f.q, 0, NULL));
	buf_release(&cache);
	share_number(ME, FIRST);
	share_visibility(1ull << 60, false);
	assert_int_equal(revealed_to(BOB), 0);
}

static void contact_needs_no_name(void **state)
{
	struct quipu_conversation *c;
	struct quipu_contacts *list;

	(void)state;
	claim(BOB, BOB, 0);
	assert_int_equal(quipu_set_contact(f.q, BOB, "", NULL), 0);
	assert_int_equal(quipu_get_conversation(f.q, BOB, &c, NULL), 0);
	assert_false(c->request);
	assert_int_equal(quipu_get_contacts(f.q, &list, NULL), 0);
	assert_true(list->n == 1 && list->items[0].saved && !*list->items[0].name);
	quipu_free(list);
	quipu_free(c);
}

static void shared_name_refers_to_neither_contact(void **state)
{
	struct quipu_contacts *list;
	uint64_t id;

	(void)state;
	assert_int_equal(quipu_set_contact(f.q, BOB, "Sam", NULL), 0);
	assert_int_equal(quipu_set_contact(f.q, CAROL, "SAM", NULL), 0);
	assert_int_equal(quipu_get_contacts(f.q, &list, NULL), 0);
	assert_string_equal(list->items[0].name, "Sam");
	assert_string_equal(list->items[1].name, "SAM");
	quipu_free(list);
	assert_int_equal(quipu_resolve(f.q, "sam", &id, NULL), QUIPU_ERR_INVALID);
	assert_string_equal(quipu_name(f.q, BOB), "Sam (0000000000000200)");
	assert_int_equal(resolve(quipu_name(f.q, CAROL)), CAROL);
	assert_int_equal(quipu_set_contact(f.q, CAROL, NULL, NULL), 0);
	assert_int_equal(resolve("sam"), BOB);
	assert_int_equal(quipu_set_contact(f.q, CAROL, FIRST, NULL), QUIPU_ERR_INVALID);
}

static void unknown_setting_is_rejected(void **state)
{
	struct quipu_op op = { 0 };

	(void)state;
	assert_int_equal(quipu_set_setting(f.q, QUIPU_SETTING_DISCOVERY + 1, true, &op),
			 QUIPU_ERR_INVALID);
}

#define T(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(claimed_number_is_shown_only_after_its_proof),
		T(invalid_claims_and_those_in_groups_are_ignored),
		T(number_from_another_device_is_only_a_claim),
		T(shared_number_is_withdrawn_only_after_a_lookup),
		T(withdrawn_number_is_shared_again_only_after_a_lookup),
		T(changed_hidden_and_reassigned_numbers_disappear),
		T(number_expires_if_the_server_refuses_new_proofs),
		T(own_number_goes_to_no_group_and_only_while_discoverable),
		T(primary_device_stops_sharing_its_number_when_it_hands_over_the_role),
		T(another_device_cannot_reveal_a_number_that_the_server_hides),
		T(unknown_setting_is_rejected),
		T(contact_needs_no_name),
		T(shared_name_refers_to_neither_contact),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
