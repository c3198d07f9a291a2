/* Tests the contact service in the state machine: how accepting or blocking a sender affects its
 * messages, and the versioned settings, profile and account state. BOB owns the contact list, and
 * ALICE sends to him. An `expect` argument is the expected version plus 1, or 0 for any version. */
#include "services/account/contact.h"
#include "services/chat/chat_fsm.h"
#include "tests/lib/fsm_fixture.h"

enum { CAROL = 33, REQUEST = 2 /* record flag: a message request from a non-contact */ };

static struct result apply_contact(uint64_t account, uint32_t device, struct contact_cmd x)
{
	struct buf b = BUF_INIT;
	struct result r;

	x.epoch = x.epoch ? x.epoch : 1;
	contact_encode(&b, &x);
	r = apply_one((struct cmd){ .type = CMD_CONTACT,
				    .account = account,
				    .device = device,
				    .bytes = b.data,
				    .bytes_len = (uint32_t)b.len });
	buf_release(&b);
	return r;
}

static struct result apply_as_bob(struct contact_cmd x)
{
	return apply_contact(BOB, 1, x);
}

static struct result set_contact(uint64_t other, uint32_t flags)
{
	return apply_as_bob(
		(struct contact_cmd){ .op = CONTACT_SET, .other = other, .flags = flags });
}

static struct result auto_accept(uint64_t other)
{
	return apply_as_bob((struct contact_cmd){ .op = CONTACT_AUTO_ACCEPT, .other = other });
}

static struct result set_settings(uint32_t settings, uint64_t expect)
{
	return apply_as_bob((struct contact_cmd){
		.op = CONTACT_SETTINGS, .flags = settings, .expect = expect });
}

/* Holds the data of the last query result. */
static struct buf response;

static struct result query_as(uint64_t account, uint32_t device, const void *key, uint8_t n)
{
	struct query q = {
		.type = QUERY_CONTACT, .account = account, .device = device, .key_len = n
	};
	struct result r;
	struct err e;

	memcpy(q.key, key, n);
	assert_int_equal(run_query(&q, &r, &response, &e), 0);
	return r;
}

static struct result query_as_bob(const void *key, uint8_t n)
{
	return query_as(BOB, 1, key, n);
}

static struct result get_profile_as(uint64_t requester)
{
	uint8_t key[9] = { CONTACT_QUERY_PROFILE };

	requester = __builtin_bswap64(requester);
	memcpy(key + 1, &requester, 8);
	return query_as(BOB, 0, key, 9);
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
	assert_int_equal(r.n, n);
	assert_int_equal(record_at(r.offset).msg_flags, flags);
	assert_int_equal(record_at(r.offset).n, n);
}

static void test_account_without_contact_list_accepts_all_senders(void **state)
{
	(void)state;
	add_users();
	assert_send(1, 1, 1, 0);
	assert_int_equal(auto_accept(ALICE).status, ST_NOT_FOUND);
	assert_send(2, 1, 2, 0);
}

static void test_non_contact_messages_are_marked_as_requests(void **state)
{
	(void)state;
	add_users();
	assert_int_equal(set_settings(0, 0).status, ST_OK);
	assert_send(1, 1, 1, REQUEST);
	assert_send(2, 2, 2, REQUEST);
	assert_send(3, 4, 3, REQUEST);
	assert_send(4, 5, 4, REQUEST);
	assert_int_equal(auto_accept(ALICE).status, ST_OK);
	assert_true(auto_accept(ALICE).dup);
	assert_send(5, 1, 5, 0);
	assert_int_equal(set_contact(ALICE, 0).status, ST_OK);
	assert_send(6, 1, 6, REQUEST);
	assert_int_equal(set_settings(SETTING_OPEN, 0).status, ST_OK);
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
	assert_int_equal(first.n, 0);
	assert_int_equal(n_records(), 2);
	retry = apply_one(send_seq(2));
	assert_same_ack(&retry, &first);
	assert_int_equal(query_account(BOB, 1).inbox_end, 1);
	/* Sending a message to a blocked account does not unblock it. */
	assert_int_equal(auto_accept(ALICE).status, ST_OK);
	assert_int_equal(apply_one(send_seq(3)).n, 0);
	checkpoint();
	restart(true);
	assert_int_equal(apply_one(send_seq(4)).n, 0);
	assert_int_equal(set_contact(ALICE, CONTACT_ACCEPTED).status, ST_OK);
	assert_send(5, 1, 2, 0); /* inbox numbers remain consecutive */
	assert_int_equal(set_settings(SETTING_NO_RECEIPTS, 0).status, ST_OK);
	assert_send(6, 2, 0, 0);
	assert_send(7, 1, 3, 0);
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
	assert_int_equal(apply_one(c).n, 1);
	assert_int_equal(record_at(0).msg_flags, 0);
}

