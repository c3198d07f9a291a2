/* Rows of uploads: pending, final, doomed, gone; quotas that hold at once; what the
 * collector is told, under holds and after an erasure too. */
#include "media/command.h"
#include "tests/unit/services/fsm_fixture.h"

#define DAY_MS 86400000ull

static struct buf answer;
static struct rand dice;

static struct result by(uint64_t account, struct media_cmd x)
{
	struct buf b = BUF_INIT;
	struct result r;

	x.n = x.n ? x.n : 1;
	x.epoch = x.epoch ? x.epoch : 1;
	media_encode(&b, &x);
	r = one((struct cmd){ .type = CMD_MEDIA,
			      .account = account ? account : media_routing_key(x.ids),
			      .device = 1,
			      .bytes = b.data,
			      .bytes_len = (uint32_t)b.len });
	buf_release(&b);
	return r;
}

static uint8_t digest[32] = "digest of what will come later.";

static struct result create(uint64_t account, const uint8_t id[16], uint64_t size)
{
	return by(account, (struct media_cmd){ .op = MEDIA_CREATE,
					       .ids = id,
					       .size = size,
					       .digest = digest,
					       .ttl_s = 60,
					       .quota = 1000,
					       .objects = 3 });
}

static struct result act(uint64_t account, enum media_op op, const uint8_t *ids, uint32_t n)
{
	return by(account, (struct media_cmd){ .op = op, .ids = ids, .n = n });
}

static struct result ask(uint64_t account, const void *key, size_t n)
{
	struct query q = {
		.type = QUERY_MEDIA, .account = account, .device = 1, .key_len = (uint8_t)n
	};
	struct result r;
	struct err e;

	memcpy(q.key, key, n);
	assert_int_equal(run_query(&q, &r, &answer, &e), 0);
	return r;
}

static struct result row(uint64_t account, const uint8_t id[16])
{
	uint8_t key[17] = { MEDIA_QUERY_ROW };

	memcpy(key + 1, id, 16);
	return ask(account, key, 17);
}

static void uses(uint64_t account, uint64_t bytes, uint32_t objects, uint32_t rows)
{
	struct result r = ask(account ? account : 1,
			      (uint8_t[]){ account ? MEDIA_QUERY_USAGE : MEDIA_QUERY_SHARD_USAGE },
			      1);

	assert_int_equal(get_u64(r.records), bytes);
	assert_int_equal(get_u32(r.records + 8), objects);
	assert_int_equal(get_u32(r.records + 12), rows);
}

/* Ids whose time is over as of now; their number. */
static unsigned due(void)
{
	uint8_t key[9] = { MEDIA_QUERY_EXPIRED };

	put_u64(key + 1, w->time_ms);
	return (unsigned)(ask(1, key, 9).records_len / 16);
}

static bool may_go(const uint8_t id[16])
{
	struct result r = act(0, MEDIA_SWEEP, id, 1);

	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 1);
	return r.records[0];
}

static uint32_t state_of(const uint8_t id[16])
{
	uint8_t key[17] = { MEDIA_QUERY_STATES };

	memcpy(key + 1, id, 16);
	return ask(1, key, 17).records[0];
}

static bool count(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	(void)key;
	(void)klen;
	(void)val;
	(void)len;
	return ++*(unsigned *)arg;
}

static unsigned n_rows(unsigned table)
{
	unsigned n = 0;
	struct err e;

	assert_int_equal(row_walk(w->m.store, table, count, &n, &e), 0);
	return n;
}

static void nothing_is_left(void)
{
	assert_int_equal(n_rows(T_MEDIA), 0);
	assert_int_equal(n_rows(T_MEDIA_OF), 0);
	assert_int_equal(n_rows(T_MEDIA_DUE), 0);
	assert_int_equal(n_rows(T_MEDIA_USE), 0);
	assert_true(n_rows(T_ORIGIN_QUEUE) <= 1); /* the last place that was given */
	assert_int_equal(n_rows(T_MEDIA_STUCK), 0);
}

static void retain(unsigned op, uint64_t account, bool on)
{
	struct cmd c = { .type = CMD_RETAIN, .account = account };

	c.retain = (struct cmd_retain){ .op = op };
	c.hold = on;
	assert_int_equal(one(c).status, ST_OK);
}

static int media_setup(void **state)
{
	setup(state);
	people();
	rand_seeded(&dice, 5);
	return 0;
}

/* ---- stories ------------------------------------------------------------------------- */

