/* Tests how the state machine applies a send: deduplication, ordering, the mailbox limit and
 * Lamport timestamps ("Sending" in docs/reference/protocol.md). A shard remembers the highest
 * DEDUPE_SET_MAX sequence numbers of each device; this is its deduplication window. Numbers below
 * the window are "settled" and can no longer be used. A "void" is a send of class 0, which uses up
 * a sequence number without delivering anything. */
#include "tests/lib/fsm_fixture.h"

/* ---- Deduplication, ordering and limits ----------------------------------------------------- */

static void test_unknown_recipient_is_rejected(void **state)
{
	struct result r;

	(void)state;
	r = apply_one(send_seq(1));
	assert_int_equal(r.status, ST_UNKNOWN_RECIPIENT);
	assert_int_equal(n_records(), 0);
	assert_int_equal(shard_clock(), 0);
	/* The rejected send did not use up its sequence number. */
	add_users();
	r = apply_one(send_seq(1));
	assert_int_equal(r.status, ST_OK);
	assert_false(r.send.dup);
}

static void test_retry_gets_the_original_ack(void **state)
{
	struct result first, r;
	struct cmd c = send_seq(1);

	(void)state;
	add_users();
	fx->time_ms = 5000;
	first = apply_one(c);
	assert_int_equal(first.status, ST_OK);
	assert_false(first.send.dup);
	assert_int_equal(first.send.n, 1);
	assert_int_equal(first.send.time_ms, 5000);
	assert_int_equal(first.send.shard, 7);
	fx->time_ms = 6000;
	/* Only the sequence number and message ID must match. `seen` can change between retries. */
	c.send.seen = 77;
	c.send.body_len = 2;
	r = apply_one(c);
	assert_same_ack(&r, &first);
	assert_int_equal(n_records(), 1);
	assert_int_equal(shard_clock(), first.send.stamp);
	/* The ack is the same after a restart, when it is rebuilt from disk. */
	checkpoint();
	restart(true);
	r = apply_one(c);
	assert_same_ack(&r, &first);
	assert_int_equal(n_records(), 1);
}

static void test_retry_within_one_batch_is_deduplicated(void **state)
{
	struct cmd c = send_seq(1), other = send_seq(2);

	(void)state;
	add_users();
	batch_add(&c);
	batch_add(&other);
	batch_add(&c);
	apply_batch();
	assert_same_ack(&results[2], &results[0]);
	assert_int_equal(results[1].send.n, 2);
	assert_int_equal(n_records(), 2);
}

static void test_reused_seq_with_other_message_id_conflicts(void **state)
{
	struct cmd c = send_seq(1);

	(void)state;
	add_users();
	assert_int_equal(apply_one(c).status, ST_OK);
	c.send.mid[15] ^= 1;
	assert_int_equal(apply_one(c).status, ST_SEQ_CONFLICT);
	assert_int_equal(n_records(), 1);
	/* Each device has its own sequence numbers. */
	c.send.device = 2;
	assert_int_equal(apply_one(c).status, ST_OK);
	assert_int_equal(n_records(), 2);
}

static void test_deduplication_precedes_the_clock_check(void **state)
{
	struct result first, r;
	struct cmd c = send_seq(1);

	(void)state;
	add_users();
	first = apply_one(c);
	c.send.seen = (1ull << 32) * 8;
	c.send.after = 0;
	r = apply_one(c);
	assert_same_ack(&r, &first);
}

static void test_seq_below_the_window_is_settled(void **state)
{
	uint64_t seq;
	struct result r;

	(void)state;
	add_users();
	for (seq = 1; seq <= DEDUPE_SET_MAX; seq++)
		assert_int_equal(apply_one(send_seq(seq)).status, ST_OK);
	r = apply_one(send_seq(1)); /* the window is full but still contains 1 */
	assert_true(r.send.dup);
	assert_int_equal(apply_one(send_seq(seq)).status, ST_OK); /* evicts 1 */
	r = apply_one(send_seq(1));
	assert_int_equal(r.status, ST_SETTLED);
	assert_false(r.send.dup);
	r = apply_one(send_seq(2));
	assert_true(r.send.dup);
	assert_int_equal(n_records(), DEDUPE_SET_MAX + 1);
	/* A settled number is reported as settled, not as a gap. */
	assert_int_equal(apply_one(send_after(1, 0)).status, ST_SETTLED);
	checkpoint();
	restart(false);
	assert_int_equal(apply_one(send_seq(1)).status, ST_SETTLED);
	assert_true(apply_one(send_seq(2)).send.dup);
}

