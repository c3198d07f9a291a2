/* Tests retention in the state machine: which records may be deleted, audit holds, account erasure,
 * and how retries and queries behave after a trim. The fixture (fsm_fixture.h) is one shard without
 * Raft. */
#include "consensus/fsm/erasure.h"
#include "consensus/fsm/permanent.h"
#include "consensus/fsm/policy.h"
#include "log/segment/frame.h"
#include "services/account/account_fsm.h"
#include "services/audit/audit.h"
#include "services/chat/dedupe.h"
#include "services/chat/mailbox.h"
#include "services/chat/retention.h"
#include "tests/lib/fsm_fixture.h"

#include <stdio.h>

static struct cmd retain(unsigned op, uint64_t base, uint64_t end)
{
	return SYSTEM_CMD(RETAIN, .retain = { op, base, end, fsm_retention_epoch(&fx->m) });
}

/* Returns the command that places or releases a hold. */
static struct cmd hold_cmd(uint64_t account, const char *name, bool held)
{
	struct buf hold = BUF_INIT;
	struct hold h = { account, .released = !held };
	struct cmd c;

	snprintf(h.name, sizeof h.name, "%s", name);
	hold_put(&hold, &h);
	c = OP_CMD(account_hold, buf_bytes(&hold));
	buf_release(&hold);
	return c;
}

static struct cmd erase(uint64_t account)
{
	return OP_CMD(account_erase, .account = account);
}

static struct record_summary summary_at(uint64_t offset)
{
	struct record r = record_at(offset);
	struct record_summary f = { .offset = offset,
				    .key = r.key,
				    .n = r.n,
				    .time_ms = r.time_ms,
				    .sender = r.sender,
				    .seq = r.seq,
				    .lamport = r.lamport,
				    .stamp = r.lamport,
				    .device = r.device,
				    .ttl = r.ttl,
				    .content_bytes = 16 + r.payload_len };

	memcpy(f.mid, r.mid, 16);
	return f;
}

static enum retain_verdict classify(uint64_t offset, uint64_t now_ms)
{
	struct record_summary f = summary_at(offset);

	return chat_classify_record(&fx->m, &f, now_ms, fsm_ttl_ms(&fx->m));
}

static int apply_status(struct cmd c)
{
	return apply_one(c).status;
}

static void test_records_expire_by_ttl_or_ack(void **state)
{
	struct cmd ttl = SYSTEM_CMD(RETAIN, .retain = { RETAIN_TTL, .ttl_ms = 5000 });
	uint64_t offset, sent_ms;

	(void)state;
	add_users();
	offset = apply_one(send_seq(1)).send.offset;
	sent_ms = record_at(offset).time_ms;
	assert_int_equal(classify(offset, sent_ms), VERDICT_LIVE);
	assert_int_equal(classify(offset, sent_ms + 59999), VERDICT_LIVE);
	assert_int_equal(classify(offset, sent_ms + 60000),
			 VERDICT_DEAD); /* the record's TTL is 60 s */
	assert_int_equal(apply_status(ttl), ST_OK);
	assert_int_equal(classify(offset, sent_ms + 4999), VERDICT_LIVE);
	assert_int_equal(classify(offset, sent_ms + 5000), VERDICT_DEAD);
	/* A record becomes deletable once every device has acknowledged it. */
	assert_int_equal(apply_status(OP_CMD(device_add, BOB)), ST_OK);
	offset = apply_one(send_seq(2)).send.offset;
	assert_int_equal(apply_status(cursor_to(BOB, 1, 2)), ST_OK);
	assert_int_equal(classify(offset, sent_ms), VERDICT_LIVE);
	assert_int_equal(apply_status(cursor_to(BOB, 2, 2)), ST_OK);
	assert_int_equal(classify(offset, sent_ms), VERDICT_DEAD);
}

