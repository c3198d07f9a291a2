/* Tests the authentication service in the state machine: phone number verification, registration,
 * refresh tokens and device linking. Phone number tags, IDs and hashes are written as one byte that
 * is repeated to the required length. services/account/auth.h explains the fields `n` and `m` of
 * each command. */
#include "services/account/auth.h"
#include "services/events.h"
#include "tests/lib/fsm_fixture.h"

static uint8_t reply_bytes[8192];

static struct result apply_auth(uint64_t account, uint32_t device, const struct auth_cmd *a)
{
	struct buf b = BUF_INIT;
	struct result r;

	auth_encode(&b, a);
	r = apply_one((struct cmd){ .type = CMD_AUTH,
				    .account = account,
				    .device = device,
				    .bytes = b.data,
				    .bytes_len = (uint32_t)b.len });
	buf_release(&b);
	if (r.records_len)
		memcpy(reply_bytes, r.records, r.records_len);
	return r;
}

/* Applies a command that is routed by a phone number's tag or by a link request's ID. */
static struct result apply_routed(const uint8_t routing_key[16], struct auth_cmd a)
{
	return apply_auth(auth_is_number_op(a.op) ? auth_number_shard_key(routing_key) :
						    auth_link_shard_key(routing_key),
			  0, &a);
}

static struct auth_cmd make_auth_cmd(enum auth_op op, uint8_t tag, uint8_t id)
{
	struct auth_cmd a = { .op = op };

	memset(a.tag, tag, 16);
	memset(a.id, id, 16);
	return a;
}

static struct result issue_code(uint8_t tag, uint8_t id, uint8_t proof)
{
	struct auth_cmd a = make_auth_cmd(AUTH_CODE, tag, id);

	memset(a.proof, proof, 32);
	a.n = 3;
	a.m = 600000;
	return apply_routed(a.tag, a);
}

static struct result check_code(uint8_t tag, uint8_t id, uint8_t proof, uint64_t n)
{
	struct auth_cmd a = make_auth_cmd(AUTH_CHECK, tag, id);

	memset(a.proof, proof, 32);
	a.n = n;
	return apply_routed(a.tag, a);
}

static struct result claim_number(uint8_t tag, uint8_t id, uint64_t account)
{
	struct auth_cmd a = make_auth_cmd(AUTH_CLAIM, tag, id);

	a.n = account;
	return apply_routed(a.tag, a);
}

static struct auth_cmd registration(uint8_t key, uint64_t generation)
{
	struct auth_cmd a = make_auth_cmd(AUTH_REGISTER, 1, 0);

	memset(a.identity, key, 32);
	memset(a.key, key + 1, 32);
	memset(a.refresh, key + 2, 32);
	a.n = generation;
	return a;
}

static struct result register_account(uint64_t account, uint8_t key, uint64_t generation)
{
	struct auth_cmd a = registration(key, generation);

	return apply_auth(account, 0, &a);
}

static struct result refresh(uint64_t account, uint32_t device, uint8_t current, uint8_t next)
{
	struct auth_cmd a = { .op = AUTH_REFRESH };

	memset(a.refresh, current, 32);
	memset(a.proof, next, 32);
	return apply_auth(account, device, &a);
}

