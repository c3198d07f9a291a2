/* The life of a device's prekeys: made, published, handed out, used, over. */
#include "client/e2ee/keyring.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

#define DAY KEYRING_DAY_MS
#define START (20000 * DAY)

static struct keyring ring;
static struct device_identity self;
static struct rand dice;

static int setup(void **state)
{
	(void)state;
	rand_seeded(&dice, 3);
	identity_generate(&self, SUITES_ALL, &dice);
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

static unsigned count(enum keyring_kind kind)
{
	unsigned i, n = 0;

	for (i = 0; i < ring.n; i++)
		n += ring.keys[i].kind == kind;
	return n;
}

static bool tend(unsigned one_time, unsigned kem, uint64_t now_ms)
{
	struct keyring_counts left = { one_time, kem };

	return keyring_maintain(&ring, self.suites, &left, now_ms, &dice);
}

/* As a device does it; how many one-time keys went out. */
static unsigned publish(uint64_t now_ms)
{
	struct prekeys out;
	struct buf bytes = BUF_INIT;
	uint32_t last = keyring_prepare_upload(&ring, &self, &out);
	struct prekeys read;
	struct err e;

	if (!last)
		return 0;
	prekeys_encode(&bytes, &out);
	assert_int_equal(prekeys_decode(&read, bytes.data, bytes.len, &e), 0);
	assert_int_equal(prekeys_verify(&read, self.ik.public, &e), 0);
	buf_release(&bytes);
	keyring_mark_published(&ring, last, now_ms);
	assert_int_equal(keyring_prepare_upload(&ring, &self, &out), 0);
	return out.n_one_time + read.n_one_time;
}

static void first_set_is_full(void **state)
{
	struct prekeys a, b;

	(void)state;
	assert_true(tend(0, 0, START));
	assert_int_equal(keyring_prepare_upload(&ring, &self, &a),
			 2 + 1 + KEYRING_KEM_FULL + KEYRING_ONE_TIME_FULL);
	assert_int_equal(a.n_signed, 2);
	assert_int_equal(a.n_kem, KEYRING_KEM_FULL + 1);
	assert_int_equal(a.n_one_time, KEYRING_ONE_TIME_FULL);
	/* No answer came: nothing more is made, and the same goes out again. */
	assert_false(tend(0, 0, START + DAY));
	keyring_prepare_upload(&ring, &self, &b);
	assert_memory_equal(&a, &b, sizeof a);
	assert_int_equal(publish(START + DAY), KEYRING_ONE_TIME_FULL);
	assert_false(tend(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, START + DAY));
}

static void low_water_brings_a_refill(void **state)
{
	(void)state;
	tend(0, 0, START);
	publish(START);
	assert_false(tend(KEYRING_ONE_TIME_LOW + 1, KEYRING_KEM_LOW + 1, START));
	assert_true(tend(KEYRING_ONE_TIME_LOW, KEYRING_KEM_LOW + 1, START));
	assert_int_equal(publish(START), KEYRING_ONE_TIME_FULL - KEYRING_ONE_TIME_LOW);
	assert_int_equal(count(KEYRING_KEM_ONE_TIME), KEYRING_KEM_FULL);
	assert_true(tend(KEYRING_ONE_TIME_FULL, 0, START));
	assert_int_equal(count(KEYRING_KEM_ONE_TIME), 2 * KEYRING_KEM_FULL);
}

static void signed_keys_outlive_their_successors(void **state)
{
	uint64_t now = START;
	uint32_t id;

	(void)state;
	tend(0, 0, now);
	publish(now);
	id = ring.keys[0].id;
	assert_int_equal(ring.keys[0].kind, KEYRING_SIGNED_CLASSIC);
	/* A device that slept for long: its key was handed out all the time. */
	now += 200 * DAY;
	assert_true(tend(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now));
	assert_int_equal(count(KEYRING_SIGNED_CLASSIC), 2);
	assert_int_equal(count(KEYRING_SIGNED_HYBRID), 2);
	assert_int_equal(count(KEYRING_KEM_LAST_RESORT), 2);
	publish(now);
	assert_false(tend(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now + DAY));
	tend(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now + 30 * DAY);
	assert_non_null(keyring_find(&ring, KEYRING_SIGNED_CLASSIC, id));
	tend(KEYRING_ONE_TIME_FULL, KEYRING_KEM_FULL, now + 30 * DAY + 1);
	assert_null(keyring_find(&ring, KEYRING_SIGNED_CLASSIC, id));
}

static void one_time_keys_stay_while_the_server_has_them(void **state)
{
	(void)state;
	tend(0, 0, START);
	publish(START);
	/* 40 were handed out, and nobody has written with them. */
	tend(60, KEYRING_KEM_FULL, START + 90 * DAY);
	assert_int_equal(count(KEYRING_ONE_TIME), KEYRING_ONE_TIME_FULL);
	tend(60, KEYRING_KEM_FULL, START + 90 * DAY + 1);
	assert_int_equal(count(KEYRING_ONE_TIME), 60);
	assert_int_equal(count(KEYRING_KEM_ONE_TIME), KEYRING_KEM_FULL);
}

static void drained_keys_have_a_limit(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < 20; i++) { /* somebody takes all that is there */
		tend(0, 0, START + i);
		publish(START + i);
	}
	assert_int_equal(count(KEYRING_ONE_TIME), KEYRING_ONE_TIME_MAX);
	assert_int_equal(count(KEYRING_KEM_ONE_TIME), KEYRING_KEM_MAX);
}

static void used_keys_go_with_what_was_seen(void **state)
{
	struct keyring_handshake s = { { 1 }, SUITE_HYBRID, 0, 0, 0 };
	struct keyring_handshake last = { { 2 }, SUITE_HYBRID, 0, 0, 0 };
	struct buf row = BUF_INIT, again = BUF_INIT;
	struct err e;
	unsigned i;

	(void)state;
	tend(0, 0, START);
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
	assert_true(keyring_is_replay(&ring, s.ek));
	keyring_encode(&ring, &row);
	keyring_release(&ring);
	assert_int_equal(keyring_decode(&ring, row.data, row.len, &e), 0);
	keyring_encode(&ring, &again);
	assert_int_equal(row.len, again.len);
	assert_memory_equal(row.data, again.data, row.len);
	assert_true(keyring_delete_used(&ring));
	assert_false(keyring_delete_used(&ring));
	assert_null(keyring_find(&ring, KEYRING_ONE_TIME, s.opk_id));
	assert_null(keyring_find(&ring, KEYRING_KEM_ONE_TIME, s.kem_id));
	assert_false(keyring_is_replay(&ring, s.ek));
	assert_true(keyring_is_replay(&ring, last.ek)); /* its keys are still there */
	buf_release(&row);
	buf_release(&again);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(first_set_is_full),
		TEST(low_water_brings_a_refill),
		TEST(signed_keys_outlive_their_successors),
		TEST(one_time_keys_stay_while_the_server_has_them),
		TEST(drained_keys_have_a_limit),
		TEST(used_keys_go_with_what_was_seen),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
