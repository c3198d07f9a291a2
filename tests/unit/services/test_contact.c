/* Tests the contact service in the state machine: how accepting or blocking a sender affects its
 * messages, and the versioned settings, profile and account state. BOB owns the contact list, and
 * ALICE sends to him. An `expect` argument is the expected version plus 1, or 0 for any version. */
#include "services/contact/contact.h"
#include "services/contact/contact_fsm.h"
#include "tests/lib/fsm_fixture.h"

enum { CAROL = 33, REQUEST = 2 /* record flag: a message request from a non-contact */ };

static const struct caller bob = { BOB, 1, 1 };

static struct contact_set_response set_contact(uint64_t other, uint32_t flags)
{
	return RUN(contact_set, bob, other, flags, 0, 0);
}

/* ---- Sends ---------------------------------------------------------------------------------- */

/* Sends a message of class `cls` and checks its inbox number (0 if undelivered) and its flags. */
static void assert_send(uint64_t seq, uint8_t cls, uint64_t n, uint32_t flags)
{
	struct cmd c = send_seq(seq);
	struct result r;

	c.send.cls = cls;
	r = apply_one(c);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.send.n, n);
	assert_int_equal(record_at(r.send.offset).msg_flags, flags);
	assert_int_equal(record_at(r.send.offset).n, n);
}

static void test_account_without_contact_list_accepts_all_senders(void **state)
{
	(void)state;
	add_users();
	assert_send(1, 1, 1, 0);
	assert_int_equal(RUN(contact_auto_accept, bob, ALICE).status, ST_NOT_FOUND);
	assert_send(2, 1, 2, 0);
}

static void test_non_contact_messages_are_marked_as_requests(void **state)
{
	(void)state;
	add_users();
	assert_int_equal(RUN(contact_set_settings, bob, 0, 0, 0).status, ST_OK);
	assert_send(1, 1, 1, REQUEST);
	assert_send(2, 2, 2, REQUEST);
	assert_send(3, 4, 3, REQUEST);
	assert_send(4, 5, 4, REQUEST);
	assert_int_equal(RUN(contact_auto_accept, bob, ALICE).status, ST_OK);
	assert_true(RUN(contact_auto_accept, bob, ALICE).dup);
	assert_send(5, 1, 5, 0);
	assert_int_equal(set_contact(ALICE, 0).status, ST_OK);
	assert_send(6, 1, 6, REQUEST);
	assert_int_equal(RUN(contact_set_settings, bob, SETTING_OPEN, 0, 0).status, ST_OK);
	assert_send(7, 1, 7, 0);
}

/* A blocked sender's message is appended and acknowledged, but gets no inbox number. */
static void test_blocked_sender_is_acked_but_not_delivered(void **state)
{
	struct result first, retry;

	(void)state;
	add_users();
	assert_send(1, 1, 1, 0);
	assert_int_equal(set_contact(ALICE, CONTACT_BLOCKED).status, ST_OK);
	first = apply_one(send_seq(2));
	assert_int_equal(first.status, ST_OK);
	assert_int_equal(first.send.n, 0);
	assert_int_equal(n_records(), 2);
	retry = apply_one(send_seq(2));
	assert_same_ack(&retry, &first);
	assert_int_equal(query_account(BOB, 1).inbox_end, 1);
	/* Sending a message to a blocked account does not unblock it. */
	assert_int_equal(RUN(contact_auto_accept, bob, ALICE).status, ST_OK);
	assert_int_equal(apply_one(send_seq(3)).send.n, 0);
	checkpoint();
	restart(true);
	assert_int_equal(apply_one(send_seq(4)).send.n, 0);
	assert_int_equal(set_contact(ALICE, CONTACT_ACCEPTED).status, ST_OK);
	assert_send(5, 1, 2, 0); /* inbox numbers remain consecutive */
	assert_int_equal(RUN(contact_set_settings, bob, SETTING_NO_RECEIPTS, 0, 0).status, ST_OK);
	assert_send(6, 2, 3, 0); /* it may be a delivery receipt */
}

