/* Tests the audit service on one shard without Raft: pages and proofs, how they outlive retention,
 * and the rules by which a verifier accepts checkpoints and signer sets. */
#include "log/segment/frame.h"
#include "services/audit/audit.h"
#include "services/audit/cut.h"
#include "services/audit/audit_fsm.h"
#include "tests/lib/fsm_fixture.h"

#define RECORDS 700

static tlog_hash roots[RECORDS + 8]; /* indexed by tree size; zeros inside a batch */

/* ---- Pages and proofs -------------------------------------------------------------------- */

/* Sends messages in batches of varying sizes, one millisecond apart, and remembers the roots. */
static void grow_to(uint64_t size)
{
	while (n_records() < size) {
		uint64_t first = n_records(), end = first + 1 + first % 23;

		for (uint64_t i = first; i < end && i < size; i++) {
			struct cmd c = send_seq(i + 1);

			batch_add(&c);
		}
		fx->time_ms++;
		apply_batch();
		assert_int_equal(results[0].status, ST_OK);
		store_root(fx->m.store, roots[n_records()]);
	}
}

static int setup_users(void **state)
{
	setup(state);
	memset(roots, 0, sizeof roots);
	fx->operations = LOSSY_OPERATIONS;
	fx->quota = (struct quota_config){ 0 };
	return 0;
}

static int teardown_users(void **state)
{
	return teardown(state);
}

static bool is_known_root(uint64_t size)
{
	return memcmp(roots[size], &(tlog_hash){ 0 }, SHA256_LEN);
}

static bool extends(uint64_t from, uint64_t size)
{
	struct audit_prove_consistency_response r = READ(&fx->m, audit_prove_consistency, from,
							 size);

	return !r.status && tlog_verify_consistency(from, roots[from], size, roots[size],
						    (const void *)r.proof.data,
						    (unsigned)(r.proof.len / SHA256_LEN));
}

/* Verifies one page against the latest root, and that no single change of it verifies. */
static void check_page(uint64_t from, uint32_t count)
{
	static tlog_hash leaves[RECORDS];
	uint64_t size = n_records();
	struct audit_page page;
	struct audit_read_records_response res = READ(&fx->m, audit_read_records, from, size, count,
						      0);
	struct record r;

	assert_int_equal(res.status, 0);
	assert_int_equal(audit_page_get(&page, res.page.data, res.page.len, NULL), 0);
	assert_in_range(page.count, 1, count);
	while (audit_page_next(&page, &r) == 1)
		record_leaf_hash(&r, leaves[r.offset - from]);
	assert_true(tlog_verify_range(leaves, from, page.count, size, roots[size], page.proof,
				      page.n_proof));
	assert_false(tlog_verify_range(leaves, from + 1, page.count, size, roots[size], page.proof,
				       page.n_proof));
	assert_false(tlog_verify_range(leaves, from, page.count - 1, size, roots[size], page.proof,
				       page.n_proof));
	r.time_ms++;
	record_leaf_hash(&r, leaves[page.count - 1]);
	assert_false(tlog_verify_range(leaves, from, page.count, size, roots[size], page.proof,
				       page.n_proof));
}

static void every_page_and_prefix_is_proven_after_a_restart(void **state)
{
	(void)state;
	add_users();
	grow_to(300);
	checkpoint();
	grow_to(RECORDS);
	restart(true);
	for (uint64_t i = 0; i < RECORDS; i++) {
		check_page(i, (uint32_t)(1 + i * 7 % 300));
		assert_true(!is_known_root(i) || extends(i, RECORDS));
	}
}

static void retain(unsigned op, uint64_t end)
{
	struct system_cmd c = { .type = SYSTEM_CMD_RETAIN, .retain = { .op = op, .end = end } };

	if (op == RETAIN_DEAD)
		c.retain = (struct cmd_retain){
			op, 0, end, .gen = 1, .bytes = (const uint8_t *)"\5", .bytes_len = 1
		};
	assert_int_equal(apply_one(encode_system(c)).status, ST_OK);
	store_root(fx->m.store, roots[n_records()]);
}