static void test_trim_with_stale_retention_epoch_is_rejected(void **state)
{
	struct cmd trim;
	uint64_t n;

	(void)state;
	add_users();
	apply_one(send_seq(1));
	trim = retain(RETAIN_TRIM, 0, n_records());
	assert_int_equal(apply_status(hold_cmd(BOB, "case", true)), ST_OK);
	n = n_records();
	assert_int_equal(apply_status(trim), ST_SETTLED);
	assert_int_equal(store_trim_offset(fx->m.store), 0);
	assert_int_equal(n_records(), n);
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n + 1)), ST_BAD_REQUEST);
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n)), ST_OK);
	assert_int_equal(store_trim_offset(fx->m.store), n);
	/* The trim appends a record of its own. */
	assert_int_equal(n_records(), n + 1);
	assert_int_equal(record_at(n).kind, RECORD_TRIM);
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n)), ST_BAD_REQUEST);
}

/* A retry must get the original ack even after its record has been trimmed. */
static void test_retry_after_trim_gets_the_original_ack(void **state)
{
	struct dedupe_result rc = { .from = ALICE, .device = 1 };
	struct result first[3], retry;
	struct cmd keep, other;
	struct buf b = BUF_INIT;
	uint64_t n, i;

	(void)state;
	add_users();
	for (i = 0; i < 3; i++)
		first[i] = apply_one(send_seq(i + 1));
	n = n_records();
	for (i = 0; i < 2; i++) {
		struct record_summary f = summary_at(first[i].send.offset);

		assert_true(dedupe_contains(&fx->m, ALICE, 1, f.seq << 1, f.offset));
		rc.id = f.seq << 1;
		rc.offset = f.offset;
		rc.lamport = f.lamport;
		rc.stamp = f.stamp;
		rc.time_ms = f.time_ms;
		rc.n = f.n;
		memcpy(rc.mid, f.mid, 16);
		buf_u8(&b, SUMMARY_ACK);
		dedupe_result_put(&b, &rc);
	}
	/* A result that matches no entry of the deduplication window is ignored. */
	rc.offset++;
	buf_u8(&b, SUMMARY_ACK);
	dedupe_result_put(&b, &rc);
	keep = SYSTEM_CMD(RETAIN, .retain = { RETAIN_SUMMARIES, .end = n, .bytes = b.data,
					      .bytes_len = (uint32_t)b.len });
	assert_int_equal(
		apply_status(SYSTEM_CMD(RETAIN, .retain = { RETAIN_SUMMARIES, .epoch = 99 })),
		FSM_OBSOLETE);
	assert_int_equal(apply_status(keep), ST_OK);
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n)), ST_OK);
	checkpoint();
	restart(true);
	for (i = 0; i < 2; i++) {
		retry = apply_one(send_seq(i + 1));
		assert_same_ack(&retry, &first[i]);
	}
	other = send_seq(1);
	other.send.mid[0] ^= 1;
	assert_int_equal(apply_status(other), ST_SEQ_CONFLICT);
	/* Without a saved result, the shard can only report that the send is settled. */
	assert_int_equal(apply_status(send_seq(3)), ST_SETTLED);
	/* A saved result is dropped when its send leaves the deduplication window. */
	for (i = 4; i < 4 + DEDUPE_SET_MAX; i++)
		assert_int_equal(apply_status(send_after(i, 0)), ST_OK);
	assert_int_equal(apply_status(send_seq(1)), ST_SETTLED);
	buf_release(&b);
}

/* After a restore, a device can take the number of another one. */
static void test_devices_with_one_number_are_deduplicated_separately(void **state)
{
	struct cmd later = send_seq(1);
	struct result first, retry;
	uint64_t offset;

	(void)state;
	add_users();
	for (unsigned i = 0; i <= DEDUPE_SET_MAX; i++)
		assert_int_equal(apply_status(send_after(1000 + i, 0)), ST_OK);
	assert_int_equal(apply_status(later), ST_SETTLED);
	later.send.device_epoch = 20;
	offset = n_records();
	first = apply_one(later);
	assert_int_equal(first.status, ST_OK);
	/* A delayed send of the former holder changes nothing for the later one. */
	assert_int_equal(apply_status(send_after(2000, 0)), ST_OK);
	retry = apply_one(later);
	assert_same_ack(&retry, &first);
	assert_true(dedupe_contains(&fx->m, ALICE, 1, 1 << 1, offset));
}

