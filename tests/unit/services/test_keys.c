/* Tests the key service in the state machine: publishing signed device lists and prekeys, claiming
 * prekey bundles, and checking the per-device keys of a send. BOB publishes and ALICE claims. A
 * keychain (tests/lib/keychain.h) generates and signs an account's keys. */
#include "services/chat/group.h"
#include "services/contact/contact.h"
#include "services/keys/keys.h"
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/keychain.h"

static struct keychain bob;

/* ---- Commands ------------------------------------------------------------------------------- */

static struct keys_store_list_response put_list(struct keychain *k, uint32_t device,
						const struct buf *list)
{
	return RUN(keys_store_list, k->account, device, .list = buf_bytes(list));
}

/* Signs the next list and publishes it. */
static int publish_list(struct keychain *k, uint32_t device)
{
	struct buf list = BUF_INIT;
	struct keys_store_list_response r;

	keychain_list(k, &list);
	r = put_list(k, device, &list);
	buf_release(&list);
	return r.status;
}

static int put_prekeys(struct keychain *k, uint32_t device, const struct buf *keys)
{
	return RUN(keys_publish, k->account, device, { keychain_identity(k, device), 32 },
		   buf_bytes(keys))
		.status;
}

static int publish(struct keychain *k, uint32_t device, unsigned n_one_time, unsigned n_kem)
{
	struct buf keys = BUF_INIT;
	int st;

	keychain_prekeys(k, device, n_one_time, n_kem, &keys);
	st = put_prekeys(k, device, &keys);
	buf_release(&keys);
	return st;
}

/* Builds a claim by ALICE's device 1, with `token` as its idempotency key. */
static struct keys_claim_request make_claim(unsigned token)
{
	struct keys_claim_request t = {
		.account = BOB, .from = ALICE, .from_device = 1, .suites = 1 << 1 | 1 << 2
	};

	put_u32(t.token, token);
	return t;
}

struct claim_result {
	int status;
	unsigned n;
	struct prekey_bundle bundles[DEVICES_MAX];
};

static void assert_is_bobs_bundle(const struct prekey_bundle *b)
{
	const struct devlist_device *d = devlist_device(&bob.list, b->device);

	assert_non_null(d);
	assert_int_equal(b->signed_key.suite, PREKEY_SUITE_HYBRID);
	assert_memory_equal(b->identity, d->identity, SIGN_PUBLIC_LEN);
	assert_true(prekey_signed_verify(&b->signed_key, d->identity));
	assert_true(!b->has_kem || prekey_kem_verify(&b->kem, d->identity));
}

/* Verifies the bundles and copies them, because the next batch invalidates the result's data. */
static void read_claim_result(struct claim_result *g, const struct result *r)
{
	struct keys_claim_response all = RESPONSE_OF(keys_claim, *r);
	struct keys_bundle b;
	struct err e = { 0 };

	memset(g, 0, sizeof *g);
	g->status = r->status;
	if (r->status)
		return;
	while (keys_bundle_next(&all.bundles, &b)) {
		if (!b.bundle.len)
			continue;
		if (prekey_bundle_decode(&g->bundles[g->n], b.bundle.data, b.bundle.len, &e))
			fail_msg("%s", e.msg);
		assert_is_bobs_bundle(&g->bundles[g->n]);
		assert_int_equal(g->bundles[g->n].device, b.device);
		assert_int_equal(g->bundles[g->n].list_epoch, all.list_epoch);
		g->n++;
	}
}

static void queue_claim(const struct keys_claim_request *t)
{
	queue_cmd(encode_call(keys_claim(t, NULL)));
}

static struct claim_result claim(struct keys_claim_request t)
{
	static struct claim_result g;

	queue_claim(&t);
	apply_batch();
	read_claim_result(&g, &results[0]);
	return g;
}

static struct keys_counts counts(uint32_t device)
{
	struct keys_get_counts_response r = RUN(keys_get_counts, BOB, device);

	assert_int_equal(r.status, ST_OK);
	return r.counts;
}

/* Creates the users and publishes BOB's first device list, with devices 1 and 2. */
static void setup_bob(void)
{
	add_users();
	assert_int_equal(RUN(device_add, BOB).device, 2);
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1);
	keychain_add(&bob, 2);
	assert_int_equal(publish_list(&bob, 1), ST_OK);
}

