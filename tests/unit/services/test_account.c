/* Tests accounts, devices and cursors in the state machine, the rejection of malformed batches, and
 * deterministic replay. The fixture (fsm_fixture.h) is one shard without Raft. Sends are tested in
 * test_send.c. */
#include "services/account/account_fsm.h"
#include "log/store/row_format.h"
#include "services/chat/retention.h"
#include "services/events.h"
#include "tests/lib/fsm_fixture.h"

/* ---- Accounts, devices and cursors ---------------------------------------------------------- */

static void test_account_is_created_only_once(void **state)
{
	(void)state;
	assert_int_equal(RUN(account_add, BOB).status, ST_OK);
	assert_int_equal(RUN(device_add, BOB).status, ST_OK);
	assert_int_equal(RUN(account_add, BOB).status, ST_EXISTS);
	assert_int_equal(query_account(BOB, 0).n_devices, 1); /* the account was not reset */
	assert_int_equal(query_account(UNKNOWN_ACCOUNT, 0).status, ST_NOT_FOUND);
	assert_int_equal(n_records(), 0);
}

static void test_a_missing_device_row_fails_the_store(void **state)
{
	uint8_t key[12];
	uint32_t removed;
	struct err e;

	for (removed = 1; removed <= 2; removed++) {
		apply_one(OP_CMD(account_add, BOB));
		apply_one(OP_CMD(device_add, BOB));
		apply_one(OP_CMD(device_add, BOB));
		row_del(fx->m.store, T_DEVICE, key, account_device_key(key, BOB, 1));
		account_remove_device(&fx->m, BOB, removed);
		assert_int_equal(store_check(fx->m.store, &e), ERR_CORRUPT);
		teardown(state);
		setup(state);
	}
}

static void test_records_of_a_missing_account_row_do_not_expire(void **state)
{
	const struct record_summary expired = { .key = BOB, .n = 1 };

	(void)state;
	add_users();
	assert_int_equal(chat_classify_record(&fx->m, &expired, 2000, 1000), VERDICT_DEAD);
	row_del(fx->m.store, T_ACCOUNT, &(uint64_t){ __builtin_bswap64(BOB) }, 8);
	assert_int_equal(chat_classify_record(&fx->m, &expired, 2000, 1000), VERDICT_LIVE);
	assert_int_equal(store_check(fx->m.store, NULL), ERR_CORRUPT);
}

static void reject_account_row(void *arg, unsigned table, const void *key, unsigned klen)
{
	(void)arg, (void)key, (void)klen;
	assert_int_not_equal(table, T_ACCOUNT);
}

static void test_send_modifies_no_account_row(void **state)
{
	const struct cmd first = send_seq(1);

	(void)state;
	add_users();
	store_observe_rows(fx->m.store, reject_account_row, NULL);
	batch_add(&first);
	assert_int_equal(apply_one(send_seq(2)).status, ST_OK);
	assert_int_equal(apply_one(send_seq(3)).status, ST_OK);
	for (uint64_t i = 0; i < 3; i++)
		assert_int_equal(record_at(i).n, i + 1);
	assert_int_equal(query_account(BOB, 0).inbox_end, 3);
}

static void test_missing_index_row_does_not_restart_the_inbox(void **state)
{
	(void)state;
	add_users();
	apply_one(send_seq(1));
	assert_int_equal(RUN(inbox_acknowledge, .account = BOB, .device = 1, .cursor = 1).status,
			 ST_OK);
	row_del_id(fx->m.store, T_STORE_INBOX_INDEX, BOB);
	account_inbox_append(&fx->m, BOB, 1);
	assert_int_equal(store_check(fx->m.store, NULL), ERR_CORRUPT);
}

static void test_device_numbers_are_never_reused(void **state)
{
	unsigned i;

	(void)state;
	assert_int_equal(RUN(device_add, BOB).status, ST_NOT_FOUND);
	assert_int_equal(RUN(account_add, BOB).status, ST_OK);
	for (i = 1; i <= DEVICES_MAX; i++) {
		struct device_add_response r = RUN(device_add, BOB);

		assert_int_equal(r.status, ST_OK);
		assert_int_equal(r.device, i);
		assert_int_equal(r.epoch, 1);
	}
	assert_int_equal(RUN(device_add, BOB).status, ST_TOO_MANY_DEVICES);
	assert_int_equal(RUN(device_remove, BOB, .device = 2).status, ST_OK);
	assert_int_equal(RUN(device_add, BOB).device, DEVICES_MAX + 1);
	assert_int_equal(query_account(BOB, 0).n_devices, DEVICES_MAX);
}

