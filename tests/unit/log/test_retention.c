/* Tests segment trimming, compaction and file deletion in a store on a simulated disk. The workload
 * applies LAST entries; at fixed indexes it requests a compaction, trims two segments and rolls the
 * active segment. The last test repeats it with a power failure before each disk operation. */
#include "log/store/store.h"
#include "base/alloc.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { BATCH = 8, TEXT = 100, KEYS = 3, LAST = 90, COMPACT_AT = 30, TRIM_AT = 50, ROLL_AT = 60 };

static struct {
	struct sim sim;
	struct disk_sim *ds;
	struct disk *disk;
	struct store_config cfg;
	struct store *store;
	uint64_t index;
	uint64_t last[KEYS + 1];
	int done, status;
	bool crashed;		 /* the disk has crashed, so errors are expected */
	uint64_t dead_end, trim; /* end of the range with dead records, and the trim offset */
	uint64_t next,
		redacted; /* during a read: next expected offset, and redacted records seen */
} fx;

static void run_until_idle(void)
{
	int owner;

	while (sim_step(&fx.sim, &owner))
		;
}

static void open_store(void)
{
	struct err e = { 0 };
	uint64_t k;

	fx.disk = disk_sim_start(fx.ds);
	if (store_open(&fx.store, fx.disk, &kv_mem, NULL, &fx.cfg, &e))
		fail_msg("%s", e.msg);
	fx.index = store_meta(fx.store)->applied_index;
	for (k = 1; k <= KEYS; k++)
		fx.last[k] = store_key_last(fx.store, k);
}

static int setup(void **state)
{
	(void)state;
	memset(&fx, 0, sizeof fx);
	sim_init(&fx.sim, 1);
	fx.ds = disk_sim_new(&fx.sim, 0, 1, &disk_sim_fast);
	fx.cfg = (struct store_config){ .shard = 7,
					.segment_bytes = 8u << 10,
					.dirty_max_bytes = 1u << 20,
					.cache.log = 4u << 10,
					.cache.rows = 1u << 10 };
	open_store();
	return 0;
}

static void close_store(bool power_failure)
{
	disk_sim_crash_at(fx.ds, 0, NULL, NULL);
	if (power_failure)
		disk_sim_crash(fx.ds);
	else
		disk_sim_kill(fx.ds);
	store_close(fx.store);
	run_until_idle();
}

static int teardown(void **state)
{
	(void)state;
	close_store(false);
	disk_sim_free(fx.ds);
	sim_release(&fx.sim);
	return 0;
}

static const char *payload(uint64_t offset)
{
	static char text[TEXT];
	uint64_t x = offset + 1;
	unsigned i;

	/* Pseudorandom text, which does not compress well. */
	for (i = 0; i + 1 < TEXT; i++) {
		x = x * 6364136223846793005ull + 1442695040888963407ull;
		text[i] = (char)('!' + (x >> 57) % 90);
	}
	return text;
}

/* The workload marks every second record of the first segment as dead. */
static bool is_dead(uint64_t offset)
{
	return offset < fx.dead_end && offset % 2;
}

static void request_compaction(void)
{
	uint8_t bits[DEAD_BLOCK / 8];
	struct store_segment segment;

	store_segment_info(fx.store, 0, &segment);
	assert_int_equal(segment.base, 0);
	assert_true(segment.sealed);
	fx.dead_end = segment.end;
	memset(bits, 0xaa, sizeof bits);
	store_mark_dead(fx.store, 0, 1, 0, bits, (uint32_t)(segment.end + 7) / 8);
	store_request_compaction(fx.store, 0, segment.end, 1);
}

/* Trims the two oldest segments. */
static void trim_two_segments(void)
{
	struct store_segment segment;

	store_segment_info(fx.store, 0, &segment);
	store_trim(fx.store, segment.base, segment.end, segment.end);
	store_segment_info(fx.store, 0, &segment);
	store_trim(fx.store, segment.base, segment.end, segment.end);
	fx.trim = segment.end;
}