static void test_ids_lie_with_their_owner(void **state)
{
	uint8_t id[16], other[16];
	char name[33];

	(void)state;
	media_id_generate(id, BOB, &dice);
	assert_true(media_id_matches_slot(id, BOB));
	assert_false(media_id_matches_slot(id, ALICE));
	media_id_format(name, id);
	assert_true(media_id_parse(other, name));
	assert_memory_equal(id, other, 16);
	name[31] = 'G';
	assert_false(media_id_parse(other, name));
	assert_int_equal(create(ALICE, id, 1).status, ST_BAD_REQUEST);
}

static void test_an_upload(void **state)
{
	uint8_t id[16];
	struct result r;

	(void)state;
	media_id_generate(id, BOB, &dice);
	r = create(BOB, id, 700);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.time_ms, w->time_ms + 60000);
	assert_true(create(BOB, id, 700).dup); /* its answer was lost */
	assert_int_equal(create(BOB, id, 701).status, ST_EXISTS);
	r = row(BOB, id);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 1);
	assert_int_equal(get_u64(r.records + MR_SIZE), 700);
	assert_memory_equal(r.records + MR_DIGEST, digest, 32);
	assert_int_equal(get_u32(r.records + MR_STATE), MEDIA_PENDING);
	assert_int_equal(row(ALICE, id).status, ST_NOT_FOUND);
	assert_int_equal(act(ALICE, MEDIA_FINISH, id, 1).status, ST_NOT_FOUND);
	r = act(BOB, MEDIA_FINISH, id, 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.time_ms, w->time_ms + 31 * DAY_MS);
	assert_true(act(BOB, MEDIA_FINISH, id, 1).dup);
	assert_int_equal(state_of(id), MEDIA_FINAL);
	uses(BOB, 700, 1, 1);
	assert_int_equal(act(ALICE, MEDIA_DROP, id, 1).status, ST_NOT_FOUND);
	assert_int_equal(due(), 0);
	assert_int_equal(act(BOB, MEDIA_DROP, id, 1).status, ST_OK);
	assert_int_equal(act(BOB, MEDIA_FINISH, id, 1).status, ST_GONE);
	uses(BOB, 0, 0, 1);
	assert_int_equal(due(), 1);
	assert_true(may_go(id));
	assert_int_equal(act(0, MEDIA_DELETED, id, 1).status, ST_OK);
	assert_int_equal(state_of(id), MEDIA_NONE);
	nothing_is_left();
}

static void test_quota(void **state)
{
	uint8_t id[4][16];
	unsigned i;

	(void)state;
	for (i = 0; i < 4; i++)
		media_id_generate(id[i], BOB, &dice);
	assert_int_equal(create(BOB, id[0], 1001).status, ST_MEDIA_QUOTA);
	assert_int_equal(create(BOB, id[0], 600).status, ST_OK);
	assert_int_equal(create(BOB, id[1], 401).status, ST_MEDIA_QUOTA);
	assert_int_equal(create(BOB, id[1], 401).n, 400); /* are left */
	assert_int_equal(create(BOB, id[1], 400).status, ST_OK);
	assert_int_equal(create(BOB, id[2], 0).status, ST_OK);
	assert_int_equal(create(BOB, id[3], 0).status, ST_MEDIA_QUOTA); /* the fourth */
	uses(0, 1000, 3, 3);
	assert_int_equal(act(BOB, MEDIA_DROP, id[0], 1).status, ST_OK);
	assert_int_equal(create(BOB, id[3], 600).status, ST_OK);
	uses(BOB, 1000, 3, 4);
}

static void test_what_is_late_is_swept(void **state)
{
	uint8_t id[16];

	(void)state;
	media_id_generate(id, BOB, &dice);
	create(BOB, id, 10);
	assert_false(may_go(id));
	assert_int_equal(act(0, MEDIA_DELETED, id, 1).status, ST_OK);
	assert_int_equal(state_of(id), MEDIA_PENDING); /* nobody said that it may go */
	w->time_ms += 59999;
	assert_int_equal(due(), 0);
	w->time_ms++;
	assert_int_equal(due(), 1);
	assert_true(may_go(id));
	assert_int_equal(act(BOB, MEDIA_FINISH, id, 1).status, ST_GONE);
	restart(true);
	assert_int_equal(due(), 1); /* whoever swept it died: the next one goes on */
	assert_true(may_go(id));
	act(0, MEDIA_DELETED, id, 1);
	nothing_is_left();
}

static void test_held(void **state)
{
	uint8_t id[16];

	(void)state;
	media_id_generate(id, BOB, &dice);
	create(BOB, id, 10);
	retain(RETAIN_HOLD, BOB, true);
	act(BOB, MEDIA_DROP, id, 1);
	assert_int_equal(due(), 1);
	assert_false(may_go(id));
	assert_int_equal(due(), 0); /* it is asked for again tomorrow */
	retain(RETAIN_HOLD, BOB, false);
	w->time_ms += DAY_MS;
	assert_int_equal(due(), 1);
	assert_true(may_go(id));
}