/* ---- Device lists --------------------------------------------------------------------------- */

static void test_only_the_next_signed_list_is_accepted(void **state)
{
	struct keychain attacker;
	struct buf list = BUF_INIT, other_list = BUF_INIT;
	struct keys_store_list_response r;
	struct keys_get_lists_response all;
	struct keys_signed_list item;
	struct keychain old;

	(void)state;
	setup_bob();
	old = bob;
	keychain_list(&bob, &list);
	assert_int_equal(put_list(&bob, 1, &list).status, ST_OK);
	/* A retry, as after a lost response. */
	r = put_list(&bob, 1, &list);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 2);
	/* Rejected: a different list for epoch 2, a skipped epoch, and another identity key. */
	keychain_remove(&old, 2);
	keychain_list(&old, &other_list);
	r = put_list(&bob, 1, &other_list);
	assert_int_equal(r.status, ST_LIST_EPOCH);
	assert_int_equal(r.epoch, 2);
	old = bob;
	old.list.epoch++;
	assert_int_equal(publish_list(&old, 1), ST_LIST_EPOCH);
	keychain_init(&attacker, BOB + 1);
	attacker.account = BOB;
	attacker.list = bob.list;
	keychain_add(&attacker, 1);
	assert_int_equal(publish_list(&attacker, 1), ST_IDENTITY);
	/* A corrupt signature, then a truncated list. */
	buf_clear(&other_list);
	old = bob;
	keychain_list(&old, &other_list);
	other_list.data[other_list.len - 1] ^= 1;
	assert_int_equal(put_list(&bob, 1, &other_list).status, ST_SIGNATURE);
	other_list.len--;
	assert_int_equal(put_list(&bob, 1, &other_list).status, ST_BAD_REQUEST);
	/* The query returns every accepted version unchanged. */
	all = RUN(keys_get_lists, BOB, 1);
	assert_int_equal(all.epoch, 2);
	assert_int_equal(all.next, 3);
	assert_true(keys_signed_list_next(&all.lists, &item));
	assert_true(keys_signed_list_next(&all.lists, &item));
	assert_true(bytes_equal(item.list, buf_bytes(&list)));
	assert_int_equal(all.lists.len, 0);
	buf_release(&list);
	buf_release(&other_list);
}

/* Group copies make a batch append more records than it has commands. */
static void test_list_is_accepted_after_many_copies_in_one_batch(void **state)
{
	enum { COPIES = BATCH_COMMANDS_MAX / 2 + 1 };
	uint64_t before;
	uint8_t both[16];
	struct buf b = BUF_INIT;
	struct chat_copy_request k = { .group = CHAT_GROUP_BIT | 5,
				       .source.shard = 3,
				       .sender = ALICE,
				       .device = 1,
				       .cls = 1,
				       .kind = RECORD_MESSAGE,
				       .members = { both, sizeof both } };
	struct cmd c;

	(void)state;
	setup_bob();
	before = n_records();
	put_u64(both, ALICE);
	put_u64(both + 8, BOB);
	for (k.source.offset = 1; k.source.offset <= COPIES; k.source.offset++) {
		c = operation_cmd(chat_copy(&k, NULL), &b);
		batch_add(&c);
	}
	publish_list(&bob, 1);
	assert_int_equal(results[COPIES].status, ST_OK);
	assert_int_equal(RESPONSE_OF(keys_store_list, results[COPIES]).epoch, 2);
	assert_int_equal(n_records(), before + 2 * COPIES + 1);
	assert_int_equal(record_at(n_records() - 1).cls, 7);
	buf_release(&b);
}

static int replay_list_with(uint32_t device)
{
	struct keychain k = bob;
	struct buf list = BUF_INIT;
	int status;

	keychain_add(&k, device);
	keychain_list(&k, &list);
	status = RUN(keys_store_list, BOB, 1, .list = buf_bytes(&list), .replay = true).status;
	buf_release(&list);
	return status;
}

static void test_replayed_list_reserves_a_bounded_range_of_device_numbers(void **state)
{
	(void)state;
	setup_bob();
	assert_int_equal(replay_list_with(UINT32_MAX), ST_DEVICE_MISMATCH);
	assert_int_equal(replay_list_with(100), ST_DEVICE_MISMATCH);
	assert_int_equal(replay_list_with(5), ST_OK);
	assert_int_equal(RUN(device_add, BOB).device, 6);
}