static void test_notes_to_self_cannot_be_blocked(void **state)
{
	struct cmd c = send_seq(1);

	(void)state;
	add_users();
	assert_int_equal(set_contact(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(set_contact(BOB, CONTACT_BLOCKED).status, ST_BAD_REQUEST);
	assert_int_equal(set_contact(0, CONTACT_BLOCKED).status, ST_BAD_REQUEST);
	c.send.from = BOB;
	assert_int_equal(apply_one(c).send.n, 1);
	assert_int_equal(record_at(0).msg_flags, 0);
}

/* ---- Contacts and settings ------------------------------------------------------------------ */

static void test_contact_list_is_sorted_and_limited(void **state)
{
	struct contact_get_all_response r;
	uint64_t i, last = 0;

	(void)state;
	add_users();
	/* Insert the accounts in scrambled order. */
	for (i = 0; i < CONTACTS_ACCEPTED_MAX; i++) {
		queue_cmd(
			OP_CMD(contact_set, bob, 1000 + i * 7919 % 100003, CONTACT_ACCEPTED, 0, 0));
		if (fx->n_batch == 500)
			apply_batch();
	}
	assert_int_equal(fx->n_batch, 0);
	assert_int_equal(set_contact(7, CONTACT_ACCEPTED).status, ST_CONTACTS_FULL);
	for (i = 0; i < CONTACTS_MAX - CONTACTS_ACCEPTED_MAX; i++) {
		if (i < 200) /* the fixture holds only ENTRIES_MAX log entries */
			assert_int_equal(set_contact(200000 + i, CONTACT_BLOCKED).status, ST_OK);
	}
	r = RUN(contact_get_all, bob);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.contacts.len, (CONTACTS_ACCEPTED_MAX + 200) * CONTACT_SIZE);
	for (i = 0; i < r.contacts.len; i += CONTACT_SIZE) {
		assert_true(get_u64(r.contacts.data + i) > last);
		last = get_u64(r.contacts.data + i);
	}
	/* Removing a contact frees a slot. */
	assert_int_equal(set_contact(1000, 0).status, ST_OK);
	assert_int_equal(set_contact(7, CONTACT_ACCEPTED).status, ST_OK);
	checkpoint();
	restart(true);
	r = RUN(contact_get_all, bob);
	assert_int_equal(get_u64(r.contacts.data), 7);
}

static void test_outdated_version_is_rejected(void **state)
{
	struct contact_set_settings_response r;
	struct contact_set_response set;

	(void)state;
	add_users();
	assert_int_equal(RUN(contact_get_settings, bob).version, 0);
	assert_int_equal(RUN(contact_get_settings, bob).settings, SETTING_OPEN);
	r = RUN(contact_set_settings, bob, SETTING_HIDE_PRESENCE, 1, 0);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.version, 2);
	assert_int_equal(RUN(contact_set_settings, bob, SETTING_HIDE_PRESENCE, 1, 0).status,
			 ST_OK); /* a retry succeeds */
	r = RUN(contact_set_settings, bob, 0, 1, 0);
	assert_int_equal(r.status, ST_IF_MATCH);
	assert_int_equal(r.version, 2);
	assert_int_equal(RUN(contact_set_settings, bob, 0, 3, 0).version, 3);
	set = RUN(contact_set, bob, .other = ALICE, .expect = 9, .flags = CONTACT_BLOCKED);
	assert_int_equal(set.status, ST_IF_MATCH);
	set = RUN(contact_set, bob, .other = ALICE, .expect = set.version + 1,
		  .flags = CONTACT_BLOCKED);
	assert_int_equal(set.status, ST_OK);
}

static uint32_t block_since(uint32_t since_s, uint64_t *version)
{
	struct contact_get_all_response r;

	assert_int_equal(RUN(contact_set, bob, ALICE, CONTACT_BLOCKED, 0, since_s).status, ST_OK);
	r = RUN(contact_get_all, bob);
	*version = r.version;
	return CONTACT_TIME_MIN_S + (get_u32(r.contacts.data + 8) >> CONTACT_TIME_SHIFT);
}

/* The new version stops a conditional request that would lift the earlier block. */
static void test_block_keeps_its_latest_time(void **state)
{
	uint64_t first, version;

	(void)state;
	add_users();
	assert_int_equal(block_since(1800000000, &first), 1800000000);
	assert_int_equal(block_since(1700000000, &version), 1800000000);
	assert_int_equal(version, first);
	assert_int_equal(block_since(CONTACT_TIME_MAX_S, &version), CONTACT_TIME_MAX_S);
	assert_true(version > first);
	assert_int_equal(RUN(contact_set, bob, ALICE, CONTACT_BLOCKED, version + 1, 0).status,
			 ST_OK);
	assert_int_equal(block_since(1700000000, &version), 1700000000);
}

static void test_only_current_devices_have_access(void **state)
{
	(void)state;
	add_users();
	assert_int_equal(RUN(contact_set_settings, .caller = { BOB, 2, 1 }).status,
			 ST_DEVICE_REMOVED);
	assert_int_equal(RUN(contact_set_settings, .caller = { UNKNOWN_ACCOUNT, 1, 1 }).status,
			 ST_DEVICE_REMOVED);
	assert_int_equal(RUN(contact_set_settings, .caller = { BOB, 1, 2 }).status,
			 ST_DEVICE_REMOVED);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_OK);
	assert_int_equal(RUN(contact_set_settings, .caller = { BOB, 1, 1 }).status,
			 ST_DEVICE_REMOVED);
	assert_int_equal(RUN(contact_get_settings, bob).status, ST_DEVICE_REMOVED);
	assert_int_equal(RUN(contact_get_settings, { UNKNOWN_ACCOUNT, 1, 1 }).status,
			 ST_DEVICE_REMOVED);
}

