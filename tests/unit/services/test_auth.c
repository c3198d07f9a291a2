/* Tests the authentication service in the state machine: phone number verification, registration,
 * refresh tokens and device linking. Phone number tags, IDs and hashes are written as one byte that
 * is repeated to the required length. */
#include "base/crypto/hash.h"
#include "consensus/fsm/restriction.h"
#include "services/account/account_fsm.h"
#include "services/account/quota_fsm.h"
#include "services/auth/auth.h"
#include "services/contact/contact_fsm.h"
#include "services/events.h"
#include "services/keys/keys.h"
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/keychain.h"

#define VERIFICATION(t, id) .tag = REPEAT(16, t), .verification_id = REPEAT(16, id)

static struct auth_store_code_response issue_code(uint8_t tag, uint8_t id, uint8_t code)
{
	return RUN(auth_store_code, VERIFICATION(tag, id), .code_hash = REPEAT(32, code),
		   .burst = 3, .refill_ms = 600000);
}

static struct auth_check_code_response check_code(uint8_t tag, uint8_t id, uint8_t code,
						  uint64_t attempt)
{
	return RUN(auth_check_code, VERIFICATION(tag, id), .code_hash = REPEAT(32, code),
		   .attempt_id = attempt);
}

static struct auth_claim_number_response claim_number(uint8_t tag, uint8_t id, uint64_t account)
{
	return RUN(auth_claim_number, VERIFICATION(tag, id), .account = account);
}

static struct auth_register_request registration(uint8_t key, uint64_t generation)
{
	return (struct auth_register_request){ .account = ALICE,
					       .tag = REPEAT(16, 1),
					       .generation = generation,
					       .identity = REPEAT(32, key),
					       .auth_key = REPEAT(32, key + 1),
					       .refresh_hash = REPEAT(32, key + 2) };
}

static struct auth_register_response register_account(uint64_t account, uint8_t key,
						      uint64_t generation)
{
	struct auth_register_request a = registration(key, generation);

	a.account = account;
	return RUN_REQUEST(auth_register, &a);
}

static struct auth_refresh_response refresh(uint64_t account, uint32_t device, uint8_t current,
					    uint8_t next)
{
	return RUN(auth_refresh, account, device, REPEAT(32, current), REPEAT(32, next), 0);
}

static void test_verified_code_allows_claiming_the_number(void **state)
{
	struct auth_check_code_response check;
	struct auth_claim_number_response r;

	(void)state;
	assert_int_equal(check_code(1, 1, 5, 1).status, ST_NOT_FOUND);
	assert_int_equal(claim_number(1, 1, ALICE).status, ST_NOT_FOUND);
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	assert_int_equal(claim_number(1, 1, ALICE).status, ST_NOT_VERIFIED);
	check = check_code(1, 1, 6, 1);
	assert_int_equal(check.status, ST_WRONG_CODE);
	assert_int_equal(check.tries_left, AUTH_TRIES - 1);
	/* A retry with the same attempt ID does not use up another attempt. */
	check = check_code(1, 1, 6, 1);
	assert_int_equal(check.status, ST_WRONG_CODE);
	assert_int_equal(check.tries_left, AUTH_TRIES - 1);
	/* The code is not valid for another verification of the same number. */
	assert_int_equal(check_code(1, 2, 5, 2).status, ST_NOT_FOUND);
	assert_int_equal(check_code(1, 1, 5, 2).status, ST_OK);
	assert_int_equal(check_code(1, 1, 5, 3).status, ST_OK);
	checkpoint();
	restart(true);
	r = claim_number(1, 1, ALICE);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.account, ALICE);
	assert_int_equal(r.generation, 1);
	/* A repeated claim returns the first result, even if it proposes another account. */
	r = claim_number(1, 1, BOB);
	assert_int_equal(r.account, ALICE);
	assert_int_equal(r.generation, 1);
	fx->time_ms += AUTH_CODE_MS;
	assert_int_equal(claim_number(1, 1, ALICE).status, ST_NOT_FOUND);
}

