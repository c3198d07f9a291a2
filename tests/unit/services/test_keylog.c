/* Tests the key transparency log. The shard's roots are compared with Merkle trees that the test
 * recomputes from all entries, and its inclusion, absence and consistency proofs are verified as a
 * client would verify them. */
#include "base/proto/keylog.h"
#include "services/keys/keylog.h"
#include "services/keys/keylog_queue.h"
#include "services/keys/keys.h"
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/keychain.h"
#include "tools/quipu-audit/reader/keylog_replay.h"

#define ENTRIES 700
#define ACCOUNTS 300 /* the last 20 never publish a device list */

static struct sign_key key;
static struct keylog_head head; /* the tree head of the last query_proof() */

static void generate_signing_key(void)
{
	struct rand r;

	rand_seeded(&r, 11);
	sign_key_generate(&key, &r);
}

/* Returns the ID of the nth test account. */
static uint64_t account_id(uint64_t n)
{
	return 0x1000 + n * 77;
}

/* ---- Reference implementation --------------------------------------------------------------- */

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

/* Computes the root of sorted leaves directly from the definition in base/proto/keymap.h. */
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

static void set_reference_leaf(uint64_t account, uint32_t epoch, const uint8_t *list,
			       uint64_t index)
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

/* ---- Client side ---------------------------------------------------------------------------- */

/* Fetches the proof for `account`, with consistency from log size `from`, and optionally its device
 * list. Sets `head` by signing the tree head as a gateway does and then verifying it. */
static void query_proof(uint64_t account, uint64_t from, struct buf *proof, struct buf *list)
{
	struct keys_log_prove_response r = RUN(keys_log_prove, account, from);
	struct buf text = BUF_INIT;
	struct keylog_proof p;
	struct err e = { 0 };

	assert_int_equal(r.status, ST_OK);
	buf_clear(proof);
	buf_put(proof, r.proof.data, r.proof.len);
	if (list) {
		buf_clear(list);
		buf_put(list, r.list.data, r.list.len);
	}
	assert_int_equal(keylog_proof_get(&p, proof->data, proof->len, &e), 0);
	head = (struct keylog_head){ .shards = 1, .size = p.size, .time_s = 1766036374 };
	memcpy(head.root, p.root, sizeof head.root);
	keylog_head_sign(&text, &head, &key);
	if (keylog_head_verify(&head, text.data, text.len, key.public, &e))
		fail_msg("%s: %.*s", e.msg, (int)text.len, text.data);
	assert_int_equal(head.time_s, 1766036374);
	buf_release(&text);
}

static int verify_proof(const struct buf *proof, const struct keylog_head *known, uint64_t account,
			struct keymap_leaf *out)
{
	struct keylog_proof p;
	struct err e = { 0 };

	return keylog_proof_get(&p, proof->data, proof->len, &e) ||
	       keylog_proof_verify(&p, &head, known, account, out, &e);
}

/* ---- Tests ---------------------------------------------------------------------------------- */

/* Replays the log as an auditor. A modified entry is detected, and the real log matches `head`. */
static void check_audit(void)
{
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	struct keylog_entry e;
	struct replay r;
	struct err err = { 0 };
	tlog_hash root;
	uint64_t i;

	replay_init(&r);
	for (i = 0; i < ENTRIES; i++) {
		keylog_store_entry(&fx->m, i, &e);
		keylog_entry_put(bytes, &e);
		if (i % 50 == 7) {
			bytes[i % sizeof bytes] ^= 1;
			assert_int_equal(replay_add(&r, bytes, &err), ERR_CORRUPT);
			break;
		}
		if (replay_add(&r, bytes, &err))
			fail_msg("%s", err.msg);
	}
	replay_release(&r);
	replay_init(&r);
	for (i = 0; i < ENTRIES; i++) {
		keylog_store_entry(&fx->m, i, &e);
		keylog_entry_put(bytes, &e);
		if (replay_add(&r, bytes, &err))
			fail_msg("%s", err.msg);
	}
	replay_root(&r, root);
	assert_memory_equal(root, head.root, sizeof root);
	assert_int_equal(r.accounts, n_leaves);
	replay_release(&r);
}