static void test_window_survives_time_and_device_removal(void **state)
{
	uint64_t seq;

	(void)state;
	add_users();
	for (seq = 1; seq <= DEDUPE_SET_MAX + 5; seq++)
		assert_int_equal(apply_one(send_seq(seq)).status, ST_OK);
	fx->time_ms += 365ull * 86400 * 1000; /* the window does not expire */
	assert_int_equal(RUN(device_remove, ALICE, .device = 1).status, ST_OK);
	assert_int_equal(apply_one(send_seq(5)).status, ST_SETTLED);
	assert_true(apply_one(send_seq(6)).send.dup);
}

static void test_window_keeps_highest_seqs_in_any_arrival_order(void **state)
{
	uint64_t seq;

	(void)state;
	add_users();
	/* Send the odd numbers in descending order, then some even ones in ascending order. The
	 * window always evicts its lowest number. */
	for (seq = 2 * DEDUPE_SET_MAX - 1; seq < UINT64_MAX; seq -= 2)
		assert_int_equal(apply_one(send_after(seq, 0)).status, ST_OK);
	for (seq = 2; seq <= 20; seq += 2) {
		uint64_t floor = seq == 2 ? 0 : seq / 2 - 1;
		struct result r = apply_one(send_after(seq, 0));

		/* Each even number is still above the floor, the highest evicted number. */
		assert_int_equal(r.status, seq <= floor ? ST_SETTLED : ST_OK);
		assert_false(r.send.dup);
		r = apply_one(send_after(seq / 2, 0));
		assert_int_equal(r.status, ST_SETTLED);
		if (seq > 2)
			assert_true(apply_one(send_after(seq, 0)).send.dup);
	}
	assert_true(apply_one(send_after(2 * DEDUPE_SET_MAX - 1, 0)).send.dup);
}

static void test_message_and_own_copy_are_deduplicated_separately(void **state)
{
	struct cmd own = own_copy(1, 9), c = send_after(1, 0);
	struct result first, r;

	(void)state;
	add_users();
	c.send.to = ALICE; /* a note to self puts both parts in one shard */
	first = apply_one(c);
	assert_int_equal(first.status, ST_OK);
	r = apply_one(own);
	assert_int_equal(r.status, ST_OK);
	assert_false(r.send.dup);
	assert_int_equal(n_records(), 2);
	assert_int_equal(r.send.n, 2);
	r = apply_one(c);
	assert_same_ack(&r, &first);
}

static void test_missing_predecessor_is_a_gap(void **state)
{
	uint64_t seq;

	(void)state;
	add_users();
	/* The shard has no record of this device yet. */
	assert_int_equal(apply_one(send_after(5, 4)).status, ST_GAP);
	assert_int_equal(apply_one(send_after(5, 0)).status, ST_OK);
	assert_int_equal(apply_one(send_after(7, 6)).status, ST_GAP);
	/* A rejected send does not count as a predecessor. */
	assert_int_equal(apply_one(send_after(8, 7)).status, ST_GAP);
	assert_int_equal(apply_one(send_after(7, 5)).status, ST_OK);
	assert_int_equal(apply_one(send_after(8, 7)).status, ST_OK);
	assert_int_equal(n_records(), 3);
	/* A predecessor below the window is assumed to have arrived. */
	for (seq = 9; seq < 9 + DEDUPE_SET_MAX; seq++)
		assert_int_equal(apply_one(send_after(seq, seq - 1)).status, ST_OK);
	assert_int_equal(apply_one(send_after(100, 6)).status, ST_OK);
	assert_int_equal(apply_one(send_after(102, 101)).status, ST_GAP);
}