static void test_erased(void **state)
{
	uint8_t ids[3 * 16];
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		media_id_generate(ids + 16 * i, BOB, &dice);
		assert_int_equal(create(BOB, ids + 16 * i, i).status, ST_OK);
	}
	act(BOB, MEDIA_FINISH, ids, 1);
	checkpoint();
	retain(RETAIN_ERASE, BOB, false);
	assert_int_equal(create(BOB, ids, 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(due(), 3);
	for (i = 0; i < 3; i++)
		assert_true(may_go(ids + 16 * i));
	assert_int_equal(act(0, MEDIA_DELETED, ids, 2).status, ST_OK);
	assert_true(due() >= 1); /* the last one, by its own time and by its account's end */
	assert_int_equal(act(0, MEDIA_DELETED, ids + 32, 1).status, ST_OK);
	nothing_is_left();
}

/* ---- the origin ---------------------------------------------------------------------- */

/* What has to be done there behind place `after`; of the first one place and id. */
static unsigned todo(enum origin_action what, uint64_t *after, uint8_t id[16])
{
	uint8_t key[10] = { MEDIA_QUERY_ORIGIN_QUEUE, (uint8_t)what };
	struct result r;

	put_u64(key + 2, *after);
	r = ask(1, key, sizeof key);
	assert_int_equal((r.records_len - 8) % ORIGIN_ENTRY_SIZE, 0);
	if (r.records_len > 8) {
		assert_true(get_u64(r.records + 8 + ORIGIN_ENTRY_POSITION) <= get_u64(r.records));
		*after = get_u64(r.records + 8 + ORIGIN_ENTRY_POSITION);
		memcpy(id, r.records + 8 + ORIGIN_ENTRY_ID, 16);
		assert_memory_equal(r.records + 8 + ORIGIN_ENTRY_ROW + MR_DIGEST, digest, 32);
	}
	return (unsigned)((r.records_len - 8) / ORIGIN_ENTRY_SIZE);
}

static void counts(uint64_t comes, uint64_t leaves, uint64_t stuck)
{
	struct result r = ask(1, (uint8_t[]){ MEDIA_QUERY_ORIGIN_STATUS }, 1);

	assert_int_equal(get_u64(r.records), comes);
	assert_int_equal(get_u64(r.records + 8), leaves);
	assert_int_equal(get_u64(r.records + 16), stuck);
	assert_int_equal(!get_u64(r.records + 24), !comes);
}

static enum media_location place_of(const uint8_t id[16])
{
	uint8_t key[17] = { MEDIA_QUERY_LOCATIONS };

	memcpy(key + 1, id, 16);
	return (enum media_location)ask(1, key, 17).records[0];
}

static void finals(uint8_t *ids, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++) {
		media_id_generate(ids + 16 * i, BOB, &dice);
		assert_int_equal(create(BOB, ids + 16 * i, i).status, ST_OK);
		assert_int_equal(act(BOB, MEDIA_FINISH, ids + 16 * i, 1).status, ST_OK);
	}
}

static void test_to_the_origin_and_away(void **state)
{
	uint8_t ids[2 * 16], id[16];
	struct result r;
	uint64_t at = 0;

	(void)state;
	counts(0, 0, 0);
	finals(ids, 2);
	restart(true);
	counts(2, 0, 0);
	assert_int_equal(todo(ORIGIN_UPLOAD, &at, id), 2);
	assert_memory_equal(id, ids, 16); /* in the order in which they were finished */
	assert_int_equal(todo(ORIGIN_UPLOAD, &at, id), 1);
	assert_memory_equal(id, ids + 16, 16);
	assert_int_equal(todo(ORIGIN_UPLOAD, &at, id), 0);
	assert_int_equal(place_of(id), LOCATION_STORE);
	r = act(0, MEDIA_UPLOADED, ids, 2);
	assert_int_equal(r.records_len, 2);
	assert_true(r.records[0] && r.records[1]);
	assert_int_equal(place_of(id), LOCATION_ORIGIN);
	counts(0, 0, 0);

	act(BOB, MEDIA_DROP, ids, 1);
	assert_true(may_go(ids));
	assert_int_equal(act(0, MEDIA_STORE_DELETED, ids, 1).status, ST_OK);
	uses(BOB, 1, 1, 1); /* nothing here waits for the origin, */
	assert_int_equal(due(), 0);
	counts(0, 1, 0);
	assert_int_equal(state_of(ids), MEDIA_ORIGIN_DELETE); /* but it is not forgotten */
	assert_false(may_go(ids));
	assert_false(act(0, MEDIA_UPLOADED, ids, 1).records[0]); /* who was late takes it back */
	at = 0;
	assert_int_equal(todo(ORIGIN_DELETE, &at, id), 1);
	assert_memory_equal(id, ids, 16);
	act(0, MEDIA_DELETED, ids, 1);
	assert_int_equal(state_of(ids), MEDIA_NONE);
	assert_false(act(0, MEDIA_UPLOADED, ids, 1).records[0]);

	act(BOB, MEDIA_DROP, ids + 16, 1);
	may_go(ids + 16);
	act(0, MEDIA_DELETED, ids + 16, 1); /* there is no origin any more */
	counts(0, 0, 0);
	nothing_is_left();
}