static void test_last_seen_is_recorded_unless_hidden(void **state)
{
	uint32_t settings;
	uint64_t seen;

	(void)state;
	add_users();
	assert_int_equal(set_contact(ALICE, CONTACT_ACCEPTED).status, ST_OK);
	fx->time_ms = 77000;
	assert_int_equal(RUN(contact_mark_seen, bob).status, ST_OK);
	assert_int_equal(contact_lookup(&fx->m, BOB, ALICE, &settings, &seen), CONTACT_ACCEPTED);
	assert_int_equal(seen, 77000);
	assert_int_equal(settings, 0);
	assert_int_equal(RUN(contact_set_settings, bob, SETTING_HIDE_PRESENCE, 0, 0).status, ST_OK);
	assert_int_equal(RUN(contact_mark_seen, bob).status, ST_OK);
	assert_int_equal(contact_lookup(&fx->m, BOB, CAROL, &settings, &seen), 0);
	assert_int_equal(seen, 0);
}

/* ---- Encrypted profile and account state ---------------------------------------------------- */

static struct contact_set_profile_response set_profile(const char *text, uint64_t expect)
{
	return RUN(contact_set_profile, bob, .expect = expect,
		   .profile = bytes_of(text, strlen(text)));
}

static void test_profile_is_versioned_and_hidden_from_blocked_accounts(void **state)
{
	static char big[CONTACT_PROFILE_MAX + 2];
	struct contact_get_profile_response r;

	(void)state;
	add_users();
	assert_int_equal(RUN(contact_get_profile, BOB, ALICE).status, ST_NOT_FOUND);
	assert_int_equal(set_profile("one", 2).status, ST_IF_MATCH);
	assert_int_equal(set_profile("one", 1).version, 1);
	assert_int_equal(set_profile("two", 1).status, ST_IF_MATCH);
	assert_int_equal(set_profile("longer than one", 2).version, 2);
	r = RUN(contact_get_profile, BOB, ALICE);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.profile.len, 15);
	assert_memory_equal(r.profile.data, "longer than one", 15);
	assert_int_equal(set_contact(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(RUN(contact_get_profile, BOB, ALICE).status, ST_NOT_FOUND);
	assert_int_equal(RUN(contact_get_profile, BOB, CAROL).status, ST_OK);
	memset(big, 'x', CONTACT_PROFILE_MAX + 1);
	assert_int_equal(set_profile(big, 0).status, ST_TOO_LARGE);
	big[CONTACT_PROFILE_MAX] = 0;
	assert_int_equal(set_profile(big, 0).status, ST_OK);
	assert_int_equal(set_profile("", 0).version, 4);
	assert_int_equal(RUN(contact_get_profile, BOB, CAROL).status, ST_NOT_FOUND);
	assert_int_equal(set_profile("again", 1).version,
			 5); /* a deleted profile matches version 0 */
}

static uint8_t blob[CONTACT_STATE_MAX + 1];

static struct contact_upload_state_response upload_part(uint64_t upload, uint64_t i, size_t bytes,
							uint8_t salt)
{
	size_t at = i * CONTACT_PART_MAX, k;
	size_t n = bytes - at < CONTACT_PART_MAX ? bytes - at : CONTACT_PART_MAX;

	for (k = 0; k < n; k++)
		blob[at + k] = (uint8_t)((at + k) * 31 >> 3 ^ salt);
	return RUN(contact_upload_state, bob, .upload = upload, .index = i,
		   .part = { blob + at, n });
}

static struct contact_commit_state_response upload_state(uint64_t id, size_t bytes, uint64_t expect)
{
	uint64_t i;

	for (i = 0; i * CONTACT_PART_MAX < bytes; i++)
		assert_int_equal(upload_part(id, i, bytes, (uint8_t)id).status, ST_OK);
	return RUN(contact_commit_state, bob, .upload = id, .size = bytes, .expect = expect);
}

/* Asserts that the stored state has `version` and equals the first `bytes` bytes of `blob`. */
static void assert_state(uint64_t version, size_t bytes)
{
	size_t at;

	for (at = 0; at < bytes; at += CONTACT_PART_MAX) {
		size_t n = bytes - at < CONTACT_PART_MAX ? bytes - at : CONTACT_PART_MAX;
		struct contact_get_state_response r = RUN(contact_get_state, bob,
							  (uint8_t)(at / CONTACT_PART_MAX));

		assert_int_equal(r.status, ST_OK);
		assert_int_equal(r.version, version);
		assert_int_equal(r.size, bytes);
		assert_int_equal(r.part.len, n);
		assert_memory_equal(r.part.data, blob + at, n);
	}
}

static bool count_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	(void)key;
	(void)klen;
	(void)val;
	(void)len;
	++*(unsigned *)arg;
	return true;
}