static void test_code_attempts_are_limited(void **state)
{
	unsigned i;

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	for (i = 0; i < AUTH_TRIES; i++)
		assert_int_equal(check_code(1, 1, 6, i + 1).tries_left, AUTH_TRIES - 1 - i);
	assert_int_equal(check_code(1, 1, 5, 99).status, ST_WRONG_CODE);
	/* A new code resets the attempts and invalidates the old code. */
	assert_int_equal(issue_code(1, 1, 7).status, ST_OK);
	assert_int_equal(check_code(1, 1, 5, 100).status, ST_WRONG_CODE);
	assert_int_equal(check_code(1, 1, 7, 101).status, ST_OK);
}

static void test_codes_are_rate_limited_per_number(void **state)
{
	struct auth_store_code_response r;

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK); /* a retry is not charged */
	assert_int_equal(issue_code(1, 2, 6).status, ST_OK);
	assert_int_equal(issue_code(1, 3, 7).status, ST_OK);
	r = issue_code(1, 4, 8);
	assert_int_equal(r.status, ST_RATE);
	assert_int_equal(r.retry_ms, 600000);
	assert_int_equal(issue_code(2, 4, 8).status, ST_OK);
	fx->time_ms += 599999;
	assert_int_equal(issue_code(1, 4, 8).retry_ms, 1);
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
	struct auth_register_response r;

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
	assert_int_equal(RUN(device_add, ALICE).device, 2);
	assert_int_equal(RUN(account_add, BOB).status, ST_OK);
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

static struct auth_set_lock_response set_lock(uint32_t device, uint8_t pin, uint32_t epoch)
{
	return RUN(auth_set_lock, { ALICE, device, epoch }, REPEAT(16, 0x5a), REPEAT(32, pin), 0);
}

static void test_registration_lock_requires_pin_until_idle(void **state)
{
	struct auth_register_request a = registration(30, 2);
	struct auth_register_response r;
	unsigned i;

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(set_lock(1, 9, 2).status, ST_DEVICE_REMOVED);
	assert_int_equal(set_lock(1, 9, 1).status, ST_OK);
	fx->time_ms += 1000;
	r = RUN_REQUEST(auth_register, &a);
	assert_int_equal(r.status, ST_LOCKED);
	assert_int_equal(r.lock_remaining_ms, AUTH_LOCK_IDLE_MS - 1000);
	assert_int_equal(r.pin_salt[15], 0x5a);
	assert_int_equal(r.pin_salt[0], 0x5a);
	memset(a.pin_hash, 8, 32);
	for (i = 0; i < AUTH_LOCK_TRIES; i++)
		assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_LOCKED);
	memset(a.pin_hash, 9, 32); /* the correct PIN, but today's attempts are used up */
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_RATE);
	assert_int_equal(query_account(ALICE, 1).status, ST_OK);
	fx->time_ms += 86400000 / AUTH_LOCK_TRIES;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_OK);
	assert_int_equal(query_account(ALICE, 1).status, ST_DEVICE_REMOVED);
	/* The lock also protects the new device, until the account has been idle long enough. */
	memset(a.pin_hash, 0, 32);
	a.generation = 3;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_LOCKED);
	fx->time_ms += AUTH_LOCK_IDLE_MS - 1;
	assert_int_equal(refresh(ALICE, 2, 32, 99).status, ST_OK);
	fx->time_ms++;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_LOCKED);
	fx->time_ms += AUTH_LOCK_IDLE_MS;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_OK);
	a.generation = 4;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_OK);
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
	struct auth_refresh_response r;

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
	/* Neither a delayed request nor that of a copy changes anything. */
	assert_int_equal(refresh(ALICE, 1, 12, 13).status, ST_TOKEN_USED);
	assert_int_equal(refresh(ALICE, 1, 12, 15).status, ST_TOKEN_USED);
	assert_true(refresh(ALICE, 1, 13, 14).dup);
	fx->m.events = 0;
	assert_int_equal(refresh(ALICE, 1, 12, 0).status, ST_DEVICE_REMOVED);
	assert_true(fx->m.events & EVENT_DEVICE_REMOVED);
	assert_int_equal(query_account(ALICE, 1).epoch, 2);
	assert_int_equal(refresh(ALICE, 1, 14, 15).status, ST_DEVICE_REMOVED);
	assert_int_equal(n_rows(T_DEVICE_CREDENTIALS), 0);
}

static int refresh_in_epoch(uint32_t cluster_epoch, uint8_t current, uint8_t next)
{
	return RUN(auth_refresh, ALICE, 1, REPEAT(32, current), REPEAT(32, next), cluster_epoch)
		.status;
}