static void test_gap_check_ignores_own_copies(void **state)
{
	struct cmd c = send_after(2, 1), own = own_copy(1, 5);

	(void)state;
	add_users();
	assert_int_equal(apply_one(own).status, ST_OK);
	assert_int_equal(apply_one(c).status, ST_GAP); /* an own copy is not a predecessor */
	own = own_copy(3, 6);
	own.send.after = 2; /* not checked for an own copy */
	assert_int_equal(apply_one(own).status, ST_OK);
}

static void test_predecessor_may_be_in_the_same_batch(void **state)
{
	struct cmd a = send_seq(1), b = send_seq(2), d = send_after(4, 3);

	(void)state;
	add_users();
	batch_add(&a);
	batch_add(&b);
	batch_add(&d);
	apply_batch();
	assert_int_equal(results[0].status, ST_OK);
	assert_int_equal(results[1].status, ST_OK);
	assert_int_equal(results[2].status, ST_GAP);
	assert_int_equal(n_records(), 2);
	assert_int_equal(results[1].send.offset, results[0].send.offset + 1);
}

static void fill_mailbox(void)
{
	uint64_t seq = 0;

	while (seq < MAILBOX_RECORDS_MAX) {
		do {
			struct cmd c = send_seq(++seq);

			batch_add(&c);
		} while (seq < MAILBOX_RECORDS_MAX && fx->n_batch < BATCH_COMMANDS_MAX);
		apply_batch();
		assert_int_equal(results[0].status, ST_OK);
	}
}

static void test_full_mailbox_rejects_new_messages(void **state)
{
	enum { LAST = MAILBOX_RECORDS_MAX };
	struct cmd c, own = own_copy(1, 4);
	struct result r;

	(void)state;
	add_users();
	fill_mailbox();
	assert_int_equal(query_account(BOB, 0).inbox_end, LAST);
	c = send_seq(LAST + 1);
	assert_int_equal(apply_one(c).status, ST_MAILBOX_FULL);
	assert_int_equal(n_records(), LAST);
	/* A full mailbox does not block a retry, an own copy, a void, or a send to another
	 * account. */
	r = apply_one(send_seq(LAST));
	assert_int_equal(r.status, ST_OK);
	assert_true(r.send.dup);
	own.send.to = own.send.from = BOB;
	assert_int_equal(apply_one(own).send.n, LAST + 1);
	c.send.cls = 0;
	assert_int_equal(apply_one(c).status, ST_OK);
	c = send_after(LAST + 2, 0);
	c.send.to = ALICE;
	assert_int_equal(apply_one(c).status, ST_OK);
	/* Acknowledging records frees space, here for one more message. */
	assert_int_equal(apply_one(cursor_to(BOB, 1, 2)).status, ST_OK);
	assert_int_equal(apply_one(send_after(LAST + 3, 0)).status, ST_OK);
	assert_int_equal(apply_one(send_after(LAST + 4, 0)).status, ST_MAILBOX_FULL);
	/* With two devices, the lower cursor determines the free space. */
	assert_int_equal(RUN(device_add, BOB).device, 2);
	assert_int_equal(apply_one(cursor_to(BOB, 1, 50)).status, ST_OK);
	assert_int_equal(apply_one(send_after(LAST + 5, 0)).status, ST_OK);
	assert_int_equal(apply_one(cursor_to(BOB, 1, LAST + 1)).status, ST_OK);
	assert_int_equal(apply_one(send_after(LAST + 6, 0)).status, ST_OK);
}