static void proofs_outlive_records_until_their_hashes_expire(void **state)
{
	(void)state;
	add_users();
	grow_to(100);
	retain(RETAIN_ROLL, 0);
	grow_to(200);
	retain(RETAIN_DEAD, 100);
	assert_int_equal(record_at(200).kind, RECORD_REDACT);
	retain(RETAIN_TRIM, 100);
	assert_int_equal(READ(&fx->m, audit_read_records, .from = 99).status, ST_TRUNCATED);
	assert_true(extends(3, 202));
	store_prune_leaves(fx->m.store, fx->time_ms - 1000);
	assert_true(extends(3, 202));
	store_prune_leaves(fx->m.store, fx->time_ms + 1);
	assert_false(extends(3, 202));
	assert_true(extends(100, 202));
	check_page(100, 1);
}

static void a_cosignature_is_not_dated_after_a_record_that_it_lacks(void **state)
{
	uint64_t now_ms = fx->time_ms + 5000, time_ms = now_ms;

	(void)state;
	add_users();
	grow_to(100);
	assert_true(audit_limit_time(&fx->m, 100, &time_ms));
	assert_int_equal(time_ms, now_ms);
	assert_true(audit_limit_time(&fx->m, 40, &time_ms));
	assert_int_equal(time_ms, record_at(40).time_ms);
	retain(RETAIN_ROLL, 0);
	retain(RETAIN_TRIM, 100);
	assert_false(audit_limit_time(&fx->m, 40, &time_ms));
}

static void a_cut_has_fixed_bytes_that_cannot_be_changed(void **state)
{
	static const char golden[] =
		"0 AwAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"
		"70 BAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"
		"\n"
		"quipu/01000000000000000000000000000000/cut/2\n"
		"2\n"
		"5wrxuNC8/ZpzUdbx+5UETpjUiCt3fLtezt5hHX6ghxM=\n"
		"time 1800000000\n"
		"\n"
		"— quipu/01000000000000000000000000000000/cut/2 ezfHveAW1FeeKom6OpytD5N"
		"x7+Le/vSAHru2gmhGDLPg3UejIC5Kid/vzZUT2mKiMYhGmCzEWtars4wTXQ9PzsnngwU=\n";
	struct audit_cut cut = {
		{ 1 }, 2, 1800000000, 2, (struct audit_cut_shard[]){ { 0, { 3 } }, { 70, { 4 } } }
	};
	struct audit_cut parsed;
	struct buf text = BUF_INIT;
	struct sign_key key;

	(void)state;
	sign_key_from_seed(&key, (uint8_t[SIGN_SEED_LEN]){ 5 });
	audit_cut_put(&text, &cut, &key);
	assert_int_equal(text.len, strlen(golden));
	assert_memory_equal(text.data, golden, text.len);
	for (size_t i = 0; i < text.len; i++) {
		assert_int_not_equal(audit_cut_parse(&parsed, text.data, i, key.public, NULL), 0);
		text.data[i] ^= 0x40;
		assert_int_not_equal(
			audit_cut_parse(&parsed, text.data, text.len, key.public, NULL), 0);
		text.data[i] ^= 0x40;
	}
	assert_int_equal(audit_cut_parse(&parsed, text.data, text.len, key.public, NULL), 0);
	assert_false(audit_cut_precedes(&parsed, &cut));
	parsed.shards[1].size--;
	assert_true(audit_cut_precedes(&parsed, &cut));
	parsed.n_shards--;
	assert_true(audit_cut_precedes(&parsed, &cut));
	parsed.epoch++;
	assert_false(audit_cut_precedes(&parsed, &cut));
	audit_cut_release(&parsed);
	buf_release(&text);
}