static void test_roots_match_reference_and_proofs_verify(void **state)
{
	static struct keylog_head known[ENTRIES + 1];
	uint32_t epochs[ACCOUNTS] = { 0 };
	struct buf proof = BUF_INIT;
	struct keymap_leaf l;
	struct rand r;
	uint64_t i;

	(void)state;
	generate_signing_key();
	rand_seeded(&r, 7);
	n_leaves = 0;
	query_proof(account_id(0), 0, &proof, NULL);
	known[0] = head;
	assert_int_equal(verify_proof(&proof, NULL, account_id(0), &l), 0);
	assert_int_equal(l.epoch, 0);
	for (i = 0; i < ENTRIES; i++) {
		uint64_t user = rand_below(&r, ACCOUNTS - 20), other;
		struct keylog_entry e;
		uint8_t list[SHA256_LEN];
		tlog_hash root;

		rand_fill(&r, list, sizeof list);
		fx->m.time_ms = 5000 + i;
		keylog_store_add(&fx->m, account_id(user), ++epochs[user], list);
		set_reference_leaf(account_id(user), epochs[user], list, i);
		keylog_store_entry(&fx->m, i, &e);
		assert_int_equal(e.time_ms, 5000 + i);
		assert_int_equal(e.previous != 0, epochs[user] > 1);
		map_root(leaf, n_leaves, 0, root);
		assert_memory_equal(e.map, root, sizeof root);

		/* Verify the proof of a random account against an earlier tree head. */
		other = rand_below(&r, ACCOUNTS);
		query_proof(account_id(other), known[i / 2].size, &proof, NULL);
		tlog_root(i + 1, read_naive, &fx->m, root);
		assert_memory_equal(head.root, root, sizeof root);
		assert_int_equal(verify_proof(&proof, &known[i / 2], account_id(other), &l), 0);
		assert_int_equal(l.epoch, epochs[other]);
		known[i + 1] = head;
	}
	check_audit();
	/* Verification fails against a forged tree head, or one of the wrong size. */
	known[9].root[3] ^= 1;
	query_proof(account_id(1), known[9].size, &proof, NULL);
	assert_int_not_equal(verify_proof(&proof, &known[9], account_id(1), &l), 0);
	assert_int_not_equal(verify_proof(&proof, &known[8], account_id(1), &l), 0);
	buf_release(&proof);
}

static void test_any_flipped_bit_fails_verification(void **state)
{
	struct buf proof = BUF_INIT, text = BUF_INIT;
	struct keymap_leaf l, original;
	struct keylog_head known, h;
	uint8_t list[SHA256_LEN] = { 1 };
	struct err e = { 0 };
	uint64_t i;
	size_t bit;

	(void)state;
	generate_signing_key();
	for (i = 0; i < 40; i++) {
		keylog_store_add(&fx->m, account_id(i), 1, list);
		if (i == 12) {
			query_proof(1, 0, &proof, NULL);
			known = head;
		}
	}
	for (i = 3; i < 300; i += 290) { /* one account that is in the log and one that is not */
		query_proof(account_id(i), known.size, &proof, NULL);
		assert_int_equal(verify_proof(&proof, &known, account_id(i), &original), 0);
		assert_int_equal(original.epoch, i == 3);
		for (bit = 0; bit < proof.len * 8; bit++) {
			proof.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
			if (verify_proof(&proof, &known, account_id(i), &l) == 0)
				fail_msg("flipped proof bit %zu of %zu was accepted", bit,
					 proof.len * 8);
			proof.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
		}
	}
	keylog_head_sign(&text, &head, &key);
	for (bit = 0; bit < text.len * 8; bit++) {
		text.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
		if (keylog_head_verify(&h, text.data, text.len, key.public, &e) == 0)
			fail_msg("flipped tree head bit %zu was accepted", bit);
		text.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_int_equal(keylog_head_verify(&h, text.data, text.len, key.public, &e), 0);
	buf_release(&text);
	buf_release(&proof);
}

/* Each published device list adds its hash to the log, and erasure adds an all-zero hash. */
static void test_device_lists_and_erasure_are_logged(void **state)
{
	struct buf list = BUF_INIT, proof = BUF_INIT, returned_list = BUF_INIT;
	struct cmd erase;
	static const uint8_t zero_hash[SHA256_LEN];
	struct keymap_leaf l;
	struct keychain bob;
	struct devlist d;
	unsigned i;

	(void)state;
	generate_signing_key();
	add_users();
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1);
	for (i = 1; i <= 3; i++) {
		buf_clear(&list);
		keychain_list(&bob, &list);
		assert_int_equal(RUN(keys_store_list, BOB, 1, buf_bytes(&list)).status, ST_OK);
		assert_int_equal(keylog_store_size(&fx->m), i);
		checkpoint();
		restart(i & 1);
	}
	query_proof(BOB, 0, &proof, &returned_list);
	assert_int_equal(verify_proof(&proof, NULL, BOB, &l), 0);
	assert_int_equal(devlist_decode(&d, returned_list.data, returned_list.len, NULL), 0);
	assert_int_equal(l.epoch, 3);
	assert_memory_equal(l.list, d.hash, sizeof l.list);
	erase = OP_CMD(account_erase, BOB);
	assert_int_equal(apply_one(erase).status, ST_OK);
	query_proof(BOB, 2, &proof, &returned_list);
	assert_int_equal(returned_list.len, 0);
	assert_int_not_equal(verify_proof(&proof, NULL, BOB, &l),
			     0); /* the proof starts at size 2, not 0 */
	query_proof(BOB, 0, &proof, &returned_list);
	assert_int_equal(verify_proof(&proof, NULL, BOB, &l), 0);
	assert_int_equal(l.epoch, 4);
	assert_memory_equal(l.list, zero_hash, sizeof zero_hash);
	query_proof(ALICE, 0, &proof, &returned_list);
	assert_int_equal(verify_proof(&proof, NULL, ALICE, &l), 0);
	assert_int_equal(l.epoch, 0);
	buf_release(&list);
	buf_release(&proof);
	buf_release(&returned_list);
}

