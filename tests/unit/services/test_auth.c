/* Who may speak for an account: verified numbers, registrations, refresh tokens and
 * linked devices in the state machine. */
#include "services/account/auth.h"
#include "services/events.h"
#include "tests/unit/services/fsm_fixture.h"

static uint8_t reply_bytes[8192];

static struct result auth_by(uint64_t account, uint32_t device, const struct auth_cmd *a)
{
	struct buf b = BUF_INIT;
	struct result r;

	auth_encode(&b, a);
	r = one((struct cmd){ .type = CMD_AUTH,
			      .account = account,
			      .device = device,
			      .bytes = b.data,
			      .bytes_len = (uint32_t)b.len });
	buf_release(&b);
	if (r.records_len)
		memcpy(reply_bytes, r.records, r.records_len);
	return r;
}

/* In the shard of its number, or of its id. */
static struct result at_home(const uint8_t home[16], struct auth_cmd a)
{
	return auth_by(auth_is_number_op(a.op) ? auth_number_shard_key(home) :
						 auth_link_shard_key(home),
		       0, &a);
}

static struct auth_cmd op(enum auth_op what, uint8_t tag, uint8_t id)
{
	struct auth_cmd a = { .op = what };

	memset(a.tag, tag, 16);
	memset(a.id, id, 16);
	return a;
}

static struct result code(uint8_t tag, uint8_t id, uint8_t proof)
{
	struct auth_cmd a = op(AUTH_CODE, tag, id);

	memset(a.proof, proof, 32);
	a.n = 3;
	a.m = 600000;
	return at_home(a.tag, a);
}

static struct result try(uint8_t tag, uint8_t id, uint8_t proof, uint64_t n)
{
	struct auth_cmd a = op(AUTH_CHECK, tag, id);

	memset(a.proof, proof, 32);
	a.n = n;
	return at_home(a.tag, a);
}

static struct result claim(uint8_t tag, uint8_t id, uint64_t account)
{
	struct auth_cmd a = op(AUTH_CLAIM, tag, id);

	a.n = account;
	return at_home(a.tag, a);
}

static struct auth_cmd registration(uint8_t key, uint64_t generation)
{
	struct auth_cmd a = op(AUTH_REGISTER, 1, 0);

	memset(a.identity, key, 32);
	memset(a.key, key + 1, 32);
	memset(a.refresh, key + 2, 32);
	a.n = generation;
	return a;
}

static struct result enrol(uint64_t account, uint8_t key, uint64_t generation)
{
	struct auth_cmd a = registration(key, generation);

	return auth_by(account, 0, &a);
}

static struct result refresh(uint64_t account, uint32_t device, uint8_t now, uint8_t next)
{
	struct auth_cmd a = { .op = AUTH_REFRESH };

	memset(a.refresh, now, 32);
	memset(a.proof, next, 32);
	return auth_by(account, device, &a);
}

static void test_code(void **state)
{
	struct result r;

	(void)state;
	assert_int_equal(try(1, 1, 5, 1).status, ST_NOT_FOUND);
	assert_int_equal(claim(1, 1, ALICE).status, ST_NOT_FOUND);
	assert_int_equal(code(1, 1, 5).status, ST_OK);
	assert_int_equal(claim(1, 1, ALICE).status, ST_NOT_VERIFIED);
	r = try(1, 1, 6, 1);
	assert_int_equal(r.status, ST_WRONG_CODE);
	assert_int_equal(r.n, AUTH_TRIES - 1);
	/* The gateway heard no answer and says it again: no other try. */
	r = try(1, 1, 6, 1);
	assert_int_equal(r.status, ST_WRONG_CODE);
	assert_int_equal(r.n, AUTH_TRIES - 1);
	/* Another verification of the number knows nothing of this one. */
	assert_int_equal(try(1, 2, 5, 2).status, ST_NOT_FOUND);
	assert_int_equal(try(1, 1, 5, 2).status, ST_OK);
	assert_int_equal(try(1, 1, 5, 3).status, ST_OK);
	checkpoint();
	restart(true);
	r = claim(1, 1, ALICE);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, ALICE);
	assert_int_equal(r.stamp, 1);
	/* Once more: the same, whatever account is proposed now. */
	r = claim(1, 1, BOB);
	assert_int_equal(r.n, ALICE);
	assert_int_equal(r.stamp, 1);
	w->time_ms += AUTH_CODE_MS;
	assert_int_equal(claim(1, 1, ALICE).status, ST_NOT_FOUND);
}