static void a_time_is_mapped_to_its_first_record(void **state)
{
	(void)state;
	add_users();
	grow_to(200);
	for (uint64_t i = 0; i < 200; i++) {
		uint64_t time_ms = record_at(i).time_ms;
		struct audit_find_time_response r = READ(&fx->m, audit_find_time, time_ms);

		assert_int_equal(r.time_ms, time_ms);
		assert_true(!r.offset || record_at(r.offset - 1).time_ms < time_ms);
	}
	assert_int_equal(READ(&fx->m, audit_find_time, UINT64_MAX).offset, 200);
}

static void closing_raises_the_clock_inside_a_batch(void **state)
{
	struct cmd first = send_seq(1), close = OP_CMD(audit_raise_clock, 5000),
		   second = send_seq(2);

	(void)state;
	add_users();
	batch_add(&first);
	batch_add(&close);
	batch_add(&second);
	apply_batch();
	assert_int_equal(RESPONSE_OF(audit_raise_clock, results[1]).end, 1);
	assert_int_equal(record_at(1).lamport, 5001);
}

/* ---- Verification ------------------------------------------------------------------------ */

static struct buf chain[4]; /* signer sets, indexed by version */

static struct sign_key node_secret(unsigned node)
{
	struct sign_key key;

	sign_key_from_seed(&key, (uint8_t[SIGN_SEED_LEN]){ (uint8_t)node });
	return key;
}

/* Completes a text with a cosignature for each digit in `nodes`. */
static void cosign(struct buf *note, const char *nodes)
{
	struct buf lines = BUF_INIT;

	for (; *nodes; nodes++) {
		struct sign_key secret = node_secret(*nodes - '0');
		struct note_key key = msglog_node_key((uint8_t[16]){ 0 }, *nodes - '0',
						      secret.public);

		note_sign(&lines, cursor_of(note->data, note->len), &key, &secret, 100 + *nodes);
	}
	buf_u8(note, '\n');
	buf_put(note, lines.data, lines.len);
	buf_release(&lines);
}

static struct msglog_signers make_set(const struct msglog_signers *previous, const char *members,
				      const char *endorsers)
{
	struct msglog_signers set = { .id = { .shard = previous->id.shard, .shards = 1 },
				      .version = previous->version + 1 };

	memcpy(set.previous, previous->hash, SHA256_LEN);
	for (; members[set.n]; set.n++) {
		set.signer[set.n].node = (uint8_t)(members[set.n] - '0');
		memcpy(set.signer[set.n].key, node_secret(members[set.n] - '0').public, 32);
	}
	buf_clear(&chain[set.version]);
	msglog_signers_put(&chain[set.version], &set);
	cosign(&chain[set.version], endorsers);
	return set;
}

static int fetch(void *arg, uint64_t version, struct buf *out, struct err *e)
{
	(void)arg;
	(void)e;
	buf_put(out, chain[version].data, chain[version].len);
	return 0;
}

static int walk(const struct msglog_signers *from, uint64_t version, unsigned quorum)
{
	struct msglog_trust trust = { .shards = 1, .quorum = quorum };
	struct msglog_pin pin = { .version = from->version };
	struct msglog_signers set;

	memcpy(pin.hash, from->hash, SHA256_LEN);
	return msglog_signers_verify(&set, &trust, 0, &pin, version, fetch, NULL, NULL);
}

static void a_minority_cannot_change_the_signers(void **state)
{
	struct msglog_signers first = make_set(&(struct msglog_signers){ 0 }, "123", "");
	struct msglog_signers second = make_set(&first, "1234", "12");
	struct msglog_signers third = make_set(&second, "124", "14");

	(void)state;
	assert_int_equal(walk(&first, 3, 2), 0);
	assert_int_equal(walk(&third, 1, 2), 0);
	assert_int_equal(walk(&first, 3, 3), ERR_SIGNATURE);
	make_set(&first, "123", "12");
	assert_int_equal(walk(&first, 2, 3), ERR_SIGNATURE);
	make_set(&first, "145", "1145");
	assert_int_equal(walk(&first, 2, 1), ERR_SIGNATURE);
	assert_int_equal(walk(&third, 1, 2), ERR_SIGNATURE);
	for (unsigned i = 0; i < 4; i++)
		buf_release(&chain[i]);
}