/* ---- Contacts and settings ------------------------------------------------------------------ */

static void test_contact_list_is_sorted_and_limited(void **state)
{
	struct result r;
	uint64_t i, last = 0;

	(void)state;
	add_users();
	/* Insert the accounts in scrambled order. */
	for (i = 0; i < CONTACTS_ACCEPTED_MAX; i++) {
		struct buf b = BUF_INIT;
		struct contact_cmd x = { .op = CONTACT_SET,
					 .epoch = 1,
					 .flags = CONTACT_ACCEPTED,
					 .other = 1000 + i * 7919 % 100003 };

		contact_encode(&b, &x);
		batch_add(&(struct cmd){ .type = CMD_CONTACT,
					 .account = BOB,
					 .device = 1,
					 .bytes = b.data,
					 .bytes_len = (uint32_t)b.len });
		buf_release(&b);
		if (fx->n_batch == 500)
			apply_batch();
	}
	assert_int_equal(fx->n_batch, 0);
	assert_int_equal(set_contact(7, CONTACT_ACCEPTED).status, ST_CONTACTS_FULL);
	for (i = 0; i < CONTACTS_MAX - CONTACTS_ACCEPTED_MAX; i++) {
		if (i < 200) /* the fixture holds only ENTRIES_MAX log entries */
			assert_int_equal(set_contact(200000 + i, CONTACT_BLOCKED).status, ST_OK);
	}
	r = query_as_bob("c", 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 8 + (CONTACTS_ACCEPTED_MAX + 200) * CONTACT_SIZE);
	for (i = 8; i < r.records_len; i += CONTACT_SIZE) {
		assert_true(get_u64(r.records + i) > last);
		last = get_u64(r.records + i);
	}
	/* Removing a contact frees a slot. */
	assert_int_equal(set_contact(1000, 0).status, ST_OK);
	assert_int_equal(set_contact(7, CONTACT_ACCEPTED).status, ST_OK);
	checkpoint();
	restart(true);
	r = query_as_bob("c", 1);
	assert_int_equal(get_u64(r.records + 8), 7);
}

static void test_outdated_version_is_rejected(void **state)
{
	struct result r;

	(void)state;
	add_users();
	r = query_as_bob("s", 1);
	assert_int_equal(get_u64(r.records), 0);
	assert_int_equal(get_u32(r.records + 8), SETTING_OPEN);
	r = set_settings(SETTING_HIDE_PRESENCE, 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, 2);
	assert_int_equal(set_settings(SETTING_HIDE_PRESENCE, 1).status,
			 ST_OK); /* a retry succeeds */
	r = set_settings(0, 1);
	assert_int_equal(r.status, ST_IF_MATCH);
	assert_int_equal(r.n, 2);
	assert_int_equal(set_settings(0, 3).n, 3);
	r = apply_as_bob((struct contact_cmd){
		.op = CONTACT_SET, .other = ALICE, .expect = 9, .flags = CONTACT_BLOCKED });
	assert_int_equal(r.status, ST_IF_MATCH);
	r = apply_as_bob((struct contact_cmd){
		.op = CONTACT_SET, .other = ALICE, .expect = r.n + 1, .flags = CONTACT_BLOCKED });
	assert_int_equal(r.status, ST_OK);
}