static void test_erased_account_rejects_new_commands(void **state)
{
	struct result r;
	uint64_t offset;

	(void)state;
	add_users();
	offset = apply_one(send_seq(1)).send.offset;
	assert_int_equal(apply_status(erase(BOB)), ST_OK);
	assert_int_equal(classify(offset, 0), VERDICT_ERASED);
	assert_int_equal(record_at(n_records() - 1).kind, RECORD_ERASE);
	assert_int_equal(apply_status(erase(BOB)), ST_EXISTS);
	assert_int_equal(apply_status(send_seq(2)), ST_UNKNOWN_RECIPIENT);
	assert_int_equal(apply_status(send_after(3, 2)), ST_UNKNOWN_RECIPIENT); /* not ST_GAP */
	/* A retry of a send from before the erasure is still acknowledged. */
	r = apply_one(send_seq(1));
	assert_int_equal(r.status, ST_OK);
	assert_true(r.send.dup);
	assert_int_equal(apply_status(OP_CMD(device_add, BOB)), ST_NOT_FOUND);
	assert_int_equal(apply_status(OP_CMD(account_add, BOB)), ST_EXISTS);
	assert_int_equal(query_account(BOB, 0).status, ST_NOT_FOUND);
	assert_int_equal(query_account(BOB, 1).status, ST_DEVICE_REMOVED);
}

static void test_account_is_held_until_its_last_hold_is_released(void **state)
{
	(void)state;
	assert_int_equal(apply_status(hold_cmd(BOB, "a", false)), ST_NOT_FOUND);
	assert_int_equal(apply_status(hold_cmd(BOB, "a", true)), ST_OK);
	assert_int_equal(apply_status(hold_cmd(BOB, "a", true)), ST_OK);
	assert_int_equal(n_records(), 1); /* the retry has appended none */
	assert_int_equal(apply_status(hold_cmd(BOB, "b", true)), ST_OK);
	assert_int_equal(apply_status(hold_cmd(BOB, "a", false)), ST_OK);
	assert_true(policy_holds(&fx->m, BOB) && !policy_holds(&fx->m, ALICE));
	assert_int_equal(apply_status(hold_cmd(BOB, "b", false)), ST_OK);
	assert_int_equal(policy_held_keys(&fx->m).len, 0);
	assert_int_equal(RUN(account_list_holds, 0).holds.len, 0);
}

static void test_holds_are_limited(void **state)
{
	char name[16];

	(void)state;
	for (unsigned i = 0; i <= ACCOUNT_HOLDS_MAX; i++) {
		snprintf(name, sizeof name, "%u", i);
		assert_int_equal(apply_status(hold_cmd(BOB, name, true)),
				 i < ACCOUNT_HOLDS_MAX ? ST_OK : ST_TOO_LARGE);
	}
	for (uint64_t i = 1; i <= HELD_KEYS_MAX; i++)
		assert_int_equal(policy_set_held(&fx->m, i * 0x9e3779b97f4a7c15 >> 2, true),
				 i < HELD_KEYS_MAX);
	assert_int_equal(apply_status(hold_cmd(ALICE, "a", true)), ST_TOO_LARGE);
	for (uint64_t i = 1; i <= HELD_KEYS_MAX; i++)
		assert_int_equal(policy_holds(&fx->m, i * 0x9e3779b97f4a7c15 >> 2),
				 i < HELD_KEYS_MAX);
	assert_int_equal(apply_status(hold_cmd(BOB, "0", false)), ST_OK);
}

static bool is_due(struct erasure *erasure)
{
	unsigned n;

	assert_int_equal(erasure_list_due(&fx->m, 0, erasure, 1, &n, NULL), 0);
	return n;
}

static struct cmd outcome(const struct erasure *erasure, uint64_t held_key)
{
	return SYSTEM_CMD(RETAIN, .retain = { RETAIN_ERASURE, .key = erasure->key,
					      .held_key = held_key, .end = erasure->offset });
}

