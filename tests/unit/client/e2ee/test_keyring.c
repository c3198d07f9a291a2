/* Tests the life cycle of a device's prekeys: generation, publication, rotation, use and
 * deletion. */
#include "client/e2ee/pairwise/keyring.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define DAY KEYRING_DAY_MS
#define START (20000 * DAY)

static struct keyring ring;
static struct device_identity self;
static struct rand rng;

static int setup(void **state)
{
	(void)state;
	rand_seeded(&rng, 3);
	identity_generate(&self, SUITES_ALL, &rng);
	keyring_init(&ring);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	keyring_release(&ring);
	identity_release(&self);
	return 0;
}

static unsigned count_keys(enum keyring_kind kind)
{
	unsigned i, n = 0;

	for (i = 0; i < ring.n; i++)
		n += ring.keys[i].kind == kind;
	return n;
}

/* Runs keyring maintenance, given how many one-time and KEM prekeys the server has left. */
static bool maintain(unsigned one_time, unsigned kem, uint64_t now_ms)
{
	struct keyring_counts left = { one_time, kem };

	return keyring_maintain(&ring, self.suites, &left, now_ms, &rng);
}

/* Publishes the pending prekeys as a client would. Returns the number of one-time prekeys. */
static unsigned publish(uint64_t now_ms)
{
	struct prekeys out;
	struct buf bytes = BUF_INIT;
	uint32_t last = keyring_prepare_upload(&ring, &self, &out);
	struct prekeys decoded;
	struct err e;

	if (!last)
		return 0;
	prekeys_encode(&bytes, &out);
	assert_int_equal(prekeys_decode(&decoded, bytes.data, bytes.len, &e), 0);
	assert_int_equal(prekeys_verify(&decoded, self.ik.public, &e), 0);
	buf_release(&bytes);
	keyring_mark_published(&ring, last, now_ms);
	assert_int_equal(keyring_prepare_upload(&ring, &self, &out), 0);
	return out.n_one_time + decoded.n_one_time;
}

static void first_upload_contains_a_full_set(void **state)
{
	struct prekeys a, b;

	(void)state;
	assert_true(maintain(0, 0, START));
	assert_int_equal(keyring_prepare_upload(&ring, &self, &a),
			 2 + 1 + KEYRING_KEM_FULL + KEYRING_ONE_TIME_FULL);
	assert_int_equal(a.n_signed, 2);
	assert_int_equal(a.n_kem, KEYRING_KEM_FULL + 1);
	assert_int_equal(a.n_one_time, KEYRING_ONE_TIME_FULL);
	/* Until the upload is confirmed, no more keys are generated and a retry is identical. */
	assert_false(maintain(0, 0, START + DAY));
	keyring_prepare_upload(&ring, &self, &b);
	assert_memory_equal(&a, &b, sizeof a);
	assert_int_equal(publish(START + DAY), KEYRING_ONE_TIME_FULL);
	assert_false(maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, START + DAY));
}

static void prekeys_are_refilled_at_the_low_water_mark(void **state)
{
	(void)state;
	maintain(0, 0, START);
	publish(START);
	maintain(KEYRING_ONE_TIME_LOW + 1, KEYRING_KEM_LOW + 1, START);
	assert_int_equal(count_keys(KEYRING_ONE_TIME), KEYRING_ONE_TIME_FULL);
	assert_true(maintain(KEYRING_ONE_TIME_LOW, KEYRING_KEM_LOW + 1, START));
	assert_int_equal(publish(START), KEYRING_ONE_TIME_FULL - KEYRING_ONE_TIME_LOW);
	assert_int_equal(count_keys(KEYRING_KEM_ONE_TIME), KEYRING_KEM_FULL);
	assert_true(maintain(KEYRING_ONE_TIME_FULL, 0, START));
	assert_int_equal(count_keys(KEYRING_KEM_ONE_TIME), 2 * KEYRING_KEM_FULL);
}

static void old_signed_prekey_is_kept_30_days_after_rotation(void **state)
{
	uint64_t now = START;
	uint32_t id;

	(void)state;
	maintain(0, 0, now);
	publish(now);
	id = ring.keys[0].id;
	assert_int_equal(ring.keys[0].kind, KEYRING_SIGNED_CLASSIC);
	/* The device was offline for 200 days, during which the server kept serving the old key. */
	now += 200 * DAY;
	assert_true(maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now));
	assert_int_equal(count_keys(KEYRING_SIGNED_CLASSIC), 2);
	assert_int_equal(count_keys(KEYRING_SIGNED_HYBRID), 2);
	assert_int_equal(count_keys(KEYRING_KEM_LAST_RESORT), 2);
	publish(now);
	assert_false(maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now + DAY));
	maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now + 30 * DAY);
	assert_non_null(keyring_find(&ring, KEYRING_SIGNED_CLASSIC, id));
	maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now + 30 * DAY + 1);
	assert_null(keyring_find(&ring, KEYRING_SIGNED_CLASSIC, id));
}

