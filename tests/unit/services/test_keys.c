/* The key directory as the shard keeps it: who may publish what, what is handed out,
 * and that no one-time key is handed out twice. */
#include "services/chat/group.h"
#include "services/account/contact.h"
#include "services/keys/keys.h"
#include "tests/lib/keychain.h"
#include "tests/unit/services/fsm_fixture.h"

static struct keychain bob;

/* ---- commands ---------------------------------------------------------------------- */

static struct result put(uint64_t account, uint32_t device, const struct buf *bytes)
{
	return one((struct cmd){ .type = CMD_KEYS,
				 .account = account,
				 .device = device,
				 .bytes = bytes->data,
				 .bytes_len = (uint32_t)bytes->len });
}

static struct result put_list(struct keychain *k, uint32_t device, const struct buf *list)
{
	struct buf b = BUF_INIT;
	struct result r;

	keys_list_put(&b, list->data, list->len);
	r = put(k->account, device, &b);
	buf_release(&b);
	return r;
}

/* Signs the next list and publishes it. */
static int publish_list(struct keychain *k, uint32_t device)
{
	struct buf list = BUF_INIT;
	struct result r;

	keychain_list(k, &list);
	r = put_list(k, device, &list);
	buf_release(&list);
	return r.status;
}

static int put_prekeys(struct keychain *k, uint32_t device, const struct buf *keys)
{
	struct keys_publish p = { keychain_identity(k, device), keys->data, (uint32_t)keys->len };
	struct buf b = BUF_INIT;
	int st;

	keys_publish_put(&b, &p);
	st = put(k->account, device, &b).status;
	buf_release(&b);
	return st;
}

static int publish(struct keychain *k, uint32_t device, unsigned ones, unsigned kems)
{
	struct buf keys = BUF_INIT;
	int st;

	keychain_prekeys(k, device, ones, kems, &keys);
	st = put_prekeys(k, device, &keys);
	buf_release(&keys);
	return st;
}

/* Alice's device 1 takes; bundles are copied, as replies end with the next batch. */
static struct keys_claim take_of(unsigned token)
{
	struct keys_claim t = { .from = ALICE, .from_device = 1, .suites = 1 << 1 | 1 << 2 };

	put_u32(t.token, token);
	return t;
}

struct got {
	int status;
	unsigned n;
	struct prekey_bundle of[DEVICES_MAX];
};

static void got_read(struct got *g, const struct result *r)
{
	static struct devlist_device me = { .suites = { 2, 1 } };
	struct keys_bundles b;
	struct err e = { 0 };
	unsigned i;

	memset(g, 0, sizeof *g);
	g->status = r->status;
	if (r->status)
		return;
	assert_int_equal(keys_bundles_get(&b, r->records, r->records_len), 0);
	for (i = 0; i < b.n; i++) {
		if (!b.devices[i].len)
			continue;
		if (prekey_bundle_decode(&g->of[g->n], b.devices[i].bytes, b.devices[i].len, &e) ||
		    prekey_bundle_verify(&g->of[g->n], &bob.list, &me, &e))
			fail_msg("%s", e.msg);
		assert_int_equal(g->of[g->n].device, b.devices[i].device);
		assert_int_equal(g->of[g->n].list_epoch, b.epoch);
		g->n++;
	}
}

static void add_take(const struct keys_claim *t)
{
	struct buf b = BUF_INIT;

	keys_claim_put(&b, t);
	add(&(struct cmd){ .type = CMD_KEYS,
			   .account = BOB,
			   .device = t->from_device,
			   .bytes = b.data,
			   .bytes_len = (uint32_t)b.len });
	buf_release(&b);
}

static struct got take(struct keys_claim t)
{
	static struct got g;

	add_take(&t);
	batch();
	got_read(&g, &results[0]);
	return g;
}

static struct keys_counts counts(uint32_t device)
{
	struct query q = { .type = QUERY_KEYS,
			   .account = BOB,
			   .device = device,
			   .key_len = KEYS_QUERY_LEN,
			   .key = { KEYS_Q_COUNT } };
	struct buf out = BUF_INIT;
	struct keys_counts k;
	struct result r;
	struct err e;

	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(keys_counts_get(&k, r.records, r.records_len), 0);
	buf_release(&out);
	return k;
}