static void assert_devices(const struct account_get_response *r, const uint32_t want[DEVICES_MAX])
{
	assert_memory_equal(r->devices, want, sizeof r->devices);
}

static void test_low_and_high_device_numbers_are_listed(void **state)
{
	static const uint32_t low[DEVICES_MAX] = { 1, 2, 3, 31, 32, 33 },
			      high[DEVICES_MAX] = { 1, 2, 33, 70, 71 };
	struct account_get_response r;
	uint32_t d = 0;

	(void)state;
	assert_int_equal(RUN(account_add, BOB).status, ST_OK);
	while (d < 71) {
		d++;
		assert_int_equal(RUN(device_add, BOB).device, d);
		if (d == 33) {
			r = query_account(BOB, 0);
			assert_devices(&r, low);
		}
		/* Keep devices 1-3 and 31-33 at first, then replace some with higher numbers. */
		if ((d > 3 && d < 31) || (d > 33 && d < 70))
			assert_int_equal(RUN(device_remove, BOB, .device = d).status, ST_OK);
		if (d == 33)
			assert_int_equal(RUN(device_remove, BOB, .device = 3).status, ST_OK);
		if (d == 69) {
			assert_int_equal(RUN(device_remove, BOB, .device = 31).status, ST_OK);
			assert_int_equal(RUN(device_remove, BOB, .device = 32).status, ST_OK);
		}
	}
	r = query_account(BOB, 0);
	assert_int_equal(r.n_devices, 5);
	assert_devices(&r, high);
}

static void test_device_removal_increments_device_epoch(void **state)
{
	struct account_get_response r;

	(void)state;
	add_users();
	assert_int_equal(query_account(BOB, 1).epoch, 1);
	assert_int_equal(query_account(BOB, 1).status, ST_OK);
	assert_int_equal(RUN(device_remove, BOB, .device = 9).status, ST_NOT_FOUND);
	assert_int_equal(RUN(device_remove, BOB, .device = 0).status, ST_NOT_FOUND);
	assert_int_equal(RUN(device_remove, UNKNOWN_ACCOUNT, .device = 1).status, ST_NOT_FOUND);
	assert_false(fx->m.events & EVENT_DEVICE_REMOVED);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_OK);
	assert_true(fx->m.events & EVENT_DEVICE_REMOVED);
	r = query_account(BOB, 1);
	assert_int_equal(r.status, ST_DEVICE_REMOVED);
	assert_int_equal(r.epoch, 2);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_NOT_FOUND);
	assert_int_equal(query_account(BOB, 1).epoch, 2);
	assert_int_equal(query_account(BOB, 7).status, ST_NOT_FOUND);
}

static void test_cursor_only_advances_within_the_inbox(void **state)
{
	(void)state;
	add_users();
	assert_int_equal(apply_one(send_seq(1)).send.n, 1);
	assert_int_equal(apply_one(send_seq(2)).send.n, 2);
	/* A new device starts at the end of the inbox; another device sends it the history. */
	assert_int_equal(RUN(device_add, BOB).device, 2);
	assert_int_equal(query_account(BOB, 1).cursor, 0);
	assert_int_equal(query_account(BOB, 2).cursor, 2);

	assert_int_equal(apply_one(cursor_to(BOB, 1, 2)).status, ST_OK);
	assert_int_equal(query_account(BOB, 1).cursor, 2);
	assert_int_equal(apply_one(cursor_to(BOB, 1, 1)).status, ST_OK); /* lower: ignored */
	assert_int_equal(query_account(BOB, 1).cursor, 2);
	assert_int_equal(apply_one(cursor_to(BOB, 1, 3)).status, ST_AHEAD);
	assert_int_equal(query_account(BOB, 1).cursor, 2);
	assert_int_equal(apply_one(cursor_to(BOB, 9, 1)).status, ST_NOT_FOUND);
	assert_int_equal(apply_one(cursor_to(UNKNOWN_ACCOUNT, 1, 0)).status, ST_NOT_FOUND);
	assert_int_equal(RUN(device_remove, BOB, .device = 1).status, ST_OK);
	assert_int_equal(apply_one(cursor_to(BOB, 1, 2)).status, ST_DEVICE_REMOVED);
	assert_int_equal(n_records(), 2); /* only the two sends appended records */
	assert_int_equal(shard_clock(), 2);
	checkpoint();
	restart(true);
	assert_int_equal(query_account(BOB, 1).cursor, 2);
	assert_int_equal(query_account(BOB, 1).status, ST_DEVICE_REMOVED);
}