static int refresh_with_epoch_token(uint32_t cluster_epoch, uint32_t token_epoch, uint8_t next)
{
	struct auth_refresh_request a = { ALICE, 1, { 0 }, REPEAT(32, next), cluster_epoch };
	uint8_t token[32];

	auth_epoch_token(token_epoch, token);
	sha256(token, sizeof token, a.current_hash);
	return RUN_REQUEST(auth_refresh, &a).status;
}

static void test_first_refresh_after_a_restore_signs_the_epoch(void **state)
{
	struct auth_register_request a = registration(10, 1);

	(void)state;
	a.cluster_epoch = 1;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_OK);
	assert_int_equal(refresh_with_epoch_token(1, 1, 21), ST_TOKEN_USED);
	/* No request from before the restore is accepted, even if it matches the backup. */
	assert_int_equal(refresh_in_epoch(3, 12, 13), ST_TOKEN_LOST);
	assert_int_equal(refresh_in_epoch(3, 20, 12), ST_TOKEN_LOST);
	assert_int_equal(refresh_with_epoch_token(3, 2, 21), ST_TOKEN_LOST);
	assert_int_equal(refresh_with_epoch_token(3, 3, 21), ST_OK);
	assert_int_equal(refresh_in_epoch(3, 20, 21), ST_OK); /* after a lost response */
	assert_int_equal(refresh_in_epoch(3, 12, 13), ST_TOKEN_USED);
	/* A gateway with an outdated epoch does not make the value valid again. */
	assert_int_equal(refresh_in_epoch(1, 21, 22), ST_OK);
	assert_int_equal(refresh_with_epoch_token(3, 3, 31), ST_TOKEN_USED);
}

static void test_delayed_command_does_not_restore_an_earlier_lock(void **state)
{
	const struct caller alice = { ALICE, 1, 1 };
	struct auth_register_request a = registration(30, 2);

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(RUN(auth_count_signed, alice, 0, 7).counter, 1);
	assert_int_equal(RUN(auth_count_signed, alice, 1, 8).counter, 2);
	assert_int_equal(RUN(auth_set_lock, alice, { 1 }, { 9 }, 2).status, ST_OK);
	assert_int_equal(RUN(auth_set_lock, alice, .counter = 1).status, ST_CHANGED);
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_LOCKED);
}

static void test_delayed_command_does_not_link_a_removed_device_again(void **state)
{
	const struct caller alice = { ALICE, 1, 1 };
	const struct auth_link_device_request link = { alice, { 7 }, { 8 }, { 9 }, .counter = 1 };

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(RUN(auth_count_signed, alice, 0, 7).status, ST_OK);
	assert_int_equal(RUN_REQUEST(auth_link_device, &link).device, 2);
	assert_int_equal(RUN(auth_count_signed, alice, 1, 8).status, ST_OK);
	assert_true(RUN_REQUEST(auth_link_device, &link).dup);
	assert_int_equal(RUN(device_remove, ALICE, .device = 2).status, ST_OK);
	assert_int_equal(RUN_REQUEST(auth_link_device, &link).status, ST_CHANGED);
}

/* Returns the status of a seal whose device has registered in this restore epoch. */
static int replay(uint32_t device, uint32_t epoch)
{
	const struct auth_registration r = { ALICE, device, epoch, .issued_ms = fx->time_ms,
					     .auth_key = { 1 } };

	return RUN(auth_replay, r).status;
}

static bool is_active(uint32_t device, uint32_t epoch)
{
	return RUN(auth_get_account, { ALICE, device, epoch }).status == ST_OK;
}

/* The backup has device 1, and the restore has epoch 20. */
static void restore_alice(void)
{
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(replay(2, 1), ST_DEVICE_REMOVED);
	fsm_inherit_restore(&fx->m, 20);
}

/* Replays a registration that names the identity key of Alice's list, or another one. Returns true
 * if she still accepts Bob. */
