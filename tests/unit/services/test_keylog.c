/* The key log as a shard keeps it and as a client checks it: roots against trees made anew
 * from all entries, proofs of accounts that are there and that are not, and no bit of them
 * that could be another one. */
#include "base/proto/keylog.h"
#include "services/keys/keylog_impl.h"
#include "services/keys/keys.h"
#include "tests/lib/keychain.h"
#include "tests/unit/services/fsm_fixture.h"
#include "tools/lib/keylog_replay.h"

#define ENTRIES 700
#define ACCOUNTS 300 /* of which some never publish */

static struct sign_key key;
static struct keylog_head head; /* of the last answer */

static void keys_ready(void)
{
	struct rand r;

	rand_seeded(&r, 11);
	sign_key_generate(&key, &r);
}

/* An account of shard 0 of 1. */
static uint64_t account_of_no(uint64_t n)
{
	return 0x1000 + n * 77;
}

/* ---- made anew ------------------------------------------------------------------------------ */

static void entry_leaf(void *arg, uint64_t i, tlog_hash out)
{
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	struct keylog_entry e;

	keylog_store_entry(arg, i, &e);
	keylog_entry_put(bytes, &e);
	tlog_leaf(bytes, sizeof bytes, out);
}

static void read_naive(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	tlog_hash l, r;

	if (!level) {
		entry_leaf(arg, i, out);
		return;
	}
	read_naive(arg, level - 1, 2 * i, l);
	read_naive(arg, level - 1, 2 * i + 1, r);
	tlog_node(l, r, out);
}

static struct keymap_leaf leaf[ACCOUNTS];
static unsigned n_leaves;

static int by_path(const void *a, const void *b)
{
	return memcmp(((const struct keymap_leaf *)a)->path, ((const struct keymap_leaf *)b)->path,
		      SHA256_LEN);
}

/* The definition in base/proto/keymap.h, over sorted leaves. */
static void map_root(const struct keymap_leaf *l, unsigned n, unsigned bit, tlog_hash out)
{
	tlog_hash left, right;
	unsigned k = 0;

	memset(out, 0, SHA256_LEN);
	if (n == 1)
		keymap_leaf_hash(l, out);
	if (n < 2)
		return;
	while (k < n && !keymap_bit(l[k].path, bit))
		k++;
	map_root(l, k, bit + 1, left);
	map_root(l + k, n - k, bit + 1, right);
	keymap_node(left, right, out);
}

static void remember(uint64_t account, uint32_t epoch, const uint8_t *list, uint64_t index)
{
	struct keymap_leaf l = { .epoch = epoch, .index = index };
	unsigned i;

	keymap_path(account, l.path);
	memcpy(l.list, list, sizeof l.list);
	for (i = 0; i < n_leaves && memcmp(leaf[i].path, l.path, sizeof l.path); i++)
		;
	leaf[i] = l;
	n_leaves += i == n_leaves;
	qsort(leaf, n_leaves, sizeof *leaf, by_path);
}

/* ---- asked as a client asks --------------------------------------------------------------- */

/* The proof's bytes; `head` is signed as a gateway signs it, and read again. */
static void ask(uint64_t account, uint64_t from, struct buf *proof, struct buf *list)
{
	struct query q = { .type = QUERY_KEYS, .account = account, .key_len = KEYS_LOG_QUERY_LEN };
	struct buf out = BUF_INIT, text = BUF_INIT;
	struct keylog_proof p;
	struct cursor c;
	struct result r;
	const uint8_t *bytes;
	struct err e = { 0 };
	size_t n;

	keys_log_query(q.key, KEYS_Q_LOG_ACCOUNT, from, 0);
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_OK);
	c = cursor_of(r.records, r.records_len);
	bytes = cursor_lv(&c, r.records_len, &n);
	assert_non_null(bytes);
	buf_clear(proof);
	buf_put(proof, bytes, n);
	if (list) {
		buf_clear(list);
		buf_put(list, c.p, cursor_left(&c));
	}
	assert_int_equal(keylog_proof_get(&p, proof->data, proof->len, &e), 0);
	head = (struct keylog_head){ .shards = 1, .size = p.size, .time_s = 1766036374 };
	memcpy(head.root, p.root, sizeof head.root);
	keylog_head_sign(&text, &head, &key);
	if (keylog_head_verify(&head, text.data, text.len, key.public, &e))
		fail_msg("%s: %.*s", e.msg, (int)text.len, text.data);
	assert_int_equal(head.time_s, 1766036374);
	buf_release(&text);
	buf_release(&out);
}