static uint32_t feature_row(void)
{
	uint32_t len;
	const uint8_t *row = row_get(fx->m.store, T_CLUSTER_META, "feature", 7, &len);

	return row ? get_u32(row) : 0;
}

static void test_feature_level_is_stored_in_metadata_shard(void **state)
{
	struct cmd c = SYSTEM_CMD(FEATURE, .level = 1),
		   init = SYSTEM_CMD(META_INIT, .shards = 4, .level = 1);
	struct fsm_fixture *other = fx;

	(void)state;
	assert_int_equal(apply_one(c).status, ST_BAD_REQUEST); /* not the metadata shard */
	fsm_fixture_new(0);
	assert_int_equal(apply_one(c).status, ST_OK);
	assert_true(fx->m.feature_raised);
	assert_int_equal(apply_one(c).status, ST_EXISTS);
	checkpoint();
	restart(true);
	assert_int_equal(feature_row(), 1);
	fsm_fixture_free(fx);
	fsm_fixture_new(0);
	assert_int_equal(apply_one(init).status, ST_OK);
	assert_int_equal(feature_row(), 1);
	assert_int_equal(apply_one(c).status, ST_EXISTS);
	fsm_fixture_free(fx);
	fx = other;
}

static void test_meta_init_creates_the_slot_table_once(void **state)
{
	struct cmd c = SYSTEM_CMD(META_INIT, .shards = 48, .level = 1);
	struct fsm_fixture *other = fx;
	uint32_t len, i;
	uint8_t *row;

	(void)state;
	assert_int_equal(apply_one(c).status, ST_BAD_REQUEST); /* not the metadata shard */
	assert_null(row_get(fx->m.store, T_CLUSTER_META, "slots", 5, &len));
	fsm_fixture_new(0);
	assert_int_equal(apply_one(c).status, ST_OK);
	c = SYSTEM_CMD(META_INIT, .shards = 3, .level = 1);
	assert_int_equal(apply_one(c).status, ST_EXISTS);
	checkpoint();
	restart(true);
	row = row_get(fx->m.store, T_CLUSTER_META, "slots", 5, &len);
	assert_non_null(row);
	assert_int_equal(len, 8 + 2 * 16384);
	assert_int_equal(get_u32(row), 1);
	assert_int_equal(get_u32(row + 4), 48);
	for (i = 0; i < 16384; i++)
		assert_int_equal(get_u16(row + 8 + 2 * i), i % 48);
	fsm_fixture_free(fx);
	fx = other;
}

static void test_inbox_is_paged_in_both_directions(void **state)
{
	struct inbox_read_request q = { .account = BOB, .from = 3, .limit = 4 };
	struct cursor in;
	struct record rec;
	struct inbox_read_response r;
	uint64_t i;

	(void)state;
	add_users();
	for (i = 1; i <= 10; i++)
		assert_int_equal(apply_one(send_seq(i)).send.n, i);
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.n_records, 4);
	assert_int_equal(r.next, 7);
	assert_false(r.complete);
	in = cursor_of(r.records.data, r.records.len);
	for (i = 3; i < 7; i++) {
		assert_int_equal(record_get_wire(&rec, &in), 0);
		assert_int_equal(rec.n, i);
		assert_int_equal(rec.seq, i);
		assert_int_equal(rec.ttl, 60);
		assert_int_equal(rec.payload_len, 4);
		assert_memory_equal(rec.payload, "body", 4);
	}
	assert_true(cursor_done(&in));
	q.from = 9;
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.n_records, 2);
	assert_true(r.complete);
	q.from = 11; /* past the end of the inbox */
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.n_records, 0);
	assert_int_equal(r.next, 11);
	assert_true(r.complete);
	q.back = true;
	q.from = 3;
	r = RUN_REQUEST(inbox_read, &q);
	assert_int_equal(r.n_records, 2);
	in = cursor_of(r.records.data, r.records.len);
	assert_int_equal(record_get_wire(&rec, &in), 0);
	assert_int_equal(rec.n, 2);
	assert_true(r.complete);
}