static bool replay_keeps_contacts(uint32_t device, bool recovered, bool same_identity)
{
	struct auth_registration r = { ALICE,
				       device,
				       1,
				       .issued_ms = fx->time_ms,
				       .auth_key = { 1 },
				       .recovered = recovered };
	struct auth_register_request first = registration(10, 1);
	struct buf list = BUF_INIT;
	struct keychain k;
	uint32_t settings;
	uint64_t seen_ms;

	keychain_init(&k, ALICE);
	keychain_add(&k, 1);
	keychain_list(&k, &list);
	memcpy(first.identity, k.list.aik, sizeof first.identity);
	memcpy(first.auth_key, k.list.devices[0].auth, sizeof first.auth_key);
	assert_int_equal(RUN_REQUEST(auth_register, &first).status, ST_OK);
	assert_int_equal(RUN(keys_store_list, ALICE, 1, .list = buf_bytes(&list)).status, ST_OK);
	assert_int_equal(RUN(contact_set, { ALICE, 1, 1 }, BOB, CONTACT_ACCEPTED, 0, 0).status,
			 ST_OK);
	buf_release(&list);
	fsm_inherit_restore(&fx->m, 20);
	memcpy(r.identity, k.list.aik, sizeof r.identity);
	r.identity[0] ^= !same_identity;
	assert_int_equal(RUN(auth_replay, r).status, ST_OK);
	assert_true(is_active(device, 1) && !is_active(1, 1));
	return contact_lookup(&fx->m, ALICE, BOB, &settings, &seen_ms) & CONTACT_ACCEPTED;
}

static void test_replayed_recovery_keeps_the_contacts(void **state)
{
	(void)state;
	assert_true(replay_keeps_contacts(2, true, true));
}

static void test_replay_without_proof_of_the_identity_starts_afresh(void **state)
{
	(void)state;
	assert_false(replay_keeps_contacts(2, false, true));
}

static void test_replayed_recovery_of_a_later_owner_starts_afresh(void **state)
{
	(void)state;
	assert_false(replay_keeps_contacts(2, true, false));
}

static void test_seal_takes_its_number_from_a_linked_device(void **state)
{
	uint32_t linked;

	(void)state;
	restore_alice();
	assert_int_equal(
		RUN(auth_link_device, { ALICE, 1, 1 }, { 7 }, { 8 }, .refresh_hash = REPEAT(32, 9))
			.device,
		2);
	linked = refresh(ALICE, 2, 9, 10).epoch;
	assert_true(is_active(2, linked) && !is_active(2, 1));
	assert_int_equal(replay(2, 1), ST_OK);
	assert_true(is_active(2, 1) && !is_active(2, linked) && !is_active(1, 1));
	/* Another restore repeats the linked device's removal. */
	assert_int_equal(RUN(removal_repeat, ALICE, 2, .epoch = linked).status, ST_EXISTS);
	assert_true(is_active(2, 1));
}

static void test_seals_are_ordered_by_epoch_and_then_number(void **state)
{
	(void)state;
	restore_alice();
	assert_int_equal(replay(2, 1), ST_OK);
	assert_int_equal(replay(3, 1), ST_OK);
	assert_int_equal(replay(2, 1), ST_DEVICE_REMOVED);
	assert_int_equal(replay(2, 10), ST_OK);
	assert_int_equal(replay(4, 1), ST_DEVICE_REMOVED);
	assert_true(is_active(2, 10) && !is_active(3, 1));
	assert_int_equal(register_account(ALICE, 20, 2).device, 4);
}

static void test_registration_outranks_earlier_seals_after_its_removal(void **state)
{
	const uint64_t origin = device_order(10, 3);

	(void)state;
	restore_alice();
	assert_int_equal(RUN(removal_repeat, ALICE, 3, 10, origin).status, ST_OK);
	assert_int_equal(RUN(removal_repeat, ALICE, 3, 10, origin).status, ST_EXISTS);
	assert_int_equal(replay(3, 10), ST_DEVICE_REMOVED);
	assert_int_equal(replay(5, 1), ST_DEVICE_REMOVED);
	assert_int_equal(register_account(ALICE, 20, 2).device, 2);
	assert_int_equal(RUN(device_remove, ALICE, .device = 2).status, ST_OK);
	assert_int_equal(replay(5, 10), ST_DEVICE_REMOVED);
	assert_int_equal(replay(2, 20), ST_DEVICE_REMOVED);
}

/* The caller moves ALICE to the number `tag`, and then registers with it. Returns the seal. */
static struct auth_registration register_with_new_number(struct caller caller, uint8_t tag)
{
	struct auth_register_request request = registration(tag, 2);
	struct auth_register_response res;