static void test_only_current_devices_have_access(void **state)
{
	struct contact_cmd x = { .op = CONTACT_SETTINGS, .flags = SETTING_HIDE_PRESENCE };

	(void)state;
	add_users();
	assert_int_equal(apply_contact(BOB, 2, x).status, ST_DEVICE_REMOVED);
	assert_int_equal(apply_contact(UNKNOWN_ACCOUNT, 1, x).status, ST_DEVICE_REMOVED);
	x.epoch = 2;
	assert_int_equal(apply_contact(BOB, 1, x).status, ST_DEVICE_REMOVED);
	x.epoch = 1;
	assert_int_equal(apply_one(device_remove(BOB, 1)).status, ST_OK);
	assert_int_equal(apply_contact(BOB, 1, x).status, ST_DEVICE_REMOVED);
	assert_int_equal(query_as_bob("s", 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(query_as(UNKNOWN_ACCOUNT, 1, "s", 1).status, ST_NOT_FOUND);
}

static void test_last_seen_is_recorded_unless_hidden(void **state)
{
	uint32_t settings;
	uint64_t seen;

	(void)state;
	add_users();
	assert_int_equal(set_contact(ALICE, CONTACT_ACCEPTED).status, ST_OK);
	fx->time_ms = 77000;
	assert_int_equal(apply_as_bob((struct contact_cmd){ .op = CONTACT_SEEN }).status, ST_OK);
	assert_int_equal(contact_lookup(&fx->m, BOB, ALICE, &settings, &seen), CONTACT_ACCEPTED);
	assert_int_equal(seen, 77000);
	assert_int_equal(settings, 0);
	assert_int_equal(set_settings(SETTING_HIDE_PRESENCE, 0).status, ST_OK);
	assert_int_equal(apply_as_bob((struct contact_cmd){ .op = CONTACT_SEEN }).status, ST_OK);
	assert_int_equal(contact_lookup(&fx->m, BOB, CAROL, &settings, &seen), 0);
	assert_int_equal(seen, 0);
}

/* ---- Encrypted profile and account state ---------------------------------------------------- */

static struct result set_profile(const char *text, uint64_t expect)
{
	return apply_as_bob((struct contact_cmd){ .op = CONTACT_PROFILE,
						  .expect = expect,
						  .bytes = (const uint8_t *)text,
						  .bytes_len = (uint32_t)strlen(text) });
}

static void test_profile_is_versioned_and_hidden_from_blocked_accounts(void **state)
{
	static char big[CONTACT_PROFILE_MAX + 2];
	struct result r;

	(void)state;
	add_users();
	assert_int_equal(get_profile_as(ALICE).status, ST_NOT_FOUND);
	assert_int_equal(set_profile("one", 2).status, ST_IF_MATCH);
	assert_int_equal(set_profile("one", 1).n, 1);
	assert_int_equal(set_profile("two", 1).status, ST_IF_MATCH);
	assert_int_equal(set_profile("longer than one", 2).n, 2);
	r = get_profile_as(ALICE);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 8 + 15);
	assert_memory_equal(r.records + 8, "longer than one", 15);
	assert_int_equal(set_contact(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(get_profile_as(ALICE).status, ST_NOT_FOUND);
	assert_int_equal(get_profile_as(CAROL).status, ST_OK);
	memset(big, 'x', CONTACT_PROFILE_MAX + 1);
	assert_int_equal(set_profile(big, 0).status, ST_TOO_LARGE);
	big[CONTACT_PROFILE_MAX] = 0;
	assert_int_equal(set_profile(big, 0).status, ST_OK);
	assert_int_equal(set_profile("", 0).n, 4);
	assert_int_equal(get_profile_as(CAROL).status, ST_NOT_FOUND);
	assert_int_equal(set_profile("again", 1).n, 5); /* a deleted profile matches version 0 */
}

static uint8_t blob[CONTACT_STATE_MAX + 1];

static struct result upload_part(uint64_t upload, uint64_t i, size_t bytes, uint8_t salt)
{
	size_t at = i * CONTACT_PART_MAX, k;
	size_t n = bytes - at < CONTACT_PART_MAX ? bytes - at : CONTACT_PART_MAX;

	for (k = 0; k < n; k++)
		blob[at + k] = (uint8_t)((at + k) * 31 >> 3 ^ salt);
	return apply_as_bob((struct contact_cmd){ .op = CONTACT_PART,
						  .upload = upload,
						  .n = i,
						  .bytes = blob + at,
						  .bytes_len = (uint32_t)n });
}

static struct result upload_state(uint64_t id, size_t bytes, uint64_t expect)
{
	uint64_t i;

	for (i = 0; i * CONTACT_PART_MAX < bytes; i++)
		assert_int_equal(upload_part(id, i, bytes, (uint8_t)id).status, ST_OK);
	return apply_as_bob((struct contact_cmd){
		.op = CONTACT_STATE, .upload = id, .n = bytes, .expect = expect });
}

/* Asserts that the stored state has `version` and equals the first `bytes` bytes of `blob`. */
static void assert_state(uint64_t version, size_t bytes)
{
	size_t at;

	for (at = 0; at < bytes; at += CONTACT_PART_MAX) {
		uint8_t key[2] = { CONTACT_QUERY_STATE, (uint8_t)(at / CONTACT_PART_MAX) };
		size_t n = bytes - at < CONTACT_PART_MAX ? bytes - at : CONTACT_PART_MAX;
		struct result r = query_as_bob(key, 2);

		assert_int_equal(r.status, ST_OK);
		assert_int_equal(get_u64(r.records), version);
		assert_int_equal(get_u32(r.records + 8), bytes);
		assert_int_equal(r.records_len, 12 + n);
		assert_memory_equal(r.records + 12, blob + at, n);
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
	struct result r;

	(void)state;
	add_users();
	assert_int_equal(query_as_bob("t\0", 2).status, ST_NOT_FOUND);
	assert_int_equal(upload_state(5, CONTACT_STATE_MAX, 1).n, 1);
	assert_state(1, CONTACT_STATE_MAX);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), CONTACT_PARTS);
	/* Retry the commit, as after a lost response. */
	r = apply_as_bob((struct contact_cmd){
		.op = CONTACT_STATE, .upload = 5, .expect = 1, .n = CONTACT_STATE_MAX });
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, 1);
	assert_int_equal(upload_state(6, 100, 1).status, ST_IF_MATCH);
	assert_int_equal(upload_state(7, 60000, 2).n, 2);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), 2);
	checkpoint();
	restart(true);
	assert_state(2, 60000);
	assert_int_equal(upload_state(8, 0, 0).n, 3);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), 0);
	assert_int_equal(query_as_bob("t\0", 2).status, ST_NOT_FOUND);
	assert_int_equal(apply_as_bob((struct contact_cmd){ .op = CONTACT_STATE,
							    .upload = 9,
							    .n = CONTACT_STATE_MAX + 1 })
				 .status,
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
	assert_int_equal(
		apply_as_bob((struct contact_cmd){ .op = CONTACT_STATE, .upload = 1, .n = 60000 })
			.status,
		ST_CHANGED);
	assert_int_equal(
		apply_as_bob((struct contact_cmd){ .op = CONTACT_STATE, .upload = 2, .n = 60000 })
			.status,
		ST_BAD_REQUEST); /* its second part is missing */
	assert_int_equal(upload_part(2, 1, 60000, 2).status, ST_OK);
	assert_int_equal(
		apply_as_bob((struct contact_cmd){ .op = CONTACT_STATE, .upload = 2, .n = 60000 })
			.n,
		1);
	assert_state(1, 60000);
	assert_int_equal(apply_as_bob((struct contact_cmd){ .op = CONTACT_PART,
							    .upload = 3,
							    .n = CONTACT_PARTS,
							    .bytes = blob,
							    .bytes_len = 1 })
				 .status,
			 ST_BAD_REQUEST);
}

/* ---- Account erasure ------------------------------------------------------------------------ */

static void test_erasure_deletes_all_contact_rows(void **state)
{
	struct cmd c = { .type = CMD_RETAIN };

	(void)state;
	add_users();
	assert_int_equal(set_contact(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(set_profile("one", 1).n, 1);
	assert_int_equal(upload_state(5, 70000, 1).n, 1);
	c.retain = (struct cmd_retain){ .op = RETAIN_ERASE };
	c.account = BOB;
	assert_int_equal(apply_one(c).status, ST_OK);
	assert_int_equal(n_rows(T_CONTACTS), 0);
	assert_int_equal(n_rows(T_PROFILE), 0);
	assert_int_equal(n_rows(T_ACCOUNT_STATE), 0);
	assert_int_equal(n_rows(T_ACCOUNT_STATE_PART), 0);
	assert_int_equal(get_profile_as(CAROL).status, ST_NOT_FOUND);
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
		T(only_current_devices_have_access),
		T(last_seen_is_recorded_unless_hidden),
		T(profile_is_versioned_and_hidden_from_blocked_accounts),
		T(state_is_uploaded_in_parts_and_committed),
		T(concurrent_uploads_do_not_mix),
		T(erasure_deletes_all_contact_rows),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