/* BOB with devices 1 and 2 on a signed list. */
static void bob_listed(void)
{
	people();
	assert_int_equal(one(device_add(BOB)).device, 2);
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1, true);
	keychain_add(&bob, 2, true);
	assert_int_equal(publish_list(&bob, 1), ST_OK);
}

/* ---- lists --------------------------------------------------------------------------- */

static void test_a_list_is_kept_when_it_follows(void **state)
{
	struct keychain thief;
	struct buf list = BUF_INIT, again = BUF_INIT;
	struct query q = { .type = QUERY_KEYS,
			   .account = BOB,
			   .key_len = KEYS_QUERY_LEN,
			   .key = { KEYS_Q_LISTS, 1 } };
	struct buf out = BUF_INIT;
	struct keychain old;
	struct result r;
	struct cursor c;
	struct err e;
	size_t n;

	(void)state;
	bob_listed();
	old = bob;
	keychain_list(&bob, &list);
	assert_int_equal(put_list(&bob, 1, &list).status, ST_OK);
	/* The answer was lost. */
	r = put_list(&bob, 1, &list);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 2);
	/* Another second list; one that leaves a gap; one of somebody else. */
	keychain_remove(&old, 2);
	keychain_list(&old, &again);
	r = put_list(&bob, 1, &again);
	assert_int_equal(r.status, ST_LIST_EPOCH);
	assert_int_equal(r.epoch, 2);
	old = bob;
	old.list.epoch++;
	assert_int_equal(publish_list(&old, 1), ST_LIST_EPOCH);
	keychain_init(&thief, BOB + 1);
	thief.account = BOB;
	thief.list = bob.list;
	keychain_add(&thief, 1, true);
	assert_int_equal(publish_list(&thief, 1), ST_IDENTITY);
	/* One bit. */
	buf_clear(&again);
	old = bob;
	keychain_list(&old, &again);
	again.data[again.len - 1] ^= 1;
	assert_int_equal(put_list(&bob, 1, &again).status, ST_SIGNATURE);
	again.len--;
	assert_int_equal(put_list(&bob, 1, &again).status, ST_BAD_REQUEST);
	/* All versions are there, as they were sent. */
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.epoch, 2);
	assert_int_equal(r.next, 3);
	c = cursor_of(r.records, r.records_len);
	cursor_lv(&c, 2000, &n);
	assert_memory_equal(cursor_lv(&c, 2000, &n), list.data, list.len);
	assert_int_equal(n, list.len);
	assert_true(cursor_done(&c));
	buf_release(&out);
	buf_release(&list);
	buf_release(&again);
}

/* Copies of groups' records make more records than there are commands. */
static void test_a_new_list_comes_behind_many_copies(void **state)
{
	enum { COPIES = BATCH_COMMANDS_MAX / 2 + 1 };
	uint64_t before;
	uint8_t both[16];
	struct buf b = BUF_INIT;
	struct chat_copy k = { .source = 3,
			       .sender = ALICE,
			       .device = 1,
			       .cls = 1,
			       .kind = RECORD_MESSAGE,
			       .members = both,
			       .n_members = 2 };
	struct cmd c;

	(void)state;
	bob_listed();
	before = n_records();
	put_u64(both, ALICE);
	put_u64(both + 8, BOB);
	for (k.offset = 1; k.offset <= COPIES; k.offset++) {
		chat_copy_cmd(&c, CHAT_GROUP_BIT | 5, &k, &b);
		add(&c);
	}
	publish_list(&bob, 1);
	assert_int_equal(results[COPIES].status, ST_OK);
	assert_int_equal(results[COPIES].epoch, 2);
	assert_int_equal(n_records(), before + 2 * COPIES + 1);
	assert_int_equal(record_at(n_records() - 1).cls, 7);
	buf_release(&b);
}