static void test_deferred_erasure_is_due_again_when_the_hold_ends(void **state)
{
	struct erasure erasure, unused;

	(void)state;
	add_users();
	assert_int_equal(apply_status(hold_cmd(ALICE, "case", true)), ST_OK);
	assert_int_equal(apply_status(erase(BOB)), ST_OK);
	checkpoint();
	restart(true);
	assert_true(is_due(&erasure));
	assert_int_equal(apply_status(outcome(&erasure, ALICE)), ST_OK);
	assert_int_equal(apply_status(outcome(&erasure, ALICE)), FSM_OBSOLETE);
	assert_int_equal(record_at(n_records() - 1).kind, RECORD_ERASE_DEFERRED);
	assert_false(is_due(&unused));
	assert_int_equal(erasure_committed_end(&fx->m), 0);
	assert_int_equal(apply_status(hold_cmd(ALICE, "case", false)), ST_OK);
	assert_true(is_due(&erasure));
	assert_int_equal(apply_status(outcome(&erasure, 0)), ST_OK);
	assert_int_equal(apply_status(outcome(&erasure, 0)), FSM_OBSOLETE);
	assert_int_equal(erasure_committed_end(&fx->m), n_records());
	assert_false(is_due(&unused));
}

static void test_deletion_is_not_done_until_the_file_is_gone(void **state)
{
	uint64_t n;

	(void)state;
	add_users();
	apply_one(send_seq(1));
	n = n_records();
	assert_int_equal(apply_status(retain(RETAIN_ROLL, 0, 0)), ST_OK);
	checkpoint();
	assert_true(store_deletions_done(fx->m.store, n));
	store_request_compaction(fx->m.store, 0, n, 1);
	assert_false(store_deletions_done(fx->m.store, n));
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n)), ST_OK);
	store_hold(fx->m.store, true);
	checkpoint();
	assert_false(store_deletions_done(fx->m.store, n));
	store_hold(fx->m.store, false);
	checkpoint();
	assert_true(store_deletions_done(fx->m.store, n));
}

static void test_permanent_record_can_be_proven_after_its_trim(void **state)
{
	struct tree_reader tree = store_tree_reader(fx->m.store);
	struct audit_read_permanent_response res;
	tlog_hash root, leaf;
	struct audit_page page;
	struct record record;
	struct cursor pages;
	const uint8_t *bytes;
	size_t len;

	(void)state;
	add_users();
	for (uint64_t i = 1; i <= 100; i++) {
		apply_one(send_seq(i));
		if (i == 40)
			assert_int_equal(apply_status(hold_cmd(BOB, "case", true)), ST_OK);
	}
	assert_int_equal(apply_status(retain(RETAIN_ROLL, 0, 0)), ST_OK);
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n_records())), ST_OK);
	assert_int_equal(record_at(n_records() - 1).seq, 1);
	store_prune_leaves(fx->m.store, UINT64_MAX);
	tree_read(&tree, 0, 0, leaf);
	assert_true(tree.missing);

	res = RUN(audit_read_permanent, .size = n_records());
	pages = cursor_of(res.pages.data, res.pages.len);
	bytes = cursor_lv(&pages, SIZE_MAX, &len);
	assert_true(cursor_done(&pages));
	assert_int_equal(audit_page_get(&page, bytes, len, NULL), 0);
	assert_int_equal(audit_page_next(&page, &record), 1);
	assert_true(record.kind == RECORD_HOLD && record.key == BOB && record.seq == 1);
	record_leaf_hash(&record, leaf);
	store_root(fx->m.store, root);
	assert_true(tlog_verify_range(&leaf, record.offset, 1, n_records(), root, page.proof,
				      page.n_proof));
}

static void test_roll_seals_the_active_segment(void **state)
{
	struct store_segment g;

	(void)state;
	add_users();
	apply_one(send_seq(1));
	assert_int_equal(apply_status(retain(RETAIN_ROLL, 0, 0)), ST_OK);
	store_segment_info(fx->m.store, 0, &g);
	assert_true(g.sealed);
	assert_int_equal(apply_status(retain(RETAIN_ROLL, 0, 0)), ST_OK);
	apply_one(send_seq(2));
	assert_int_equal(store_segments(fx->m.store), 2);
}

