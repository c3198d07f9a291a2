/* The directory of phone numbers: who has a number finds its account, whatever the size of
 * the directory, and buckets tell nobody else anything. */
#include "services/account/auth.h"
#include "tests/unit/services/fsm_fixture.h"

enum { NUMBERS = 3000 };

static void add_auth(uint64_t account, uint32_t device, const struct auth_cmd *a)
{
	struct buf b = BUF_INIT;

	auth_encode(&b, a);
	add(&(struct cmd){ .type = CMD_AUTH,
			   .account = account,
			   .device = device,
			   .bytes = b.data,
			   .bytes_len = (uint32_t)b.len });
	buf_release(&b);
}

static struct result auth_by(uint64_t account, uint32_t device, const struct auth_cmd *a)
{
	add_auth(account, device, a);
	batch();
	return results[0];
}

/* Number i: tag and cover as a gateway makes them, random to everybody else. */
static struct auth_cmd number(enum auth_op what, uint64_t i)
{
	struct auth_cmd a = { .op = what };
	struct rand r;

	rand_seeded(&r, i + 1);
	rand_fill(&r, a.tag, 16);
	rand_fill(&r, a.mask, 8);
	return a;
}

static void at_home(const struct auth_cmd *a)
{
	add_auth(auth_number_shard_key(a->tag), 0, a);
}

static void all_good(void)
{
	unsigned i, n = w->n_batch;

	batch();
	for (i = 0; i < n; i++)
		assert_int_equal(results[i].status, ST_OK);
}

static uint64_t account_no(uint64_t i)
{
	return 0x1000 + i;
}

static void register_no(uint64_t i, bool hidden)
{
	struct auth_cmd a = number(AUTH_CODE, i);

	a.n = 1;
	a.m = 1000;
	at_home(&a);
	a.op = AUTH_CHECK;
	at_home(&a);
	a.op = AUTH_CLAIM;
	a.n = account_no(i);
	a.m = hidden;
	at_home(&a);
	if (w->n_batch + 3 > 900)
		all_good();
}

static void show(uint64_t i, uint64_t account, uint64_t may, int status)
{
	struct auth_cmd a = number(AUTH_SET_DISCOVERABLE, i);

	a.n = account;
	a.m = may;
	assert_int_equal(auth_by(auth_number_shard_key(a.tag), 0, &a).status, status);
}

static struct result ask(const uint8_t first[4], unsigned bits, struct buf *out)
{
	struct query q = { .type = QUERY_AUTH,
			   .key_len = 6,
			   .key = { AUTH_QUERY_BUCKET, (uint8_t)bits } };
	struct result r;
	struct err e;

	memcpy(q.key + 2, first, 4);
	buf_clear(out);
	assert_int_equal(run_query(&q, &r, out, &e), 0);
	return r;
}

/* As a client does; 0: not there. */
static uint64_t find(uint64_t i, unsigned *entries)
{
	struct auth_cmd a = number(AUTH_SET_DISCOVERABLE, i);
	struct buf out = BUF_INIT;
	unsigned bits = AUTH_PREFIX_BITS_MIN, asked = 0;
	uint64_t account = 0;
	uint32_t at;

	do {
		struct result r = ask(a.tag, bits, &out);

		assert_int_equal(r.status, ST_OK);
		assert_true(++asked < 8);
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

static void test_whoever_has_a_number_finds_its_account(void **state)
{
	unsigned i, entries, smallest = AUTH_BUCKET_MAX;

	(void)state;
	assert_int_equal(find(0, &entries), 0);
	for (i = 0; i < NUMBERS; i++)
		register_no(i, false);
	all_good();
	checkpoint();
	restart(true);
	for (i = 0; i < NUMBERS; i++) {
		assert_int_equal(find(i, &entries), account_no(i));
		assert_true(entries <= AUTH_BUCKET_MAX);
		smallest = entries < smallest ? entries : smallest;
	}
	/* Halves of a full one, more or less. */
	assert_true(smallest > AUTH_BUCKET_MAX / 4);
	assert_int_equal(find(NUMBERS, &entries), 0);
	for (i = 0; i < NUMBERS; i++) {
		struct auth_cmd a = number(AUTH_RELEASE, i);

		a.n = account_no(i);
		at_home(&a);
		if (i % 500 == 0 || i == NUMBERS - 1) {
			all_good();
			assert_int_equal(find(i, &entries), 0);
			if (i < NUMBERS - 1)
				assert_int_equal(find(i + 1, &entries), account_no(i + 1));
		}
	}
	assert_int_equal(find(7, &entries), 0);
	assert_int_equal(entries, 0);
}

static void test_who_does_not_want_it_is_not_found(void **state)
{
	unsigned entries;

	(void)state;
	register_no(1, true);
	register_no(2, false);
	all_good();
	assert_int_equal(find(1, &entries), 0);
	show(1, account_no(1), 1, ST_OK);
	show(1, account_no(1), 1, ST_OK);
	assert_int_equal(find(1, &entries), account_no(1));
	assert_int_equal(entries, 1);
	show(1, account_no(1), 0, ST_OK);
	show(1, account_no(1), 0, ST_OK);
	assert_int_equal(find(1, &entries), 0);
	/* The same person, registered again: nothing has changed. */
	register_no(1, false);
	all_good();
	assert_int_equal(find(1, &entries), 0);
	/* Only of the account that has the number. */
	show(2, account_no(1), 0, ST_NOT_FOUND);
	show(3, account_no(3), 1, ST_NOT_FOUND);
	assert_int_equal(find(2, &entries), account_no(2));
}

static void test_a_day_has_so_many_numbers(void **state)
{
	struct auth_cmd a = { .op = AUTH_CHARGE_LOOKUPS, .n = 1, .m = 200 };
	struct result r;
	unsigned i;

	(void)state;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
	people();
	for (i = 0; i < AUTH_LOOKUPS_PER_DAY / 200; i++)
		assert_int_equal(auth_by(ALICE, 1, &a).status, ST_OK);
	a.m = 1;
	r = auth_by(ALICE, 1, &a);
	assert_int_equal(r.status, ST_RATE);
	assert_in_range(r.n, 1, 86400000 / AUTH_LOOKUPS_PER_DAY);
	w->time_ms += r.n;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_OK);
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_RATE);
	w->time_ms += 86400000;
	a.m = AUTH_LOOKUPS_PER_DAY;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_OK);
	a.m++;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_BAD_REQUEST);
	a.n = 2;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
}

static void test_what_is_no_bucket(void **state)
{
	static const uint8_t first[4] = { 0xff, 0xff, 0xff, 0xff };
	struct buf out = BUF_INIT;

	(void)state;
	assert_int_equal(ask(first, AUTH_PREFIX_BITS_MIN - 1, &out).status, ST_BAD_REQUEST);
	assert_int_equal(ask(first, 33, &out).status, ST_BAD_REQUEST);
	assert_int_equal(ask(first, 255, &out).status, ST_BAD_REQUEST);
	assert_int_equal(ask(first, 32, &out).status, ST_OK);
	buf_release(&out);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(whoever_has_a_number_finds_its_account),
		T(who_does_not_want_it_is_not_found),
		T(a_day_has_so_many_numbers),
		T(what_is_no_bucket),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