static void test_verified_code_allows_claiming_the_number(void **state)
{
	struct result r;

	(void)state;
	assert_int_equal(check_code(1, 1, 5, 1).status, ST_NOT_FOUND);
	assert_int_equal(claim_number(1, 1, ALICE).status, ST_NOT_FOUND);
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	assert_int_equal(claim_number(1, 1, ALICE).status, ST_NOT_VERIFIED);
	r = check_code(1, 1, 6, 1);
	assert_int_equal(r.status, ST_WRONG_CODE);
	assert_int_equal(r.n, AUTH_TRIES - 1);
	/* A retry with the same attempt ID does not use up another attempt. */
	r = check_code(1, 1, 6, 1);
	assert_int_equal(r.status, ST_WRONG_CODE);
	assert_int_equal(r.n, AUTH_TRIES - 1);
	/* The code is not valid for another verification of the same number. */
	assert_int_equal(check_code(1, 2, 5, 2).status, ST_NOT_FOUND);
	assert_int_equal(check_code(1, 1, 5, 2).status, ST_OK);
	assert_int_equal(check_code(1, 1, 5, 3).status, ST_OK);
	checkpoint();
	restart(true);
	r = claim_number(1, 1, ALICE);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, ALICE);
	assert_int_equal(r.stamp, 1);
	/* A repeated claim returns the first result, even if it proposes another account. */
	r = claim_number(1, 1, BOB);
	assert_int_equal(r.n, ALICE);
	assert_int_equal(r.stamp, 1);
	fx->time_ms += AUTH_CODE_MS;
	assert_int_equal(claim_number(1, 1, ALICE).status, ST_NOT_FOUND);
}

static void test_code_attempts_are_limited(void **state)
{
	unsigned i;

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	for (i = 0; i < AUTH_TRIES; i++)
		assert_int_equal(check_code(1, 1, 6, i + 1).n, AUTH_TRIES - 1 - i);
	assert_int_equal(check_code(1, 1, 5, 99).status, ST_WRONG_CODE);
	/* A new code resets the attempts and invalidates the old code. */
	assert_int_equal(issue_code(1, 1, 7).status, ST_OK);
	assert_int_equal(check_code(1, 1, 5, 100).status, ST_WRONG_CODE);
	assert_int_equal(check_code(1, 1, 7, 101).status, ST_OK);
}

static void test_codes_are_rate_limited_per_number(void **state)
{
	struct result r;

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK); /* a retry is not charged */
	assert_int_equal(issue_code(1, 2, 6).status, ST_OK);
	assert_int_equal(issue_code(1, 3, 7).status, ST_OK);
	r = issue_code(1, 4, 8);
	assert_int_equal(r.status, ST_RATE);
	assert_int_equal(r.n, 600000);
	assert_int_equal(issue_code(2, 4, 8).status, ST_OK);
	fx->time_ms += 599999;
	assert_int_equal(issue_code(1, 4, 8).n, 1);
	fx->time_ms++;
	assert_int_equal(issue_code(1, 4, 8).status, ST_OK);
	assert_int_equal(issue_code(1, 4, 9).status, ST_RATE);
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

/* Later commands delete the rows of expired verifications. */
static void test_expired_verifications_are_deleted(void **state)
{
	unsigned i;

	(void)state;
	for (i = 1; i <= 40; i++)
		assert_int_equal(issue_code((uint8_t)i, 1, 5).status, ST_OK);
	assert_int_equal(n_rows(T_VERIFICATION), 40);
	fx->time_ms += 1800000;
	for (i = 41; i <= 80; i++)
		assert_int_equal(issue_code((uint8_t)i, 1, 5).status, ST_OK);
	assert_int_equal(n_rows(T_VERIFICATION), 40);
	assert_int_equal(n_rows(T_AUTH_EXPIRY), 41);
}

static void test_reregistration_replaces_all_devices(void **state)
{
	struct result r;

	(void)state;
	r = register_account(ALICE, 10, 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 1);
	assert_int_equal(r.epoch, 1);
	r = register_account(ALICE, 10, 1);
	assert_int_equal(r.status, ST_OK);
	assert_true(r.dup);
	assert_int_equal(r.device, 1);
	assert_int_equal(register_account(ALICE, 20, 1).status, ST_EXISTS);
	/* The number gets a new owner. The account remains, but its devices are removed, and the
	 * new device does not receive their unread records. */
	assert_int_equal(apply_one(device_add(ALICE)).device, 2);
	assert_int_equal(apply_one(account_add(BOB)).status, ST_OK);
	assert_int_equal(apply_one(own_copy(1, 5)).status, ST_OK);
	r = register_account(ALICE, 30, 2);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 3);
	assert_int_equal(query_account(ALICE, 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(query_account(ALICE, 2).status, ST_DEVICE_REMOVED);
	assert_int_equal(query_account(ALICE, 3).cursor, 1);
	assert_int_equal(query_account(ALICE, 3).n_devices, 1);
	/* A delayed registration of the first owner is rejected. */
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_SUPERSEDED);
}