static void test_tries_end(void **state)
{
	unsigned i;

	(void)state;
	assert_int_equal(code(1, 1, 5).status, ST_OK);
	for (i = 0; i < AUTH_TRIES; i++)
		assert_int_equal(try(1, 1, 6, i + 1).n, AUTH_TRIES - 1 - i);
	assert_int_equal(try(1, 1, 5, 99).status, ST_WRONG_CODE);
	/* A new code has tries of its own; the old one is nothing. */
	assert_int_equal(code(1, 1, 7).status, ST_OK);
	assert_int_equal(try(1, 1, 5, 100).status, ST_WRONG_CODE);
	assert_int_equal(try(1, 1, 7, 101).status, ST_OK);
}

static void test_codes_of_a_number(void **state)
{
	struct result r;

	(void)state;
	assert_int_equal(code(1, 1, 5).status, ST_OK);
	assert_int_equal(code(1, 1, 5).status, ST_OK); /* the same command again */
	assert_int_equal(code(1, 2, 6).status, ST_OK);
	assert_int_equal(code(1, 3, 7).status, ST_OK);
	r = code(1, 4, 8);
	assert_int_equal(r.status, ST_RATE);
	assert_int_equal(r.n, 600000);
	assert_int_equal(code(2, 4, 8).status, ST_OK);
	w->time_ms += 599999;
	assert_int_equal(code(1, 4, 8).n, 1);
	w->time_ms++;
	assert_int_equal(code(1, 4, 8).status, ST_OK);
	assert_int_equal(code(1, 4, 9).status, ST_RATE);
}

static bool count(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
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

	assert_int_equal(row_walk(w->m.store, table, count, &n, &e), 0);
	return n;
}

/* What nobody ended goes with what comes after it. */
static void test_rows_go(void **state)
{
	unsigned i;

	(void)state;
	for (i = 1; i <= 40; i++)
		assert_int_equal(code((uint8_t)i, 1, 5).status, ST_OK);
	assert_int_equal(n_rows(T_VERIFY), 40);
	w->time_ms += 1800000;
	for (i = 41; i <= 80; i++)
		assert_int_equal(code((uint8_t)i, 1, 5).status, ST_OK);
	assert_int_equal(n_rows(T_VERIFY), 40);
	assert_int_equal(n_rows(T_EXPIRY), 41);
}

static void test_register(void **state)
{
	struct result r;

	(void)state;
	r = enrol(ALICE, 10, 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 1);
	assert_int_equal(r.epoch, 1);
	r = enrol(ALICE, 10, 1);
	assert_int_equal(r.status, ST_OK);
	assert_true(r.dup);
	assert_int_equal(r.device, 1);
	assert_int_equal(enrol(ALICE, 20, 1).status, ST_EXISTS);
	/* The number's next owner: the account stays, its devices do not, and what they
	 * had not read is not for the new one. */
	assert_int_equal(one(device_add(ALICE)).device, 2);
	assert_int_equal(one(account_add(BOB)).status, ST_OK);
	assert_int_equal(one(own_copy(1, 5)).status, ST_OK);
	r = enrol(ALICE, 30, 2);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 3);
	assert_int_equal(account_of(ALICE, 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(account_of(ALICE, 2).status, ST_DEVICE_REMOVED);
	assert_int_equal(account_of(ALICE, 3).cursor, 1);
	assert_int_equal(account_of(ALICE, 3).n_devices, 1);
	/* A request of the first one that was under way for long. */
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_SUPERSEDED);
}

static struct result lock(uint32_t device, uint8_t proof, uint64_t epoch)
{
	struct auth_cmd a = { .op = AUTH_LOCK, .n = epoch };

	memset(a.id, 0x5a, 16);
	memset(a.proof, proof, 32);
	return auth_by(ALICE, device, &a);
}

