/* Tests contact discovery in the state machine. The directory maps the tag of a phone number to a
 * masked account ID, and clients fetch it in buckets selected by a tag prefix. The tests identify
 * each phone number by an index, from which its tag, mask and account ID are derived. */
#include "services/auth/auth.h"
#include "tests/lib/fsm_fixture.h"

enum { NUMBERS = 3000 };

/* Fills in the pseudorandom tag of phone number `i`, and returns its mask. */
static uint64_t make_tag(uint8_t tag[16], uint64_t i)
{
	struct rand r;

	rand_seeded(&r, i + 1);
	rand_fill(&r, tag, 16);
	return rand_u64(&r);
}

static void apply_batch_expect_ok(void)
{
	unsigned i, n = fx->n_batch;

	apply_batch();
	for (i = 0; i < n; i++)
		assert_int_equal(results[i].status, ST_OK);
}

static uint64_t account_id(uint64_t i)
{
	return 0x1000 + i;
}

static void register_number(uint64_t i, bool hidden)
{
	struct auth_store_code_request code = { .burst = 1, .refill_ms = 1000 };
	struct auth_check_code_request check = { .attempt_id = 1 };
	struct auth_claim_number_request claim = { .account = account_id(i),
						   .undiscoverable = hidden };

	make_tag(code.tag, i);
	make_tag(check.tag, i);
	put_u64(claim.mask, make_tag(claim.tag, i));
	queue_cmd(encode_call(auth_store_code(&code, NULL)));
	queue_cmd(encode_call(auth_check_code(&check, NULL)));
	queue_cmd(encode_call(auth_claim_number(&claim, NULL)));
	if (fx->n_batch + 3 > 900)
		apply_batch_expect_ok();
}

static void set_discoverable(uint64_t i, uint64_t account, bool discoverable, uint64_t version,
			     int status)
{
	struct auth_set_discoverable_request a = { .account = account,
						   .discoverable = discoverable,
						   .settings_version = version };

	make_tag(a.tag, i);
	assert_int_equal(RUN_REQUEST(auth_set_discoverable, &a).status, status);
}

static struct auth_get_bucket_response query_bucket(const uint8_t p[4], unsigned bits)
{
	return RUN(auth_get_bucket, { p[0], p[1], p[2], p[3] }, (uint8_t)bits);
}

/* Looks up phone number `i` as a client does. Returns the account ID, or 0 if not found. */
static uint64_t lookup(uint64_t i, unsigned *entries)
{
	uint8_t tag[16];
	uint64_t mask = make_tag(tag, i);
	unsigned bits = AUTH_PREFIX_BITS_MIN, queries = 0;
	uint64_t account = 0;
	uint32_t at;

	do {
		struct auth_get_bucket_response r = query_bucket(tag, bits);

		assert_int_equal(r.status, ST_OK);
		assert_true(++queries < 8);
		if (r.bits > bits) {
			assert_int_equal(r.entries.len, 0);
			bits = r.bits;
			continue;
		}
		*entries = (unsigned)r.entries.len / AUTH_BUCKET_ENTRY_SIZE;
		for (at = 0; at < r.entries.len; at += AUTH_BUCKET_ENTRY_SIZE)
			if (memcmp(r.entries.data + at, tag, 16) == 0)
				account = get_u64(r.entries.data + at + 16) ^ mask;
		break;
	} while (1);
	return account;
}