static struct result set_lock(uint32_t device, uint8_t proof, uint64_t epoch)
{
	struct auth_cmd a = { .op = AUTH_LOCK, .n = epoch };

	memset(a.id, 0x5a, 16);
	memset(a.proof, proof, 32);
	return apply_auth(ALICE, device, &a);
}

static void test_registration_lock_requires_pin_until_idle(void **state)
{
	struct auth_cmd a = registration(30, 2);
	struct result r;
	unsigned i;

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(set_lock(1, 9, 2).status, ST_DEVICE_REMOVED);
	assert_int_equal(set_lock(1, 9, 1).status, ST_OK);
	fx->time_ms += 1000;
	r = apply_auth(ALICE, 0, &a);
	assert_int_equal(r.status, ST_LOCKED);
	assert_int_equal(r.n, AUTH_LOCK_IDLE_MS - 1000);
	assert_int_equal(r.records_len, 16);
	assert_int_equal(reply_bytes[0], 0x5a);
	memset(a.proof, 8, 32);
	for (i = 0; i < AUTH_LOCK_TRIES; i++)
		assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_LOCKED);
	memset(a.proof, 9, 32); /* the correct PIN, but today's attempts are used up */
	assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_RATE);
	assert_int_equal(query_account(ALICE, 1).status, ST_OK);
	fx->time_ms += 86400000 / AUTH_LOCK_TRIES;
	assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_OK);
	assert_int_equal(query_account(ALICE, 1).status, ST_DEVICE_REMOVED);
	/* The lock also protects the new device, until the account has been idle long enough. */
	memset(a.proof, 0, 32);
	a.n = 3;
	assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_LOCKED);
	fx->time_ms += AUTH_LOCK_IDLE_MS - 1;
	assert_int_equal(refresh(ALICE, 2, 32, 99).status, ST_OK);
	fx->time_ms++;
	assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_LOCKED);
	fx->time_ms += AUTH_LOCK_IDLE_MS;
	assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_OK);
	a.n = 4;
	assert_int_equal(apply_auth(ALICE, 0, &a).status, ST_OK);
}

/* An unreadable row must not crash the node, so that the replica can be repaired. */
static void test_missing_expiry_row_does_not_crash(void **state)
{
	uint64_t first = __builtin_bswap64(1);

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	row_del(fx->m.store, T_AUTH_EXPIRY, &first, 8); /* simulates an unreadable row */
	assert_int_equal(issue_code(2, 1, 5).status, ST_OK);
	assert_int_equal(issue_code(3, 1, 5).status, ST_OK);
}

static void test_refresh_rotates_token_and_detects_reuse(void **state)
{
	struct result r;

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(refresh(ALICE, 2, 12, 13).status, ST_DEVICE_REMOVED);
	r = refresh(ALICE, 1, 12, 13);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 1);
	assert_true(refresh(ALICE, 1, 12, 13).dup);
	assert_false(refresh(ALICE, 1, 13, 14).dup);
	checkpoint();
	restart(true);
	assert_true(refresh(ALICE, 1, 13, 14).dup);
	/* Reuse of an older token indicates theft, so the device is removed. */
	fx->m.events = 0;
	assert_int_equal(refresh(ALICE, 1, 12, 15).status, ST_DEVICE_REMOVED);
	assert_true(fx->m.events & EVENT_DEVICE_REMOVED);
	assert_int_equal(query_account(ALICE, 1).epoch, 2);
	assert_int_equal(refresh(ALICE, 1, 14, 15).status, ST_DEVICE_REMOVED);
	assert_int_equal(n_rows(T_DEVICE_CREDENTIALS), 0);
}