static void test_only_devices_of_the_account_are_listed(void **state)
{
	struct keys_mismatch x;
	struct keychain k;
	struct buf list = BUF_INIT;
	struct result r;

	(void)state;
	bob_listed();
	k = bob;
	keychain_add(&k, 3, true); /* a ghost */
	keychain_list(&k, &list);
	r = put_list(&k, 1, &list);
	assert_int_equal(r.status, ST_DEVICE_MISMATCH);
	assert_int_equal(keys_mismatch_get(&x, r.records, r.records_len), 0);
	assert_int_equal(x.n_extra, 1);
	assert_int_equal(x.extra[0], 3);
	assert_int_equal(one(device_add(BOB)).device, 3);
	assert_int_equal(put_list(&k, 1, &list).status, ST_OK);
	bob = k;
	assert_int_equal(one(device_remove(BOB, 2)).status, ST_OK);
	assert_int_equal(publish_list(&k, 1), ST_DEVICE_MISMATCH);
	keychain_remove(&bob, 2);
	assert_int_equal(publish_list(&bob, 2), ST_DEVICE_REMOVED);
	k = bob;
	k.list.epoch--;
	memcpy(k.list.hash, k.list.previous, 32);
	assert_int_equal(publish_list(&k, 1), ST_OK);
	buf_release(&list);
}

static void test_a_new_identity_needs_the_old_devices_gone(void **state)
{
	struct keychain again;

	(void)state;
	bob_listed();
	assert_int_equal(one(device_add(BOB)).device, 3);
	keychain_init(&again, BOB);
	sign_key_generate(&again.aik, &again.rand);
	again.list = bob.list;
	keychain_add(&again, 3, true);
	assert_int_equal(publish_list(&again, 3), ST_IDENTITY);
	assert_int_equal(one(device_remove(BOB, 1)).status, ST_OK);
	again.list = bob.list;
	assert_int_equal(publish_list(&again, 3), ST_IDENTITY);
	assert_int_equal(one(device_remove(BOB, 2)).status, ST_OK);
	again.list = bob.list;
	assert_int_equal(publish_list(&again, 3), ST_OK);
}

static void test_the_devices_are_told_of_a_new_list(void **state)
{
	struct record rec;

	(void)state;
	bob_listed();
	rec = record_at(n_records() - 1);
	assert_int_equal(rec.kind, RECORD_DIRECTORY);
	assert_int_equal(rec.cls, 7);
	assert_int_equal(rec.key, BOB);
	assert_int_equal(rec.n, 1);
	assert_int_equal(account_of(BOB, 1).inbox_end, 1);
}

/* ---- prekeys -------------------------------------------------------------------------- */

static void test_the_lowest_keys_go_first_and_once(void **state)
{
	struct got g;
	unsigned i;

	(void)state;
	bob_listed();
	g = take(take_of(1));
	assert_int_equal(g.status, ST_PREKEYS_EMPTY);
	assert_int_equal(publish(&bob, 1, 40, 3), ST_OK);
	for (i = 1; i <= 45; i++) {
		g = take(take_of(i));
		assert_int_equal(g.n, 1);
		assert_int_equal(g.of[0].has_one_time, i <= 40);
		if (i <= 40)
			assert_int_equal(g.of[0].one_time.id, i);
		assert_true(g.of[0].has_kem);
		assert_int_equal(g.of[0].kem.kind, i <= 3 ? PREKEY_ONE_TIME : PREKEY_LAST_RESORT);
		if (i <= 3)
			assert_int_equal(g.of[0].kem.id, i);
	}
	assert_int_equal(counts(1).one_time, 0);
	assert_int_equal(counts(1).one_time_id, 40);
}

static void test_who_is_blocked_gets_none(void **state)
{
	struct contact_cmd x = {
		.op = CONTACT_SET, .epoch = 1, .other = ALICE, .flags = CONTACT_BLOCKED
	};
	struct buf b = BUF_INIT;

	(void)state;
	bob_listed();
	assert_int_equal(publish(&bob, 1, 5, 1), ST_OK);
	assert_int_equal(take(take_of(1)).n, 1);
	contact_encode(&b, &x);
	assert_int_equal(one((struct cmd){ .type = CMD_CONTACT,
					   .account = BOB,
					   .device = 1,
					   .bytes = b.data,
					   .bytes_len = (uint32_t)b.len })
				 .status,
			 ST_OK);
	buf_release(&b);
	assert_int_equal(take(take_of(2)).status, ST_UNKNOWN_RECIPIENT);
	assert_int_equal(counts(1).one_time, 4);
}