	assert_int_equal(RUN(auth_change_number, caller, REPEAT(16, tag), .generation = 1).status,
			 ST_OK);
	memset(request.tag, tag, 16);
	res = RUN_REQUEST(auth_register, &request);
	assert_int_equal(res.status, ST_OK);
	return res.registration;
}

static void test_new_number_does_not_let_a_device_outrank_a_lost_seal(void **state)
{
	const struct auth_registration owner = { ALICE,
						 2,
						 1,
						 .issued_ms = fx->time_ms,
						 .version = 2,
						 .tag = REPEAT(16, 1),
						 .auth_key = { 1 } };
	struct auth_registration thief;

	(void)state;
	restore_alice();
	thief = register_with_new_number((struct caller){ ALICE, 1, 1 }, 40);
	thief = register_with_new_number((struct caller){ ALICE, thief.device, thief.epoch }, 50);
	assert_int_equal(RUN(auth_replay, owner).status, ST_OK);
	assert_true(is_active(2, 1) && !is_active(thief.device, thief.epoch));
	fsm_inherit_restore(&fx->m, 30);
	assert_int_equal(RUN(auth_replay, thief).status, ST_DEVICE_REMOVED);
	/* The owner's number has its own authority again. */
	assert_int_equal(register_account(ALICE, 20, 3).status, ST_OK);
	assert_int_equal(replay(9, 20), ST_DEVICE_REMOVED);
}

/* The restore loses the thief's registration and change of number, and the owner's recovery. */
static void test_returned_number_does_not_let_a_device_outrank_a_lost_seal(void **state)
{
	struct auth_register_request request = registration(40, 2);
	struct auth_registration thief;

	(void)state;
	assert_int_equal(register_account(BOB, 10, 1).status, ST_OK);
	thief = RUN(auth_change_number, { BOB, 1, 1 }, REPEAT(16, 40), .generation = 1)
			.registration;
	thief.account = ALICE;
	fsm_inherit_restore(&fx->m, 20);
	assert_int_equal(RUN(auth_replay, thief).status, ST_OK);
	memset(request.tag, 40, 16);
	assert_int_equal(RUN_REQUEST(auth_register, &request).status, ST_OK);
	assert_int_equal(replay(2, 1), ST_OK);
}

static void test_seals_with_one_origin_are_ordered_in_time(void **state)
{
	struct auth_registration later;

	(void)state;
	restore_alice();
	later = register_with_new_number((struct caller){ ALICE, 1, 1 }, 40);
	later.device++;
	fsm_inherit_restore(&fx->m, 30);
	assert_int_equal(RUN(auth_replay, later).status, ST_OK);
	assert_true(is_active(3, 20) && !is_active(2, 20));
}

static void test_operators_token_drops_only_a_number_from_after_the_restore(void **state)
{
	struct auth_registration token = { ALICE, 2, 1, .issued_ms = fx->time_ms };
	struct auth_register_request thief = registration(40, 3);

	(void)state;
	restore_alice();
	assert_false(RUN(auth_replay, token).changes_number);
	assert_int_equal(RUN(auth_get_account, { ALICE, 2, 1 }).tag[0], 1);
	register_with_new_number((struct caller){ ALICE, 2, 1 }, 40);
	token.device++;
	assert_int_equal(RUN(auth_replay, token).former_tag[0], 40);
	memset(thief.tag, 40, 16);
	assert_int_equal(RUN_REQUEST(auth_register, &thief).status, ST_GONE);
	assert_true(is_active(3, 1));
}

/* Repeats the shard's only restriction, a removal, for an account that the shard lacks. */
static void repeat_removal_for(uint64_t account)
{
	struct removal_repeat_request removal;
	struct schema_reader reader = { 0 };
	struct buf list = BUF_INIT;
	struct restriction item;

	assert_int_equal(restriction_read(&fx->m, 0, 1, &list, NULL), 0);
	assert_true(restriction_next(&(struct bytes){ list.data, list.len }, &item));
	reader.in = cursor_of(item.command.data + 2, item.command.len - 2); /* after the number */
	assert_int_equal(schema_read_all(&reader, removal_repeat_request_schema(), &removal), 0);
	removal.account = account;
	assert_int_equal(RUN_REQUEST(removal_repeat, &removal).status, ST_OK);
	buf_release(&list);
}