static struct auth_cmd link_cmd(enum auth_op op, uint8_t id, uint64_t account)
{
	struct auth_cmd a = make_auth_cmd(op, 0, id);

	a.n = account;
	a.bytes = (const uint8_t *)"keys";
	a.bytes_len = 4;
	return a;
}

static void test_link_request_is_claimed_by_one_account(void **state)
{
	struct auth_cmd a = link_cmd(AUTH_LINK_RESPOND, 7, ALICE);
	struct query q = { .type = QUERY_AUTH, .key_len = 17, .key = { AUTH_QUERY_LINK } };
	struct buf out = BUF_INIT;
	struct result r;
	struct err e;

	(void)state;
	assert_int_equal(apply_routed(a.id, link_cmd(AUTH_LINK_CLAIM, 7, ALICE)).status,
			 ST_NOT_FOUND);
	assert_int_equal(apply_routed(a.id, link_cmd(AUTH_LINK_REQUEST, 7, 0)).status, ST_OK);
	assert_int_equal(apply_routed(a.id, link_cmd(AUTH_LINK_REQUEST, 7, 0)).status, ST_OK);
	a.m = 2;
	assert_int_equal(apply_routed(a.id, a).status, ST_NOT_FOUND); /* not yet claimed */
	r = apply_routed(a.id, link_cmd(AUTH_LINK_CLAIM, 7, ALICE));
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 4);
	assert_memory_equal(reply_bytes, "keys", 4);
	assert_int_equal(apply_routed(a.id, link_cmd(AUTH_LINK_CLAIM, 7, BOB)).status,
			 ST_NOT_FOUND);
	a.bytes_len = 0; /* only the device number; the encrypted response follows later */
	assert_int_equal(apply_routed(a.id, a).status, ST_OK);
	a.bytes = (const uint8_t *)"sealed";
	a.bytes_len = 6;
	assert_int_equal(apply_routed(a.id, a).status, ST_OK);
	assert_int_equal(apply_routed(a.id, a).status, ST_OK);
	a.bytes = (const uint8_t *)"SEALED";
	assert_int_equal(apply_routed(a.id, a).status, ST_EXISTS);
	q.account = auth_link_shard_key(a.id);
	memcpy(q.key + 1, a.id, 16);
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, AUTH_LINK_HEADER_SIZE + 10);
	assert_int_equal(get_u64(r.records + AL_ACCOUNT), ALICE);
	assert_int_equal(get_u32(r.records + AL_DEVICE), 2);
	assert_memory_equal(r.records + AUTH_LINK_HEADER_SIZE, "keyssealed", 10);
	buf_release(&out);
	fx->time_ms += AUTH_LINK_MS;
	assert_int_equal(apply_routed(a.id, link_cmd(AUTH_LINK_CLAIM, 7, ALICE)).status,
			 ST_NOT_FOUND);
}

static void test_only_the_primary_device_links_devices(void **state)
{
	struct auth_cmd a = make_auth_cmd(AUTH_LINK, 0, 7);
	struct result r;
	unsigned i;

	(void)state;
	memset(a.key, 50, 32);
	memset(a.refresh, 51, 32);
	a.n = 1;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
	a.n = 0; /* epoch 0 must not match a device that does not exist */
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
	a.n = 1;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	r = apply_auth(ALICE, 1, &a);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 2);
	r = apply_auth(ALICE, 1, &a);
	assert_true(r.dup);
	assert_int_equal(r.device, 2);
	assert_int_equal(refresh(ALICE, 2, 51, 52).status, ST_OK);
	/* A linked device can neither link another device nor set the registration lock. */
	memset(a.id, 8, 16);
	assert_int_equal(apply_auth(ALICE, 2, &a).status, ST_FORBIDDEN);
	assert_int_equal(set_lock(2, 9, 1).status, ST_FORBIDDEN);
	for (i = 3; i <= DEVICES_MAX; i++) {
		memset(a.id, (int)(i + 10), 16);
		assert_int_equal(apply_auth(ALICE, 1, &a).device, i);
	}
	memset(a.id, 99, 16);
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_TOO_MANY_DEVICES);
}