static void test_a_retry_gets_the_same_keys(void **state)
{
	struct got first, g;
	unsigned i;

	(void)state;
	bob_listed();
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	assert_int_equal(publish(&bob, 2, 100, 20), ST_OK);
	first = take(take_of(1));
	assert_int_equal(first.n, 2);
	/* In the same batch, in a later one, after a crash. */
	add_take(&(struct keys_claim){
		.from = ALICE, .from_device = 1, .suites = 4, .token = { 2 } });
	add_take(&(struct keys_claim){
		.from = ALICE, .from_device = 1, .suites = 4, .token = { 2 } });
	batch();
	assert_int_equal(results[0].records_len, results[1].records_len);
	assert_memory_equal(results[0].records, results[1].records, results[0].records_len);
	checkpoint();
	restart(true);
	for (i = 3; i <= KEYS_CLAIMS_KEPT; i++) {
		take(take_of(i));
		g = take(take_of(1));
		assert_memory_equal(&g, &first, sizeof g);
	}
	assert_int_equal(counts(1).one_time, 100 - KEYS_CLAIMS_KEPT);
	/* One more, and the first is too old: it counts as a new one. */
	take(take_of(i));
	g = take(take_of(1));
	assert_int_equal(g.of[0].one_time.id, first.of[0].one_time.id + KEYS_CLAIMS_KEPT + 1);
	assert_int_equal(counts(1).one_time, 100 - KEYS_CLAIMS_KEPT - 2);
}

static void test_what_is_published_again_does_not_come_back(void **state)
{
	struct buf keys = BUF_INIT;
	struct got g;
	unsigned i;

	(void)state;
	bob_listed();
	keychain_prekeys(&bob, 1, 30, 5, &keys);
	assert_int_equal(put_prekeys(&bob, 1, &keys), ST_OK);
	for (i = 1; i <= 30; i++)
		take(take_of(i));
	assert_int_equal(put_prekeys(&bob, 1, &keys), ST_OK);
	assert_int_equal(counts(1).one_time, 0);
	g = take(take_of(31));
	assert_false(g.of[0].has_one_time);
	/* Others behind them do, in rows that are half used. */
	assert_int_equal(publish(&bob, 1, 100, 1), ST_OK);
	for (i = 31; i <= 130; i++) {
		g = take(take_of(i));
		assert_int_equal(g.of[0].one_time.id, i);
	}
	buf_release(&keys);
}

static void test_only_a_listed_device_publishes_and_not_without_end(void **state)
{
	struct buf keys = BUF_INIT;
	struct keys_publish p;

	(void)state;
	bob_listed();
	assert_int_equal(one(device_add(BOB)).device, 3);
	keychain_prekeys(&bob, 1, 10, 1, &keys);
	p = (struct keys_publish){ keychain_identity(&bob, 2), keys.data, (uint32_t)keys.len };
	{
		struct buf b = BUF_INIT;

		keys_publish_put(&b, &p);
		assert_int_equal(put(BOB, 1, &b).status, ST_SIGNATURE);
		assert_int_equal(put(BOB, 3, &b).status, ST_NOT_LISTED);
		assert_int_equal(put(NOBODY, 1, &b).status, ST_UNKNOWN_RECIPIENT);
		b.len--;
		assert_int_equal(put(BOB, 2, &b).status, ST_BAD_REQUEST);
		buf_release(&b);
	}
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	assert_int_equal(publish(&bob, 1, 1, 0), ST_TOO_LARGE);
	assert_int_equal(counts(1).one_time, KEYS_ONE_TIME_MAX);
	assert_int_equal(counts(1).kem, KEYS_KEM_MAX);
	buf_release(&keys);
}

