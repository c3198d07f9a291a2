/* Tests that a stored profile is always that of the account's pinned identity key. */
#include "client/api/modules.h"
#include "client/contacts/group_info.h"
#include "client/contacts/profiles.h"
#include "client/sessions/group_table.h"
#include "client/sessions/peers.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { BOB = 0x200, OLD = 1, NEW = 2 };
#define SHARED_GROUP (1ull << 63 | 7)
#define OTHER_GROUP (1ull << 63 | 8)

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

static void store_profile(uint32_t identity)
{
	const struct devlist list = group_signer_list(identity);

	AZ(runtime_enter(f.q, 0, NULL));
	profiles_import(f.q, BOB, &(struct user_profile){ .version = 1, .name = bytes_text("Bob") },
			&(struct profile_key){ .version = 1, .signer = group_identity_of(&list) });
	AZ(runtime_leave(f.q, 0, NULL));
}

static void pin(uint32_t identity, enum sessions_event_type type)
{
	const struct devlist list = group_signer_list(identity);

	AZ(runtime_enter(f.q, 0, NULL));
	peers_set_list(peers_find_or_add(f.q->sessions, BOB), &list);
	profiles_module.on_sessions(f.q, &(struct sessions_event){ .type = type, .account = BOB });
	AZ(runtime_leave(f.q, 0, NULL));
}

static bool has_profile(void)
{
	struct quipu_profile *profile;
	int rv = quipu_get_profile(f.q, BOB, &profile, NULL);

	quipu_free(profile);
	return rv == QUIPU_OK;
}

static void change_of_identity_deletes_the_former_profile(void **state)
{
	(void)state;
	store_profile(OLD);
	pin(OLD, SESSIONS_EV_NEW_CONTACT);
	assert_true(has_profile());
	pin(NEW, SESSIONS_EV_IDENTITY);
	assert_false(has_profile());
}

static void first_pin_deletes_the_profile_of_another_identity(void **state)
{
	(void)state;
	store_profile(OLD);
	pin(NEW, SESSIONS_EV_NEW_CONTACT);
	assert_false(has_profile());
}

static void imported_former_pin_keeps_the_current_profile(void **state)
{
	const struct devlist former = group_signer_list(OLD);
	struct sessions_pin imported = { 0 };
	struct sessions_peer_info peer;

	(void)state;
	pin(NEW, SESSIONS_EV_NEW_CONTACT);
	store_profile(NEW);
	memcpy(imported.fingerprint, former.fingerprint, sizeof imported.fingerprint);
	AZ(runtime_enter(f.q, 0, NULL));
	sessions_import_pin(f.q->sessions, BOB, &imported);
	runtime_read_keys(f.q, BOB, &peer);
	AZ(runtime_leave(f.q, 0, NULL));
	assert_true(peer.changed);
	assert_true(has_profile());
}

static void imported_profile_of_a_former_identity_is_ignored(void **state)
{
	(void)state;
	pin(NEW, SESSIONS_EV_NEW_CONTACT);
	store_profile(OLD);
	assert_false(has_profile());
}

static void add_group(uint64_t group, uint64_t creator)
{
	struct groupstate *s;
	struct groupchange c;

	AZ(runtime_enter(f.q, 0, NULL));
	s = &groups_find_or_add(f.q->sessions, group)->state;
	groupstate_init_change(&(struct groupstate){ 0 }, &c, GROUPCHANGE_CREATE, creator, 1);
	c.group = group;
	c.targets[c.n++] = f.q->account;
	group_signer_sign(&c, NULL);
	assert_int_equal(groupstate_apply(s, &c), GROUP_ACCEPTED);
	group_info_save(f.q, group_info_find_or_add(f.q, group));
	AZ(runtime_leave(f.q, 0, NULL));
}

static void deleted_profile_is_looked_for_in_shared_groups(void **state)
{
	(void)state;
	add_group(SHARED_GROUP, BOB);
	add_group(OTHER_GROUP, BOB + 1);
	store_profile(OLD);
	pin(NEW, SESSIONS_EV_IDENTITY);
	assert_int_not_equal(group_info_find(f.q, SHARED_GROUP)->profiles_ms, 0);
	assert_int_equal(group_info_find(f.q, OTHER_GROUP)->profiles_ms, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(change_of_identity_deletes_the_former_profile),
		T(first_pin_deletes_the_profile_of_another_identity),
		T(imported_former_pin_keeps_the_current_profile),
		T(imported_profile_of_a_former_identity_is_ignored),
		T(deleted_profile_is_looked_for_in_shared_groups),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