static void test_repeated_removal_spares_the_devices_that_have_survived_it(void **state)
{
	(void)state;
	assert_int_equal(register_account(BOB, 10, 1).status, ST_OK);
	assert_int_equal(RUN(device_add, BOB).device, 2);
	assert_int_equal(RUN(device_remove, BOB, .device = 2).status, ST_OK);
	fsm_inherit_restore(&fx->m, 20);
	repeat_removal_for(ALICE);
	assert_int_equal(replay(2, 1), ST_DEVICE_REMOVED);
	assert_int_equal(replay(1, 1), ST_OK);
	assert_int_equal(replay(2, 1), ST_DEVICE_REMOVED);
}

static void test_repeated_removal_of_the_last_device_outranks_earlier_seals(void **state)
{
	(void)state;
	fsm_inherit_restore(&fx->m, 10);
	assert_int_equal(register_account(BOB, 10, 1).status, ST_OK);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_OK);
	fsm_inherit_restore(&fx->m, 20);
	repeat_removal_for(ALICE);
	assert_int_equal(replay(2, 1), ST_DEVICE_REMOVED);
}

static void test_seal_expires_only_while_other_devices_use_the_account(void **state)
{
	const struct auth_registration seal = { ALICE, 2, 1, .issued_ms = fx->time_ms };

	(void)state;
	restore_alice();
	fx->time_ms += AUTH_SEAL_MS / 2;
	assert_int_equal(refresh(ALICE, 1, 12, 13).status, ST_OK);
	fx->time_ms += AUTH_SEAL_MS;
	assert_int_equal(RUN(account_add, BOB).status, ST_OK);
	assert_int_equal(RUN(auth_check_replay, seal).status, ST_OK);
	assert_int_equal(refresh(ALICE, 1, 13, 14).status, ST_OK);
	assert_int_equal(RUN(auth_check_replay, seal).status, ST_DEVICE_REMOVED);
	assert_int_equal(RUN(auth_replay, seal).status, ST_DEVICE_REMOVED);
}

static void test_seal_from_a_later_restore_is_refused(void **state)
{
	const struct auth_registration changed = { ALICE, 1, 1, .version = 21ull << 20 };

	(void)state;
	restore_alice();
	assert_int_equal(replay(2, 21), ST_SIGNATURE);
	assert_int_equal(RUN(auth_check_replay, changed).status, ST_SIGNATURE);
	assert_int_equal(RUN(auth_replay, changed).status, ST_SIGNATURE);
	assert_true(is_active(1, 1));
}

static int relay(uint64_t account, enum auth_link_step step, const char *message)
{
	return RUN(auth_relay_link, { 7 }, account, (uint8_t)step, bytes_text(message)).status;
}

static void test_link_request_is_claimed_by_one_account(void **state)
{
	const struct bytes keys = bytes_of("keys", 4);
	struct auth_claim_link_response claim;
	struct auth_get_link_response r;

	(void)state;
	assert_int_equal(RUN(auth_claim_link, { 7 }, ALICE).status, ST_NOT_FOUND);
	assert_int_equal(RUN(auth_create_link, { 7 }, keys).status, ST_OK);
	assert_int_equal(RUN(auth_create_link, { 7 }, keys).status, ST_OK);
	assert_int_equal(RUN(auth_create_link, { 7 }, bytes_of("KEYS", 4)).status, ST_EXISTS);
	assert_int_equal(relay(0, AUTH_LINK_OFFER, "offer"), ST_NOT_FOUND);
	assert_int_equal(relay(0, AUTH_LINK_ACCEPTANCE, "early"), ST_NOT_FOUND);
	claim = RUN(auth_claim_link, { 7 }, ALICE);
	assert_int_equal(claim.status, ST_OK);
	assert_true(bytes_equal(claim.keys, keys));
	assert_int_equal(RUN(auth_claim_link, { 7 }, BOB).status, ST_NOT_FOUND);
	assert_int_equal(relay(BOB, AUTH_LINK_OFFER, "offer"), ST_NOT_FOUND);
	for (unsigned step = 0; step < AUTH_LINK_STEPS; step++) {
		fx->time_ms += AUTH_LINK_MS - 1000;
		assert_int_equal(relay(ALICE, step, &"abc"[step]), ST_OK);
		assert_int_equal(relay(ALICE, step, &"abc"[step]), ST_OK);
		assert_int_equal(relay(ALICE, step, "other"), ST_EXISTS);
	}
	r = RUN(auth_get_link, { 7 });
	assert_int_equal(r.status, ST_OK);
	assert_true(bytes_equal(r.keys, keys) && bytes_equal(r.offer, bytes_text("abc")));
	assert_true(bytes_equal(r.acceptance, bytes_text("bc")));
	assert_true(bytes_equal(r.grant, bytes_text("c")));
	fx->time_ms += AUTH_LINK_MS;
	assert_int_equal(RUN(auth_claim_link, { 7 }, ALICE).status, ST_NOT_FOUND);
}