static void test_rejected_send_has_no_effect(void **state)
{
	struct cmd c[4] = { send_seq(2), send_after(9, 8), send_seq(1), send_seq(2) };
	struct buf before = BUF_INIT, after = BUF_INIT;
	struct result r;
	uint64_t clock;
	unsigned i;

	(void)state;
	add_users();
	assert_int_equal(apply_one(send_seq(1)).status, ST_OK);
	r = run_operation(OP_CMD(account_get, BOB, .device = 1));
	result_encode(&before, &r);
	clock = shard_clock();
	c[0].send.to = UNKNOWN_ACCOUNT;
	c[2].send.mid[0] ^= 1;
	c[3].send.seen = clock + (1ull << 32) + 1;
	for (i = 0; i < 4; i++)
		batch_add(&c[i]);
	apply_batch();
	assert_int_equal(results[0].status, ST_UNKNOWN_RECIPIENT);
	assert_int_equal(results[1].status, ST_GAP);
	assert_int_equal(results[2].status, ST_SEQ_CONFLICT);
	assert_int_equal(results[3].status, ST_CLOCK);
	assert_int_equal(n_records(), 1);
	assert_int_equal(shard_clock(), clock);
	assert_int_equal(fx->m.n_recs, 0);
	r = run_operation(OP_CMD(account_get, BOB, .device = 1));
	result_encode(&after, &r);
	assert_int_equal(before.len, after.len);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&before);
	buf_release(&after);
	assert_int_equal(store_meta(fx->m.store)->applied_index, fx->last);
	c[3].send.seen = 0; /* the sequence number is still unused */
	assert_int_equal(apply_one(c[3]).status, ST_OK);
}

static void test_void_uses_up_the_sequence_number(void **state)
{
	struct cmd c = send_seq(1), void_send = c;
	struct result r;

	(void)state;
	add_users();
	void_send.send.cls = 0;
	void_send.send.body_len = 0;
	r = apply_one(void_send);
	assert_int_equal(r.status, ST_OK);
	assert_false(r.send.dup);
	assert_int_equal(r.send.n, 0);
	assert_int_equal(query_account(BOB, 0).inbox_end, 0);
	assert_int_equal(n_records(), 1); /* the void is still logged */
	assert_int_equal(record_at(0).cls, 0);
	/* A late copy of the voided message is treated as a duplicate. */
	r = apply_one(c);
	assert_int_equal(r.status, ST_OK);
	assert_true(r.send.dup);
	assert_int_equal(r.send.n, 0);
	assert_int_equal(query_account(BOB, 0).inbox_end, 0);
	/* The void counts as a predecessor. */
	assert_int_equal(apply_one(send_seq(2)).send.n, 1);
}

static void test_void_after_the_message_gets_the_original_ack(void **state)
{
	struct result first, r;
	struct cmd c = send_seq(1);

	(void)state;
	add_users();
	first = apply_one(c);
	c.send.cls = 0;
	c.send.body_len = 0;
	r = apply_one(c);
	assert_same_ack(&r, &first);
	assert_int_equal(n_records(), 1);
	/* The recipient and ordering checks also apply to a void. */
	c = send_after(9, 8);
	c.send.cls = 0;
	assert_int_equal(apply_one(c).status, ST_GAP);
	c.send.after = 0;
	c.send.to = UNKNOWN_ACCOUNT;
	assert_int_equal(apply_one(c).status, ST_UNKNOWN_RECIPIENT);
}

/* ---- Lamport timestamps and record times ---------------------------------------------------- */

static void test_stamp_exceeds_shard_clock_and_seen(void **state)
{
	struct cmd c = send_seq(1);
	struct result r;

	(void)state;
	add_users();
	r = apply_one(c);
	assert_int_equal(r.send.stamp, 1);
	assert_int_equal(r.send.lamport, 1);
	c = send_seq(2);
	c.send.seen = 500;
	r = apply_one(c);
	assert_int_equal(r.send.stamp, 501);
	assert_int_equal(r.send.lamport, 501);
	c = send_seq(3);
	c.send.seen = 20; /* older than the shard's clock */
	assert_int_equal(apply_one(c).send.stamp, 502);
	assert_int_equal(shard_clock(), 502);
	assert_int_equal(record_at(2).lamport, 502);
}

static void test_stamps_increase_within_a_batch(void **state)
{
	struct cmd c[3] = { send_seq(1), send_seq(2), send_seq(3) };
	unsigned i;

	(void)state;
	add_users();
	c[1].send.seen = 100;
	for (i = 0; i < 3; i++)
		batch_add(&c[i]);
	apply_batch();
	assert_int_equal(results[0].send.stamp, 1);
	assert_int_equal(results[1].send.stamp, 101);
	assert_int_equal(results[2].send.stamp, 102);
	checkpoint();
	restart(true);
	assert_int_equal(apply_one(send_seq(4)).send.stamp, 103);
}