static int check(const struct buf *proof, const struct keylog_head *known, uint64_t account,
		 struct keymap_leaf *out)
{
	struct keylog_proof p;
	struct err e = { 0 };

	return keylog_proof_get(&p, proof->data, proof->len, &e) ||
	       keylog_proof_verify(&p, &head, known, account, out, &e);
}

/* ---- tests --------------------------------------------------------------------------------- */

/* An auditor comes to the same, and to nothing with an entry that was touched or left out. */
static void audited(void)
{
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	struct keylog_entry e;
	struct replay r;
	struct err why = { 0 };
	tlog_hash root;
	uint64_t i;

	replay_init(&r);
	for (i = 0; i < ENTRIES; i++) {
		keylog_store_entry(&w->m, i, &e);
		keylog_entry_put(bytes, &e);
		if (i % 50 == 7) {
			bytes[i % sizeof bytes] ^= 1;
			assert_int_equal(replay_add(&r, bytes, &why), ERR_CORRUPT);
			break;
		}
		if (replay_add(&r, bytes, &why))
			fail_msg("%s", why.msg);
	}
	replay_release(&r);
	replay_init(&r);
	for (i = 0; i < ENTRIES; i++) {
		keylog_store_entry(&w->m, i, &e);
		keylog_entry_put(bytes, &e);
		if (replay_add(&r, bytes, &why))
			fail_msg("%s", why.msg);
	}
	replay_root(&r, root);
	assert_memory_equal(root, head.root, sizeof root);
	assert_int_equal(r.accounts, n_leaves);
	replay_release(&r);
}

static void test_roots_and_proofs(void **state)
{
	static struct keylog_head known[ENTRIES + 1];
	uint32_t epochs[ACCOUNTS] = { 0 };
	struct buf proof = BUF_INIT;
	struct keymap_leaf l;
	struct rand r;
	uint64_t i;

	(void)state;
	keys_ready();
	rand_seeded(&r, 7);
	n_leaves = 0;
	ask(account_of_no(0), 0, &proof, NULL);
	known[0] = head;
	assert_int_equal(check(&proof, NULL, account_of_no(0), &l), 0);
	assert_int_equal(l.epoch, 0);
	for (i = 0; i < ENTRIES; i++) {
		uint64_t who = rand_below(&r, ACCOUNTS - 20), other;
		struct keylog_entry e;
		uint8_t list[SHA256_LEN];
		tlog_hash root;

		rand_fill(&r, list, sizeof list);
		w->m.time_ms = 5000 + i;
		keylog_store_add(&w->m, account_of_no(who), ++epochs[who], list);
		remember(account_of_no(who), epochs[who], list, i);
		keylog_store_entry(&w->m, i, &e);
		assert_int_equal(e.time_ms, 5000 + i);
		assert_int_equal(e.previous != 0, epochs[who] > 1);
		map_root(leaf, n_leaves, 0, root);
		assert_memory_equal(e.map, root, sizeof root);

		/* From any head that was seen before, for anybody. */
		other = rand_below(&r, ACCOUNTS);
		ask(account_of_no(other), known[i / 2].size, &proof, NULL);
		tlog_root(i + 1, read_naive, &w->m, root);
		assert_memory_equal(head.root, root, sizeof root);
		assert_int_equal(check(&proof, &known[i / 2], account_of_no(other), &l), 0);
		assert_int_equal(l.epoch, epochs[other]);
		known[i + 1] = head;
	}
	audited();
	/* Not from one that never was. */
	known[9].root[3] ^= 1;
	ask(account_of_no(1), known[9].size, &proof, NULL);
	assert_int_not_equal(check(&proof, &known[9], account_of_no(1), &l), 0);
	assert_int_not_equal(check(&proof, &known[8], account_of_no(1), &l), 0);
	buf_release(&proof);
}