static void test_lookup_finds_every_number_across_bucket_splits(void **state)
{
	unsigned i, entries, smallest = AUTH_BUCKET_MAX;

	(void)state;
	assert_int_equal(lookup(0, &entries), 0);
	for (i = 0; i < NUMBERS; i++)
		register_number(i, false);
	apply_batch_expect_ok();
	checkpoint();
	restart(true);
	for (i = 0; i < NUMBERS; i++) {
		assert_int_equal(lookup(i, &entries), account_id(i));
		assert_true(entries <= AUTH_BUCKET_MAX);
		smallest = entries < smallest ? entries : smallest;
	}
	/* Splitting a full bucket yields two of roughly half the size. */
	assert_true(smallest > AUTH_BUCKET_MAX / 4);
	assert_int_equal(lookup(NUMBERS, &entries), 0);
	for (i = 0; i < NUMBERS; i++) {
		struct auth_release_number_request a = { .account = account_id(i) };

		make_tag(a.tag, i);
		queue_cmd(encode_call(auth_release_number(&a, NULL)));
		if (i % 500 == 0 || i == NUMBERS - 1) {
			apply_batch_expect_ok();
			assert_int_equal(lookup(i, &entries), 0);
			if (i < NUMBERS - 1)
				assert_int_equal(lookup(i + 1, &entries), account_id(i + 1));
		}
	}
	assert_int_equal(lookup(7, &entries), 0);
	assert_int_equal(entries, 0);
}

static void test_hidden_number_is_not_found(void **state)
{
	unsigned entries;

	(void)state;
	register_number(1, true);
	register_number(2, false);
	apply_batch_expect_ok();
	assert_int_equal(lookup(1, &entries), 0);
	set_discoverable(1, account_id(1), true, 2, ST_OK);
	set_discoverable(1, account_id(1), true, 2, ST_OK);
	assert_int_equal(lookup(1, &entries), account_id(1));
	assert_int_equal(entries, 1);
	set_discoverable(1, account_id(1), false, 3, ST_OK);
	set_discoverable(1, account_id(1), false, 3, ST_OK);
	set_discoverable(1, account_id(1), true, 2, ST_OK); /* a delayed one */
	assert_int_equal(lookup(1, &entries), 0);
	/* Registering the number again keeps it hidden. */
	register_number(1, false);
	apply_batch_expect_ok();
	assert_int_equal(lookup(1, &entries), 0);
	/* Only the account that owns the number can change the setting. */
	set_discoverable(2, account_id(1), false, 3, ST_NOT_FOUND);
	set_discoverable(3, account_id(3), true, 2, ST_NOT_FOUND);
	assert_int_equal(lookup(2, &entries), account_id(2));
}

static void test_lookups_are_limited_per_day(void **state)
{
	struct auth_charge_lookups_request a = { { ALICE, 1, 1 }, 200 };
	struct auth_charge_lookups_response r;
	unsigned i;

	(void)state;
	assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_DEVICE_REMOVED);
	add_users();
	for (i = 0; i < AUTH_LOOKUPS_PER_DAY / 200; i++)
		assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_OK);
	a.lookups = 1;
	r = RUN_REQUEST(auth_charge_lookups, &a);
	assert_int_equal(r.status, ST_RATE);
	assert_in_range(r.retry_ms, 1, 86400000 / AUTH_LOOKUPS_PER_DAY);
	fx->time_ms += r.retry_ms;
	assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_OK);
	assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_RATE);
	fx->time_ms += 86400000;
	a.lookups = AUTH_LOOKUPS_PER_DAY;
	assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_OK);
	a.lookups++;
	assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_BAD_REQUEST);
	a.lookups--;
	a.caller.epoch = 2;
	assert_int_equal(RUN_REQUEST(auth_charge_lookups, &a).status, ST_DEVICE_REMOVED);
}

static void test_invalid_prefix_length_is_rejected(void **state)
{
	static const uint8_t prefix[4] = { 0xff, 0xff, 0xff, 0xff };

	(void)state;
	assert_int_equal(query_bucket(prefix, AUTH_PREFIX_BITS_MIN - 1).status, ST_BAD_REQUEST);
	assert_int_equal(query_bucket(prefix, 33).status, ST_BAD_REQUEST);
	assert_int_equal(query_bucket(prefix, 255).status, ST_BAD_REQUEST);
	assert_int_equal(query_bucket(prefix, 32).status, ST_OK);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(lookup_finds_every_number_across_bucket_splits),
		T(hidden_number_is_not_found),
		T(lookups_are_limited_per_day),
		T(invalid_prefix_length_is_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