static void test_own_copy_keeps_its_source_position(void **state)
{
	struct cmd own = own_copy(1, 700);
	struct record rec;
	struct result r, retry;

	(void)state;
	add_users();
	own.send.seen = 30;
	r = apply_one(own);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.send.lamport, 700); /* assigned by the recipient's shard */
	assert_int_equal(r.send.stamp, 701);
	assert_int_equal(r.send.n, 1);
	rec = record_at(r.send.offset);
	assert_int_equal(rec.key, ALICE);
	assert_int_equal(rec.part, 1);
	assert_true(rec.flags & RECORD_HAS_SOURCE);
	assert_true(rec.msg_flags & 1); /* the own-copy flag */
	assert_int_equal(rec.source_shard, 3);
	assert_int_equal(rec.source_offset, 500);
	assert_int_equal(rec.source_lamport, 700);
	retry = apply_one(own);
	assert_same_ack(&retry, &r);
	/* An origin below the clock does not lower the stamp. */
	own = own_copy(2, 5);
	own.send.seen = 900;
	r = apply_one(own);
	assert_int_equal(r.send.lamport, 5);
	assert_int_equal(r.send.stamp, 901);
	assert_int_equal(query_account(ALICE, 0).inbox_end, 2);
}

static void test_record_time_never_decreases(void **state)
{
	(void)state;
	add_users();
	fx->time_ms = 9000;
	assert_int_equal(apply_one(send_seq(1)).send.time_ms, 9000);
	fx->time_ms = 4000; /* the next leader's clock is behind */
	assert_int_equal(apply_one(send_seq(2)).send.time_ms, 9000);
	checkpoint();
	restart(false);
	fx->time_ms = 8999;
	assert_int_equal(apply_one(send_seq(3)).send.time_ms, 9000);
	assert_int_equal(record_at(2).time_ms, 9000);
	fx->time_ms = 9001;
	assert_int_equal(apply_one(send_seq(4)).send.time_ms, 9001);
}

static void test_seen_is_bounded_by_the_ceiling(void **state)
{
	uint64_t ceiling = fx->time_ms * LAMPORT_PER_MS;
	struct cmd c = send_seq(1);
	struct result r;

	(void)state;
	add_users();
	c.send.seen = ceiling + 5 * LAMPORT_PER_MS - 1;
	r = apply_one(c);
	assert_int_equal(r.status, ST_CLOCK);
	assert_int_equal(r.send.retry_ms, 5);
	fx->time_ms += r.send.retry_ms;
	assert_int_equal(apply_one(c).send.stamp, c.send.seen + 1);
	/* A copy from a shard that is far ahead is accepted, and so is the reply to it. */
	assert_int_equal(apply_one(own_copy(2, 9 * ceiling)).send.stamp, 9 * ceiling + 1);
	c = send_after(3, 1);
	c.send.seen = 9 * ceiling + 3;
	assert_int_equal(apply_one(c).status, ST_CLOCK);
	c.send.seen--;
	assert_int_equal(apply_one(c).status, ST_OK);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(unknown_recipient_is_rejected),
		T(retry_gets_the_original_ack),
		T(retry_within_one_batch_is_deduplicated),
		T(reused_seq_with_other_message_id_conflicts),
		T(deduplication_precedes_the_clock_check),
		T(seq_below_the_window_is_settled),
		T(window_survives_time_and_device_removal),
		T(window_keeps_highest_seqs_in_any_arrival_order),
		T(message_and_own_copy_are_deduplicated_separately),
		T(missing_predecessor_is_a_gap),
		T(gap_check_ignores_own_copies),
		T(predecessor_may_be_in_the_same_batch),
		T(full_mailbox_rejects_new_messages),
		T(rejected_send_has_no_effect),
		T(void_uses_up_the_sequence_number),
		T(void_after_the_message_gets_the_original_ack),
		T(stamp_exceeds_shard_clock_and_seen),
		T(stamps_increase_within_a_batch),
		T(own_copy_keeps_its_source_position),
		T(record_time_never_decreases),
		T(seen_is_bounded_by_the_ceiling),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