static void test_erased_account_releases_its_number(void **state)
{
	struct cmd erase = { .type = CMD_RETAIN,
			     .account = ALICE,
			     .retain = { .op = RETAIN_ERASE } };
	struct auth_cmd a = make_auth_cmd(AUTH_RELEASE, 1, 0);
	struct result r;

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	assert_int_equal(check_code(1, 1, 5, 2).status, ST_OK);
	assert_int_equal(claim_number(1, 1, ALICE).n, ALICE);
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(apply_one(erase).status, ST_OK);
	assert_int_equal(n_rows(T_REGISTRATION), 0);
	assert_int_equal(n_rows(T_DEVICE_CREDENTIALS), 0);
	assert_int_equal(refresh(ALICE, 1, 12, 13).status, ST_DEVICE_REMOVED);
	/* The erased account's ID is never reused. The number must be released first. */
	assert_int_equal(claim_number(1, 1, BOB).n, ALICE);
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_GONE);
	a.n = BOB;
	assert_int_equal(apply_routed(a.tag, a).status, ST_OK);
	assert_int_equal(claim_number(1, 1, BOB).n,
			 ALICE); /* the release named the wrong account */
	a.n = ALICE;
	assert_int_equal(apply_routed(a.tag, a).status, ST_OK);
	r = claim_number(1, 1, BOB);
	assert_int_equal(r.n, BOB);
	assert_int_equal(register_account(BOB, 10, r.stamp).status, ST_OK);
}

/* Nearly full disks block new registrations and links, but no other operation. */
static void test_full_disks_block_only_operations_that_add_data(void **state)
{
	static const enum auth_op always_allowed[] = {
		AUTH_CHECK,	    AUTH_RELEASE,	 AUTH_LOCK,
		AUTH_REFRESH,	    AUTH_LINK_CLAIM,	 AUTH_LINK_RESPOND,
		AUTH_CHANGE_NUMBER, AUTH_CHARGE_LOOKUPS, AUTH_SET_DISCOVERABLE,
		AUTH_SIGNED
	};
	unsigned i, n_need_space = 0;
	uint8_t byte;

	(void)state;
	for (i = 0; i < sizeof always_allowed / sizeof always_allowed[0]; i++) {
		byte = (uint8_t)always_allowed[i];
		assert_false(auth_needs_space(&byte, 1));
	}
	for (i = 0; i < 256; i++) {
		byte = (uint8_t)i;
		n_need_space += auth_needs_space(&byte, 1);
	}
	assert_int_equal(n_need_space,
			 AUTH_OPS - 1 - sizeof always_allowed / sizeof always_allowed[0]);
	assert_false(auth_needs_space(&byte, 0));
}

static void test_number_change_detaches_the_old_number(void **state)
{
	struct auth_cmd a = make_auth_cmd(AUTH_CHANGE_NUMBER, 2, 0), old = registration(40, 9);

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 7).status, ST_OK);
	a.n = 1;
	a.m = 1;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_OK);
	/* The new owner of the old number does not get the account. */
	assert_int_equal(apply_auth(ALICE, 0, &old).status, ST_GONE);
	assert_int_equal(query_account(ALICE, 1).status, ST_OK);
	memset(old.tag, 2, 16);
	assert_int_equal(apply_auth(ALICE, 0, &old).status, ST_OK);
	assert_int_equal(query_account(ALICE, 1).status, ST_DEVICE_REMOVED);
}