static void test_only_devices_of_the_account_are_listed(void **state)
{
	struct keychain k;
	struct buf list = BUF_INIT;
	struct keys_store_list_response r;

	(void)state;
	setup_bob();
	k = bob;
	keychain_add(&k, 3); /* the account has no device 3 yet */
	keychain_list(&k, &list);
	r = put_list(&k, 1, &list);
	assert_int_equal(r.status, ST_DEVICE_MISMATCH);
	assert_int_equal(r.mismatch.n_extra, 1);
	assert_int_equal(r.mismatch.extra[0], 3);
	assert_int_equal(RUN(device_add, BOB).device, 3);
	assert_int_equal(put_list(&k, 1, &list).status, ST_OK);
	bob = k;
	assert_int_equal(RUN(device_remove, BOB, .device = 2).status, ST_OK);
	assert_int_equal(publish_list(&k, 1), ST_DEVICE_MISMATCH);
	keychain_remove(&bob, 2);
	assert_int_equal(publish_list(&bob, 2), ST_DEVICE_REMOVED);
	k = bob;
	k.list.epoch--;
	memcpy(k.list.hash, k.list.previous, 32);
	assert_int_equal(publish_list(&k, 1), ST_OK);
	buf_release(&list);
}

static void test_new_identity_requires_removal_of_old_devices(void **state)
{
	struct keychain new_identity;

	(void)state;
	setup_bob();
	assert_int_equal(RUN(device_add, BOB).device, 3);
	keychain_init(&new_identity, BOB);
	sign_key_generate(&new_identity.aik, &new_identity.rand);
	new_identity.list = bob.list;
	keychain_add(&new_identity, 3);
	assert_int_equal(publish_list(&new_identity, 3), ST_IDENTITY);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_OK);
	new_identity.list = bob.list;
	assert_int_equal(publish_list(&new_identity, 3), ST_IDENTITY);
	assert_int_equal(RUN(device_remove, BOB, .device = 2).status, ST_OK);
	new_identity.list = bob.list;
	assert_int_equal(publish_list(&new_identity, 3), ST_OK);
}

static int publish_succession(const struct sign_key *from, const struct sign_key *to)
{
	struct buf b = BUF_INIT;
	struct devlist l = bob.list;
	int status;

	l.epoch++;
	memcpy(l.previous, bob.list.hash, sizeof l.previous);
	memcpy(l.aik, to->public, sizeof l.aik);
	for (unsigned i = 0; i < l.n; i++)
		devlist_prove(l.devices[i].proof, BOB, l.aik, l.devices[i].auth,
			      &bob.devices[i].identity);
	devlist_sign_succession(&l, from);
	devlist_sign(&l, to);
	devlist_encode(&b, &l);
	status = RUN(keys_store_list, .account = BOB, .device = 1, .list = buf_bytes(&b)).status;
	if (!status)
		bob.list = l;
	buf_release(&b);
	return status;
}

static void test_replaced_identity_cannot_return(void **state)
{
	struct sign_key second, third;

	(void)state;
	setup_bob();
	sign_key_generate(&second, &bob.rand);
	sign_key_generate(&third, &bob.rand);
	assert_int_equal(publish_succession(&bob.aik, &second), ST_OK);
	assert_int_equal(publish_succession(&second, &bob.aik), ST_IDENTITY);
	assert_int_equal(publish_succession(&second, &third), ST_OK);
	assert_int_equal(publish_succession(&third, &bob.aik), ST_IDENTITY);
	assert_int_equal(publish_succession(&third, &second), ST_IDENTITY);
}

static void test_new_list_appends_an_inbox_event(void **state)
{
	struct record rec;

	(void)state;
	setup_bob();
	rec = record_at(n_records() - 1);
	assert_int_equal(rec.kind, RECORD_DIRECTORY);
	assert_int_equal(rec.cls, 7);
	assert_int_equal(rec.key, BOB);
	assert_int_equal(rec.n, 1);
	assert_int_equal(query_account(BOB, 1).inbox_end, 1);
}

/* ---- Prekeys -------------------------------------------------------------------------------- */

