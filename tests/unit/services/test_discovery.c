/* Tests contact discovery in the state machine. The directory maps the tag of a phone number to a
 * masked account ID, and clients fetch it in buckets selected by a tag prefix. The tests identify
 * each phone number by an index, from which its tag, mask and account ID are derived. */
#include "services/account/auth.h"
#include "tests/lib/fsm_fixture.h"

enum { NUMBERS = 3000 };

static void queue_auth(uint64_t account, uint32_t device, const struct auth_cmd *a)
{
	struct buf b = BUF_INIT;

	auth_encode(&b, a);
	batch_add(&(struct cmd){ .type = CMD_AUTH,
				 .account = account,
				 .device = device,
				 .bytes = b.data,
				 .bytes_len = (uint32_t)b.len });
	buf_release(&b);
}

static struct result apply_auth(uint64_t account, uint32_t device, const struct auth_cmd *a)
{
	queue_auth(account, device, a);
	apply_batch();
	return results[0];
}

/* Builds a command for phone number `i`, with a pseudorandom tag and mask. */
static struct auth_cmd number_cmd(enum auth_op op, uint64_t i)
{
	struct auth_cmd a = { .op = op };
	struct rand r;

	rand_seeded(&r, i + 1);
	rand_fill(&r, a.tag, 16);
	rand_fill(&r, a.mask, 8);
	return a;
}

static void queue_number_cmd(const struct auth_cmd *a)
{
	queue_auth(auth_number_shard_key(a->tag), 0, a);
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
	struct auth_cmd a = number_cmd(AUTH_CODE, i);

	a.n = 1;
	a.m = 1000;
	queue_number_cmd(&a);
	a.op = AUTH_CHECK;
	queue_number_cmd(&a);
	a.op = AUTH_CLAIM;
	a.n = account_id(i);
	a.m = hidden;
	queue_number_cmd(&a);
	if (fx->n_batch + 3 > 900)
		apply_batch_expect_ok();
}

static void set_discoverable(uint64_t i, uint64_t account, uint64_t discoverable, int status)
{
	struct auth_cmd a = number_cmd(AUTH_SET_DISCOVERABLE, i);

	a.n = account;
	a.m = discoverable;
	assert_int_equal(apply_auth(auth_number_shard_key(a.tag), 0, &a).status, status);
}

static struct result query_bucket(const uint8_t prefix[4], unsigned bits, struct buf *out)
{
	struct query q = { .type = QUERY_AUTH,
			   .key_len = 6,
			   .key = { AUTH_QUERY_BUCKET, (uint8_t)bits } };
	struct result r;
	struct err e;

	memcpy(q.key + 2, prefix, 4);
	buf_clear(out);
	assert_int_equal(run_query(&q, &r, out, &e), 0);
	return r;
}

/* Looks up phone number `i` as a client does. Returns the account ID, or 0 if not found. */
static uint64_t lookup(uint64_t i, unsigned *entries)
{
	struct auth_cmd a = number_cmd(AUTH_SET_DISCOVERABLE, i);
	struct buf out = BUF_INIT;
	unsigned bits = AUTH_PREFIX_BITS_MIN, queries = 0;
	uint64_t account = 0;
	uint32_t at;

	do {
		struct result r = query_bucket(a.tag, bits, &out);

		assert_int_equal(r.status, ST_OK);
		assert_true(++queries < 8);
		if (get_u32(r.records) > bits) {
			assert_int_equal(r.records_len, 4);
			bits = get_u32(r.records);
			continue;
		}
		*entries = (unsigned)(r.records_len - 4) / AUTH_BUCKET_ENTRY_SIZE;
		for (at = 4; at < r.records_len; at += AUTH_BUCKET_ENTRY_SIZE)
			if (memcmp(r.records + at, a.tag, 16) == 0)
				account = get_u64(r.records + at + 16) ^ get_u64(a.mask);
		break;
	} while (1);
	buf_release(&out);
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
		struct auth_cmd a = number_cmd(AUTH_RELEASE, i);

		a.n = account_id(i);
		queue_number_cmd(&a);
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
	set_discoverable(1, account_id(1), 1, ST_OK);
	set_discoverable(1, account_id(1), 1, ST_OK);
	assert_int_equal(lookup(1, &entries), account_id(1));
	assert_int_equal(entries, 1);
	set_discoverable(1, account_id(1), 0, ST_OK);
	set_discoverable(1, account_id(1), 0, ST_OK);
	assert_int_equal(lookup(1, &entries), 0);
	/* Registering the number again keeps it hidden. */
	register_number(1, false);
	apply_batch_expect_ok();
	assert_int_equal(lookup(1, &entries), 0);
	/* Only the account that owns the number can change the setting. */
	set_discoverable(2, account_id(1), 0, ST_NOT_FOUND);
	set_discoverable(3, account_id(3), 1, ST_NOT_FOUND);
	assert_int_equal(lookup(2, &entries), account_id(2));
}

static void test_lookups_are_limited_per_day(void **state)
{
	struct auth_cmd a = { .op = AUTH_CHARGE_LOOKUPS, .n = 1, .m = 200 };
	struct result r;
	unsigned i;

	(void)state;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
	add_users();
	for (i = 0; i < AUTH_LOOKUPS_PER_DAY / 200; i++)
		assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_OK);
	a.m = 1;
	r = apply_auth(ALICE, 1, &a);
	assert_int_equal(r.status, ST_RATE);
	assert_in_range(r.n, 1, 86400000 / AUTH_LOOKUPS_PER_DAY);
	fx->time_ms += r.n;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_OK);
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_RATE);
	fx->time_ms += 86400000;
	a.m = AUTH_LOOKUPS_PER_DAY;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_OK);
	a.m++;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_BAD_REQUEST);
	a.n = 2;
	assert_int_equal(apply_auth(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
}

static void test_invalid_prefix_length_is_rejected(void **state)
{
	static const uint8_t prefix[4] = { 0xff, 0xff, 0xff, 0xff };
	struct buf out = BUF_INIT;

	(void)state;
	assert_int_equal(query_bucket(prefix, AUTH_PREFIX_BITS_MIN - 1, &out).status,
			 ST_BAD_REQUEST);
	assert_int_equal(query_bucket(prefix, 33, &out).status, ST_BAD_REQUEST);
	assert_int_equal(query_bucket(prefix, 255, &out).status, ST_BAD_REQUEST);
	assert_int_equal(query_bucket(prefix, 32, &out).status, ST_OK);
	buf_release(&out);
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