/* Malformed commands return ST_BAD_REQUEST and change nothing. */
static void test_malformed_commands_are_rejected(void **state)
{
	struct auth_cmd a = make_auth_cmd(AUTH_CODE, 1, 1);
	struct buf b = BUF_INIT;
	struct cmd c = { .type = CMD_AUTH, .account = auth_number_shard_key(a.tag) };
	uint32_t n;

	(void)state;
	a.n = a.m = 1;
	auth_encode(&b, &a);
	c.bytes = b.data;
	for (n = 0; n < b.len; n++) {
		c.bytes_len = n;
		assert_int_equal(apply_one(c).status, ST_BAD_REQUEST);
	}
	c.bytes_len = n;
	c.account++; /* not the tag's shard */
	assert_int_equal(apply_one(c).status, ST_BAD_REQUEST);
	c.account--;
	b.data[0] = AUTH_OPS;
	assert_int_equal(apply_one(c).status, ST_BAD_REQUEST);
	b.data[0] = 0;
	assert_int_equal(apply_one(c).status, ST_BAD_REQUEST);
	assert_int_equal(n_rows(T_VERIFICATION), 0);
	b.data[0] = AUTH_CODE;
	assert_int_equal(apply_one(c).status, ST_OK);
	buf_release(&b);
}

static int use_counter(uint32_t device, uint64_t counter, uint64_t id)
{
	const struct auth_cmd a = { .op = AUTH_SIGNED, .n = counter, .m = id };

	return apply_auth(ALICE, device, &a).status;
}

static void test_signed_request_counter_is_single_use(void **state)
{
	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(use_counter(2, 0, 7), ST_DEVICE_REMOVED);
	assert_int_equal(use_counter(1, UINT64_MAX, 7), ST_CHANGED);
	assert_int_equal(use_counter(1, 0, 7), ST_OK);
	checkpoint();
	restart(true);
	assert_int_equal(use_counter(1, 0, 7), ST_OK);	    /* the gateway's retry */
	assert_int_equal(use_counter(1, 0, 8), ST_CHANGED); /* a replay */
	assert_int_equal(use_counter(1, 1, 9), ST_OK);
	assert_int_equal(use_counter(1, 0, 7), ST_CHANGED);
}

static void test_lock_ignores_an_untrusted_time(void **state)
{
	const uint64_t step_ms = 100 * AUTH_LOCK_IDLE_MS;

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(set_lock(1, 9, 1).status, ST_OK);
	fx->time_ms += step_ms;
	fx->expiry_lag_ms = step_ms;
	assert_int_equal(register_account(ALICE, 30, 2).status, ST_LOCKED);
	assert_int_equal(refresh(ALICE, 1, 12, 99).status, ST_OK);
	fx->time_ms -= step_ms;
	fx->expiry_lag_ms = 0;
	assert_int_equal(register_account(ALICE, 30, 2).status, ST_LOCKED);
	fx->time_ms += AUTH_LOCK_IDLE_MS;
	assert_int_equal(register_account(ALICE, 30, 2).status, ST_OK);
}

static void test_codes_recover_from_a_clock_step(void **state)
{
	uint8_t i;

	(void)state;
	fx->time_ms += AUTH_LOCK_IDLE_MS;
	for (i = 1; i <= 4; i++)
		assert_int_equal(issue_code(1, i, 5).status, i < 4 ? ST_OK : ST_RATE);
	fx->time_ms -= AUTH_LOCK_IDLE_MS;
	assert_int_equal(check_code(1, 3, 5, 1).status, ST_NOT_FOUND);
	for (i = 1; i <= 4; i++)
		assert_int_equal(issue_code(1, i, 6).status, i < 4 ? ST_OK : ST_RATE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(verified_code_allows_claiming_the_number),
		T(code_attempts_are_limited),
		T(codes_are_rate_limited_per_number),
		T(expired_verifications_are_deleted),
		T(reregistration_replaces_all_devices),
		T(registration_lock_requires_pin_until_idle),
		T(refresh_rotates_token_and_detects_reuse),
		T(link_request_is_claimed_by_one_account),
		T(only_the_primary_device_links_devices),
		T(erased_account_releases_its_number),
		T(number_change_detaches_the_old_number),
		T(full_disks_block_only_operations_that_add_data),
		T(missing_expiry_row_does_not_crash),
		T(malformed_commands_are_rejected),
		T(signed_request_counter_is_single_use),
		T(lock_ignores_an_untrusted_time),
		T(codes_recover_from_a_clock_step),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