/* Makes a successor that pins the last n_pins of `added` shards. A pin's version is its shard. */
static struct msglog_signers pin_shards(const struct msglog_signers *previous, uint32_t added,
					uint32_t n_pins, const char *endorsers)
{
	struct msglog_signers set = make_set(previous, "123", "");

	for (set.added = added - n_pins; set.added < added; set.n_pins++)
		set.pins[set.n_pins].version = ++set.added;
	buf_clear(&chain[set.version]);
	msglog_signers_put(&chain[set.version], &set);
	cosign(&chain[set.version], endorsers);
	return set;
}

static void added_shards_are_trusted_only_through_endorsed_pins(void **state)
{
	struct msglog_signers first = make_set(&(struct msglog_signers){ 0 }, "123", "");
	struct msglog_signers second = pin_shards(&first, 3, 3, "12");
	struct msglog_signers third = pin_shards(&second, 4, 1, "23");
	struct msglog_trust trust = { .shards = 2, .pins = xcalloc(2, sizeof *trust.pins) };

	(void)state;
	assert_int_equal(walk(&first, 3, 2), 0);
	assert_int_equal(walk(&first, 2, 3), ERR_SIGNATURE);
	assert_int_equal(msglog_trust_extend(&trust, &third, fetch, NULL, NULL), 0);
	assert_int_equal(trust.shards, 5);
	for (uint32_t shard = 0; shard < 5; shard++)
		assert_int_equal(trust.pins[shard].version, shard < 2 ? 0 : shard);
	pin_shards(&second, 4, 1, "2"); /* one node invents a shard */
	assert_int_equal(walk(&first, 3, 1), ERR_SIGNATURE);
	pin_shards(&second, 2, 0, "123"); /* all nodes hide one */
	assert_int_equal(walk(&first, 3, 1), ERR_SIGNATURE);
	pin_shards(&second, 3, 1, "123"); /* all nodes replace a pin */
	assert_int_equal(walk(&first, 3, 1), ERR_SIGNATURE);
	pin_shards(&first, 3, 2, "123"); /* the source substitutes an earlier set */
	trust.shards = 2;
	assert_int_equal(msglog_trust_extend(&trust, &third, fetch, NULL, NULL), ERR_SIGNATURE);
	assert_int_equal(trust.shards, 2);
	msglog_trust_release(&trust);
	for (unsigned i = 0; i < 4; i++)
		buf_release(&chain[i]);
}

static int verify(const struct msglog_signers *set, uint32_t epoch, const char *nodes,
		  struct msglog_trust trust)
{
	struct msglog_id id = { .shards = 1, .epoch = epoch };
	struct msglog_checkpoint c;
	char origin[NOTE_NAME_MAX];
	struct buf note = BUF_INIT;
	int rv;

	msglog_origin(origin, &id);
	note_put_text(&note, origin, 7, (tlog_hash){ 1 });
	cosign(&note, nodes);
	rv = msglog_checkpoint_verify(&c, note.data, note.len, &trust, set, NULL);
	buf_release(&note);
	return rv;
}

static void a_checkpoint_needs_a_majority_of_distinct_signers(void **state)
{
	struct msglog_signers set = make_set(&(struct msglog_signers){ 0 }, "123", "");
	struct msglog_trust trust = { .shards = 1, .quorum = 1 };

	(void)state;
	assert_int_equal(verify(&set, 0, "31", trust), 0);
	assert_int_equal(verify(&set, 0, "1145", trust), ERR_SIGNATURE);
	assert_int_equal(verify(&set, 1, "123", trust), ERR_SIGNATURE);
	assert_int_equal(verify(&set, 0, "12", (struct msglog_trust){ .quorum = 3 }),
			 ERR_SIGNATURE);
	assert_int_equal(verify(&set, 0, "123", (struct msglog_trust){ .has_log_key = true }),
			 ERR_SIGNATURE);
	buf_release(&chain[1]);
}