static void test_prekeys_are_claimed_once_in_id_order(void **state)
{
	struct claim_result g;
	unsigned i;

	(void)state;
	setup_bob();
	g = claim(make_claim(1));
	assert_int_equal(g.status, ST_PREKEYS_EMPTY);
	assert_int_equal(publish(&bob, 1, 40, 3), ST_OK);
	for (i = 1; i <= 45; i++) {
		g = claim(make_claim(i));
		assert_int_equal(g.n, 1);
		assert_int_equal(g.bundles[0].has_one_time, i <= 40);
		if (i <= 40)
			assert_int_equal(g.bundles[0].one_time.id, i);
		assert_true(g.bundles[0].has_kem);
		assert_int_equal(g.bundles[0].kem.kind,
				 i <= 3 ? PREKEY_ONE_TIME : PREKEY_LAST_RESORT);
		if (i <= 3)
			assert_int_equal(g.bundles[0].kem.id, i);
	}
	assert_int_equal(counts(1).one_time, 0);
	assert_int_equal(counts(1).one_time_id, 40);
}

static void test_blocked_account_cannot_claim_prekeys(void **state)
{
	(void)state;
	setup_bob();
	assert_int_equal(publish(&bob, 1, 5, 1), ST_OK);
	assert_int_equal(claim(make_claim(1)).n, 1);
	assert_int_equal(RUN(contact_set, { BOB, 1, 1 }, ALICE, CONTACT_BLOCKED, 0, 0).status,
			 ST_OK);
	assert_int_equal(claim(make_claim(2)).status, ST_UNKNOWN_RECIPIENT);
	assert_int_equal(counts(1).one_time, 4);
}

static void test_a_retry_gets_the_same_keys(void **state)
{
	struct claim_result first, g;
	unsigned i;

	(void)state;
	setup_bob();
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	assert_int_equal(publish(&bob, 2, 100, 20), ST_OK);
	first = claim(make_claim(1));
	assert_int_equal(first.n, 2);
	/* Retry within one batch, and then in later batches after a crash. */
	queue_claim(&(struct keys_claim_request){
		.account = BOB, .from = ALICE, .from_device = 1, .suites = 4, .token = { 2 } });
	queue_claim(&(struct keys_claim_request){
		.account = BOB, .from = ALICE, .from_device = 1, .suites = 4, .token = { 2 } });
	apply_batch();
	assert_int_equal(results[0].len, results[1].len);
	assert_memory_equal(results[0].data, results[1].data, results[0].len);
	checkpoint();
	restart(true);
	for (i = 3; i <= KEYS_CLAIMS_KEPT; i++) {
		claim(make_claim(i));
		g = claim(make_claim(1));
		if (i > KEYS_KEM_CLAIMS_KEPT) {
			assert_int_equal(first.bundles[0].kem.kind, PREKEY_ONE_TIME);
			assert_true(g.bundles[0].has_kem);
			assert_int_equal(g.bundles[0].kem.kind, PREKEY_LAST_RESORT);
			for (unsigned k = 0; k < first.n; k++)
				g.bundles[k].kem = first.bundles[k].kem;
		}
		assert_memory_equal(&g, &first, sizeof g);
	}
	assert_int_equal(counts(1).one_time, 100 - KEYS_CLAIMS_KEPT);
	/* One more claim evicts the first, so its retry counts as a new claim. */
	claim(make_claim(i));
	g = claim(make_claim(1));
	assert_int_equal(g.bundles[0].one_time.id,
			 first.bundles[0].one_time.id + KEYS_CLAIMS_KEPT + 1);
	assert_int_equal(counts(1).one_time, 100 - KEYS_CLAIMS_KEPT - 2);
}

static void test_republishing_does_not_restore_claimed_prekeys(void **state)
{
	struct buf keys = BUF_INIT;
	struct claim_result g;
	unsigned i;

	(void)state;
	setup_bob();
	keychain_prekeys(&bob, 1, 30, 5, &keys);
	assert_int_equal(put_prekeys(&bob, 1, &keys), ST_OK);
	for (i = 1; i <= 30; i++)
		claim(make_claim(i));
	assert_int_equal(put_prekeys(&bob, 1, &keys), ST_OK);
	assert_int_equal(counts(1).one_time, 0);
	g = claim(make_claim(31));
	assert_false(g.bundles[0].has_one_time);
	/* Keys with higher IDs are accepted, and are added to partly used rows. */
	assert_int_equal(publish(&bob, 1, 100, 1), ST_OK);
	for (i = 31; i <= 130; i++) {
		g = claim(make_claim(i));
		assert_int_equal(g.bundles[0].one_time.id, i);
	}
	buf_release(&keys);
}