static void test_an_older_suite_needs_a_one_time_key(void **state)
{
	struct keys_claim t = take_of(1);
	struct got g;

	(void)state;
	people();
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1, false);
	assert_int_equal(publish_list(&bob, 1), ST_OK);
	assert_int_equal(publish(&bob, 1, 2, 0), ST_OK);
	g = take(t);
	assert_int_equal(g.n, 1);
	assert_int_equal(g.of[0].signed_key.suite, 1);
	assert_false(g.of[0].has_kem);
	t.token[0] = 2;
	t.suites = 1 << 2; /* nothing in common */
	assert_int_equal(take(t).status, ST_PREKEYS_EMPTY);
	t.suites = 1 << 1;
	assert_int_equal(take(t).n, 1);
	t.token[0] = 3;
	assert_int_equal(take(t).status, ST_PREKEYS_EMPTY);
}

static void test_nobody_can_empty_a_device(void **state)
{
	struct keys_claim t = take_of(0);
	unsigned i;

	(void)state;
	bob_listed();
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	t.per_requester = (struct keys_limit){ 6, 600000 };
	t.total = (struct keys_limit){ 60, 60000 };
	for (i = 1; i <= 10; i++) {
		put_u32(t.token, i);
		assert_int_equal(take(t).of[0].has_one_time, i <= 6);
	}
	/* Ten minutes later there is one more permit. */
	w->time_ms += 600000;
	for (; i <= 12; i++) {
		put_u32(t.token, i);
		assert_int_equal(take(t).of[0].has_one_time, i == 11);
	}
	/* Many who ask once: 60 at a time, of which ten minutes gave back all. */
	for (i = 100; i < 170; i++) {
		t.from = i;
		put_u32(t.token, i);
		assert_int_equal(take(t).of[0].has_one_time, i < 159);
	}
	w->time_ms += 60000;
	put_u32(t.token, i);
	assert_true(take(t).of[0].has_one_time);
}