static void apply_entry(void)
{
	struct record recs[BATCH];
	char texts[BATCH][TEXT];
	struct err e = { 0 };
	uint64_t offset = store_meta(fx.store)->next_offset, i;

	memset(recs, 0, sizeof recs);
	fx.index++;
	for (i = 0; i < BATCH; i++) {
		struct record *r = &recs[i];

		snprintf(texts[i], TEXT, "%s", payload(offset + i));
		r->kind = RECORD_MESSAGE;
		r->cls = 1;
		r->key = 1 + (offset + i) % KEYS;
		r->n = ++fx.last[r->key];
		r->lamport = fx.index * BATCH + i;
		r->time_ms = 1000 + fx.index;
		r->sender = 5;
		r->seq = fx.index;
		memset(r->nonce, (int)i, 16);
		r->payload = (const uint8_t *)texts[i];
		r->payload_len = (uint32_t)strlen(texts[i]);
	}
	if (store_append(fx.store, 1, fx.index, recs, BATCH, &e))
		fail_msg("%s", e.msg);
	if (fx.index == COMPACT_AT)
		request_compaction();
	if (fx.index == TRIM_AT)
		trim_two_segments();
	if (fx.index == ROLL_AT)
		assert_int_equal(store_roll(fx.store, &e), 0);
}

static void on_done(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)arg;
	(void)index;
	(void)term;
	(void)e;
	fx.done++;
	fx.status = status;
}

static void checkpoint(void)
{
	assert_int_equal(store_checkpoint(fx.store, on_done, NULL), 0);
	run_until_idle();
	assert_true(fx.crashed || !fx.status);
}

static bool compact_all(void)
{
	struct compaction *r;
	bool any = false;

	while (!fx.crashed && (r = store_compaction_begin(fx.store)) != NULL) {
		struct err e = { 0 };
		bool done = false;

		while (!done && !fx.crashed)
			if (compaction_step(r, 3000, &done, &e) && !fx.crashed)
				fail_msg("%s", e.msg);
		if (!fx.crashed)
			any |= store_compaction_commit(fx.store, r);
		compaction_free(r);
	}
	return any;
}

/* Applies the remaining entries with periodic checkpoints and compactions, then checkpoints until
 * no compaction or deletion is pending. Stops early if the disk crashes. */
static void run_workload(void)
{
	while (fx.index < LAST && !fx.crashed) {
		apply_entry();
		if (fx.index % 10 == 5 && !fx.crashed)
			checkpoint();
		if (fx.index % 10 == 7)
			compact_all();
	}
	while (!fx.crashed) {
		checkpoint();
		if (!fx.crashed && !compact_all() && !store_pending_deletes(fx.store))
			break;
	}
}

static bool check_record(void *arg, const struct record *r)
{
	uint64_t step = *(uint64_t *)arg;

	assert_int_equal(r->offset, fx.next);
	fx.next += step;
	if (r->flags & RECORD_REDACTED) {
		assert_true(is_dead(r->offset));
		assert_int_equal(r->payload_len, 0);
		fx.redacted++;
	} else {
		assert_int_equal(r->payload_len, strlen(payload(r->offset)));
		assert_memory_equal(r->payload, payload(r->offset), r->payload_len);
	}
	return true;
}

static bool fail_on_record(void *arg, const struct record *r)
{
	(void)arg;
	fail_msg("unexpected record at offset %llu", (unsigned long long)r->offset);
	return false;
}

static bool check_descending(void *arg, const struct record *r)
{
	assert_int_equal(r->n, --*(uint64_t *)arg);
	return true;
}