static void test_publishing_requires_a_listed_device_and_is_limited(void **state)
{
	struct buf keys = BUF_INIT;
	struct bytes id, p;

	(void)state;
	setup_bob();
	assert_int_equal(RUN(device_add, BOB).device, 3);
	keychain_prekeys(&bob, 1, 10, 1, &keys);
	id = bytes_of(keychain_identity(&bob, 2), 32);
	p = buf_bytes(&keys);
	assert_int_equal(RUN(keys_publish, BOB, 1, id, p).status, ST_SIGNATURE);
	assert_int_equal(RUN(keys_publish, BOB, 3, id, p).status, ST_NOT_LISTED);
	assert_int_equal(RUN(keys_publish, UNKNOWN_ACCOUNT, 1, id, p).status, ST_UNKNOWN_RECIPIENT);
	p.len--;
	assert_int_equal(RUN(keys_publish, BOB, 2, id, p).status, ST_BAD_REQUEST);
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	assert_int_equal(publish(&bob, 1, 1, 0), ST_TOO_LARGE);
	assert_int_equal(counts(1).one_time, KEYS_ONE_TIME_MAX);
	assert_int_equal(counts(1).kem, KEYS_KEM_MAX);
	buf_release(&keys);
}

static void test_only_the_hybrid_suite_is_served(void **state)
{
	struct keys_claim_request t = make_claim(1);

	(void)state;
	add_users();
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1);
	assert_int_equal(publish_list(&bob, 1), ST_OK);
	assert_int_equal(publish(&bob, 1, 2, 0), ST_OK);
	assert_int_equal(claim(t).n, 1);
	t.suites = 1 << PREKEY_SUITE_CLASSIC;
	assert_int_equal(claim(t).status, ST_PREKEYS_EMPTY);
	bob.devices[0].suites[0] = PREKEY_SUITE_CLASSIC;
	assert_int_equal(publish(&bob, 1, 2, 0), ST_BAD_REQUEST);
}

static void test_one_time_prekey_claims_are_rate_limited(void **state)
{
	struct keys_claim_request t = make_claim(0);
	unsigned i;

	(void)state;
	setup_bob();
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	t.per_requester = (struct keys_limit){ 6, 600000 };
	t.total = (struct keys_limit){ 60, 60000 };
	for (i = 1; i <= 10; i++) {
		put_u32(t.token, i);
		assert_int_equal(claim(t).bundles[0].has_one_time, i <= 6);
	}
	/* After ten minutes the requester's bucket has one more token. */
	fx->time_ms += 600000;
	for (; i <= 12; i++) {
		put_u32(t.token, i);
		assert_int_equal(claim(t).bundles[0].has_one_time, i == 11);
	}
	/* Many requesters claim once each, and use up the shared bucket's remaining 59 tokens. */
	for (i = 100; i < 170; i++) {
		t.from = i;
		put_u32(t.token, i);
		assert_int_equal(claim(t).bundles[0].has_one_time, i < 159);
	}
	fx->time_ms += 60000;
	put_u32(t.token, i);
	assert_true(claim(t).bundles[0].has_one_time);
}