static void test_registration_lock(void **state)
{
	struct auth_cmd a = registration(30, 2);
	struct result r;
	unsigned i;

	(void)state;
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(lock(1, 9, 2).status, ST_DEVICE_REMOVED);
	assert_int_equal(lock(1, 9, 1).status, ST_OK);
	w->time_ms += 1000;
	r = auth_by(ALICE, 0, &a);
	assert_int_equal(r.status, ST_LOCKED);
	assert_int_equal(r.n, AUTH_LOCK_IDLE_MS - 1000);
	assert_int_equal(r.records_len, 16);
	assert_int_equal(reply_bytes[0], 0x5a);
	memset(a.proof, 8, 32);
	for (i = 0; i < AUTH_LOCK_TRIES; i++)
		assert_int_equal(auth_by(ALICE, 0, &a).status, ST_LOCKED);
	memset(a.proof, 9, 32); /* right, and too late for today */
	assert_int_equal(auth_by(ALICE, 0, &a).status, ST_RATE);
	assert_int_equal(account_of(ALICE, 1).status, ST_OK);
	w->time_ms += 86400000 / AUTH_LOCK_TRIES;
	assert_int_equal(auth_by(ALICE, 0, &a).status, ST_OK);
	assert_int_equal(account_of(ALICE, 1).status, ST_DEVICE_REMOVED);
	/* It holds for the new device, until nobody has used the account for long. */
	memset(a.proof, 0, 32);
	a.n = 3;
	assert_int_equal(auth_by(ALICE, 0, &a).status, ST_LOCKED);
	w->time_ms += AUTH_LOCK_IDLE_MS - 1;
	assert_int_equal(refresh(ALICE, 2, 32, 99).status, ST_OK);
	w->time_ms++;
	assert_int_equal(auth_by(ALICE, 0, &a).status, ST_LOCKED);
	w->time_ms += AUTH_LOCK_IDLE_MS;
	assert_int_equal(auth_by(ALICE, 0, &a).status, ST_OK);
	a.n = 4;
	assert_int_equal(auth_by(ALICE, 0, &a).status, ST_OK);
}

/* A replica that cannot read a row leaves its group; the node goes on. */
static void test_a_damaged_queue(void **state)
{
	uint64_t first = __builtin_bswap64(1);

	(void)state;
	assert_int_equal(code(1, 1, 5).status, ST_OK);
	row_del(w->m.store, T_EXPIRY, &first, 8); /* as row_get() has it then */
	assert_int_equal(code(2, 1, 5).status, ST_OK);
	assert_int_equal(code(3, 1, 5).status, ST_OK);
}

static void test_refresh(void **state)
{
	struct result r;

	(void)state;
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(refresh(ALICE, 2, 12, 13).status, ST_DEVICE_REMOVED);
	r = refresh(ALICE, 1, 12, 13);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 1);
	assert_true(refresh(ALICE, 1, 12, 13).dup);
	assert_false(refresh(ALICE, 1, 13, 14).dup);
	checkpoint();
	restart(true);
	assert_true(refresh(ALICE, 1, 13, 14).dup);
	/* Someone has the token that was used before. */
	w->m.events = 0;
	assert_int_equal(refresh(ALICE, 1, 12, 15).status, ST_DEVICE_REMOVED);
	assert_true(w->m.events & EVENT_DEVICE_REMOVED);
	assert_int_equal(account_of(ALICE, 1).epoch, 2);
	assert_int_equal(refresh(ALICE, 1, 14, 15).status, ST_DEVICE_REMOVED);
	assert_int_equal(n_rows(T_AUTH_DEVICE), 0);
}

static struct auth_cmd offer(enum auth_op what, uint8_t id, uint64_t account)
{
	struct auth_cmd a = op(what, 0, id);

	a.n = account;
	a.bytes = (const uint8_t *)"keys";
	a.bytes_len = 4;
	return a;
}

static void test_offer(void **state)
{
	struct auth_cmd a = offer(AUTH_LINK_RESPOND, 7, ALICE);
	struct query q = { .type = QUERY_AUTH, .key_len = 17, .key = { AUTH_QUERY_LINK } };
	struct buf out = BUF_INIT;
	struct result r;
	struct err e;

	(void)state;
	assert_int_equal(at_home(a.id, offer(AUTH_LINK_CLAIM, 7, ALICE)).status, ST_NOT_FOUND);
	assert_int_equal(at_home(a.id, offer(AUTH_LINK_REQUEST, 7, 0)).status, ST_OK);
	assert_int_equal(at_home(a.id, offer(AUTH_LINK_REQUEST, 7, 0)).status, ST_OK);
	a.m = 2;
	assert_int_equal(at_home(a.id, a).status, ST_NOT_FOUND); /* nobody took it */
	r = at_home(a.id, offer(AUTH_LINK_CLAIM, 7, ALICE));
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 4);
	assert_memory_equal(reply_bytes, "keys", 4);
	assert_int_equal(at_home(a.id, offer(AUTH_LINK_CLAIM, 7, BOB)).status, ST_NOT_FOUND);
	a.bytes_len = 0; /* a number, and what is sealed later */
	assert_int_equal(at_home(a.id, a).status, ST_OK);
	a.bytes = (const uint8_t *)"sealed";
	a.bytes_len = 6;
	assert_int_equal(at_home(a.id, a).status, ST_OK);
	assert_int_equal(at_home(a.id, a).status, ST_OK);
	a.bytes = (const uint8_t *)"SEALED";
	assert_int_equal(at_home(a.id, a).status, ST_EXISTS);
	q.account = auth_link_shard_key(a.id);
	memcpy(q.key + 1, a.id, 16);
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, AUTH_LINK_HEADER_SIZE + 10);
	assert_int_equal(get_u64(r.records + AL_ACCOUNT), ALICE);
	assert_int_equal(get_u32(r.records + AL_DEVICE), 2);
	assert_memory_equal(r.records + AUTH_LINK_HEADER_SIZE, "keyssealed", 10);
	buf_release(&out);
	w->time_ms += AUTH_LINK_MS;
	assert_int_equal(at_home(a.id, offer(AUTH_LINK_CLAIM, 7, ALICE)).status, ST_NOT_FOUND);
}