static void test_only_the_primary_device_links_devices(void **state)
{
	struct auth_link_device_request a = { .caller = { ALICE, 1, 1 }, .link_id = { 7 } };
	struct auth_link_device_response r;
	unsigned i;

	(void)state;
	memset(a.auth_key, 50, 32);
	memset(a.refresh_hash, 51, 32);
	a.caller.epoch = 1;
	assert_int_equal(RUN_REQUEST(auth_link_device, &a).status, ST_DEVICE_REMOVED);
	a.caller.epoch = 0; /* epoch 0 must not match a device that does not exist */
	assert_int_equal(RUN_REQUEST(auth_link_device, &a).status, ST_DEVICE_REMOVED);
	a.caller.epoch = 1;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	r = RUN_REQUEST(auth_link_device, &a);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 2);
	r = RUN_REQUEST(auth_link_device, &a);
	assert_true(r.dup);
	assert_int_equal(r.device, 2);
	a.caller.epoch = refresh(ALICE, 2, 51, 52).epoch;
	assert_true(a.caller.epoch >= DEVICE_LINKED_EPOCH);
	/* A linked device can neither link another device nor set the registration lock. */
	memset(a.link_id, 8, 16);
	a.caller.device = 2;
	assert_int_equal(RUN_REQUEST(auth_link_device, &a).status, ST_FORBIDDEN);
	assert_int_equal(set_lock(2, 9, a.caller.epoch).status, ST_FORBIDDEN);
	a.caller = (struct caller){ ALICE, 1, 1 };
	for (i = 3; i <= DEVICES_MAX; i++) {
		memset(a.link_id, (int)(i + 10), 16);
		assert_int_equal(RUN_REQUEST(auth_link_device, &a).device, i);
	}
	memset(a.link_id, 99, 16);
	assert_int_equal(RUN_REQUEST(auth_link_device, &a).status, ST_TOO_MANY_DEVICES);
}

static void test_linking_is_refused_over_the_storage_quota(void **state)
{
	struct auth_link_device_request a = { .caller = { ALICE, 1, 1 },
					      .link_id = { 7 },
					      .auth_key = { 50 } };

	(void)state;
	fx->quota.storage_bytes = 1000;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	storage_quota_charge(&fx->m, ALICE, 1000);
	assert_int_equal(RUN_REQUEST(auth_link_device, &a).status, ST_STORAGE_QUOTA);
}

static void test_erased_account_releases_its_number(void **state)
{
	struct cmd erase = OP_CMD(account_erase, .account = ALICE);
	struct auth_release_number_request a = { .tag = REPEAT(16, 1) };
	struct auth_claim_number_response r;

	(void)state;
	assert_int_equal(issue_code(1, 1, 5).status, ST_OK);
	assert_int_equal(check_code(1, 1, 5, 2).status, ST_OK);
	assert_int_equal(claim_number(1, 1, ALICE).account, ALICE);
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(apply_one(erase).status, ST_OK);
	assert_int_equal(n_rows(T_REGISTRATION), 0);
	assert_int_equal(n_rows(T_DEVICE_CREDENTIALS), 0);
	assert_int_equal(refresh(ALICE, 1, 12, 13).status, ST_DEVICE_REMOVED);
	/* The erased account's ID is never reused. The number must be released first. */
	assert_int_equal(claim_number(1, 1, BOB).account, ALICE);
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_GONE);
	a.account = BOB;
	assert_int_equal(RUN_REQUEST(auth_release_number, &a).status, ST_OK);
	assert_int_equal(claim_number(1, 1, BOB).account,
			 ALICE); /* the release named the wrong account */
	a.account = ALICE;
	assert_int_equal(RUN_REQUEST(auth_release_number, &a).status, ST_OK);
	r = claim_number(1, 1, BOB);
	assert_int_equal(r.account, BOB);
	assert_int_equal(register_account(BOB, 10, r.generation).status, ST_OK);
}