/* Checks that exactly the records from the trim offset on are readable, by offset and by key. */
static void check_reads(void)
{
	uint64_t one = 1, keys = KEYS, oldest, before, k, n;
	struct err e = { 0 };

	fx.next = fx.trim;
	fx.redacted = 0;
	assert_int_equal(store_trim_offset(fx.store), fx.trim);
	assert_int_equal(store_read(fx.store, fx.trim, UINT32_MAX, check_record, &one, &e), 0);
	assert_int_equal(fx.next, LAST * BATCH);
	if (fx.trim)
		assert_int_equal(store_read(fx.store, fx.trim - 1, 1, fail_on_record, NULL, &e),
				 ERR_TRUNCATED);
	for (k = 1; k <= KEYS; k++) {
		/* n is the number of this key's records that were trimmed. */
		n = fx.trim / KEYS + (fx.trim % KEYS > k - 1);
		fx.next = n * KEYS + k - 1;
		if (n) {
			assert_int_equal(store_read_key(fx.store, k, 1, 100, 1 << 20,
							fail_on_record, NULL, &oldest, &e),
					 ERR_TRUNCATED);
			assert_int_equal(oldest, n + 1);
			assert_int_equal(store_read_key(fx.store, k, n, 100, 1 << 20,
							fail_on_record, NULL, &oldest, &e),
					 ERR_TRUNCATED);
			assert_int_equal(oldest, n + 1);
		}
		assert_int_equal(store_key_oldest(fx.store, k, 0, &oldest, &e), 0);
		assert_int_equal(oldest, n + 1);
		assert_int_equal(store_read_key(fx.store, k, n + 1, UINT32_MAX, 1 << 20,
						check_record, &keys, &oldest, &e),
				 0);
		assert_true(fx.next >= LAST * BATCH);
		before = fx.last[k] + 1;
		assert_int_equal(store_read_key_back(fx.store, k, 0, UINT32_MAX, 1 << 20,
						     check_descending, &before, &oldest, &e),
				 n ? ERR_TRUNCATED : 0);
		assert_int_equal(before, n + 1);
		assert_int_equal(oldest, n + 1);
	}
}

static void count_file(void *arg, const char *name, bool is_dir)
{
	(void)name;
	(void)is_dir;
	++*(unsigned *)arg;
}

/* Checks that the directory contains as many files as the segment table refers to. */
static void check_files(void)
{
	unsigned files = 0, want_files = 0;
	struct store_segment segment;
	uint32_t i;

	assert_int_equal(fx.disk->ops->list(fx.disk, "shards/0007-1/seg", count_file, &files, NULL),
			 0);
	for (i = 0; i < store_segments(fx.store); i++) {
		store_segment_info(fx.store, i, &segment);
		want_files += segment.sealed ? 2 : 1;
		assert_int_equal(segment.generation, segment.target_generation);
	}
	assert_int_equal(files, want_files);
}

static void get_root(uint8_t out[32])
{
	store_root(fx.store, out);
}

static void check_redacted_records(void)
{
	uint64_t one = 1;
	struct err e;

	fx.next = fx.redacted = 0;
	assert_int_equal(store_read(fx.store, 0, (unsigned)fx.dead_end, check_record, &one, &e), 0);
	assert_int_equal(fx.redacted, fx.dead_end / 2);
}

static void test_compaction_redacts_records_and_preserves_hashes(void **state)
{
	uint8_t before[32], after[32], chain[32];
	struct store_segment segment;
	uint64_t bytes;

	(void)state;
	while (fx.index < COMPACT_AT)
		apply_entry();
	fx.next = 0;
	get_root(before);
	memcpy(chain, store_meta(fx.store)->chain, 32);
	assert_null(store_compaction_begin(fx.store)); /* the request is not durable yet */
	checkpoint();
	store_segment_info(fx.store, 0, &segment);
	bytes = segment.bytes;
	assert_true(compact_all());
	store_segment_info(fx.store, 0, &segment);
	assert_int_equal(segment.generation, 1);
	assert_true(segment.bytes < bytes);
	check_redacted_records();
	/* Compaction also works after the segment's index file is lost. */
	assert_int_equal(fx.disk->ops->unlink(fx.disk,
					      "shards/0007-1/seg/"
					      "0000000000000000.0.idx",
					      NULL),
			 0);
	close_store(false);
	open_store();
	while (fx.index < COMPACT_AT)
		apply_entry();
	assert_true(compact_all());
	check_redacted_records();
	assert_int_equal(store_pending_deletes(fx.store), 1);
	/* The old file is not deleted while the store is held, as during a snapshot transfer. */
	store_hold(fx.store, true);
	checkpoint();
	store_hold(fx.store, false);
	assert_int_equal(store_pending_deletes(fx.store), 1);
	checkpoint();
	assert_int_equal(store_pending_deletes(fx.store), 0);
	get_root(after);
	assert_memory_equal(before, after, 32);
	assert_memory_equal(chain, store_meta(fx.store)->chain, 32);
	run_workload();
	check_reads();
	check_files();
}