static void test_a_device_is_told_once_that_few_are_left(void **state)
{
	uint64_t before;
	unsigned i;

	(void)state;
	bob_listed();
	assert_int_equal(publish(&bob, 1, 30, 20), ST_OK);
	assert_int_equal(publish(&bob, 2, 30, 20), ST_OK);
	before = account_of(BOB, 1).inbox_end;
	for (i = 1; i <= 5; i++)
		take(take_of(i));
	assert_int_equal(account_of(BOB, 1).inbox_end, before);
	take(take_of(6)); /* both have 24: one event for a command */
	assert_int_equal(account_of(BOB, 1).inbox_end, before + 1);
	assert_int_equal(record_at(n_records() - 1).device, 1);
	take(take_of(7));
	assert_int_equal(record_at(n_records() - 1).device, 2);
	take(take_of(8));
	assert_int_equal(account_of(BOB, 1).inbox_end, before + 2);
	assert_int_equal(publish(&bob, 1, 2, 0), ST_OK); /* 24: still low */
	take(take_of(9));
	assert_int_equal(account_of(BOB, 1).inbox_end, before + 2);
	assert_int_equal(publish(&bob, 1, 10, 0), ST_OK);
	for (i = 10; i < 30; i++)
		take(take_of(i));
	assert_int_equal(account_of(BOB, 1).inbox_end, before + 3);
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

static unsigned rows(void)
{
	unsigned n = 0, t;
	struct err e;

	for (t = T_DEVICE_LIST; t <= T_CLAIM_LIMIT; t++)
		assert_int_equal(row_walk(w->m.store, t, count, &n, &e), 0);
	return n;
}

static void test_a_removed_device_takes_its_keys_along(void **state)
{
	struct keys_claim t = take_of(1);
	struct cmd erase = { .type = CMD_RETAIN, .account = BOB };
	unsigned before;

	(void)state;
	bob_listed();
	before = rows();
	assert_int_equal(publish(&bob, 2, 90, 20), ST_OK);
	take(take_of(1));
	assert_int_equal(one(device_remove(BOB, 2)).status, ST_OK);
	assert_int_equal(rows(), before);
	assert_int_equal(publish(&bob, 2, 10, 1), ST_NOT_LISTED);
	t.n = 1;
	t.devices[0] = 2;
	assert_int_equal(take(t).n, 0);
	/* And an account that is erased leaves nothing. */
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	t = take_of(3);
	t.per_requester = (struct keys_limit){ 6, 600000 };
	take(t);
	erase.retain.op = RETAIN_ERASE;
	assert_int_equal(one(erase).status, ST_OK);
	assert_int_equal(rows(), 0);
	assert_int_equal(take(take_of(4)).status, ST_UNKNOWN_RECIPIENT);
}

/* ---- sends (check 6) -------------------------------------------------------------------- */

static struct result send_to(uint64_t seq, uint64_t to, const uint32_t *devices, unsigned n)
{
	struct cmd c = send_after(seq, 0);
	struct buf h = BUF_INIT;
	struct result r;
	unsigned i;

	if (n) {
		buf_varint(&h, 1);
		buf_u8(&h, (uint8_t)n);
		for (i = 0; i < n; i++) {
			buf_varint(&h, devices[i]);
			buf_u8(&h, 2);
			buf_lv(&h, "key", 3);
		}
	}
	c.send.to = to;
	c.send.headers = h.data;
	c.send.headers_len = (uint32_t)h.len;
	r = one(c);
	buf_release(&h);
	return r;
}

static struct keys_mismatch mismatch(const struct result *r)
{
	struct keys_mismatch x;

	assert_int_equal(keys_mismatch_get(&x, r->records, r->records_len), 0);
	return x;
}

static void test_keys_name_exactly_the_devices_of_the_list(void **state)
{
	static const uint32_t both[] = { 1, 2 }, other[] = { 1, 3 }, twice[] = { 1, 2, 2 };
	struct keys_mismatch x;
	struct result r;
	struct cmd plain;

	(void)state;
	people();
	assert_int_equal(one(send_seq(1)).status, ST_OK); /* no list: nothing is asked */
	world_free(w);
	world_new(7);
	bob_listed();
	r = one(send_after(1, 0));
	assert_int_equal(r.status, ST_DEVICE_MISMATCH);
	x = mismatch(&r);
	assert_int_equal(x.n_missing, 2);
	assert_int_equal(x.n_extra, 0);
	r = send_to(1, BOB, other, 2);
	assert_int_equal(r.status, ST_DEVICE_MISMATCH);
	x = mismatch(&r);
	assert_int_equal(x.list_epoch, 1);
	assert_int_equal(x.n_missing, 1);
	assert_int_equal(x.missing[0], 2);
	assert_int_equal(x.n_extra, 1);
	assert_int_equal(x.extra[0], 3);
	assert_int_equal(send_to(1, BOB, twice, 3).status, ST_DEVICE_MISMATCH);
	/* The corrected one has the same number. */
	assert_int_equal(send_to(1, BOB, both, 2).status, ST_OK);
	assert_true(send_to(1, BOB, other, 2).dup);
	plain = send_after(2, 0);
	plain.send.cls = 0;
	assert_int_equal(one(plain).status, ST_OK);
	plain = send_after(3, 0);
	plain.send.headers = (const uint8_t *)"\1\377";
	plain.send.headers_len = 2;
	assert_int_equal(one(plain).status, ST_BAD_REQUEST);
	/* A removed device is still on the list: the sender drops it. */
	assert_int_equal(one(device_remove(BOB, 2)).status, ST_OK);
	r = send_to(3, BOB, both, 2);
	assert_int_equal(r.status, ST_DEVICE_STALE);
	x = mismatch(&r);
	assert_int_equal(x.n_extra, 1);
	assert_int_equal(x.extra[0], 2);
	assert_int_equal(send_to(3, BOB, both, 1).status, ST_OK);
}

static void test_own_copies_are_for_the_other_devices(void **state)
{
	static const uint32_t first[] = { 1 }, second[] = { 2 };
	struct keychain alice;
	struct result r;
	struct cmd c;

	(void)state;
	people();
	assert_int_equal(one(device_add(ALICE)).device, 2);
	keychain_init(&alice, ALICE);
	keychain_add(&alice, 1, true);
	keychain_add(&alice, 2, true);
	assert_int_equal(publish_list(&alice, 1), ST_OK);
	c = own_copy(1, 5);
	r = one(c);
	assert_int_equal(r.status, ST_DEVICE_MISMATCH);
	assert_int_equal(mismatch(&r).missing[0], 2);
	c.send.headers = (const uint8_t *)"\1\1\2\2\1k";
	c.send.headers_len = 6;
	assert_int_equal(one(c).status, ST_OK);
	assert_int_equal(send_to(2, ALICE, first, 1).status, ST_DEVICE_MISMATCH);
	assert_int_equal(send_to(2, ALICE, second, 1).status, ST_OK);
}

/* ---- the rest ---------------------------------------------------------------------------- */

static void test_many_lists_are_compared_at_once(void **state)
{
	struct query q = { .type = QUERY_KEYS, .account = BOB, .key = { KEYS_Q_CHECK } };
	struct buf out = BUF_INIT;
	struct result r;
	struct err e;

	(void)state;
	bob_listed();
	put_u64(q.key + 1, BOB);
	memcpy(q.key + 9, bob.list.hash, 8);
	put_u64(q.key + 17, ALICE);  /* no list, */
	put_u64(q.key + 33, NOBODY); /* no account: the same */
	q.key_len = 49;
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.records_len, 2 * KEYS_CHANGED_LEN);
	assert_int_equal(get_u64(r.records), ALICE);
	assert_memory_equal(r.records + 8, r.records + KEYS_CHANGED_LEN + 8, KEYS_CHANGED_LEN - 8);
	q.key[9] ^= 1;
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.records_len, 3 * KEYS_CHANGED_LEN);
	assert_int_equal(get_u32(r.records + 8), 1);
	assert_memory_equal(r.records + 12, bob.list.hash, 32);
	q.key_len--;
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_BAD_REQUEST);
	buf_release(&out);
}