static unsigned n_rows(unsigned table)
{
	unsigned n = 0;
	struct err e;

	assert_int_equal(row_walk(fx->m.store, table, count_row, &n, &e), 0);
	return n;
}

static void test_state_is_uploaded_in_parts_and_committed(void **state)
{
	struct contact_commit_state_response r;

	(void)state;
	add_users();
	assert_int_equal(RUN(contact_get_state, bob, 0).status, ST_NOT_FOUND);
	assert_int_equal(upload_state(5, CONTACT_STATE_MAX, 1).version, 1);
	assert_state(1, CONTACT_STATE_MAX);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), CONTACT_PARTS);
	/* Retry the commit, as after a lost response. */
	r = RUN(contact_commit_state, bob, .upload = 5, .expect = 1, .size = CONTACT_STATE_MAX);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.version, 1);
	assert_int_equal(upload_state(6, 100, 1).status, ST_IF_MATCH);
	assert_int_equal(upload_state(7, 60000, 2).version, 2);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), 2);
	checkpoint();
	restart(true);
	assert_state(2, 60000);
	assert_int_equal(upload_state(8, 0, 0).version, 3);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), 0);
	assert_int_equal(RUN(contact_get_state, bob, 0).status, ST_NOT_FOUND);
	assert_int_equal(
		RUN(contact_commit_state, bob, .upload = 9, .size = CONTACT_STATE_MAX + 1).status,
		ST_TOO_LARGE);
}

/* Of two interleaved uploads the later one wins, and their parts are never mixed. */
static void test_concurrent_uploads_do_not_mix(void **state)
{
	(void)state;
	add_users();
	assert_int_equal(upload_part(1, 0, 60000, 1).status, ST_OK);
	assert_int_equal(upload_part(2, 0, 60000, 2).status, ST_OK);
	assert_int_equal(upload_part(1, 1, 60000, 1).status, ST_CHANGED);
	assert_int_equal(RUN(contact_commit_state, bob, .upload = 1, .size = 60000).status,
			 ST_CHANGED);
	assert_int_equal(RUN(contact_commit_state, bob, .upload = 2, .size = 60000).status,
			 ST_BAD_REQUEST); /* its second part is missing */
	assert_int_equal(upload_part(2, 1, 60000, 2).status, ST_OK);
	assert_int_equal(RUN(contact_commit_state, bob, .upload = 2, .size = 60000).version, 1);
	assert_state(1, 60000);
	assert_int_equal(RUN(contact_upload_state, bob, .upload = 3, .index = CONTACT_PARTS,
			     .part = { blob, 1 })
				 .status,
			 ST_BAD_REQUEST);
}

/* ---- Account erasure ------------------------------------------------------------------------ */

static void test_erasure_deletes_all_contact_rows(void **state)
{
	struct cmd c;

	(void)state;
	add_users();
	assert_int_equal(set_contact(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(set_profile("one", 1).version, 1);
	assert_int_equal(upload_state(5, 70000, 1).version, 1);
	c = OP_CMD(account_erase, .account = BOB);
	assert_int_equal(apply_one(c).status, ST_OK);
	assert_int_equal(n_rows(T_CONTACTS), 0);
	assert_int_equal(n_rows(T_PROFILE), 0);
	assert_int_equal(n_rows(T_ACCOUNT_STATE), 0);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), 0);
	assert_int_equal(RUN(contact_get_profile, BOB, CAROL).status, ST_NOT_FOUND);
	assert_int_equal(set_contact(CAROL, 0).status, ST_DEVICE_REMOVED);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(account_without_contact_list_accepts_all_senders),
		T(non_contact_messages_are_marked_as_requests),
		T(blocked_sender_is_acked_but_not_delivered),
		T(notes_to_self_cannot_be_blocked),
		T(contact_list_is_sorted_and_limited),
		T(outdated_version_is_rejected),
		T(block_keeps_its_latest_time),
		T(only_current_devices_have_access),
		T(last_seen_is_recorded_unless_hidden),
		T(profile_is_versioned_and_hidden_from_blocked_accounts),
		T(state_is_uploaded_in_parts_and_committed),
		T(concurrent_uploads_do_not_mix),
		T(erasure_deletes_all_contact_rows),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