static void test_reading_trimmed_records_reports_truncation(void **state)
{
	struct store_segment segment;
	uint32_t n;

	(void)state;
	while (fx.index < TRIM_AT - 1)
		apply_entry();
	checkpoint();
	n = store_segments(fx.store);
	apply_entry();
	assert_int_equal(store_segments(fx.store), n - 2);
	assert_int_equal(store_pending_deletes(fx.store), 3); /* includes a pending compaction */
	run_workload();
	check_reads();
	check_files();
	close_store(true);
	open_store();
	check_reads();
	check_files();
	store_segment_info(fx.store, 0, &segment);
	assert_int_equal(segment.base, fx.trim);
}

/* After all segments are trimmed, the store reopens and its numbering continues. */
static void test_store_continues_after_all_segments_are_trimmed(void **state)
{
	uint64_t end, oldest;
	struct err e = { 0 };

	(void)state;
	while (fx.index < 20)
		apply_entry();
	assert_int_equal(store_roll(fx.store, &e), 0);
	end = store_meta(fx.store)->next_offset;
	store_trim(fx.store, 0, end, end);
	assert_int_equal(store_segments(fx.store), 0);
	checkpoint();
	close_store(true);
	open_store();
	assert_int_equal(store_segments(fx.store), 0);
	assert_int_equal(store_key_oldest(fx.store, 1, 0, &oldest, &e), 0);
	assert_int_equal(oldest, fx.last[1] + 1);
	while (fx.index < 25)
		apply_entry();
	checkpoint();
	close_store(true);
	open_store();
	assert_int_equal(store_segments(fx.store), 1);
	fx.trim = end;
}

/* A failed unlink does not fail the checkpoint, and the next checkpoint retries it. */
static void test_failed_deletion_is_retried(void **state)
{
	uint32_t pending;
	unsigned n = 0;

	(void)state;
	while (fx.index < TRIM_AT)
		apply_entry();
	pending = store_pending_deletes(fx.store);
	/* Fail each operation in turn until the unlink is reached; earlier faults fail the
	 * checkpoint. Setting `crashed` makes checkpoint() tolerate that. */
	fx.crashed = true;
	do {
		assert_int_equal(store_pending_deletes(fx.store), pending);
		disk_sim_fail_at(fx.ds, ++n, ERR_IO);
		checkpoint();
		disk_sim_fail_at(fx.ds, 0, 0);
	} while (fx.status);
	fx.crashed = false;
	assert_int_equal(store_failed_deletes(fx.store), 1);
	assert_int_equal(store_pending_deletes(fx.store), 1);
	checkpoint();
	assert_int_equal(store_failed_deletes(fx.store), 0);
	assert_int_equal(store_pending_deletes(fx.store), 0);
	run_workload();
	check_reads();
	check_files();
}

static void on_crash(void *arg)
{
	(void)arg;
	fx.crashed = true;
}

static void test_workload_survives_crash_at_every_operation(void **state)
{
	uint8_t want_root[32], got[32], want_chain[32];
	uint64_t n, crashes = 0;

	run_workload();
	get_root(want_root);
	memcpy(want_chain, store_meta(fx.store)->chain, 32);
	check_reads();
	check_files();
	for (n = 1;; n++) {
		teardown(state);
		setup(state);
		disk_sim_crash_at(fx.ds, n, on_crash, NULL);
		run_workload();
		if (!fx.crashed)
			break;
		crashes++;
		close_store(true);
		fx.crashed = false;
		open_store();
		/* If the trim was not checkpointed, it is lost and will be replayed. */
		if (fx.index < TRIM_AT)
			fx.trim = 0;
		run_workload();
		get_root(got);
		assert_memory_equal(got, want_root, 32);
		assert_memory_equal(store_meta(fx.store)->chain, want_chain, 32);
		check_reads();
		check_files();
	}
	print_message("crashed at each of %llu operations\n", (unsigned long long)crashes);
	assert_true(crashes > 100);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(
			test_compaction_redacts_records_and_preserves_hashes, setup, teardown),
		cmocka_unit_test_setup_teardown(test_reading_trimmed_records_reports_truncation,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_store_continues_after_all_segments_are_trimmed,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_failed_deletion_is_retried, setup, teardown),
		cmocka_unit_test_setup_teardown(test_workload_survives_crash_at_every_operation,
						setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