static void store_set(const struct msglog_signers *set)
{
	struct buf checkpoint = BUF_INIT;
	char origin[NOTE_NAME_MAX];

	msglog_origin(origin, &set->id);
	note_put_text(&checkpoint, origin, n_records(), roots[0]);
	cosign(&checkpoint, "12");
	assert_int_equal(RUN(audit_store_checkpoint, buf_bytes(&checkpoint), set->version - 1,
			     buf_bytes(&chain[set->version]), 0)
				 .status,
			 ST_OK);
	buf_release(&checkpoint);
	buf_release(&chain[set->version]);
}

enum { JOIN, START };

static int attest(const struct msglog_signers *set, unsigned node, uint64_t size, uint64_t round,
		  bool starts_round)
{
	struct sign_key key = node_secret(node);
	struct buf note = BUF_INIT;
	int status;

	msglog_attestation_put(&note, set, size, round, node, &key, 100);
	status = RUN(audit_attest, buf_bytes(&note), starts_round).status;
	buf_release(&note);
	return status;
}

static void an_erasure_needs_all_attestations_of_one_round(void **state)
{
	struct msglog_signers first = make_set(&(struct msglog_signers){ .id.shard = fx->m.shard },
					       "12", "");
	struct msglog_signers second = make_set(&first, "13", "12");

	(void)state;
	add_users();
	grow_to(10);
	store_set(&first);
	assert_int_equal(attest(&first, 1, 5, 2, JOIN), ST_CHANGED);
	assert_int_equal(attest(&first, 1, 5, 2, START), ST_OK);
	assert_int_equal(attest(&first, 2, 5, 2, START), ST_CHANGED);
	assert_int_equal(attest(&first, 2, 5, 3, START), ST_OK);
	assert_int_equal(attest(&first, 1, 5, 2, JOIN), ST_CHANGED);
	assert_int_equal(audit_erased_end(&fx->m), 0);
	assert_int_equal(attest(&first, 1, 5, 3, JOIN), ST_OK);
	assert_int_equal(attest(&first, 1, 5, 3, JOIN), ST_EXISTS);
	assert_int_equal(audit_erased_end(&fx->m), 5);

	assert_int_equal(attest(&first, 1, 9, 3, JOIN), ST_OK);
	store_set(&second);
	assert_int_equal(attest(&first, 2, 9, 4, JOIN), ST_CHANGED);
	assert_int_equal(attest(&second, 3, 9, 4, JOIN), ST_OK);
	assert_int_equal(audit_erased_end(&fx->m), 5);
	assert_int_equal(attest(&second, 1, 9, 4, JOIN), ST_OK);
	assert_int_equal(audit_erased_end(&fx->m), 9);
}

int main(void)
{
#define SHARD_TEST(f) cmocka_unit_test_setup_teardown(f, setup_users, teardown_users)
	const struct CMUnitTest tests[] = {
		SHARD_TEST(every_page_and_prefix_is_proven_after_a_restart),
		SHARD_TEST(proofs_outlive_records_until_their_hashes_expire),
		SHARD_TEST(a_cosignature_is_not_dated_after_a_record_that_it_lacks),
		cmocka_unit_test(a_cut_has_fixed_bytes_that_cannot_be_changed),
		SHARD_TEST(a_time_is_mapped_to_its_first_record),
		SHARD_TEST(closing_raises_the_clock_inside_a_batch),
		cmocka_unit_test(a_minority_cannot_change_the_signers),
		SHARD_TEST(an_erasure_needs_all_attestations_of_one_round),
		cmocka_unit_test(added_shards_are_trusted_only_through_endorsed_pins),
		cmocka_unit_test(a_checkpoint_needs_a_majority_of_distinct_signers),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