/* ---- Malformed batches ---------------------------------------------------------------------- */

static void assert_batch_rejected(const struct buf *b, const char *message)
{
	struct err e = { 0 };
	uint64_t applied = store_meta(fx->m.store)->applied_index;
	unsigned n = 99;

	assert_int_equal(apply_bytes(b, &n, &e), ERR_FORMAT);
	if (!strstr(e.msg, message))
		fail_msg("\"%s\" does not contain \"%s\"", e.msg, message);
	assert_int_equal(n, 0);
	/* A rejected batch must leave the store unchanged. */
	assert_int_equal(store_meta(fx->m.store)->applied_index, applied);
	assert_int_equal(n_records(), 0);
}

static void begin_batch(struct buf *b, unsigned count)
{
	buf_clear(b);
	fsm_driver_begin_batch(b, 1000, count);
}

static void batch_of_bytes(struct buf *b, const void *p, size_t n)
{
	begin_batch(b, 1);
	memset(buf_extend(b, 16), 0, 16);
	buf_lv(b, p, n);
}

static void test_malformed_batches_are_rejected(void **state)
{
	struct cmd good = OP_CMD(account_add, UNKNOWN_ACCOUNT), c;
	struct buf b = BUF_INIT, one_cmd = BUF_INIT;
	size_t header_len, full_len, n;

	(void)state;
	add_users();
	begin_batch(&b, 1);
	header_len = b.len;
	cmd_encode(&one_cmd, &good);
	batch_of_bytes(&b, one_cmd.data, one_cmd.len);
	full_len = b.len;
	buf_u8(&b, 0);
	assert_batch_rejected(&b, "trailing bytes");
	for (n = 1; n < full_len; n++) { /* truncated at every length */
		b.len = n;
		assert_batch_rejected(&b, n < header_len ? "invalid header" : "truncated");
	}
	begin_batch(&b, BATCH_COMMANDS_MAX + 1);
	assert_batch_rejected(&b, "invalid header");
	batch_of_bytes(&b, "\x09", 1);
	assert_batch_rejected(&b, "unknown command type 9");
	batch_of_bytes(&b, "", 0);
	assert_batch_rejected(&b, "it is empty");
	batch_of_bytes(&b, one_cmd.data, one_cmd.len - 1);
	assert_batch_rejected(&b, "account is malformed");
	OP_CMD_IN(&one_cmd, account_add, 0);
	batch_of_bytes(&b, one_cmd.data, one_cmd.len);
	assert_batch_rejected(&b, "account is");
	/* A valid command that precedes an invalid one appends no record either. */
	begin_batch(&b, 2);
	memset(buf_extend(&b, 16), 0, 16);
	c = send_seq(1);
	buf_clear(&one_cmd);
	cmd_encode(&one_cmd, &c);
	buf_lv(&b, one_cmd.data, one_cmd.len);
	memset(buf_extend(&b, 16), 0, 16);
	c.send.after = 1; /* `after` must be lower than `seq` */
	buf_clear(&one_cmd);
	cmd_encode(&one_cmd, &c);
	buf_lv(&b, one_cmd.data, one_cmd.len);
	assert_batch_rejected(&b, "invalid to, from, device, seq, after, part or class");
	buf_release(&b);
	buf_release(&one_cmd);
}

