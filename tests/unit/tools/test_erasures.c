/* Tests which attestations the verifier counts, with logs that no honest replica would write.
 * tests/scenario/audit/test_holds_and_erasure.py covers the erasures of real clusters. */
#include "tools/quipu-audit/verify/erasures.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#define NODES 2

static struct sign_key keys[NODES + 1];
static struct reader reader;
static struct erasures *erasures;
static uint64_t next_offset;

static int serve_signers(struct source *, uint32_t, const struct audit_request *, struct buf *out,
			 struct err *)
{
	struct note_key name = msglog_node_key(reader.signers.id.cluster, 1, keys[1].public);
	struct buf text = BUF_INIT;

	msglog_signers_put(&text, &reader.signers);
	buf_put(out, text.data, text.len);
	buf_u8(out, '\n');
	note_sign(out, cursor_of(text.data, text.len), &name, &keys[1], 1);
	buf_release(&text);
	return 0;
}

static void append(uint8_t kind, struct bytes payload)
{
	struct record r = { kind, .offset = next_offset++, .key = 7, .payload = payload.data,
			    .payload_len = (uint32_t)payload.len };

	assert_int_equal(erasures_add(erasures, &reader, &r), FINDING_NONE);
}

/* Starts a log whose first record commits an erasure. */
static int setup(void **)
{
	static const struct source_ops ops = { .query = serve_signers };
	static struct source_bounds bounds = { .present = true };
	static struct source source = { &ops, .shards = 1, .bounds = &bounds };
	static const struct msglog_trust trust = { .shards = 1 };
	struct msglog_signers *set = &reader.signers;
	struct buf text = BUF_INIT;

	reader_init(&reader, &source, &trust, 0, NULL);
	*set = (struct msglog_signers){ .id.shards = 1, .version = 1, .n = NODES };
	for (uint8_t node = 1; node <= NODES; node++) {
		sign_key_from_seed(&keys[node], (uint8_t[SIGN_SEED_LEN]){ node });
		set->signer[node - 1].node = node;
		memcpy(set->signer[node - 1].key, keys[node].public, SIGN_PUBLIC_LEN);
	}
	msglog_signers_put(&text, set);
	buf_release(&text);
	reader.state.signers.version = 1;
	memcpy(reader.state.signers.hash, set->hash, SHA256_LEN);
	erasures = erasures_new(1000, true);
	next_offset = 0;
	append(RECORD_ERASE_COMMITTED, (struct bytes){ 0 });
	return 0;
}

static int teardown(void **)
{
	erasures_free(erasures);
	reader_release(&reader);
	return 0;
}

/* Returns true if the erasure is complete after this attestation. */
static bool attest(unsigned node, uint64_t round)
{
	struct buf note = BUF_INIT;
	struct erasure_status *list;
	bool complete;
	size_t n;

	msglog_attestation_put(&note, &reader.signers, 1, round, node, &keys[node], 100 + node);
	append(RECORD_ATTESTATION, buf_bytes(&note));
	buf_release(&note);
	list = erasures_list(erasures, &n);
	assert_int_equal(n, 1);
	complete = list->state == ERASURE_COMPLETE;
	free(list);
	return complete;
}

static void only_the_attestations_of_the_latest_round_count(void **)
{
	assert_false(attest(1, 2));
	assert_false(attest(2, 3));
	assert_false(attest(1, 2));
	assert_true(attest(1, 3));
}

/* The records have the time 0, which the leader has chosen. */
static void an_erasure_is_dated_by_the_signatures(void **)
{
	struct erasure_status *list;
	size_t n;

	attest(1, 1);
	assert_true(attest(2, 1));
	list = erasures_list(erasures, &n);
	assert_int_equal(list->parts->attested_s, 102);
	free(list);
}

static void an_attestation_has_the_documented_text(void **)
{
	static const char expected[] = "quipu/00000000000000000000000000000000/erased/3/1-of-2\n"
				       "40\nAQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n5\n6\n\n";
	struct msglog_signers set = { { .epoch = 3, .shard = 1, .shards = 2 }, 5, .hash = { 1 } };
	struct msglog_attestation a;
	struct buf note = BUF_INIT;

	msglog_attestation_put(&note, &set, 40, 6, 1, &keys[1], 100);
	assert_memory_equal(note.data, expected, strlen(expected));
	assert_int_equal(msglog_attestation_parse(&a, note.data, note.len, NULL), 0);
	assert_int_equal(a.signers_version, 5);
	assert_int_equal(a.round, 6);
	buf_release(&note);
}

int main(void)
{
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(only_the_attestations_of_the_latest_round_count),
		TEST(an_erasure_is_dated_by_the_signatures),
		TEST(an_attestation_has_the_documented_text),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
