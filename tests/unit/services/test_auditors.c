/* Tests the auditor service: granting and revoking credentials, and operators' records. */
#include "services/audit/auditors.h"
#include "tests/lib/fsm_fixture.h"

#include <stdio.h>

#define LIFETIME_MS 1000

static int setup_shard_0(void **state)
{
	(void)state;
	fsm_fixture_new(0);
	return 0;
}

static int grant(unsigned number, uint8_t secret, uint64_t now_ms, uint32_t epoch)
{
	struct auditor_grant_request cmd = { .credential = { .secret_hash = { secret },
							     .granted_ms = now_ms,
							     .expires_ms = now_ms + LIFETIME_MS,
							     .epoch = epoch } };

	snprintf(cmd.credential.name, sizeof cmd.credential.name, "auditor-%u", number);
	return RUN_REQUEST(auditor_grant, &cmd).status;
}

static int revoke_credential(unsigned number)
{
	struct auditor_revoke_request cmd;

	snprintf(cmd.name, sizeof cmd.name, "auditor-%u", number);
	return RUN_REQUEST(auditor_revoke, &cmd).status;
}

static const struct auditor_table *stored(void)
{
	static struct auditor_table table;

	assert_int_equal(auditor_table_get(&table, RUN(auditor_list).credentials), 0);
	return &table;
}

static void test_grant_can_be_retried_but_cannot_replace_an_active_credential(void **state)
{
	(void)state;
	assert_int_equal(grant(1, 'a', 0, 1), ST_OK);
	assert_int_equal(grant(2, 'b', 0, 1), ST_OK);
	assert_int_equal(grant(1, 'a', 0, 1), ST_OK);
	assert_int_equal(grant(1, 'c', LIFETIME_MS - 1, 1), ST_EXISTS);
	assert_int_equal(stored()->count, 2);
	assert_int_equal(revoke_credential(2), ST_OK);
	assert_int_equal(revoke_credential(2), ST_NOT_FOUND);
	restart(true);
	assert_int_equal(stored()->count, 1);
	assert_string_equal(stored()->credentials[0].name, "auditor-1");
	assert_int_equal(stored()->credentials[0].secret_hash[0], 'a');
	assert_int_equal(revoke_credential(1), ST_OK);
	assert_int_equal(stored()->count, 0);
}

static void test_inactive_credentials_make_room_in_a_full_table(void **state)
{
	(void)state;
	for (unsigned i = 0; i < AUDITORS_MAX; i++)
		assert_int_equal(grant(i, 'a', i > 0, 1), ST_OK);
	assert_int_equal(grant(100, 'a', 1, 1), ST_TOO_LARGE);
	assert_int_equal(grant(100, 'a', LIFETIME_MS, 1), ST_OK); /* auditor-0 has expired */
	assert_int_equal(stored()->count, AUDITORS_MAX);
	assert_int_equal(grant(100, 'b', LIFETIME_MS, 2), ST_OK); /* after a restore */
	assert_int_equal(stored()->count, 1);
}

static void test_operator_record_belongs_to_no_inbox(void **state)
{
	struct auditor_record_action_request cmd = { .payload = bytes_of("{}", 2) };
	struct record record;

	(void)state;
	assert_int_equal(RUN_REQUEST(auditor_record_action, &cmd).status, ST_OK);
	record = record_at(RUN_REQUEST(auditor_record_action, &cmd).offset);
	assert_int_equal(record.offset, 1);
	assert_int_equal(record.kind, RECORD_OPERATOR);
	assert_int_equal(record.key | record.n, 0);
	assert_int_equal(record.payload_len, 2);
	cmd.payload = bytes_of("", 0);
	assert_int_equal(RUN_REQUEST(auditor_record_action, &cmd).status, ST_BAD_REQUEST);
}

static void test_other_shards_reject_grants(void **state)
{
	(void)state;
	assert_int_equal(grant(1, 'a', 0, 1), ST_BAD_REQUEST);
}

int main(void)
{
#define ON_SHARD_0(name) cmocka_unit_test_setup_teardown(test_##name, setup_shard_0, teardown)
	const struct CMUnitTest tests[] = {
		ON_SHARD_0(grant_can_be_retried_but_cannot_replace_an_active_credential),
		ON_SHARD_0(inactive_credentials_make_room_in_a_full_table),
		ON_SHARD_0(operator_record_belongs_to_no_inbox),
		T(other_shards_reject_grants),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