static void test_malformed_sends_are_rejected(void **state)
{
	struct cmd bad[12];
	struct buf b = BUF_INIT, one_cmd = BUF_INIT;
	unsigned i, n = 0;

	(void)state;
	add_users();
#define BAD(change) (bad[n] = send_seq(1), bad[n].send.change, n++)
	BAD(to = 0);
	BAD(from = 0);
	BAD(device = 0);
	BAD(seq = 0);
	BAD(part = 2);
	BAD(part = 1); /* an own copy addressed to another account */
	BAD(cls = 8);
	BAD(ttl = TTL_MAX_S + 1);
	BAD(seq = 1ull << 53);
	BAD(seen = 1ull << 53);
	BAD(body_len = BODY_MAX + 1);
	BAD(headers_len = RECORD_HEADERS_MAX + 1);
#undef BAD
	for (i = 0; i < n; i++) {
		uint8_t *zero = xcalloc(1, BODY_MAX + 1);

		bad[i].send.body = bad[i].send.headers = zero;
		buf_clear(&one_cmd);
		cmd_encode(&one_cmd, &bad[i]);
		batch_of_bytes(&b, one_cmd.data, one_cmd.len);
		assert_batch_rejected(&b, "send: ");
		free(zero);
	}
	buf_release(&b);
	buf_release(&one_cmd);
}

/* ---- Replay --------------------------------------------------------------------------------- */

/* Applies a fixed mix of sends, own copies and cursor updates, with optional crashes. */
static void run_workload(unsigned from, unsigned to, unsigned checkpoint_at, bool crash)
{
	unsigned i;

	for (i = from; i < to; i++) {
		struct cmd c = i % 5 == 4 ? send_after(i / 2 + 1, 0) : send_seq(i + 1);

		c.send.device = 1 + i % 3;
		c.send.after = 0;
		if (i % 7 == 3) {
			c.send.to = c.send.from;
			c.send.part = 1;
			c.send.origin_lamport = i;
		}
		fx->time_ms += 10;
		batch_add(&c);
		if (i % 3 == 0)
			continue;
		if (i % 11 == 1) {
			struct cmd d = cursor_to(BOB, 1, i / 4);

			batch_add(&d);
		}
		apply_batch();
		if (i == checkpoint_at)
			checkpoint();
		if (crash && i % 40 == 31)
			restart(i % 80 == 31);
	}
	if (fx->n_batch)
		apply_batch();
}

static void read_root_and_meta(uint8_t root[32], struct store_meta *m)
{
	checkpoint(); /* the digest is computed at checkpoints */
	store_root(fx->m.store, root);
	*m = *store_meta(fx->m.store);
}

static void test_replay_gives_equal_rows_and_root(void **state)
{
	uint8_t root[32], root2[32];
	struct store_meta m, m2;
	struct fsm_fixture *first = fx;

	(void)state;
	add_users();
	run_workload(0, 300, UINT32_MAX, false);
	read_root_and_meta(root, &m);
	assert_true(n_records() > 100);
	/* Apply the same entries with an extra checkpoint, process kills and power losses. */
	fsm_fixture_new(7);
	add_users();
	run_workload(0, 300, 100, true);
	restart(true);
	read_root_and_meta(root2, &m2);
	assert_memory_equal(root, root2, 32);
	assert_int_equal(m.digest, m2.digest);
	assert_memory_equal(m.chain, m2.chain, 32);
	assert_int_equal(m.clock, m2.clock);
	assert_int_equal(m.next_offset, m2.next_offset);
	assert_int_equal(m.last_time_ms, m2.last_time_ms);
	assert_int_equal(m.applied_index, m2.applied_index);
	/* Check that the digest is sensitive: one more cursor update changes it. */
	assert_int_equal(apply_one(cursor_to(BOB, 1, query_account(BOB, 1).inbox_end)).status,
			 ST_OK);
	read_root_and_meta(root2, &m2);
	assert_memory_equal(root, root2, 32);
	assert_int_not_equal(m.digest, m2.digest);
	fsm_fixture_free(fx);
	fx = first;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(account_is_created_only_once),
		T(a_missing_device_row_fails_the_store),
		T(records_of_a_missing_account_row_do_not_expire),
		T(send_modifies_no_account_row),
		T(missing_index_row_does_not_restart_the_inbox),
		T(device_numbers_are_never_reused),
		T(low_and_high_device_numbers_are_listed),
		T(device_removal_increments_device_epoch),
		T(cursor_only_advances_within_the_inbox),
		T(feature_level_is_stored_in_metadata_shard),
		T(meta_init_creates_the_slot_table_once),
		T(inbox_is_paged_in_both_directions),
		T(malformed_batches_are_rejected),
		T(malformed_sends_are_rejected),
		T(replay_gives_equal_rows_and_root),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