static void test_low_prekey_event_is_sent_once_per_device(void **state)
{
	uint64_t before;
	unsigned i;

	(void)state;
	setup_bob();
	assert_int_equal(publish(&bob, 1, 30, 20), ST_OK);
	assert_int_equal(publish(&bob, 2, 30, 20), ST_OK);
	before = query_account(BOB, 1).inbox_end;
	for (i = 1; i <= 5; i++)
		claim(make_claim(i));
	assert_int_equal(query_account(BOB, 1).inbox_end, before);
	claim(make_claim(6)); /* both devices have 24 left, but a command emits only one event */
	assert_int_equal(query_account(BOB, 1).inbox_end, before + 1);
	assert_int_equal(record_at(n_records() - 1).device, 1);
	claim(make_claim(7));
	assert_int_equal(record_at(n_records() - 1).device, 2);
	claim(make_claim(8));
	assert_int_equal(query_account(BOB, 1).inbox_end, before + 2);
	assert_int_equal(publish(&bob, 1, 2, 0), ST_OK); /* 24: still low */
	claim(make_claim(9));
	assert_int_equal(query_account(BOB, 1).inbox_end, before + 2);
	assert_int_equal(publish(&bob, 1, 10, 0), ST_OK);
	for (i = 10; i < 30; i++)
		claim(make_claim(i));
	assert_int_equal(query_account(BOB, 1).inbox_end, before + 3);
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

static unsigned count_key_rows(void)
{
	unsigned n = 0, t;
	struct err e;

	for (t = T_DEVICE_LIST; t <= T_PREKEY_CLAIM_LIMIT; t++)
		assert_int_equal(row_walk(fx->m.store, t, count_row, &n, &e), 0);
	return n;
}

static void test_device_removal_deletes_its_prekeys(void **state)
{
	struct keys_claim_request t = make_claim(1);
	struct cmd erase;
	unsigned before;

	(void)state;
	setup_bob();
	before = count_key_rows();
	assert_int_equal(publish(&bob, 2, 90, 20), ST_OK);
	claim(make_claim(1));
	assert_int_equal(RUN(device_remove, BOB, .device = 2).status, ST_OK);
	assert_int_equal(count_key_rows(), before);
	assert_int_equal(publish(&bob, 2, 10, 1), ST_NOT_LISTED);
	t.n_devices = 1;
	t.devices[0] = 2;
	assert_int_equal(claim(t).n, 0);
	/* Erasing the account deletes all of its key rows. */
	assert_int_equal(publish(&bob, 1, 100, 20), ST_OK);
	t = make_claim(3);
	t.per_requester = (struct keys_limit){ 6, 600000 };
	claim(t);
	erase = OP_CMD(account_erase, .account = BOB);
	assert_int_equal(apply_one(erase).status, ST_OK);
	assert_int_equal(count_key_rows(), 0);
	assert_int_equal(claim(make_claim(4)).status, ST_UNKNOWN_RECIPIENT);
}

/* ---- Per-device keys of a send -------------------------------------------------------------- */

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
	r = apply_one(c);
	buf_release(&h);
	return r;
}

static struct keys_mismatch mismatch(const struct result *r)
{
	struct keys_mismatch x;

	assert_true(keys_mismatch_get(&x, r->data, r->len));
	return x;
}

static void test_send_must_address_exactly_the_listed_devices(void **state)
{
	static const uint32_t both[] = { 1, 2 }, other[] = { 1, 3 }, twice[] = { 1, 2, 2 };
	struct keys_mismatch x;
	struct result r;
	struct cmd plain;

	(void)state;
	add_users();
	assert_int_equal(apply_one(send_seq(1)).status,
			 ST_OK); /* without a device list, no keys are required */
	fsm_fixture_free(fx);
	fsm_fixture_new(7);
	setup_bob();
	r = apply_one(send_after(1, 0));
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
	/* The corrected send reuses the sequence number. */
	assert_int_equal(send_to(1, BOB, both, 2).status, ST_OK);
	assert_true(send_to(1, BOB, other, 2).send.dup);
	plain = send_after(2, 0);
	plain.send.cls = 0;
	assert_int_equal(apply_one(plain).status, ST_OK);
	plain = send_after(3, 0);
	plain.send.headers = (const uint8_t *)"\1\377";
	plain.send.headers_len = 2;
	assert_int_equal(apply_one(plain).status, ST_BAD_REQUEST);
	/* A removed device that is still on the list is reported as stale. */
	assert_int_equal(RUN(device_remove, BOB, .device = 2).status, ST_OK);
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
	add_users();
	assert_int_equal(RUN(device_add, ALICE).device, 2);
	keychain_init(&alice, ALICE);
	keychain_add(&alice, 1);
	keychain_add(&alice, 2);
	assert_int_equal(publish_list(&alice, 1), ST_OK);
	c = own_copy(1, 5);
	r = apply_one(c);
	assert_int_equal(r.status, ST_DEVICE_MISMATCH);
	assert_int_equal(mismatch(&r).missing[0], 2);
	c.send.headers = (const uint8_t *)"\1\1\2\2\1k\7\0\0\0\0\0\0\0";
	c.send.headers_len = 14;
	assert_int_equal(apply_one(c).status, ST_OK);
	assert_int_equal(send_to(2, ALICE, first, 1).status, ST_DEVICE_MISMATCH);
	assert_int_equal(send_to(2, ALICE, second, 1).status, ST_OK);
}