/* Each bit of a proof and of a head counts. */
static void test_no_other_bits(void **state)
{
	struct buf proof = BUF_INIT, text = BUF_INIT;
	struct keymap_leaf l, was;
	struct keylog_head known, h;
	uint8_t list[SHA256_LEN] = { 1 };
	struct err e = { 0 };
	uint64_t i;
	size_t bit;

	(void)state;
	keys_ready();
	for (i = 0; i < 40; i++) {
		keylog_store_add(&w->m, account_of_no(i), 1, list);
		if (i == 12) {
			ask(1, 0, &proof, NULL);
			known = head;
		}
	}
	for (i = 3; i < 300; i += 290) { /* one that is there, one that is not */
		ask(account_of_no(i), known.size, &proof, NULL);
		assert_int_equal(check(&proof, &known, account_of_no(i), &was), 0);
		assert_int_equal(was.epoch, i == 3);
		for (bit = 0; bit < proof.len * 8; bit++) {
			proof.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
			if (check(&proof, &known, account_of_no(i), &l) == 0)
				fail_msg("bit %zu of %zu", bit, proof.len * 8);
			proof.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
		}
	}
	keylog_head_sign(&text, &head, &key);
	for (bit = 0; bit < text.len * 8; bit++) {
		text.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
		if (keylog_head_verify(&h, text.data, text.len, key.public, &e) == 0)
			fail_msg("bit %zu of the head", bit);
		text.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_int_equal(keylog_head_verify(&h, text.data, text.len, key.public, &e), 0);
	buf_release(&text);
	buf_release(&proof);
}

/* What a device publishes is in it, with its hash; and so is its end. */
static void test_published_lists(void **state)
{
	struct buf list = BUF_INIT, b = BUF_INIT, proof = BUF_INIT, shown = BUF_INIT;
	struct cmd erase = { .type = CMD_RETAIN, .account = BOB };
	static const uint8_t none[SHA256_LEN];
	struct keymap_leaf l;
	struct keychain bob;
	struct devlist d;
	unsigned i;

	(void)state;
	keys_ready();
	people();
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1, true);
	for (i = 1; i <= 3; i++) {
		buf_clear(&list);
		buf_clear(&b);
		keychain_list(&bob, &list);
		keys_list_put(&b, list.data, list.len);
		assert_int_equal(one((struct cmd){ .type = CMD_KEYS,
						   .account = BOB,
						   .device = 1,
						   .bytes = b.data,
						   .bytes_len = (uint32_t)b.len })
					 .status,
				 ST_OK);
		assert_int_equal(keylog_store_size(&w->m), i);
		checkpoint();
		restart(i & 1);
	}
	ask(BOB, 0, &proof, &shown);
	assert_int_equal(check(&proof, NULL, BOB, &l), 0);
	assert_int_equal(devlist_decode(&d, shown.data, shown.len, NULL), 0);
	assert_int_equal(l.epoch, 3);
	assert_memory_equal(l.list, d.hash, sizeof l.list);
	erase.retain.op = RETAIN_ERASE;
	assert_int_equal(one(erase).status, ST_OK);
	ask(BOB, 2, &proof, &shown);
	assert_int_equal(shown.len, 0);
	assert_int_not_equal(check(&proof, NULL, BOB, &l), 0); /* from 2, not 0 */
	ask(BOB, 0, &proof, &shown);
	assert_int_equal(check(&proof, NULL, BOB, &l), 0);
	assert_int_equal(l.epoch, 4);
	assert_memory_equal(l.list, none, sizeof none);
	ask(ALICE, 0, &proof, &shown);
	assert_int_equal(check(&proof, NULL, ALICE, &l), 0);
	assert_int_equal(l.epoch, 0);
	buf_release(&list);
	buf_release(&b);
	buf_release(&proof);
	buf_release(&shown);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(roots_and_proofs),
		T(no_other_bits),
		T(published_lists),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