static void test_link(void **state)
{
	struct auth_cmd a = op(AUTH_LINK, 0, 7);
	struct result r;
	unsigned i;

	(void)state;
	memset(a.key, 50, 32);
	memset(a.refresh, 51, 32);
	a.n = 1;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
	a.n = 0; /* the epoch of who is not there */
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_DEVICE_REMOVED);
	a.n = 1;
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_OK);
	r = auth_by(ALICE, 1, &a);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.device, 2);
	r = auth_by(ALICE, 1, &a);
	assert_true(r.dup);
	assert_int_equal(r.device, 2);
	assert_int_equal(refresh(ALICE, 2, 51, 52).status, ST_OK);
	/* One that was let in lets nobody in, and locks no number. */
	memset(a.id, 8, 16);
	assert_int_equal(auth_by(ALICE, 2, &a).status, ST_FORBIDDEN);
	assert_int_equal(lock(2, 9, 1).status, ST_FORBIDDEN);
	for (i = 3; i <= DEVICES_MAX; i++) {
		memset(a.id, (int)(i + 10), 16);
		assert_int_equal(auth_by(ALICE, 1, &a).device, i);
	}
	memset(a.id, 99, 16);
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_TOO_MANY_DEVICES);
}

static void test_erased(void **state)
{
	struct cmd erase = { .type = CMD_RETAIN,
			     .account = ALICE,
			     .retain = { .op = RETAIN_ERASE } };
	struct auth_cmd a = op(AUTH_RELEASE, 1, 0);
	struct result r;

	(void)state;
	assert_int_equal(code(1, 1, 5).status, ST_OK);
	assert_int_equal(try(1, 1, 5, 2).status, ST_OK);
	assert_int_equal(claim(1, 1, ALICE).n, ALICE);
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(one(erase).status, ST_OK);
	assert_int_equal(n_rows(T_AUTH), 0);
	assert_int_equal(n_rows(T_AUTH_DEVICE), 0);
	assert_int_equal(refresh(ALICE, 1, 12, 13).status, ST_DEVICE_REMOVED);
	/* The id is never given again; the number may have another. */
	assert_int_equal(claim(1, 1, BOB).n, ALICE);
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_GONE);
	a.n = BOB;
	assert_int_equal(at_home(a.tag, a).status, ST_OK);
	assert_int_equal(claim(1, 1, BOB).n, ALICE); /* that was not its account */
	a.n = ALICE;
	assert_int_equal(at_home(a.tag, a).status, ST_OK);
	r = claim(1, 1, BOB);
	assert_int_equal(r.n, BOB);
	assert_int_equal(enrol(BOB, 10, r.stamp).status, ST_OK);
}

/* With nearly full disks nobody comes, and all others go on and may leave. */
static void test_full_disks(void **state)
{
	static const enum auth_op goes_on[] = {
		AUTH_CHECK,	    AUTH_RELEASE,	 AUTH_LOCK,
		AUTH_REFRESH,	    AUTH_LINK_CLAIM,	 AUTH_LINK_RESPOND,
		AUTH_CHANGE_NUMBER, AUTH_CHARGE_LOOKUPS, AUTH_SET_DISCOVERABLE,
		AUTH_SIGNED
	};
	unsigned i, adds = 0;
	uint8_t byte;

	(void)state;
	for (i = 0; i < sizeof goes_on / sizeof goes_on[0]; i++) {
		byte = (uint8_t)goes_on[i];
		assert_false(auth_needs_space(&byte, 1));
	}
	for (i = 0; i < 256; i++) {
		byte = (uint8_t)i;
		adds += auth_needs_space(&byte, 1);
	}
	assert_int_equal(adds, AUTH_OPS - 1 - sizeof goes_on / sizeof goes_on[0]);
	assert_false(auth_needs_space(&byte, 0));
}