static void test_stuck_and_again(void **state)
{
	static const char why[] = "another object has its name";
	uint8_t ids[2 * 16], id[16], key[17] = { MEDIA_QUERY_STUCK };
	struct media_cmd x = { .op = MEDIA_STUCK,
			       .ids = ids,
			       .objects = 8,
			       .reason = why,
			       .reason_len = sizeof why - 1 };
	uint64_t at = 0;
	struct result r;

	(void)state;
	finals(ids, 2);
	assert_int_equal(by(0, x).status, ST_OK);
	by(0, x); /* its answer was lost */
	counts(1, 0, 1);
	assert_int_equal(place_of(ids), LOCATION_STUCK);
	restart(true);
	r = ask(1, key, sizeof key);
	assert_int_equal(r.records_len, 16 + 8 + 4 + 1 + sizeof why - 1);
	assert_memory_equal(r.records, ids, 16);
	assert_int_equal(get_u32(r.records + 24), 8);
	assert_memory_equal(r.records + 29, why, sizeof why - 1);
	assert_int_equal(act(0, MEDIA_REQUEUE, ids, 2).n, 2);
	counts(2, 0, 0);
	assert_int_equal(todo(ORIGIN_UPLOAD, &at, id), 2);
	assert_true(at > 2); /* behind what had been read */
	by(0, x);
	act(BOB, MEDIA_DROP, ids, 1);
	act(BOB, MEDIA_DROP, ids + 16, 1);
	counts(0, 0, 0);
	assert_int_equal(act(0, MEDIA_REQUEUE, ids, 2).n, 0);
	by(0, x);
	may_go(ids);
	may_go(ids + 16);
	act(0, MEDIA_DELETED, ids, 2);
	nothing_is_left();
}

static void test_listing(void **state)
{
	uint8_t id[16], key[17] = { MEDIA_QUERY_LIST };
	struct result r;
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		media_id_generate(id, BOB, &dice);
		create(BOB, id, i);
	}
	checkpoint();
	for (i = 0; i < 3; i++) {
		r = ask(1, key, 17);
		assert_int_equal(r.records_len, (3 - i) * (16 + MEDIA_ROW));
		assert_true(memcmp(key + 1, r.records, 16) < 0);
		memcpy(key + 1, r.records, 16);
	}
	assert_int_equal(ask(1, key, 17).records_len, 0);
}

static void test_malformed(void **state)
{
	static const uint8_t two[32] = { 1, 2, 3 };
	struct buf b = BUF_INIT;
	struct media_cmd x = { .op = MEDIA_DROP, .ids = two, .n = 2 };

	(void)state;
	media_encode(&b, &x);
	assert_false(media_decode(&x, b.data, b.len)); /* one at a time */
	b.data[0] = MEDIA_SWEEP;
	assert_true(media_decode(&x, b.data, b.len));
	assert_false(media_decode(&x, b.data, b.len - 1));
	b.data[0] = MEDIA_CREATE;
	assert_false(media_decode(&x, b.data, b.len)); /* without a digest */
	b.data[0] = MEDIA_OPS;
	assert_false(media_decode(&x, b.data, b.len));
	buf_release(&b);
	assert_int_equal(act(BOB, MEDIA_OPS, two, 1).status, ST_BAD_REQUEST);
}

#undef T
#define T(name) cmocka_unit_test_setup_teardown(test_##name, media_setup, teardown)

int main(void)
{
	/* clang-format off */
	const struct CMUnitTest tests[] = {
		T(ids_lie_with_their_owner), T(an_upload), T(to_the_origin_and_away),
		T(stuck_and_again), T(quota),
		T(what_is_late_is_swept), T(held), T(erased), T(listing), T(malformed),
	};
	/* clang-format on */

	return cmocka_run_group_tests(tests, NULL, NULL);
}