static void only_claimed_one_time_prekeys_expire(void **state)
{
	(void)state;
	maintain(0, 0, START);
	publish(START);
	/* 40 old keys are claimed but never used. They are deleted 90 days after the claim. */
	maintain(60, KEYRING_KEM_FULL, START + 400 * DAY);
	maintain(60, KEYRING_KEM_FULL, START + 490 * DAY);
	assert_int_equal(count_keys(KEYRING_ONE_TIME), KEYRING_ONE_TIME_FULL);
	maintain(60, KEYRING_KEM_FULL, START + 490 * DAY + 1);
	assert_int_equal(count_keys(KEYRING_ONE_TIME), 60);
	assert_int_equal(count_keys(KEYRING_KEM_ONE_TIME), KEYRING_KEM_FULL);
}

static void rotation_resumes_after_the_clock_was_far_ahead(void **state)
{
	(void)state;
	maintain(0, 0, START + 10000 * DAY);
	publish(START + 10000 * DAY);
	maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, START);
	assert_int_equal(count_keys(KEYRING_SIGNED_CLASSIC), 1);
	maintain(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, START + 7 * DAY);
	assert_int_equal(count_keys(KEYRING_SIGNED_CLASSIC), 2);
}

static void keyring_size_is_bounded_when_prekeys_are_drained(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < 20; i++) { /* an attacker claims all published keys */
		maintain(0, 0, START + i);
		publish(START + i);
	}
	assert_int_equal(count_keys(KEYRING_ONE_TIME), KEYRING_ONE_TIME_MAX);
	assert_int_equal(count_keys(KEYRING_KEM_ONE_TIME), KEYRING_KEM_MAX);
}

static void used_prekeys_are_deleted_with_their_replay_records(void **state)
{
	struct keyring_handshake s = { { 1 }, SUITE_HYBRID, 0, 0, 0 };
	struct keyring_handshake last = { { 2 }, SUITE_HYBRID, 0, 0, 0 };
	struct buf row = BUF_INIT, reencoded = BUF_INIT;
	struct err e;
	unsigned i;

	(void)state;
	maintain(0, 0, START);
	publish(START);
	for (i = 0; i < ring.n; i++) {
		const struct keyring_key *k = &ring.keys[i];

		if (k->kind == KEYRING_SIGNED_HYBRID)
			s.spk_id = last.spk_id = k->id;
		else if (k->kind == KEYRING_ONE_TIME)
			s.opk_id = k->id;
		else if (k->kind == KEYRING_KEM_ONE_TIME)
			s.kem_id = k->id;
		else if (k->kind == KEYRING_KEM_LAST_RESORT)
			last.kem_id = k->id;
	}
	keyring_record_handshake(&ring, &s);
	keyring_record_handshake(&ring, &last);
	assert_true(keyring_is_replay(&ring, s.id));
	keyring_encode(&ring, &row);
	keyring_release(&ring);
	assert_int_equal(keyring_decode(&ring, row.data, row.len, &e), 0);
	keyring_encode(&ring, &reencoded);
	assert_int_equal(row.len, reencoded.len);
	assert_memory_equal(row.data, reencoded.data, row.len);
	assert_true(keyring_delete_used(&ring));
	assert_false(keyring_delete_used(&ring));
	assert_null(keyring_find(&ring, KEYRING_ONE_TIME, s.opk_id));
	assert_null(keyring_find(&ring, KEYRING_KEM_ONE_TIME, s.kem_id));
	assert_false(keyring_is_replay(&ring, s.id));
	assert_true(keyring_is_replay(&ring, last.id)); /* its prekeys still exist */
	buf_release(&row);
	buf_release(&reencoded);
}

static void flood_of_handshakes_does_not_allow_a_replay(void **state)
{
	struct keyring_handshake first = { .suite = SUITE_HYBRID }, flood;

	(void)state;
	maintain(0, 0, START);
	while (!keyring_find(&ring, KEYRING_SIGNED_HYBRID, first.spk_id))
		first.spk_id++;
	keyring_record_handshake(&ring, &first);
	flood = first;
	for (unsigned i = 1; i < KEYRING_SEEN_MAX; i++) {
		assert_true(keyring_is_replay(&ring, first.id) && !keyring_is_exhausted(&ring));
		rand_fill(&rng, flood.id, sizeof flood.id);
		keyring_record_handshake(&ring, &flood);
	}
	assert_true(keyring_is_exhausted(&ring));
	maintain(0, 0, START);
	assert_false(keyring_is_exhausted(&ring));
	assert_null(keyring_find(&ring, KEYRING_SIGNED_HYBRID, first.spk_id));
	assert_int_equal(ring.n_seen, 0);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(first_upload_contains_a_full_set),
		TEST(prekeys_are_refilled_at_the_low_water_mark),
		TEST(old_signed_prekey_is_kept_30_days_after_rotation),
		TEST(only_claimed_one_time_prekeys_expire),
		TEST(rotation_resumes_after_the_clock_was_far_ahead),
		TEST(keyring_size_is_bounded_when_prekeys_are_drained),
		TEST(used_prekeys_are_deleted_with_their_replay_records),
		TEST(flood_of_handshakes_does_not_allow_a_replay),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