/* Nearly full disks block new registrations and links, but no other operation. */
static void test_full_disks_block_only_operations_that_add_data(void **state)
{
	(void)state;
	for (const struct operation *const *op = auth_service.operations; *op; op++)
		assert_int_equal(!!((*op)->flags & NEEDS_SPACE),
				 *op == &auth_store_code_op || *op == &auth_claim_number_op ||
					 *op == &auth_register_op || *op == &auth_link_device_op ||
					 *op == &auth_create_link_op || *op == &auth_relay_link_op);
}

static void test_number_change_detaches_the_old_number(void **state)
{
	struct auth_register_request old = registration(40, 9);

	(void)state;
	assert_int_equal(register_account(ALICE, 10, 7).status, ST_OK);
	assert_int_equal(RUN(auth_change_number, { ALICE, 1, 1 }, REPEAT(16, 2), 1, { 0 }).status,
			 ST_OK);
	/* The new owner of the old number does not get the account. */
	assert_int_equal(RUN_REQUEST(auth_register, &old).status, ST_GONE);
	assert_int_equal(query_account(ALICE, 1).status, ST_OK);
	memset(old.tag, 2, 16);
	assert_int_equal(RUN_REQUEST(auth_register, &old).status, ST_OK);
	assert_int_equal(query_account(ALICE, 1).status, ST_DEVICE_REMOVED);
}

/* Malformed commands return ST_BAD_REQUEST and change nothing. */
static void test_malformed_commands_are_rejected(void **state)
{
	struct cmd c = OP_CMD(auth_store_code, VERIFICATION(1, 1), .burst = 1, .refill_ms = 1);
	uint32_t len = c.bytes_len;

	(void)state;
	for (c.bytes_len = 0; c.bytes_len < len; c.bytes_len++)
		assert_int_equal(run_operation(c).status, ST_BAD_REQUEST);
	assert_int_equal(RUN(auth_store_code, .burst = 1001, .refill_ms = 1).status,
			 ST_BAD_REQUEST);
	assert_int_equal(RUN(auth_store_code, .burst = 1).status, ST_BAD_REQUEST);
	assert_int_equal(n_rows(T_VERIFICATION), 0);
	assert_int_equal(run_operation(c).status, ST_OK);
}

static int use_counter(uint32_t device, uint64_t counter, uint64_t id)
{
	return RUN(auth_count_signed, { ALICE, device, 1 }, counter, id).status;
}

static void test_signed_request_counter_is_single_use(void **state)
{
	(void)state;
	assert_int_equal(register_account(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(use_counter(2, 0, 7), ST_DEVICE_REMOVED);
	/* The token belongs to another epoch of the device. */
	assert_int_equal(RUN(auth_count_signed, { ALICE, 1, 2 }, 0, 7).status, ST_DEVICE_REMOVED);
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
		T(first_refresh_after_a_restore_signs_the_epoch),
		T(delayed_command_does_not_restore_an_earlier_lock),
		T(delayed_command_does_not_link_a_removed_device_again),
		T(replayed_recovery_keeps_the_contacts),
		T(replay_without_proof_of_the_identity_starts_afresh),
		T(replayed_recovery_of_a_later_owner_starts_afresh),
		T(seal_takes_its_number_from_a_linked_device),
		T(seals_are_ordered_by_epoch_and_then_number),
		T(registration_outranks_earlier_seals_after_its_removal),
		T(new_number_does_not_let_a_device_outrank_a_lost_seal),
		T(returned_number_does_not_let_a_device_outrank_a_lost_seal),
		T(seals_with_one_origin_are_ordered_in_time),
		T(operators_token_drops_only_a_number_from_after_the_restore),
		T(repeated_removal_spares_the_devices_that_have_survived_it),
		T(repeated_removal_of_the_last_device_outranks_earlier_seals),
		T(seal_expires_only_while_other_devices_use_the_account),
		T(seal_from_a_later_restore_is_refused),
		T(link_request_is_claimed_by_one_account),
		T(only_the_primary_device_links_devices),
		T(linking_is_refused_over_the_storage_quota),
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