/* Every key that is handed out by whatever comes is handed out once, and two replicas
 * of which one lost its memory time and again say the same. */
static void test_no_key_is_handed_out_twice(void **state)
{
	static bool one_given[20000], kem_given[20000];
	unsigned i, k, token = 0, given = 0;
	struct rand dice;
	struct got g;

	(void)state;
	bob_listed();
	rand_seeded(&dice, 5);
	memset(one_given, 0, sizeof one_given);
	memset(kem_given, 0, sizeof kem_given);
	for (i = 0; i < 60; i++) {
		if (counts(1).one_time < 80)
			publish(&bob, 1, (unsigned)rand_below(&dice, 100),
				(unsigned)rand_below(&dice, 20));
		for (k = 0; k < 50; k++) {
			struct keys_claim t = take_of(++token);

			t.from_device = 1 + (uint32_t)rand_below(&dice, 3);
			add_take(&t);
		}
		batch();
		for (k = 0; k < 50; k++) {
			got_read(&g, &results[k]);
			if (!g.n)
				continue;
			if (g.of[0].has_one_time) {
				assert_false(one_given[g.of[0].one_time.id]);
				one_given[g.of[0].one_time.id] = true;
				given++;
			}
			if (g.of[0].kem.kind == PREKEY_ONE_TIME) {
				assert_false(kem_given[g.of[0].kem.id]);
				kem_given[g.of[0].kem.id] = true;
			}
		}
		if (rand_below(&dice, 4) == 0)
			checkpoint();
		if (rand_below(&dice, 4) == 0)
			restart(rand_below(&dice, 2));
	}
	assert_true(given > 1000);
	assert_int_equal(given, bob.one_id - counts(1).one_time);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(a_list_is_kept_when_it_follows),
		T(a_new_list_comes_behind_many_copies),
		T(only_devices_of_the_account_are_listed),
		T(a_new_identity_needs_the_old_devices_gone),
		T(the_devices_are_told_of_a_new_list),
		T(the_lowest_keys_go_first_and_once),
		T(who_is_blocked_gets_none),
		T(a_retry_gets_the_same_keys),
		T(what_is_published_again_does_not_come_back),
		T(only_a_listed_device_publishes_and_not_without_end),
		T(an_older_suite_needs_a_one_time_key),
		T(nobody_can_empty_a_device),
		T(a_device_is_told_once_that_few_are_left),
		T(a_removed_device_takes_its_keys_along),
		T(keys_name_exactly_the_devices_of_the_list),
		T(own_copies_are_for_the_other_devices),
		T(many_lists_are_compared_at_once),
		T(no_key_is_handed_out_twice),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