static void test_page_reports_oldest_record_after_trim(void **state)
{
	struct inbox_read_request q = { .account = BOB, .from = 1, .limit = 10 };
	struct inbox_read_response r;
	uint64_t i, n;

	(void)state;
	add_users();
	for (i = 1; i <= 3; i++)
		apply_one(send_seq(i));
	assert_int_equal(apply_status(retain(RETAIN_ROLL, 0, 0)), ST_OK);
	n = n_records();
	for (i = 4; i <= 6; i++)
		apply_one(send_seq(i));
	assert_int_equal(apply_status(retain(RETAIN_TRIM, 0, n)), ST_OK);
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.inbox_oldest, 4);
	assert_int_equal(r.n_records, 3);
	assert_int_equal(r.next, 7);
	assert_true(r.complete);
	q.back = true;
	q.from = 0;
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.inbox_oldest, 4);
	assert_int_equal(r.n_records, 3);
	assert_true(r.complete);
	/* After a trim of all records, the page is empty and reports the next inbox number. */
	assert_int_equal(apply_status(retain(RETAIN_ROLL, 0, 0)), ST_OK);
	assert_int_equal(apply_status(retain(RETAIN_TRIM, n, n_records())), ST_OK);
	q.back = false;
	q.from = 2;
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.inbox_oldest, 7);
	assert_int_equal(r.n_records, 0);
	assert_int_equal(r.next, 7);
	assert_true(r.complete);
	assert_int_equal(query_account(BOB, 1).inbox_oldest, 7);
}

static void test_expired_records_leave_the_inbox_but_stay_in_the_log(void **state)
{
	struct inbox_read_request q = { .account = BOB, .from = 1, .limit = 10 };
	struct cmd minimum, stale;
	uint64_t i, n, trims;
	struct inbox_read_response r;
	struct err e;

	(void)state;
	add_users();
	for (i = 1; i <= 3; i++)
		apply_one(send_seq(i));
	n = n_records();
	apply_one(send_seq(4));
	stale = retain(RETAIN_TRIM, 0, n);
	minimum = SYSTEM_CMD(RETAIN,
			     .retain = { RETAIN_MINIMUM, .ttl_ms = RETAIN_KEEP_MAX_S * 1000ull });
	assert_int_equal(apply_status(minimum), ST_OK);
	assert_int_equal(apply_status(stale), ST_SETTLED);
	trims = fsm_trim_count(&fx->m);
	assert_int_equal(apply_status(retain(RETAIN_EXPIRE, 1, n)), ST_BAD_REQUEST);
	assert_int_equal(apply_status(retain(RETAIN_EXPIRE, 0, n + 2)), ST_BAD_REQUEST);
	assert_int_equal(apply_status(retain(RETAIN_EXPIRE, 0, n)), ST_OK);
	assert_int_equal(apply_status(retain(RETAIN_EXPIRE, 0, n)), ST_BAD_REQUEST);
	checkpoint();
	restart(true);
	assert_int_equal(fsm_minimum_retention_ms(&fx->m), RETAIN_KEEP_MAX_S * 1000ull);
	assert_int_equal(fsm_trim_count(&fx->m), trims + 1);
	for (i = 0; i < 2; i++) {
		q.back = i;
		q.from = !i;
		r = RUN_REQUEST(inbox_read, &q);
		assert_int_equal(r.inbox_oldest, 4);
		assert_int_equal(r.n_records, 1);
	}
	assert_int_equal(record_at(n - 1).n, 3);
	assert_true(apply_one(send_seq(3)).send.dup);
	/* They no longer count toward the mailbox limits. */
	assert_int_equal(account_skip_trimmed(&fx->m, BOB, &e), 0);
	assert_int_equal(account_get_row(&fx->m, BOB)->floor, 3);
}

/* Only shard 0 accepts changes of the policy. */
static int setup_first_shard(void **state)
{
	(void)state;
	fsm_fixture_new(0);
	return 0;
}

#undef T
#define T(name) cmocka_unit_test_setup_teardown(test_##name, setup_first_shard, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(records_expire_by_ttl_or_ack),
		T(trim_with_stale_retention_epoch_is_rejected),
		T(retry_after_trim_gets_the_original_ack),
		T(devices_with_one_number_are_deduplicated_separately),
		T(erased_account_rejects_new_commands),
		T(expired_records_leave_the_inbox_but_stay_in_the_log),
		T(account_is_held_until_its_last_hold_is_released),
		T(holds_are_limited),
		T(deferred_erasure_is_due_again_when_the_hold_ends),
		T(deletion_is_not_done_until_the_file_is_gone),
		T(permanent_record_can_be_proven_after_its_trim),
		T(roll_seals_the_active_segment),
		T(page_reports_oldest_record_after_trim),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