/* ---- List comparison and randomized claims -------------------------------------------------- */

static void test_check_query_returns_the_changed_lists(void **state)
{
	static const uint8_t no_hash[32];
	/* ALICE has no device list, and must be indistinguishable from an unknown account. */
	uint64_t known[3][2] = { { BOB }, { ALICE }, { UNKNOWN_ACCOUNT } };
	struct keys_changed item;

	(void)state;
	setup_bob();
	for (unsigned differs = 0; differs <= 1; differs++) {
		struct bytes changed;

		known[0][1] = get_u64(bob.list.hash) ^ differs;
		changed = RUN(keys_check, bytes_of(known, sizeof known)).changed;
		for (unsigned i = !differs; i < 3; i++) {
			assert_true(keys_changed_next(&changed, &item));
			assert_int_equal(item.account, known[i][0]);
			assert_int_equal(item.epoch, i == 0);
			assert_memory_equal(item.hash, i ? no_hash : bob.list.hash, 32);
		}
		assert_int_equal(changed.len, 0);
	}
	assert_int_equal(RUN(keys_check, bytes_of(known, sizeof known - 1)).status, ST_BAD_REQUEST);
}

/* Mixes random publications, claims, checkpoints and crashes. Every one-time prekey must be either
 * claimed exactly once or still available. */
static void test_no_key_is_handed_out_twice(void **state)
{
	static bool one_time_claimed[20000], kem_claimed[20000];
	unsigned i, k, token = 0, n_claimed = 0;
	struct rand rng;
	struct claim_result g;

	(void)state;
	setup_bob();
	rand_seeded(&rng, 5);
	memset(one_time_claimed, 0, sizeof one_time_claimed);
	memset(kem_claimed, 0, sizeof kem_claimed);
	for (i = 0; i < 60; i++) {
		if (counts(1).one_time < 80)
			publish(&bob, 1, (unsigned)rand_below(&rng, 100),
				(unsigned)rand_below(&rng, 20));
		for (k = 0; k < 50; k++) {
			struct keys_claim_request t = make_claim(++token);

			t.from_device = 1 + (uint32_t)rand_below(&rng, 3);
			queue_claim(&t);
		}
		apply_batch();
		for (k = 0; k < 50; k++) {
			read_claim_result(&g, &results[k]);
			if (!g.n)
				continue;
			if (g.bundles[0].has_one_time) {
				assert_false(one_time_claimed[g.bundles[0].one_time.id]);
				one_time_claimed[g.bundles[0].one_time.id] = true;
				n_claimed++;
			}
			if (g.bundles[0].kem.kind == PREKEY_ONE_TIME) {
				assert_false(kem_claimed[g.bundles[0].kem.id]);
				kem_claimed[g.bundles[0].kem.id] = true;
			}
		}
		if (rand_below(&rng, 4) == 0)
			checkpoint();
		if (rand_below(&rng, 4) == 0)
			restart(rand_below(&rng, 2));
	}
	assert_true(n_claimed > 1000);
	assert_int_equal(n_claimed, bob.one_id - counts(1).one_time);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(only_the_next_signed_list_is_accepted),
		T(list_is_accepted_after_many_copies_in_one_batch),
		T(only_devices_of_the_account_are_listed),
		T(replayed_list_reserves_a_bounded_range_of_device_numbers),
		T(new_identity_requires_removal_of_old_devices),
		T(replaced_identity_cannot_return),
		T(new_list_appends_an_inbox_event),
		T(prekeys_are_claimed_once_in_id_order),
		T(blocked_account_cannot_claim_prekeys),
		T(a_retry_gets_the_same_keys),
		T(republishing_does_not_restore_claimed_prekeys),
		T(publishing_requires_a_listed_device_and_is_limited),
		T(only_the_hybrid_suite_is_served),
		T(one_time_prekey_claims_are_rate_limited),
		T(low_prekey_event_is_sent_once_per_device),
		T(device_removal_deletes_its_prekeys),
		T(send_must_address_exactly_the_listed_devices),
		T(own_copies_are_for_the_other_devices),
		T(check_query_returns_the_changed_lists),
		T(no_key_is_handed_out_twice),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