static void test_move(void **state)
{
	struct auth_cmd a = op(AUTH_CHANGE_NUMBER, 2, 0), old = registration(40, 9);

	(void)state;
	assert_int_equal(enrol(ALICE, 10, 7).status, ST_OK);
	a.n = 1;
	a.m = 1;
	assert_int_equal(auth_by(ALICE, 1, &a).status, ST_OK);
	/* Who has the former number now does not get the account. */
	assert_int_equal(auth_by(ALICE, 0, &old).status, ST_GONE);
	assert_int_equal(account_of(ALICE, 1).status, ST_OK);
	memset(old.tag, 2, 16);
	assert_int_equal(auth_by(ALICE, 0, &old).status, ST_OK);
	assert_int_equal(account_of(ALICE, 1).status, ST_DEVICE_REMOVED);
}

/* Bytes that no gateway of ours sends are answered, and change nothing. */
static void test_malformed(void **state)
{
	struct auth_cmd a = op(AUTH_CODE, 1, 1);
	struct buf b = BUF_INIT;
	struct cmd c = { .type = CMD_AUTH, .account = auth_number_shard_key(a.tag) };
	uint32_t n;

	(void)state;
	a.n = a.m = 1;
	auth_encode(&b, &a);
	c.bytes = b.data;
	for (n = 0; n < b.len; n++) {
		c.bytes_len = n;
		assert_int_equal(one(c).status, ST_BAD_REQUEST);
	}
	c.bytes_len = n;
	c.account++; /* not the tag's shard */
	assert_int_equal(one(c).status, ST_BAD_REQUEST);
	c.account--;
	b.data[0] = AUTH_OPS;
	assert_int_equal(one(c).status, ST_BAD_REQUEST);
	b.data[0] = 0;
	assert_int_equal(one(c).status, ST_BAD_REQUEST);
	assert_int_equal(n_rows(T_VERIFY), 0);
	b.data[0] = AUTH_CODE;
	assert_int_equal(one(c).status, ST_OK);
	buf_release(&b);
}

static int use_counter(uint32_t device, uint64_t counter, uint64_t id)
{
	const struct auth_cmd a = { .op = AUTH_SIGNED, .n = counter, .m = id };

	return auth_by(ALICE, device, &a).status;
}

static void test_signed_request_counter_is_single_use(void **state)
{
	(void)state;
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_OK);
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
	assert_int_equal(enrol(ALICE, 10, 1).status, ST_OK);
	assert_int_equal(lock(1, 9, 1).status, ST_OK);
	w->time_ms += step_ms;
	w->expiry_lag_ms = step_ms;
	assert_int_equal(enrol(ALICE, 30, 2).status, ST_LOCKED);
	assert_int_equal(refresh(ALICE, 1, 12, 99).status, ST_OK);
	w->time_ms -= step_ms;
	w->expiry_lag_ms = 0;
	assert_int_equal(enrol(ALICE, 30, 2).status, ST_LOCKED);
	w->time_ms += AUTH_LOCK_IDLE_MS;
	assert_int_equal(enrol(ALICE, 30, 2).status, ST_OK);
}

static void test_codes_recover_from_a_clock_step(void **state)
{
	uint8_t i;

	(void)state;
	w->time_ms += AUTH_LOCK_IDLE_MS;
	for (i = 1; i <= 4; i++)
		assert_int_equal(code(1, i, 5).status, i < 4 ? ST_OK : ST_RATE);
	w->time_ms -= AUTH_LOCK_IDLE_MS;
	assert_int_equal(try(1, 3, 5, 1).status, ST_NOT_FOUND);
	for (i = 1; i <= 4; i++)
		assert_int_equal(code(1, i, 6).status, i < 4 ? ST_OK : ST_RATE);
}

int main(void)
{
	/* clang-format off */
	const struct CMUnitTest tests[] = {
		T(code), T(tries_end), T(codes_of_a_number), T(rows_go), T(register),
		T(registration_lock), T(refresh), T(offer), T(link), T(erased), T(move),
		T(full_disks), T(a_damaged_queue),
		T(malformed), T(signed_request_counter_is_single_use),
		T(lock_ignores_an_untrusted_time),
		T(codes_recover_from_a_clock_step),
	};
	/* clang-format on */

	return cmocka_run_group_tests(tests, NULL, NULL);
}