/* ---- Moved accounts ------------------------------------------------------------------------- */

static void publish_list(struct keychain *bob)
{
	struct buf list = BUF_INIT;

	keychain_list(bob, &list);
	assert_int_equal(RUN(keys_store_list, BOB, 1, buf_bytes(&list)).status, ST_OK);
	buf_release(&list);
}

static struct keys_log_append_response relay_entry(uint32_t epoch)
{
	return RUN(keys_log_append, BOB, epoch, REPEAT(32, 1));
}

static uint64_t queue_length_after_relaying(uint32_t epoch)
{
	struct buf b = BUF_INIT;

	keys_logged_put(&b, &(struct keys_logged){ BOB, epoch });
	assert_int_equal(RUN(keys_log_dequeue, buf_bytes(&b)).status, ST_OK);
	buf_release(&b);
	return keylog_queue_length(&fx->m);
}

static void test_log_accepts_only_the_next_epoch_and_only_from_nodes(void **state)
{
	(void)state;
	assert_int_equal(relay_entry(2).epoch, 0);
	assert_int_equal(relay_entry(1).epoch, 1);
	assert_int_equal(relay_entry(1).epoch, 1);
	assert_int_equal(relay_entry(KEYS_EPOCH_ERASED).epoch, KEYS_EPOCH_ERASED);
	relay_entry(KEYS_EPOCH_ERASED);
	relay_entry(0);
	relay_entry(3);
	assert_int_equal(keylog_store_size(&fx->m), 2);
}

static void test_moved_account_stays_queued_until_its_latest_list_is_logged(void **state)
{
	struct buf proof = BUF_INIT, list = BUF_INIT;
	struct keychain bob;

	(void)state;
	generate_signing_key();
	add_users();
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1);
	fx->m.initial_shards = 1; /* The log is in another shard. */
	publish_list(&bob);
	assert_int_equal(relay_entry(1).status, ST_BAD_REQUEST);
	fx->m.initial_shards = 0; /* The account has moved back before the relay ran. */
	publish_list(&bob);
	assert_int_equal(keylog_store_size(&fx->m), 0);
	relay_entry(1);
	assert_int_equal(queue_length_after_relaying(1), 1);
	query_proof(BOB, 0, &proof, &list);
	assert_int_equal(list.len, 0);
	relay_entry(2);
	assert_int_equal(queue_length_after_relaying(2), 0);
	publish_list(&bob);
	assert_int_equal(keylog_epoch(&fx->m, BOB), 3);
	assert_int_equal(keylog_queue_length(&fx->m), 0);
	buf_release(&proof);
	buf_release(&list);
}

/* A dishonest server claims that the account has moved, and presents a valid proof from a log that
 * the account's owner does not monitor. */
static void test_proof_from_the_log_of_another_shard_is_rejected(void **state)
{
	struct buf proof = BUF_INIT;
	struct keymap_leaf l;

	(void)state;
	generate_signing_key();
	relay_entry(1);
	query_proof(BOB, 0, &proof, NULL);
	head.shards = 4;
	for (head.shard = 0; head.shard < 8; head.shard++)
		assert_int_equal(verify_proof(&proof, NULL, BOB, &l),
				 head.shard != keylog_shard(BOB, 4));
	buf_release(&proof);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(roots_match_reference_and_proofs_verify),
		T(any_flipped_bit_fails_verification),
		T(device_lists_and_erasure_are_logged),
		T(log_accepts_only_the_next_epoch_and_only_from_nodes),
		T(moved_account_stays_queued_until_its_latest_list_is_logged),
		T(proof_from_the_log_of_another_shard_is_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
